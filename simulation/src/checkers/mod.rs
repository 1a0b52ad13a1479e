//! What must hold in every run: one property a file.
//!
//! A checker sees the history, record by record, and nothing else, so that it can be tested with a
//! history that was planted. It shares no code with the product. The audit of the state stands
//! apart: it sees states, and is the product's own.
//!
//! | property | promise | source | module |
//! |---|---|---|---|
//! | audit | S1 to S9 hold after every command | docs/internals/architecture.md | `audit` |
//! | kept | every job that a client was told of is known at the end, or was forgotten after it ended | I1 | `kept` |
//! | result | one accepted result a job, which never changes | I2, I5 | `result` |
//! | fencing | only the newest token ever granted is listened to; tokens strictly rise | I3 | `fencing` |
//! | leases | no two live leases of a job; no node has more than its slots and offers, none is given to an old process | I4 | `leases` |
//! | executions | a job is begun at most once a lease, and at most once more than it lost leases | I20 | `executions` |
//! | cancelled | a job that was cancelled stays so | I10 | `cancelled` |
//! | idempotency | a key, and an id, has one job | I9 | `idempotency` |
//! | artifact | a result is the deterministic function of the parameters | docs/reference/guarantees.md | `artifact` |
//! | backoff | a failed job is given out again only after its release | docs/guides/jobs.md | `backoff` |
//! | order | a snapshot keeps who is served when, and who is in back-off | docs/reference/queue.md | `order` |
//! | overtaking | an urgent job starts within a bounded number of leases, and a backlog advances | I58 | `overtaking` |
//! | paused | nothing is given out in a pause | docs/guides/jobs.md | `paused` |
//! | liveness | after the healing every job ends, and a fresh one succeeds | I21 | `liveness` |
//!
//! Beside them stand those that judge operations, which both rigs write (`judge_operations`), and
//! those that look into all peers at once (`raft`, with a table of its own).
//!
//! | property | promise | source | module |
//! |---|---|---|---|
//! | linearizable | jobs and settings behave as one copy of each; found by a search that believes no index | Herlihy and Wing (1990), Lowe (2017); I6, I9 | `linear::wgl` |
//! | linearizable | the same; found by a replay in the order of log indexes, tokens and versions | docs/internals/simulation.md | `linear::witness` |
//! | harness | both ways find the same | docs/internals/simulation.md | `linear` |
//! | sessions | one process of a peer never answers the past after the present | I7 | `sessions` |
//! | identity | a new job has the id that it was submitted under | I9 | `identity` |
//! | watches | a watch is in order, over any number of peers, and ends with the job's end | I8 | `watches` |
//! | versions | a lease goes to the stable version or a tested candidate, whose failure is no attempt | I22, I23 | `versions` |
//! | regions | an image that was completed while another site was reachable is stored in two sites | I25 | `sites` |
//! | votes | no site ever has two votes | I26 | `sites` |
//! | switches | each failback waits twice as long as the one before | I27 | `sites` |
//! | share | a candidate gets no more than its share, and is not blamed for a client's fault | I29 | `versions` |
//! | storage | a result is written once; only its cluster prunes a backup, as retention allows; names have an owner | I30, I48 | `storage` |
//! | blobs | every needed blob is on a permanent member | I44 | `blobs` |
//! | archived | a job that is marked as archived is in the bucket with its own images | I46 | `blobs` |
//! | ephemeral copies | an image has holders, and all are permanent nodes | I39 | `fleet` |
//! | revoked worker | a worker gets no id, lease or result once its key is revoked | I49 | `workers` |
//! | foreign lease | only its holder, or the leader, ends a worker's lease | I50 | `workers` |
//! | usage | the totals count each succeeded job and its images once | I41 | `fleet` |
//! | retention | a greedy tenant costs the others no result, and cancelled jobs displace none | I42 | `retention` |
//! | stars | without a bucket, a starred job is never purged, stays within the limit and is no backlog | I55 | `stars` |
//! | webhooks | a committed end is signed, and acknowledged before its job is marked or purged | I56 | `webhooks` |
//! | erased | an erased tenant stays erased, and no other loses anything by it | I61 | `cluster::erasure` |
//! | capacity | a job that is too large is charged to nobody, and fails only if it fits nowhere | I43 | `capacity` |
//! | workflow result | a workflow has the result that its request and inputs determine | I52 | `pools` |
//! | declines | a workflow fails for a missing model only if no worker of its pool has it | I53 | `pools` |
//! | pool tenants | a pool accepts only the tenants that its setting lists | I54 | `pools` |
//! | access | a withdrawn key writes nothing, and reads only within the window | I33 | `access` |
//! | chat | a response repeats and retracts nothing | I36 | `chat` |
//!
//! Ids such as I1 are defined in docs/reference/guarantees.md.

pub(crate) mod access;
mod artifact;
pub mod audit;
mod backoff;
pub(crate) mod blobs;
mod cancelled;
pub(crate) mod capacity;
pub(crate) mod chat;
mod executions;
mod fencing;
pub(crate) mod fleet;
mod idempotency;
pub mod identity;
mod kept;
mod leases;
pub mod linear;
mod liveness;
mod order;
pub(crate) mod overtaking;
mod paused;
pub(crate) mod pools;
pub mod raft;
mod result;
pub(crate) mod retention;
pub mod sessions;
pub mod sites;
pub(crate) mod stars;
pub(crate) mod storage;
pub mod versions;
pub mod watches;
pub(crate) mod webhooks;
pub(crate) mod workers;

use crate::history::{Fact, Record};
use crate::operations::Operation;

/// Judges a history as it grows.
pub trait Checker: Send {
    /// Looks at the next fact.
    ///
    /// # Errors
    /// What is wrong, when the property is broken.
    fn see(&mut self, fact: &Fact) -> Result<(), String>;
}

/// A row of the table above.
pub struct Property {
    /// Its name, which is its module's.
    pub name: &'static str,
    /// Makes its checker.
    pub checker: fn() -> Box<dyn Checker>,
}

/// Every property that the history shows.
pub const PROPERTIES: [Property; 13] = [
    Property { name: "kept", checker: || Box::<kept::Kept>::default() },
    Property { name: "result", checker: || Box::<result::Results>::default() },
    Property { name: "fencing", checker: || Box::<fencing::Fencing>::default() },
    Property { name: "leases", checker: || Box::<leases::Leases>::default() },
    Property { name: "executions", checker: || Box::<executions::Executions>::default() },
    Property { name: "cancelled", checker: || Box::<cancelled::Cancelled>::default() },
    Property { name: "idempotency", checker: || Box::<idempotency::Idempotency>::default() },
    Property { name: "artifact", checker: || Box::<artifact::Artifacts>::default() },
    Property { name: "backoff", checker: || Box::<backoff::Backoff>::default() },
    Property { name: "order", checker: || Box::<order::Order>::default() },
    Property { name: "overtaking", checker: || Box::<overtaking::Overtaking>::default() },
    Property { name: "paused", checker: || Box::<paused::Paused>::default() },
    Property { name: "liveness", checker: || Box::<liveness::Liveness>::default() },
];

/// A property is broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which.
    pub property: &'static str,
    /// How.
    pub detail: String,
    /// The record at which it showed.
    pub record: usize,
}

/// All checkers at once.
pub struct Panel {
    checkers: Vec<(&'static str, Box<dyn Checker>)>,
}

impl Default for Panel {
    fn default() -> Panel {
        Panel::without(&[])
    }
}

impl Panel {
    /// Makes the checkers of all properties but some, for a history that does not tell what those need.
    pub fn without(left_out: &[&str]) -> Panel {
        let judged = PROPERTIES.iter().filter(|property| !left_out.contains(&property.name));
        Panel { checkers: judged.map(|it| (it.name, (it.checker)())).collect() }
    }

    /// Shows a record to every checker.
    ///
    /// # Errors
    /// The first property that is broken by it, in the order of the table.
    pub fn see(&mut self, record: &Record) -> Result<(), Violation> {
        for (property, checker) in &mut self.checkers {
            checker.see(&record.fact).map_err(|detail| Violation {
                property,
                detail,
                record: record.i,
            })?;
        }
        Ok(())
    }

    /// Judges a whole history.
    ///
    /// # Errors
    /// The first violation.
    pub fn judge(history: &[Record]) -> Result<(), Violation> {
        let mut panel = Panel::default();
        history.iter().try_for_each(|record| panel.see(record))
    }
}

/// Judges a history of operations.
///
/// # Errors
/// The first property that is broken: `linearizable`, `harness` where both ways to find that out
/// disagree, `sessions`, `watches` or `identity`.
pub fn judge_operations(
    history: &[Operation],
    sight: linear::Sight,
) -> Result<linear::Tally, Violation> {
    let broken = |property| move |detail| Violation { property, detail, record: 0 };
    watches::check(history).map_err(broken("watches"))?;
    sessions::check(history).map_err(broken("sessions"))?;
    let tally = linear::judge(history, sight)?;
    identity::check(history).map_err(broken("identity"))?;
    Ok(tally)
}

fn ensure(holds: bool, detail: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(detail()) }
}
