//! Founds a new cluster, unless another configured machine shows that it exists already.

use super::bootstrap::greet;
use super::{Shared, Stage};
use crate::config::Config;
use atelier_net::channel_pool::Lines;
use atelier_ports::lineage::base_of;
use atelier_ports::store::REJOIN;
use atelier_state::NodeId;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the learners have to respond. On the first day they cannot, because they wait to join.
const LEARNERS_WAIT: Duration = Duration::from_secs(5);
const ASK_AGAIN: Duration = Duration::from_millis(250);

impl Shared {
    /// Forms the cluster in the background, since the other members may start much later.
    pub(super) fn start_formation(&self) {
        if !forms_the_cluster(&self.config) {
            return;
        }

        let members = self.config.initial_members().into_iter();
        let members = members.map(|member| (NodeId(member.id), member.address)).collect();
        let (config, raft, lines) = (self.config.clone(), self.raft.clone(), self.lines.clone());
        self.tasks.spawn_loop(Stage::Loops, "formation", async move {
            let must_ask = !config.learners.is_empty() && !raft.is_initialized().await;
            if must_ask && let Some(learner) = learner_with_data(&config, &lines).await {
                raft.stay_out(refusal(&config, learner));
            } else if let Err(error) = raft.initialize(members).await {
                tracing::error!(%error, "the cluster was not formed");
            }
            std::future::pending().await
        });
    }
}

/// One of the initial members forms the cluster, the one with the least id; doing it again is no
/// harm.
pub(super) fn forms_the_cluster(config: &Config) -> bool {
    let members = config.initial_members();
    let joins = config.join || !config.join_through.is_empty();
    !joins && members.iter().map(|member| member.id).min() == Some(config.node)
}

/// Returns the id of a configured learner that has a log of this cluster.
async fn learner_with_data(config: &Config, lines: &Lines) -> Option<u64> {
    let deadline = Instant::now() + LEARNERS_WAIT;
    loop {
        let replies = greet(lines, &config.cluster, config.node, &config.learners).await;
        let mut ours = replies.iter().filter(|it| base_of(&it.cluster) == base_of(&config.cluster));
        if let Some(reply) = ours.find(|reply| reply.last_log_index > 0) {
            return Some(reply.node);
        }
        if replies.len() == config.learners.len() || Instant::now() >= deadline {
            return None;
        }
        sleep(ASK_AGAIN).await;
    }
}

fn refusal(config: &Config, learner: u64) -> String {
    format!(
        "the data directory of node {} is empty, but node {learner} has the data of cluster `{}`, \
         so this node founds no second one; restore its old directory, or add it again: {REJOIN}. \
         If no majority of the voters is left, first stop node {learner}, run `atelier cluster \
         recover --config /etc/atelier/peer.toml` on its machine, and start it",
        config.node, config.cluster
    )
}
