//! What the clients, tasks and checks of one run share.

use super::bucket::Bucket;
use super::caller::Caller;
use super::clients;
use super::eye::Onlooker;
use super::features::{Feature, Key};
use super::hardware::Setup;
use super::host::Host;
use super::network::Network;
use super::plan::{FaultKind, Plan};
use super::regeneration::Deleted;
use super::rest::Machine;
use super::results::Finished;
use super::sites::Site;
use super::webhooks;
use atelier_client::Client;
use atelier_ports::Log;
use atelier_ports::view::View;
use atelier_state::{Digest, JobId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Between two tries.
const PAUSE: Duration = Duration::from_millis(500);
/// A site counts as reachable after this long without a fault.
pub(super) const REACHABLE_MS: u64 = 10_000;

pub(super) struct Context {
    pub(super) plan: Plan,
    pub(super) setup: Setup,
    pub(super) network: Network,
    /// The operator, and the clients without a tenant.
    pub(super) operator: Caller,
    pub(super) hosts: Vec<Arc<Host>>,
    pub(super) onlooker: Onlooker,
    pub(super) origin: Instant,
    pub(super) ledger: Mutex<Ledger>,
}

/// What has happened so far.
#[derive(Default)]
pub(super) struct Ledger {
    /// For the coverage report.
    pub(super) counts: BTreeMap<String, u64>,
    /// The orders that have succeeded.
    pub(super) results: Vec<Finished>,
    /// The jobs that were reported as deleted.
    pub(super) deleted: Vec<Deleted>,
    /// The images that a fault has removed from every node.
    pub(super) lost: BTreeSet<Digest>,
    /// The jobs and keys that callers without access have tried to create.
    pub(super) forbidden: Vec<(JobId, String)>,
    /// Times at which the operator impairs a site, or any node. Faults are in the plan.
    pub(super) impaired: Vec<(u64, u64, Option<Site>)>,
    /// The machine whose model returned the first embedding.
    pub(super) first_embedder: Option<u64>,
    pub(super) webhooks: webhooks::Record,
    /// Whether the cluster has reported the erasure of a tenant as complete.
    pub(super) is_erased: bool,
    /// What must end before the cluster has converged.
    pending: Vec<String>,
}

/// Something that must end; it has when this is dropped.
pub(super) struct Pending(Arc<Context>, String);

impl Drop for Pending {
    fn drop(&mut self) {
        let pending = &mut self.0.ledger().pending;
        if let Some(at) = pending.iter().position(|it| *it == self.1) {
            pending.remove(at);
        }
    }
}

impl Context {
    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count(&self, name: &str) {
        *self.ledger().counts.entry(name.to_owned()).or_default() += 1;
    }

    pub(super) fn pending(self: &Arc<Self>, what: String) -> Pending {
        self.ledger().pending.push(what.clone());
        Pending(self.clone(), what)
    }

    /// Says what has not ended.
    pub(super) fn rests(&self) -> Result<(), String> {
        self.ledger().pending.first().map_or(Ok(()), |what| Err(format!("not ended: {what}")))
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.ms_at(Instant::now())
    }

    pub(super) fn ms_at(&self, instant: Instant) -> u64 {
        u64::try_from((instant - self.origin).as_millis()).expect("a run is short")
    }

    pub(super) async fn sleep_until(&self, at_ms: u64) {
        sleep_until(self.origin + Duration::from_millis(at_ms)).await;
    }

    pub(super) fn host(&self, machine: u64) -> &Arc<Host> {
        &self.hosts[usize::try_from(machine - 1).expect("a machine of the plan")]
    }

    pub(super) fn bucket(&self) -> Option<&Bucket> {
        self.setup.bucket.as_ref()
    }

    /// Returns the newest state that a running node has.
    pub(super) fn newest(&self) -> Option<View> {
        let peers = self.hosts.iter().filter_map(|host| host.peer());
        peers.map(|peer| peer.raft().view().borrow().clone()).max_by_key(|view| view.applied)
    }

    /// Returns a tenant's caller. Without keys, it names its tenant in each request.
    pub(super) fn tenant(&self, key: Key) -> Caller {
        Caller::new(&self.network, self.setup.has(Feature::Keys).then_some(key))
    }

    /// Creates a client of all nodes.
    pub(super) fn client(&self, caller: &Caller, name: &str) -> Client {
        let peers: Vec<u64> = (1..=self.plan.shape.endpoints()).collect();
        clients::client(caller, name, self.plan.shape.seed, &peers)
    }

    /// Creates a client of one node.
    pub(super) fn client_of(&self, caller: &Caller, machine: u64) -> Client {
        clients::client(caller, "visitor", self.plan.shape.seed, &[machine])
    }

    /// Returns the sites that a fault or the operator may have impaired between two times. `None`
    /// stands for anything but the outage of one site.
    pub(super) fn impaired(&self, from_ms: u64, to_ms: u64) -> BTreeSet<Option<Site>> {
        let is_of_nodes = |kind| match kind {
            FaultKind::Bucket { .. } | FaultKind::LostImage | FaultKind::Detach { .. } => false,
            // The loss of an ephemeral worker excuses nothing.
            FaultKind::Crash { peer } | FaultKind::Stop { peer } => {
                !self.host(peer).hardware.is_ephemeral()
            }
            _ => true,
        };
        let faults = self.plan.faults.iter().filter(|it| is_of_nodes(it.kind));
        let faults = faults.map(|it| (it.at_ms, it.at_ms + it.for_ms, it.site()));
        let all = faults.chain(self.ledger().impaired.clone()).chain([(0, 0, None)]);
        let overlaps =
            |(begin, end, _): &(u64, u64, _)| *begin <= to_ms && from_ms <= end + REACHABLE_MS;
        all.filter(overlaps).map(|(.., site)| site).collect()
    }

    /// Whether a fault, a drill or an upgrade may have had an effect between two times. A change of
    /// the members is no fault, and neither is anything that happens to an ephemeral worker.
    pub(super) fn has_faults(&self, from_ms: u64, to_ms: u64) -> bool {
        let faults =
            self.plan.faults_of_permanent_nodes().map(|it| (it.at_ms, it.at_ms + it.for_ms));
        let impaired = self.ledger().impaired.clone().into_iter();
        let others = impaired.filter(|(.., site)| site.is_some() || self.plan.shape.level > 0);
        let mut all = faults.chain(others.map(|(begin, end, _)| (begin, end)));
        all.any(|(begin, end)| begin <= to_ms && from_ms <= end + REACHABLE_MS)
    }

    /// Records that a member is being changed or upgraded now.
    pub(super) fn note_change(&self) {
        let (now_ms, impaired) = (self.now_ms(), &mut self.ledger().impaired);
        match impaired.last_mut() {
            Some((_, end_ms, None)) if now_ms <= *end_ms + REACHABLE_MS => *end_ms = now_ms,
            _ => impaired.push((now_ms, now_ms, None)),
        }
    }

    /// Whether both regions can certainly reach each other now.
    pub(super) fn are_regions_connected(&self) -> bool {
        let impaired = self.impaired(self.now_ms(), self.now_ms());
        self.plan.shape.sites.is_some() && impaired.iter().all(|site| *site == Some(Site::Witness))
    }

    /// Returns the sites with a permanent node for which `holds` is true.
    pub(super) fn sites_where(&self, holds: impl Fn(&Host) -> bool) -> BTreeSet<&'static str> {
        let holders = self.permanent_hosts().filter(|host| holds(host));
        holders.map(|host| Site::of(host.id).name()).collect()
    }

    /// Walks the machines of the permanent nodes.
    pub(super) fn permanent_hosts(&self) -> impl Iterator<Item = &Arc<Host>> {
        self.hosts.iter().filter(|host| host.is_enabled() && !host.hardware.is_ephemeral())
    }
}

/// Repeats an attempt, which gets its number, until it returns something.
pub(super) async fn persist<T, F: Future<Output = Option<T>>>(attempt: impl Fn(u64) -> F) -> T {
    let mut number = 0;
    loop {
        if let Some(result) = attempt(number).await {
            return result;
        }
        number += 1;
        sleep(PAUSE).await;
    }
}

/// As [`persist`], but gives up after a minute.
pub(super) async fn retry<T, F: Future<Output = Option<T>>>(
    attempt: impl Fn(u64) -> F,
) -> Option<T> {
    timeout(Duration::from_secs(60), persist(attempt)).await.ok()
}
