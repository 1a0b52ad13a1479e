//! The committed log from its first entry on, judged by the checkers of the core rig.
//!
//! What clients were told is judged elsewhere. Here it is what the log did: leases, tokens, results, keys, who was served
//! before whom, how often work was begun. And the state that all entries make is a peer's, which may have begun from a
//! snapshot: one that lacks something is found out even where all peers have it.

use super::diary::number_in_state;
use super::rest::Broken;
use super::served::Served;
use crate::applied;
use crate::checkers::Panel;
use crate::checkers::fleet::Results;
use crate::checkers::overtaking::awaits_another_node;
use crate::checkers::raft::LeaderId;
use crate::checkers::workers::Workers;
use crate::history::{Asked, Fact, Record};
use crate::names::Names;
use atelier_state::features::WORKER_CLIENTS;
use atelier_state::{Command, JobId, LogIndex, NodeId, Reply, State, audit};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Properties that need what this log does not tell: pictures are judged by their engines' classes, and liveness by
/// whoever waits; states go through no snapshot here, and work is begun beside the log, so it is counted in the end.
const LEFT_OUT: [&str; 4] = ["artifact", "executions", "liveness", "order"];

/// A committed entry.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// Who wrote it.
    pub(crate) leader: LeaderId,
    /// In their order.
    pub(crate) commands: Vec<Command>,
}

/// An engine began to draw.
#[derive(Clone, Debug)]
pub(crate) struct Begun {
    /// The node that it belongs to.
    pub(crate) node: u64,
    /// Of the job.
    pub(crate) parameters: Bytes,
}

/// Judges a log, and the state that peers have behind it, by its digest. Returns what the log shows
/// of model versions.
///
/// # Errors
/// The first property that is broken, and how.
pub(crate) fn judge(
    log: &[Entry],
    begun: &[Begun],
    digest: &str,
) -> Result<BTreeMap<String, u64>, Broken> {
    let mut replay = Replay::new(log);
    for (index, entry) in (1..).zip(log) {
        replay.apply(LogIndex(index), entry)?;
    }
    begun.iter().try_for_each(|begun| replay.begin(begun))?;
    if replay.state.digest().to_string() != digest {
        let index = log.len();
        let detail = format!("the first {index} entries make another state than the peers have");
        return Err(("replay", detail));
    }
    replay.results.check_usage(&replay.state).map_err(|detail| ("usage", detail))?;
    let finals = applied::finals(&replay.names, &replay.state);
    finals.into_iter().chain([Fact::Over]).try_for_each(|fact| replay.note(fact))?;
    Ok(replay.served.counts)
}

struct Replay {
    state: State,
    names: Names,
    panel: Panel,
    records: usize,
    waiting: Waiting,
    /// The nodes that have offered a slot in advance, and have had no lease since.
    offering: BTreeSet<NodeId>,
    served: Served,
    results: Results,
    workers: Workers,
    // An engine sees only parameters, so the first job with them stands for all.
    jobs: BTreeMap<Bytes, JobId>,
    // How many were granted and not begun, by job and node.
    leases: BTreeMap<(JobId, u64), u64>,
}

impl Replay {
    fn new(log: &[Entry]) -> Replay {
        let submitted =
            log.iter().flat_map(|entry| &entry.commands).filter_map(|it| match it.action() {
                Command::Submit(submit) => Some(submit.job),
                _ => None,
            });
        let number = |job| u32::try_from(number_in_state(job)).expect("plans are small");
        Replay {
            state: State::new(),
            names: submitted.map(|job| (number(job), job)).collect(),
            panel: Panel::without(&LEFT_OUT),
            records: 0,
            waiting: Waiting::default(),
            offering: BTreeSet::new(),
            served: Served::default(),
            results: Results::default(),
            workers: Workers::default(),
            jobs: BTreeMap::new(),
            leases: BTreeMap::new(),
        }
    }

    /// Returns an applied command without its request id; `None` for a later copy.
    fn first_copy<'a>(
        &mut self,
        command: &'a Command,
        reply: &Reply,
        before: &State,
    ) -> Result<Option<&'a Command>, Broken> {
        let Command::Identified(id, inner) = command else { return Ok(Some(command)) };
        let step = audit::check_step(before, command, reply, &self.state);
        step.map_err(|violation| ("audit", violation.to_string()))?;

        let is_copy = before.reply_to(*id).is_some();
        self.served.count("a resent command is recognised", is_copy);
        Ok((!is_copy).then_some(inner))
    }

    fn apply(&mut self, index: LogIndex, entry: &Entry) -> Result<(), Broken> {
        let mut given = Vec::new();
        for command in &entry.commands {
            let before = self.state.clone();
            let reply = self.state.apply(index, command);
            let Some(command) = self.first_copy(command, &reply, &before)? else { continue };
            match (command.action(), &reply) {
                (Command::Submit(submit), Reply::Submitted { duplicate: false, .. }) => {
                    self.jobs.entry(submit.parameters.clone()).or_insert(submit.job);
                }
                (Command::Assign(assign), Reply::Assigned { .. }) => {
                    let job = self.state.job(assign.job).expect("it is leased");
                    let first = self.jobs[&job.submit.parameters];
                    *self.leases.entry((first, assign.node.0)).or_default() += 1;
                    given.push(assign.job);
                    self.offering.remove(&assign.node);
                }
                (Command::OfferSlot(job, _), Reply::Done) => {
                    self.offering.extend(self.state.job(*job).and_then(|job| job.last_node));
                }
                _ => {}
            }
            self.workers.see(command, &reply)?;
            if command.features() >= WORKER_CLIENTS {
                let step = audit::check_step(&before, command, &reply, &self.state);
                step.map_err(|violation| ("audit", violation.to_string()))?;
            }
            let around = (&before, &self.state);
            let seen = self.results.see((command, &reply), around);
            let is_ephemeral = seen.map_err(|detail| ("ephemeral copies", detail))?;
            self.served.count("an ephemeral worker completes a job", is_ephemeral);
            let is_forgiven = self.served.see(&self.names, (command, &reply), around)?;
            let mut facts = applied::facts(&self.names, index.0, (command, &reply), around);
            // A failure on a candidate acts as a revocation: no attempt and no back-off.
            if let Some(Fact::Applied { command, .. }) = facts.first_mut().filter(|_| is_forgiven)
                && let Asked::Fail { job, token, .. } = *command
            {
                *command = Asked::Revoke { job, token };
            }
            facts.into_iter().try_for_each(|fact| self.note(fact))?;
        }
        self.state.mark_applied(index);
        let mut passed = self.waiting.see(entry, &given, &self.state);
        // A job that failed on a candidate waits for a stable node, while later ones run on the canary.
        passed.retain(|job| !self.served.forgiven.contains(job));
        passed.retain(|id| {
            self.state.job(*id).is_none_or(|job| !awaits_another_node(job, &entry.commands))
        });
        // So does a deferred job, which also leaves half of the leases to others.
        passed.retain(|id| self.state.setbacks(*id).is_none_or(|it| it.deferrals == 0));
        // A job that was leased before waits until an offered slot is free, while later ones take others.
        if self.offering.iter().any(|node| self.state.node(*node).is_some()) {
            passed.retain(|id| self.state.job(*id).is_none_or(|job| job.leases == 0));
        }
        // Tenants and queues take turns, and a job that names a version waits for a node that has it.
        let is_plain = |job: &JobId| {
            self.state.job(*job).map(|job| &job.submit).is_some_and(|submit| {
                &*submit.tenant == "default" && submit.queue.is_none() && submit.model.is_none()
            })
        };
        passed.retain(is_plain);
        given.retain(is_plain);
        if given.is_empty() || passed.is_empty() {
            return Ok(());
        }
        let number = |job: &JobId| self.names.number(*job);
        let jobs = given.iter().map(number).collect();
        self.note(Fact::Chosen { jobs, others: passed.iter().map(number).collect() })
    }

    /// Takes a lease of the job for work that its node has begun.
    fn begin(&mut self, begun: &Begun) -> Result<(), Broken> {
        let broken = |detail| Err(("executions", detail));
        let Some(job) = self.jobs.get(&begun.parameters).copied() else {
            return broken(format!("node {} draws what nobody has asked for", begun.node));
        };
        let (node, number) = (begun.node, self.names.number(job));
        let Some(left) = self.leases.get_mut(&(job, node)).filter(|left| **left > 0) else {
            return broken(format!("node {node} began job {number} more often than it had leases"));
        };
        *left -= 1;
        Ok(())
    }

    fn note(&mut self, fact: Fact) -> Result<(), Broken> {
        let record = Record { i: self.records, at_ms: 0, fact };
        self.records += 1;
        self.panel.see(&record).map_err(|violation| (violation.property, violation.detail))
    }
}

/// Who waits for a slot, as whoever gives slots away must know.
///
/// The log does not tell what a leader knew when it chose. But it chooses round by round and has seen each before the next;
/// only a round that takes longer than it waits may be followed by one that has not. A job that finds a worker at once
/// is chosen while a round may be on its way. So whoever waited already behind the round before the last is known.
#[derive(Default)]
struct Waiting {
    leader: LeaderId,
    earlier: BTreeSet<JobId>,
    latest: BTreeSet<JobId>,
}

impl Waiting {
    /// Takes in an entry that gave some jobs away. Returns who was known to wait, and waits on.
    fn see(&mut self, entry: &Entry, given: &[JobId], state: &State) -> Vec<JobId> {
        let now = || state.queued().map(|(job, _)| *job).collect::<BTreeSet<JobId>>();
        if entry.leader != self.leader {
            // Its first entry, behind which it begins to choose.
            *self = Waiting { leader: entry.leader, earlier: now(), latest: now() };
            return Vec::new();
        }
        // Whoever was chosen was not passed over, though it could not be given away any more.
        let chosen = |job: &JobId| {
            let is_it =
                |it: &Command| matches!(it.action(), Command::Assign(assign) if assign.job == *job);
            entry.commands.iter().any(is_it)
        };
        let submits = |job: &JobId| {
            let is_it =
                |it: &Command| matches!(it.action(), Command::Submit(submit) if submit.job == *job);
            entry.commands.iter().any(is_it)
        };
        let is_round = given.iter().any(|job| !submits(job));
        if self.earlier.is_empty() && self.latest.is_empty() && !is_round {
            return Vec::new();
        }
        let now = now();
        self.earlier.retain(|job| now.contains(job));
        self.latest.retain(|job| now.contains(job));
        let passed = self.earlier.iter().filter(|job| !chosen(job)).copied().collect();
        if is_round {
            self.earlier = std::mem::replace(&mut self.latest, now);
        }
        passed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::clients::job_id;
    use atelier_state::features::SLOT_OFFERS;
    use atelier_state::{
        Assign, Cancel, FencingToken, RaiseFeatures, RegisterNode, Revoke, RevokeReason, Submit,
    };

    fn id(job: u64) -> JobId {
        job_id(job).to_string().parse().expect("a client's id is a job id")
    }

    fn submit(job: u64) -> Command {
        Command::Submit(Submit {
            tenant: "default".into(),
            ..Submit::new(id(job), "text_to_image/v1", format!("picture {job}").into())
        })
    }

    fn assign(job: u64) -> Command {
        Command::Assign(Assign { job: id(job), node: NodeId(1), incarnation: 1 })
    }

    /// A worker that draws one job at a time.
    fn worker() -> Command {
        Command::RegisterNode(RegisterNode {
            node: NodeId(1),
            address: "http://peer-1:7861".to_owned(),
            incarnation: 1,
            slots: 1,
            class: "simulated".to_owned(),
            model: "none".to_owned(),
            witness: false,
            serves: None,
        })
    }

    fn cancel(job: u64) -> Command {
        Command::Cancel(Cancel { job: id(job), reason: "enough".to_owned(), finished_ms: 1 })
    }

    /// Judges entries of one leader.
    fn judged(entries: &[&[Command]], begun: &[u64]) -> Result<(), Broken> {
        let entry = |commands: &&[Command]| Entry {
            leader: LeaderId { term: 1, node: 1 },
            commands: commands.to_vec(),
        };
        let log: Vec<Entry> = entries.iter().map(entry).collect();
        let mut state = State::new();
        for (index, entry) in (1..).zip(&log) {
            entry.commands.iter().for_each(|it| drop(state.apply(LogIndex(index), it)));
            state.mark_applied(LogIndex(index));
        }
        let begun =
            begun.iter().map(|job| Begun { node: 1, parameters: format!("picture {job}").into() });
        judge(&log, &begun.collect::<Vec<_>>(), &state.digest().to_string()).map(drop)
    }

    #[test]
    fn whoever_waits_longer_is_served_first() {
        let all = [submit(1), submit(2), submit(3), submit(4)];
        let rounds = |order: [u64; 4]| {
            let [first, second, third, fourth] = order;
            judged(
                &[
                    &[worker()],
                    &all,
                    &[assign(first)],
                    &[cancel(first)],
                    &[assign(second)],
                    &[cancel(second)],
                    &[assign(third)],
                    &[cancel(third), assign(fourth), cancel(fourth)],
                ],
                &[],
            )
        };
        assert_eq!(rounds([1, 2, 3, 4]), Ok(()));
        let (property, _) = rounds([1, 2, 4, 3]).expect_err("job 4 was served before job 3");
        assert_eq!(property, "overtaking");
    }

    #[test]
    fn an_interrupted_job_may_be_passed_only_while_a_slot_is_held_for_it() {
        let Command::RegisterNode(first) = worker() else { unreachable!() };
        let (node, address) = (NodeId(2), "http://peer-2:7861".to_owned());
        let second = Command::RegisterNode(RegisterNode { node, address, ..first });
        let raise = Command::RaiseFeatures(RaiseFeatures { level: SLOT_OFFERS });
        let on_second = |job| Command::Assign(Assign { job: id(job), node, incarnation: 1 });
        let revoke = Revoke { job: id(3), token: FencingToken(3), reason: RevokeReason::Silent };
        let offer = |job, token| Command::OfferSlot(id(job), FencingToken(token));
        let with_offers = |offers: &[Command]| {
            let log: [&[Command]; 8] = [
                &[raise.clone(), worker(), second.clone()],
                &[submit(1), submit(2), submit(3), submit(4)],
                &[assign(3)],
                &[Command::Revoke(revoke.clone())],
                &[assign(1)],
                &[on_second(2)],
                offers,
                &[assign(4)],
            ];
            judged(&log, &[]).map_err(|(property, _)| property)
        };
        assert_eq!(with_offers(&[offer(1, 5), offer(2, 6)]), Ok(()));
        assert_eq!(with_offers(&[offer(1, 5)]), Err("overtaking"));
    }

    #[test]
    fn work_is_begun_once_a_lease() {
        let log: [&[Command]; 4] = [&[worker()], &[submit(1)], &[assign(1)], &[cancel(1)]];
        assert_eq!(judged(&log, &[]), Ok(()));
        assert_eq!(judged(&log, &[1]), Ok(()));
        for begun in [&[1, 1][..], &[2]] {
            let (property, _) = judged(&log, begun).expect_err("there was one lease of job 1");
            assert_eq!(property, "executions");
        }
    }

    #[test]
    fn a_state_that_lacks_something_is_found_out() {
        let log = [Entry { leader: LeaderId { term: 1, node: 1 }, commands: vec![submit(1)] }];
        let mut state = State::new();
        state.mark_applied(LogIndex(1));
        let judged = judge(&log, &[], &state.digest().to_string());
        assert_eq!(judged.map_err(|(property, _)| property), Err("replay"));
    }
}
