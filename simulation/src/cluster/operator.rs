//! The operator: changes who belongs to the cluster and who leads it, one act after another, by the
//! real client library.
//!
//! An act is tried until it is done or its time is over. What came of one that is given up is not
//! known; whatever it was, all peers must agree on it in the end.

use super::chronicle::{Chronicle, Event};
use super::clients::{self, Reach};
use super::features::Task;
use super::fleet::TTL_DEFAULT_S;
use super::hardware::worker_host;
use super::host::Host;
use super::plan::{Act, ActKind, Plan};
use super::rest::Machine;
use super::rollouts;
use super::sites::{LEARNER, Sites};
use atelier_client::{Author, SettingChange, SettingValue};
use atelier_client::{Client, Error, Member, MemberChange, MemberUpdate, Replacement};
use atelier_state::fleet::worker_address;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// For one act, with all its repeats.
const ACT_MAX: Duration = Duration::from_secs(20);
/// For a removal or replacement in a busy cluster. The operator waits while files are copied, and
/// for a leaving node that does not respond, and never forces it.
const HAND_OVER_MAX: Duration = Duration::from_secs(120);
/// Between two tries, and between two starts of a machine that was not let in.
const PAUSE: Duration = Duration::from_secs(1);

/// What the trail of the cluster says of an act; and two voters are meant.
pub(super) const HOW: MemberChange<'_> =
    MemberChange { why: "it is simulated", force: false, accept_two_voters: true };

/// How far the operator has come.
#[derive(Clone, Default)]
pub(crate) struct Desk(Arc<Mutex<Progress>>);

#[derive(Clone, Debug, Default)]
struct Progress {
    ended: bool,
    /// Whether a member is being changed or upgraded.
    is_changing: bool,
    /// Whether a machine must belong to the cluster in the end; of others it is not known.
    belongs: BTreeMap<u64, bool>,
    done: BTreeMap<&'static str, u64>,
}

impl Desk {
    /// Says whether every act is over.
    pub(crate) fn has_ended(&self) -> bool {
        self.read(|progress| progress.ended)
    }

    /// Says whether a member is being changed or upgraded.
    pub(crate) fn is_changing(&self) -> bool {
        self.read(|progress| progress.is_changing)
    }

    /// Returns which machines are known to belong to the cluster, and which not to.
    pub(crate) fn belongs(&self) -> BTreeMap<u64, bool> {
        self.read(|progress| progress.belongs.clone())
    }

    /// Returns how many acts of each kind were done.
    pub(crate) fn done(&self) -> BTreeMap<&'static str, u64> {
        self.read(|progress| progress.done.clone())
    }

    fn read<T>(&self, read: impl FnOnce(&Progress) -> T) -> T {
        read(&self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn change(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// The operator's tools: a client, and the machines that he starts himself.
struct Tools<R> {
    reach: R,
    client: Client,
    peers: u64,
    hosts: Vec<Arc<Host>>,
}

/// Does all acts of a plan. Machines are needed for those alone that are no calls.
pub(crate) fn play(
    plan: &Plan,
    reach: &impl Reach,
    hosts: &[Arc<Host>],
    (desk, chronicle): (&Desk, &Chronicle),
    origin: Instant,
) {
    let (peers, is_busy) = (plan.shape.endpoints(), plan.shape.busy.is_some());
    let client = clients::operator(reach, plan.shape.seed, &Vec::from_iter(1..=peers));
    let tools = Tools { reach: reach.clone(), client, peers, hosts: hosts.to_vec() };
    let (desk, chronicle, acts) = (desk.clone(), chronicle.clone(), plan.acts.clone());
    let may_leave = |machine| {
        plan.tasks()
            .any(|(_, it)| matches!(it, Task::ReplaceOnce { leaves, .. } if leaves == machine))
    };
    let certain = plan.shape.permanent().filter(|it| !may_leave(*it));
    let first = certain.map(|it| (it, it <= plan.shape.peers)).collect();
    desk.change(|progress| progress.belongs = first);
    if let Some(Sites { failback_s, vote_move_s }) = plan.shape.sites {
        desk.change(|progress| progress.belongs.extend([(LEARNER, true)]));
        tokio::spawn(keep_up(tools.host(LEARNER)));
        let settings = [("regions.failback_s", failback_s), ("regions.vote_move_s", vote_move_s)];
        tokio::spawn(configure(tools.client.clone(), settings));
    }
    if let Some(fleet) = plan.shape.fleet.filter(|fleet| fleet.ttl_s != TTL_DEFAULT_S) {
        tokio::spawn(configure(tools.client.clone(), [("members.ephemeral_ttl_s", fleet.ttl_s)]));
    }
    tokio::spawn(async move {
        let is_own = |act: &Act| !matches!(act.kind, ActKind::Enable { .. } | ActKind::Run { .. });
        for act in acts.into_iter().filter(is_own) {
            sleep_until(origin + Duration::from_millis(act.at_ms)).await;
            chronicle.note(Event::Act { text: act.kind.to_string() });
            // Until it is over nobody knows.
            desk.change(|progress| {
                progress.belongs.retain(|machine, _| !act.kind.moves(*machine));
                progress.is_changing = !act.kind.is_a_call();
            });
            let limit = act.kind.leaves().filter(|_| is_busy).map_or(ACT_MAX, |_| HAND_OVER_MAX);
            let done = timeout(limit, tools.perform(&act)).await;
            desk.change(|progress| progress.is_changing = false);
            let told = match done {
                Ok(true) => "done",
                Ok(false) => "refused",
                Err(_) => "given up",
            };
            chronicle.note(Event::ActEnds { text: format!("{}: {told}", act.kind) });
            if done != Ok(true) {
                continue;
            }
            desk.change(|progress| {
                *progress.done.entry(act.kind.name()).or_default() += 1;
                progress.belongs.extend(act.kind.leaves().map(|machine| (machine, false)));
                progress.belongs.extend(act.kind.comes().map(|machine| (machine, true)));
            });
        }
        desk.change(|progress| progress.ended = true);
    });
}

impl<R: Reach> Tools<R> {
    /// Tries an act until it is done. Returns false for an act on models that was refused.
    async fn perform(&self, act: &Act) -> bool {
        if act.kind.is_about_models() {
            return rollouts::perform(&self.reach, self.peers, act).await;
        }
        if let Some(machine) = act.kind.comes() {
            tokio::spawn(keep_up(self.host(machine)));
        }
        if let ActKind::Upgrade { peer } = act.kind {
            upgrade(&self.host(peer)).await;
            return true;
        }
        while self.attempt(&act.kind).await.is_err() {
            sleep(PAUSE).await;
        }
        true
    }

    async fn attempt(&self, act: &ActKind) -> Result<(), Error> {
        let client = &self.client;
        let members = client.members().await?;
        let of = |machine: u64| {
            let addresses = [self.reach.address(machine), worker_address(&worker_host(machine))];
            members.iter().find(|member: &&Member| addresses.contains(&member.address))
        };
        let node = |machine: u64| of(machine).map(|member| member.node);
        // Whoever is not there yet is waited for; whoever is gone is gone.
        let missing = || Err(Error::NotFound { message: "no such member".to_owned() });
        match *act {
            ActKind::Transfer { to } => {
                let Some(to) = node(to) else { return missing() };
                client.transfer_leader(Some(to)).await.map(drop)
            }
            ActKind::Replace { leaves, comes } => {
                let Some(comes) = of(comes) else { return missing() };
                let swap = Replacement::Learner(comes.node);
                client.replace_member(leaves, &swap, HOW).await.map(drop)
            }
            ActKind::Add { comes } => {
                let Some(comes) = node(comes) else { return missing() };
                client.promote_member(comes, HOW).await.map(drop)
            }
            ActKind::Join { comes } => node(comes).map_or_else(missing, |_| Ok(())),
            // A peer of the first day has its machine's number, and a list may show what is not agreed upon yet.
            ActKind::Remove { leaves } => client.remove_member(leaves, HOW).await,
            ActKind::Demote { peer } => {
                let Some(node) = node(peer) else { return missing() };
                client.demote_member(node, HOW).await.map(drop)
            }
            ActKind::Promote { peer } => {
                let Some(node) = node(peer) else { return missing() };
                client.promote_member(node, HOW).await.map(drop)
            }
            ActKind::Snapshot => client.take_snapshot().await.map(drop),
            ActKind::Upgrade { .. }
            | ActKind::Enable { .. }
            | ActKind::Run { .. }
            | ActKind::AddModel { .. }
            | ActKind::StartRollout { .. }
            | ActKind::PromoteRollout
            | ActKind::RollBack => unreachable!("{} does not use this client", act.name()),
            ActKind::Drain { peer, draining } => {
                let Some(node) = node(peer) else { return missing() };
                let update = MemberUpdate { draining: Some(draining), ..MemberUpdate::default() };
                client.set_member(node, &update).await.map(drop)
            }
        }
    }

    fn host(&self, machine: u64) -> Arc<Host> {
        self.hosts[usize::try_from(machine - 1).expect("a machine of the plan")].clone()
    }
}

/// Applies settings of the plan, and retries until that succeeds.
pub(super) async fn configure<const N: usize>(client: Client, settings: [(&str, u64); N]) {
    let changes = settings.map(|(key, number)| SettingChange {
        key: key.to_owned(),
        value: Some(SettingValue::Number(number)),
    });
    while client.set_settings(None, &changes, &Author::default()).await.is_err() {
        sleep(PAUSE).await;
    }
}

/// Starts a peer as the newest version, and waits until it serves: whoever upgrades a cluster takes one after another.
async fn upgrade(host: &Host) {
    host.upgrade().await;
    while host.is_enabled() && host.peer().is_none_or(|peer| !peer.unready_reasons().is_empty()) {
        sleep(PAUSE).await;
    }
}

/// Starts a newcomer, and again as its keeper would where it was not let in.
async fn keep_up(host: Arc<Host>) {
    host.enable();
    while host.is_enabled() {
        host.start().await;
        sleep(PAUSE).await;
    }
}
