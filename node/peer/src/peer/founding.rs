//! Founds a new cluster, unless this node or another machine shows that it exists already.

mod record;

use super::bootstrap::greet;
use super::{Shared, Stage};
use crate::config::Config;
use atelier_api::JoinAuth;
use atelier_cluster::peer_service::Door;
use atelier_net::channel_pool::Lines;
use atelier_ports::Log;
use atelier_ports::lineage::base_of;
use atelier_ports::store::REJOIN;
use atelier_raft::RaftNode;
use atelier_state::NodeId;
use futures_util::future::{BoxFuture, join_all};
use record::Record;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::Status;

/// How long the configured learners have to respond at a first start. They cannot if they wait to join.
const LEARNERS_WAIT: Duration = Duration::from_secs(5);
const ASK_AGAIN: Duration = Duration::from_millis(250);

/// The addresses of the nodes that have asked to join. Only an empty node does.
pub(super) type Joiners = watch::Sender<BTreeSet<String>>;

struct Founder {
    config: Config,
    raft: RaftNode,
    lines: Arc<Lines>,
    /// `None` in a world without files.
    record: Option<Record>,
    joiners: Joiners,
}

impl Shared {
    /// Forms the cluster in the background, since the other members may start much later.
    pub(super) fn start_formation(&self) {
        if !forms_the_cluster(&self.config) {
            return;
        }

        let founder = Founder {
            config: self.config.clone(),
            raft: self.raft.clone(),
            lines: self.lines.clone(),
            record: (self.outside.files.as_ref() == Some(&self.config.data))
                .then(|| Record::of(&self.config)),
            joiners: self.joiners.clone(),
        };
        self.tasks.spawn_loop(Stage::Loops, "formation", async move {
            founder.found().await;
            if let Some(record) = &founder.record {
                record.keep_current(founder.raft.status()).await;
            }
            std::future::pending().await
        });
    }
}

/// The initial member with the lowest id forms the cluster.
pub(super) fn forms_the_cluster(config: &Config) -> bool {
    let members = config.initial_members();
    let joins = config.join || !config.join_through.is_empty();
    !joins && members.iter().map(|member| member.id).min() == Some(config.node)
}

impl Founder {
    async fn found(&self) {
        if self.raft.is_initialized().await {
            return;
        }

        let holder = self.find_holder().await;
        self.raft.set_founding_delay(None);
        if let Some(holder) = holder {
            return self.raft.stay_out(refusal(&self.config, holder));
        }

        let members = self.config.initial_members().into_iter();
        let members = members.map(|member| (NodeId(member.id), member.address)).collect();
        if let Err(error) = self.raft.initialize(members).await {
            tracing::error!(%error, "the cluster was not formed");
        }
    }

    /// Returns a node that has a log of this cluster, or `None` once it is safe to found one.
    async fn find_holder(&self) -> Option<u64> {
        let learners_deadline = Instant::now() + LEARNERS_WAIT;
        let mut empty = BTreeSet::new();
        loop {
            // Read in each round, because the operator may delete it.
            let Some(recorded) = self.read_record().await else {
                sleep(ASK_AGAIN).await;
                continue;
            };
            // `initialize` waits for the initial voters itself.
            let is_other =
                |address: &&String| self.config.peers.iter().all(|it| it.address != **address);
            let known: BTreeSet<_> =
                recorded.iter().chain(&self.config.learners).filter(is_other).collect();

            let asked = known.iter().map(|address| async { (*address, self.ask(address).await) });
            for (address, response) in join_all(asked).await {
                match response {
                    Some(Some(holder)) => return Some(holder),
                    Some(None) => drop(empty.insert(address.clone())),
                    None => {}
                }
            }
            empty.extend(self.joiners.borrow().iter().filter(|it| recorded.contains(*it)).cloned());

            let silent = Vec::from_iter(known.into_iter().filter(|it| !empty.contains(*it)));
            let awaited =
                Vec::from_iter(silent.iter().copied().filter(|it| recorded.contains(*it)));
            match self.record.as_ref().filter(|_| !awaited.is_empty()) {
                Some(record) => self.report_delay(record, &awaited).await,
                None if silent.is_empty() || Instant::now() >= learners_deadline => return None,
                None => {}
            }
            sleep(ASK_AGAIN).await;
        }
    }

    /// Returns the recorded members, or `None` after reporting why they cannot be read.
    async fn read_record(&self) -> Option<BTreeSet<String>> {
        let Some(record) = &self.record else { return Some(BTreeSet::new()) };
        let error = match record.read().await {
            Ok(recorded) => return Some(recorded),
            Err(error) => error,
        };

        self.set_delay(format!(
            "the data directory is empty, and the record of this node's former members, {}, cannot \
             be read ({error}); it founds no new cluster until that file is readable or deleted",
            record.path().await.display()
        ));
        None
    }

    /// Returns `None` without a response, and otherwise the node's id if it has a log of this cluster.
    async fn ask(&self, address: &String) -> Option<Option<u64>> {
        let Config { cluster, node, .. } = &self.config;
        let reply =
            greet(&self.lines, cluster, *node, std::slice::from_ref(address)).await.pop()?;
        let is_ours = base_of(&reply.cluster) == base_of(cluster);
        Some((is_ours && reply.last_log_index > 0).then_some(reply.node))
    }

    async fn report_delay(&self, record: &Record, awaited: &[&String]) {
        let reason = format!(
            "the data directory is empty, but this node has been in cluster `{}` with {}; it founds \
             no new cluster until they report that they are empty too. Check that the disk is \
             mounted. If their data is lost for good, delete {}",
            self.config.cluster,
            Vec::from_iter(awaited.iter().map(|address| address.as_str())).join(", "),
            record.path().await.display()
        );
        self.set_delay(reason);
    }

    fn set_delay(&self, reason: String) {
        if self.raft.diagnosis().founding_delay.as_ref() != Some(&reason) {
            tracing::warn!("{reason}");
            self.raft.set_founding_delay(Some(reason));
        }
    }
}

fn refusal(config: &Config, learner: u64) -> String {
    format!(
        "the data directory of node {} is empty, but node {learner} has the data of cluster `{}`, \
         so this node founds no second one; restore its old directory, or empty it again and add \
         the node anew: {REJOIN}. \
         If no majority of the voters is left, first stop node {learner}, run `atelier cluster \
         recover --config /etc/atelier/peer.toml` on its machine, and start it",
        config.node, config.cluster
    )
}

/// Records who asks to join with a valid token, while this node has no cluster to let it into.
pub(super) struct WatchedDoor {
    pub(super) door: JoinAuth,
    pub(super) raft: RaftNode,
    pub(super) joiners: Joiners,
}

impl Door for WatchedDoor {
    fn let_in<'a>(
        &'a self,
        token: &'a str,
        address: &'a str,
    ) -> BoxFuture<'a, Result<NodeId, Status>> {
        let is_waiting = self.raft.diagnosis().founding_delay.is_some();
        if is_waiting && self.door.accepts(token) {
            self.joiners.send_if_modified(|joiners| joiners.insert(address.to_owned()));
        }
        self.door.let_in(token, address)
    }
}
