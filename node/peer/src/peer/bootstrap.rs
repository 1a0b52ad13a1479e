//! Determines a node's id and cluster at start, from its data directory or from the cluster.
//!
//! Owns what happens before Raft starts: the lineage of a directory that was recovered, a newcomer's id, and the look at
//! the others that keeps a peer of a lineage which was given up from taking part.

use super::{Outside, StartError};
use crate::config::Config;
use atelier_net::channel_pool::Lines;
use atelier_ports::lineage::{base_of, generation_of};
use atelier_ports::store::REJOIN;
use atelier_ports::tasks;
use atelier_ports::{Purpose, Store};
use atelier_proto::peer::v1 as wire;
use atelier_storage::{OpenError, identity};
use futures_util::future::join_all;
use std::error::Error as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Request, Status};

/// The id of a single node that has none in its configuration or data directory.
const SINGLE_NODE: u64 = 1;
/// Before the cluster is asked again to let this peer in.
const JOIN_PAUSE: Duration = Duration::from_secs(1);
/// For the cluster to answer once: it goes through the log, and a repeat is given the same id.
const JOIN_MAX: Duration = Duration::from_secs(10);
/// How often a cluster that does not answer is asked; then the process ends, and its keeper may start it again.
const JOIN_ATTEMPTS: usize = 30;
/// For another peer to say who it is.
const GREET_MAX: Duration = Duration::from_millis(800);
/// Looks for the others before a recovered lineage begins without them.
const LOST_LOOKS: u32 = 5;
/// Between two of these.
const LOST_PAUSE: Duration = Duration::from_secs(1);

/// Why this peer cannot be told who it is.
#[derive(Debug, thiserror::Error)]
pub enum OriginError {
    /// The cluster was recovered without this peer.
    #[error(
        "cluster `{own}` was recovered as `{other}` without this node (reported by node \
         {node}); keep the data directory for inspection, and rejoin with an empty one: \
         {REJOIN}"
    )]
    GivenUp {
        /// The lineage of this peer.
        own: String,
        /// The one that goes on.
        other: String,
        /// Who says so.
        node: u64,
    },
    /// It was told so before.
    #[error(
        "cluster `{own}` was recovered as `{other}` without this node (recorded in its data \
         directory); keep the directory for inspection, and rejoin with an empty one: {REJOIN}. \
         Run `atelier cluster recover` here only if `{other}` is permanently lost too"
    )]
    GivenUpBefore {
        /// The lineage of this peer.
        own: String,
        /// The one that went on.
        other: String,
    },
    /// Two survivors were recovered, each by itself.
    #[error(
        "the cluster was recovered twice: this data directory belongs to `{own}`, but node \
         {node} is running `{other}`; either stop all nodes of `{other}`, or keep this \
         directory for inspection and rejoin with an empty one: {REJOIN}"
    )]
    RecoveredTwice {
        /// The lineage of this directory.
        own: String,
        /// The other one.
        other: String,
        /// Who says so.
        node: u64,
    },
    /// This directory was recovered, or restored, while a majority of the cluster could not be reached, and it lives.
    #[error(
        "this data directory was recovered or restored as `{own}` to replace `{other}`, which \
         is not lost: node {node} is still running it. To keep `{other}`, set this directory \
         aside and rejoin with an empty one: {REJOIN}. To keep `{own}`, permanently stop all \
         nodes of `{other}` first"
    )]
    NotLost {
        /// The lineage of this directory.
        own: String,
        /// What it was made from.
        other: String,
        /// Who lives.
        node: u64,
    },
    /// An operator took this node out of the cluster.
    #[error(
        "node {own} was removed from cluster `{cluster}` (reported by node {node}), and node \
         ids are never reused; keep the data directory for inspection, and rejoin with an empty \
         one: {REJOIN}. If nobody removed it, node {node} has \
         founded a new cluster on an empty disk, and this directory may be the only copy of the \
         old one: stop node {node}, and run `atelier cluster recover` here"
    )]
    Removed {
        /// This node.
        own: u64,
        /// Whose member it was.
        cluster: String,
        /// Who says so.
        node: u64,
    },
    /// It would join without being able to draw. One that is a member starts without its model: its vote is needed.
    #[error(
        "the model path {} does not exist and is not a hub id; correct it, or join without an engine: \
         engine.enabled = false", path.display()
    )]
    NoModel {
        /// What was named.
        path: PathBuf,
    },
    /// A cluster of two was to be formed, and nobody said that it is meant.
    #[error(
        "peers lists two nodes, so the cluster would stop when either fails; list one or three, \
         or set accept_two_voters = true"
    )]
    TwoVoters,
    /// A cluster was to be formed with an id that it might give to a newcomer later.
    #[error(
        "peers: expected the ids 1 to {count}, got {id}; higher ids are reserved for nodes that \
         join later"
    )]
    HighId {
        /// The id.
        id: u64,
        /// How many peers there are.
        count: u64,
    },
    /// The cluster did not let it in.
    #[error("cannot join through {through}: {reason}")]
    NotLetIn {
        /// Who was asked.
        through: String,
        /// What it said.
        reason: String,
    },
}

/// Fills in the node's id and the cluster's lineage.
///
/// # Errors
/// [`StartError::Store`] when the directory cannot be read, [`StartError::Origin`] when this peer must not, or cannot, take
/// part.
pub(super) async fn settle(config: &Config, outside: &Outside) -> Result<Config, StartError> {
    check_permanent(config)?;
    let mut config = config.clone();
    if config.rejoin {
        // The node may have been restarted on an empty disk with the configuration of its first day.
        let store = outside.store.clone();
        let released = tasks::blocking(move || identity::release_if_unused(store.as_ref())).await?;
        released.map_err(OpenError::from)?;
    }

    let store = outside.store.clone();
    let read = move || (identity::stored(store.as_ref()), identity::successor(store.as_ref()));
    let (stored, successor) = tasks::blocking(read).await?;
    let lines = Lines::new(outside.dial.clone());
    match stored.map_err(atelier_raft::StartError::from)? {
        Some(found) => {
            if let Some(other) = successor.map_err(atelier_raft::StartError::from)? {
                return Err(OriginError::GivenUpBefore { own: found.cluster, other }.into());
            }
            let joined = !config.join_through.is_empty();
            let is_own =
                (joined && !config.rejoin) || base_of(&found.cluster) == base_of(&config.cluster);
            if is_own {
                config.cluster = found.cluster;
            }
            // Whoever joined was given its id, whatever the configuration calls it: also one of the first day, whose
            // directory was lost, and which goes on with the configuration that it always had.
            let is_initial = |id: u64| config.peers.iter().any(|peer| peer.id == id);
            let has_come_back = is_initial(config.node) && !is_initial(found.node.0);
            if config.node == 0 || joined || has_come_back {
                // A single node may have been killed before it formed its cluster.
                config.join = !(config.is_single_node() && found.node.0 == SINGLE_NODE);
                config.node = found.node.0;
            }
            let others = others_of(&config);
            // One of another cluster is refused when Raft opens it.
            if is_own {
                let greeted = goes_on(&lines, &config.cluster, config.node, &others).await;
                if let Err(refusal) = &greeted {
                    remember(outside.store.clone(), refusal).await;
                }
                check_twin(&config.cluster, &greeted?)?;
                // Only before it has served: later on the others are the ones that came back.
                let store = outside.store.clone();
                let untried = tasks::blocking(move || identity::untried(store.as_ref())).await?;
                if let Some(lost) = untried.map_err(atelier_raft::StartError::from)? {
                    // The configuration names those of the first day, and that of a peer which has joined nobody.
                    check_lost(&lines, &config, if lost.is_empty() { &others } else { &lost })
                        .await?;
                    let store = outside.store.clone();
                    let tried = tasks::blocking(move || identity::try_out(store.as_ref())).await?;
                    tried.map_err(OpenError::from)?;
                }
            }
        }
        None if !config.join_through.is_empty() => {
            check_name(&lines, &config).await?;
            check_model(&config)?;
            let reply = join(&lines, &config, outside).await?;
            tracing::info!(node = reply.node, cluster = reply.cluster, "joined the cluster");
            (config.node, config.cluster) = (reply.node, reply.cluster);
        }
        None if config.node == 0 && config.is_single_node() => {
            config.node = SINGLE_NODE;
            tracing::info!(node = config.node, "no node id is configured; starting a single node");
        }
        // Also one of the first day whose directory was lost, and which would wait for the others for ever.
        None => {
            goes_on(&lines, &config.cluster, config.node, &others_of(&config)).await?;
            // Before the directory bears the id: it would go on under that one, however the peers are numbered then.
            let (id, count) = (config.node, config.peers.len() as u64);
            if !config.join && id > count && config.peers.iter().any(|peer| peer.id == id) {
                return Err(OriginError::HighId { id, count }.into());
            }
        }
    }
    Ok(config)
}

fn check_permanent(config: &Config) -> Result<(), OriginError> {
    if !config.ephemeral {
        return Ok(());
    }
    let reason = "an ephemeral worker is not a Raft member, so it cannot be started as one; call \
                  `atelier_peer::peer::run_worker` instead";
    Err(OriginError::NotLetIn { through: config.join_url(), reason: reason.to_owned() })
}

/// Notes in the directory that its lineage was given up: who said so may be down at the next start, and an old majority would
/// accept jobs until it is back.
pub(super) async fn remember(store: Arc<dyn Store>, refusal: &OriginError) {
    let OriginError::GivenUp { other, .. } = refusal else { return };
    let other = other.clone();
    let noted = tasks::blocking(move || identity::note_successor(store.as_ref(), &other)).await;
    if !matches!(noted, Ok(Ok(()))) {
        tracing::error!(?noted, "cannot record that this node was replaced; do not restart it");
    }
}

/// Judges the members that a new cluster would have.
///
/// # Errors
/// [`OriginError::TwoVoters`] and [`OriginError::HighId`].
pub(super) fn check_founders(config: &Config) -> Result<(), OriginError> {
    let count = config.peers.len() as u64;
    match config.peers.iter().find(|peer| peer.id > count) {
        Some(peer) => Err(OriginError::HighId { id: peer.id, count }),
        None if count == 2 && !config.accept_two_voters => Err(OriginError::TwoVoters),
        None => Ok(()),
    }
}

/// Where the others of a configuration are dialled.
pub(super) fn others_of(config: &Config) -> Vec<String> {
    let others = config.peers.iter().filter(|peer| peer.id != config.node);
    let through = config.join_through.split(',').filter(|_| config.rejoin);
    others.map(|peer| peer.address.as_str()).chain(through).map(str::to_owned).collect()
}

/// Refuses to begin a lineage beside the living majority that it was to replace: that would end, and what it accepted since
/// be lost. Where all start together, as after a power cut, the others answer by and by.
async fn check_lost(lines: &Lines, config: &Config, others: &[String]) -> Result<(), OriginError> {
    for look in 1.. {
        let greeted = goes_on(lines, &config.cluster, config.node, others).await?;
        check_twin(&config.cluster, &greeted)?;
        let voters = others.len() + 1;
        if let Some(wire::GreetReply { cluster, node, .. }) =
            living(&config.cluster, voters, &greeted)
        {
            let (own, other) = (config.cluster.clone(), cluster.clone());
            return Err(OriginError::NotLost { own, other, node: *node });
        }
        if others.is_empty() || look == LOST_LOOKS {
            break;
        }
        tokio::time::sleep(LOST_PAUSE).await;
    }
    Ok(())
}

/// One of the majority that a lineage was to replace, where that is there: it leads, or could elect somebody.
fn living<'a>(
    own: &str,
    voters: usize,
    greeted: &'a [wire::GreetReply],
) -> Option<&'a wire::GreetReply> {
    let is_earlier = |reply: &&wire::GreetReply| {
        let other = &reply.cluster;
        base_of(other) == base_of(own) && generation_of(other) < generation_of(own)
    };
    let earlier = greeted.iter().filter(is_earlier);
    let mut voting = earlier.clone().filter(|reply| !reply.stopped);
    let is_majority = 2 * voting.clone().count() > voters;
    earlier.clone().find(|reply| reply.led).or_else(|| voting.next().filter(|_| is_majority))
}

/// Refuses to start beside a cluster that another survivor of the same one was made. Whoever runs already goes on: both would
/// end otherwise.
fn check_twin(own: &str, greeted: &[wire::GreetReply]) -> Result<(), OriginError> {
    let is_twin = |reply: &&wire::GreetReply| {
        let other = &reply.cluster;
        base_of(other) == base_of(own) && generation_of(other) == generation_of(own) && other != own
    };
    greeted.iter().find(is_twin).map_or(Ok(()), |wire::GreetReply { cluster, node, .. }| {
        let (own, other) = (own.to_owned(), cluster.clone());
        Err(OriginError::RecoveredTwice { own, other, node: *node })
    })
}

/// Makes sure that nobody knows a later lineage of this cluster, or that this node was removed from it. Returns who answered.
///
/// # Errors
/// [`OriginError::GivenUp`] and [`OriginError::Removed`] when somebody does.
pub(super) async fn goes_on(
    lines: &Lines,
    cluster: &str,
    node: u64,
    others: &[String],
) -> Result<Vec<wire::GreetReply>, OriginError> {
    let greeted = greet(lines, cluster, node, others).await;
    let later = |reply: &wire::GreetReply| {
        base_of(&reply.cluster) == base_of(cluster)
            && generation_of(&reply.cluster) > generation_of(cluster)
    };
    if let Some(reply) = greeted.iter().find(|reply| later(reply)) {
        let (own, other) = (cluster.to_owned(), reply.cluster.clone());
        return Err(OriginError::GivenUp { own, other, node: reply.node });
    }
    if let Some(reply) = greeted.iter().find(|reply| reply.removed) {
        let cluster = cluster.to_owned();
        return Err(OriginError::Removed { own: node, cluster, node: reply.node });
    }
    Ok(greeted)
}

/// Asks others who they are, and gives the answers of those that answer soon.
pub(super) async fn greet(
    lines: &Lines,
    cluster: &str,
    node: u64,
    others: &[String],
) -> Vec<wire::GreetReply> {
    let greet = |address: &String| {
        let peer = lines.peer(address, Purpose::Control);
        let mut request = Request::new(wire::GreetRequest { cluster: cluster.to_owned(), node });
        request.set_timeout(GREET_MAX);
        async move {
            let mut peer = peer.ok()?;
            let greeted = peer.greet(request);
            Some(tokio::time::timeout(GREET_MAX, greeted).await.ok()?.ok()?.into_inner())
        }
    };
    join_all(others.iter().map(greet)).await.into_iter().flatten().collect()
}

/// Refuses to become a member whose engine cannot start.
pub(super) fn check_model(config: &Config) -> Result<(), OriginError> {
    match config.engine.missing_path().filter(|_| config.engine.enabled) {
        Some(path) => Err(OriginError::NoModel { path: path.to_owned() }),
        None => Ok(()),
    }
}

/// Refuses to join another cluster than the one that was named. One that does not say who it is is asked by [`join`].
pub(super) async fn check_name(lines: &Lines, config: &Config) -> Result<(), OriginError> {
    if config.cluster == Config::default().cluster {
        return Ok(());
    }
    let addresses = Vec::from_iter(config.join_through.split(',').map(str::to_owned));
    let own = &config.cluster;
    let mut greeted = greet(lines, own, config.node, &addresses).await.into_iter();
    let Some(other) = greeted.find(|it| base_of(&it.cluster) != base_of(own)) else {
        return Ok(());
    };
    let reason = format!(
        "that node belongs to cluster `{}`, but this one is configured for `{own}`; remove the \
         `cluster` key, or join through a node of `{own}`",
        other.cluster
    );
    Err(OriginError::NotLetIn { through: config.join_url(), reason })
}

async fn join(
    lines: &Lines,
    config: &Config,
    outside: &Outside,
) -> Result<wire::JoinReply, OriginError> {
    let through = config.join_url();
    tracing::info!(through, "joining the cluster");
    let mut reason = "it was not asked".to_owned();
    let (token, address) = (config.cluster_token.clone(), config.advertised());
    let request =
        wire::JoinRequest { token, address, features: outside.features, ..Default::default() };
    for address in config.join_through.split(',').cycle().take(JOIN_ATTEMPTS) {
        let mut request = Request::new(request.clone());
        request.set_timeout(JOIN_MAX);
        let asked = match lines.peer(address, Purpose::Control) {
            Ok(mut peer) => peer.join(request).await,
            Err(error) => Err(Status::invalid_argument(error.to_string())),
        };
        match asked {
            Ok(reply) => return Ok(reply.into_inner()),
            Err(status) if may_pass(status.code()) => {
                reason = why(&status);
                tracing::info!(through = address, reason, "join failed; retrying");
            }
            Err(status) => {
                let reason = status.message().to_owned();
                return Err(OriginError::NotLetIn { through, reason });
            }
        }
        outside.clock.sleep(JOIN_PAUSE).await;
    }
    Err(OriginError::NotLetIn { through, reason })
}

/// Why it was not let in. Whoever does not speak gRPC is perhaps a peer's other port, or no peer.
fn why(status: &Status) -> String {
    match status.source() {
        Some(_) if status.message().contains("Timeout expired") => format!(
            "no response within {} s; check with `atelier status` that the cluster has a leader",
            JOIN_MAX.as_secs()
        ),
        Some(_) => format!(
            "no gRPC response ({}); check that the node is running and that this is its \
             `listen.grpc` port",
            status.message()
        ),
        None => status.message().to_owned(),
    }
}

/// Whether asking again may be answered otherwise.
fn may_pass(code: Code) -> bool {
    !matches!(
        code,
        Code::Unauthenticated
            | Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::Unimplemented
            | Code::PermissionDenied
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_lives_that_leads_or_could_elect_somebody() {
        let reply = |node: u64, cluster: &str, led: bool, stopped: bool| wire::GreetReply {
            cluster: cluster.to_owned(),
            node,
            led,
            stopped,
            ..wire::GreetReply::default()
        };
        let found = |greeted: &[wire::GreetReply]| living("art@1-x", 3, greeted).map(|it| it.node);
        let electing = |node| reply(node, "art", false, false);
        assert_eq!(found(&[electing(1), electing(3)]), Some(1));
        assert_eq!(found(&[electing(1)]), None, "one of three elects nobody");
        assert_eq!(found(&[reply(1, "art", true, false)]), Some(1));
        assert_eq!(found(&[reply(1, "art", false, true), electing(3)]), None);
        let own = |node| reply(node, "art@1-x", true, false);
        assert_eq!(found(&[own(1), own(3)]), None);
    }
}
