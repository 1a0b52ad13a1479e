//! Applies the keys `region`, `primary_region` and `auth.admin_key`, reports the node's object
//! storage, and holds back the readiness of a new node until its cluster accepts every command.

mod auth;

use super::marker::MarkedStorage;
use super::{Shared, Stage};
use atelier_api::Leader as WayToLeader;
use atelier_cluster::proposer::Proposer;
use atelier_metrics::health::Health;
use atelier_ports::Log;
use atelier_proto::credentials::Fingerprint;
use atelier_state::cluster::{ClusterChange, StorageReport};
use atelier_state::regions::{REGION_LABEL, RegionsChange};
use atelier_state::{
    Author, ChangeRegions, Command, Node, NodeId, Reply, SetNode, State, features,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a new node that has a leader stays unready at most. A member that is down, or too old
/// to raise the feature level, must not keep the others out of service.
const FORMING_MAX: Duration = Duration::from_secs(15);
/// How long the nodes of the primary region have to appear before a typing error is suspected.
const PRIMARY_MISSING: Duration = Duration::from_secs(60);
/// The timeout of a request to the leader.
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// The pause after a failed request.
const RETRY: Duration = Duration::from_millis(500);

/// What a node's configuration asks of the replicated state.
struct Wanted {
    node: NodeId,
    region: String,
    primary: String,
    admin_key: Option<Fingerprint>,
    has_token: bool,
    /// Whether it listens beyond loopback. A simulated node has no sockets.
    is_exposed: bool,
    has_engine: bool,
    storage: Option<StorageReport>,
    /// The highest feature level that this process supports.
    features: u32,
}

struct FirstStart {
    wanted: Wanted,
    leader: WayToLeader,
    proposer: Proposer,
    storage: Option<Arc<MarkedStorage>>,
}

impl Shared {
    /// Creates a node's readiness, and the flag that holds it back if the node's log is empty.
    ///
    /// Call it before the node serves Raft requests. A restart, as in a rolling upgrade, never waits.
    pub(super) async fn health(&self) -> (Health, watch::Sender<bool>) {
        let forming = watch::Sender::new(!self.raft.is_initialized().await);
        let health = Health {
            raft: self.raft.status(),
            engine: self.outside.engine.as_ref().map(|engine| engine.ready()),
            draining: self.phases.draining.subscribe(),
            forming: Some(forming.subscribe()),
        };
        (health, forming)
    }

    pub(super) fn start_first_start(&self, forming: watch::Sender<bool>) {
        let Shared { config, outside, .. } = self;
        let wanted = Wanted {
            node: NodeId(config.node),
            region: config.region.clone(),
            primary: config.primary_region.clone(),
            admin_key: config.auth.admin_key,
            has_token: !config.cluster_token.is_empty(),
            is_exposed: config.is_exposed() && outside.files.is_some(),
            has_engine: outside.engine.is_some(),
            storage: outside.blobs.as_ref().map(|store| {
                let encryption = config.backup.recipients.fingerprint();
                let encryption = config.backs_up_to_storage().then_some(encryption);
                StorageReport::new(store.location().to_owned(), encryption)
            }),
            features: outside.features,
        };

        let start = FirstStart {
            wanted,
            leader: self.way_to_leader(),
            proposer: self.proposer.clone(),
            storage: self.storage.clone(),
        };
        self.tasks.spawn_loop(Stage::Loops, "first start", async move {
            tokio::join!(
                start.end_forming(&forming),
                start.apply_keys(),
                start.apply_auth(),
                start.report_storage()
            );
            // Readiness can miss the last change of a flag whose sender is dropped.
            std::future::pending().await
        });
    }
}

impl FirstStart {
    async fn end_forming(&self, forming: &watch::Sender<bool>) {
        if !*forming.borrow() {
            return;
        }
        drop(self.leader.log.status().wait_for(|status| status.is_led()).await);
        let formed = self.until(|state| self.wanted.is_formed(state));
        self.leader.clock.timeout(FORMING_MAX, formed).await;
        forming.send_replace(false);
    }

    async fn apply_keys(&self) {
        let wanted = &self.wanted;
        if !wanted.region.is_empty() {
            self.until(|state| state.features() >= features::SETTINGS && wanted.is_known(state))
                .await;
            self.propose(|state, author| wanted.label(state, author)).await;
        }
        if !wanted.primary.is_empty() {
            let is_due =
                |state: &State| state.regions().is_configured || wanted.is_primary_up(state);
            tokio::select! {
                biased;
                () = self.until(is_due) => {}
                () = self.warn_of_missing_primary() => self.until(is_due).await,
            }
            self.propose(|state, author| wanted.init_primary(state, author)).await;
        }
    }

    /// Completes after it has logged that no node is in the configured primary region.
    async fn warn_of_missing_primary(&self) {
        self.until(|state| self.wanted.is_known(state)).await;
        self.leader.clock.sleep(PRIMARY_MISSING).await;
        let state = self.leader.log.view_handle().state();
        if let Some(regions) = regions_without(&state, &self.wanted.primary) {
            tracing::warn!(
                primary_region = self.wanted.primary,
                ?regions,
                "no node is in the primary region, so there is no failover between regions; \
                 correct primary_region, or run `atelier region set-primary NAME`"
            );
        }
    }

    async fn report_storage(&self) {
        let Wanted { node, storage, .. } = &self.wanted;
        let is_reported = |state: &State| state.cluster().storage.get(node) == storage.as_ref();
        let is_possible =
            |state: &State| state.features() >= features::CLUSTER_ID && self.wanted.is_known(state);
        // The state of a restarted node may have yet to show an earlier report.
        self.until(|state| is_possible(state) && !is_reported(state)).await;
        if let Some(storage) = &self.storage {
            storage.mark_before_report().await;
        }

        let change = ClusterChange::ReportStorage(*node, storage.clone());
        self.propose(|_, _| Some(Command::ChangeCluster(change.clone()))).await;
    }

    /// Never completes once the log has stopped, as it does when the disk fails.
    async fn until(&self, is_reached: impl Fn(&State) -> bool) {
        let mut view = self.leader.log.view_handle();
        if view.until(|view| is_reached(&view.state)).await.is_err() {
            std::future::pending().await
        }
    }

    /// Proposes the command that the current state calls for, if any, until it is applied.
    async fn propose(&self, command: impl Fn(&State, Author) -> Option<Command>) {
        loop {
            // A node that is replaying its log has yet to see the label that an operator gave it.
            if let Some(state) = self.current_state().await {
                let (who, at_ms) =
                    (format!("node {}", self.wanted.node), self.leader.clock.wall_ms());
                let author = Author { who, why: "node configuration".to_owned(), at_ms };
                let Some(command) = command(&state, author) else { return };
                match self.proposer.propose_within(command, REQUEST_MAX).await {
                    Ok((_, Reply::Refused(refusal))) => {
                        return tracing::warn!(%refusal, "a configured value was refused");
                    }
                    Ok(_) => return,
                    Err(error) => tracing::debug!(%error, "a configured value is not set yet"),
                }
            }
            self.leader.clock.sleep(RETRY).await;
        }
    }

    async fn current_state(&self) -> Option<State> {
        let index = self.leader.last_index(REQUEST_MAX).await.ok()?;
        let mut view = self.leader.log.view_handle();
        view.reached(index).await.ok()?;
        Some(view.state())
    }
}

/// Returns the nodes' regions, if one is not among them.
fn regions_without<'a>(state: &'a State, region: &str) -> Option<BTreeSet<&'a str>> {
    let regions = BTreeSet::from_iter(state.nodes().filter_map(|(_, node)| node.region()));
    (!regions.contains(region)).then_some(regions)
}

impl Wanted {
    fn is_known(&self, state: &State) -> bool {
        state.node(self.node).is_some_and(Node::is_registered)
    }

    /// Whether the feature level was raised, and this node's registration and keys are applied.
    fn is_formed(&self, state: &State) -> bool {
        if self.features == features::FIRST {
            return true;
        }
        let lacks_label = !self.region.is_empty() && state.region_of(self.node).is_none();
        let lacks_primary = !self.primary.is_empty()
            && self.primary == self.region
            && state.features() >= features::REGIONS
            && !state.regions().is_configured;
        let lacks_storage = state.features() >= features::CLUSTER_ID
            && state.cluster().storage.get(&self.node) != self.storage.as_ref();
        let lacks_key =
            lacks_label || lacks_primary || lacks_storage || self.lacks_admin_key(state);
        state.features() > features::FIRST && self.is_known(state) && !lacks_key
    }

    /// Whether the primary region can be named. If it were named while it still loads its model, a
    /// standby that loads faster would cause a failover in a new cluster.
    fn is_primary_up(&self, state: &State) -> bool {
        let generates = |node: &Node| node.region() == Some(&self.primary) && node.slots > 0;
        let has_nothing_to_load = self.region == self.primary && !self.has_engine;
        state.features() >= features::REGIONS
            && (has_nothing_to_load || state.nodes().any(|(_, node)| generates(node)))
    }

    fn label(&self, state: &State, author: Author) -> Option<Command> {
        let set = SetNode {
            node: self.node,
            draining: None,
            labels_set: [(REGION_LABEL.to_owned(), self.region.clone())].into(),
            labels_removed: Vec::new(),
            author,
        };
        state.region_of(self.node).is_none().then_some(Command::SetNode(set))
    }

    fn init_primary(&self, state: &State, author: Author) -> Option<Command> {
        let change = RegionsChange::InitPrimary(self.primary.clone());
        let command = Command::ChangeRegions(ChangeRegions { change, author });
        (!state.regions().is_configured).then_some(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::fleet::FleetChange;
    use atelier_state::{LogIndex, RaiseFeatures};

    #[test]
    fn a_mistyped_primary_region_is_reported_with_those_that_exist() {
        let mut state = State::new();
        state.apply(LogIndex(1), &Command::RaiseFeatures(RaiseFeatures { level: features::FLEET }));
        let (address, region) = ("http://a:1".to_owned(), "north".to_owned());
        let join = FleetChange::Join { address, region, nonce: 1 };
        state.apply(LogIndex(7), &Command::ChangeFleet(join));
        assert_eq!(regions_without(&state, "nrth"), Some(["north"].into()));
        assert_eq!(regions_without(&state, "north"), None);
    }
}
