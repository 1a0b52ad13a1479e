//! Probes which members are still alive before a recovery or restore, to prevent two clusters with
//! one name.

use super::StartError;
use super::bootstrap::greet;
use super::credential_dial::CredentialDial;
use super::environment::dial_by;
use crate::config::Config;
use atelier_backup::{Backup, Running};
use atelier_net::channel_pool::Lines;
use atelier_net::system::SystemClock;
use atelier_net::tls::Tls;
use atelier_ports::lineage::{base_of, generation_of};
use atelier_proto::peer::v1::GreetReply;
use atelier_raft::Recovered;
use atelier_state::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Who of its cluster a survivor would meet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Others {
    /// Nobody who speaks against recovering it.
    Lost,
    /// With these voters it has a majority: it need only be started.
    Majority(Vec<NodeId>),
    /// The survivor was removed before the others were lost.
    Removed {
        /// Who says so.
        node: NodeId,
    },
    /// This voter answers as well, and knows of entries that the survivor lacks.
    Ahead {
        /// Who.
        node: NodeId,
        /// The last entry there.
        last_index: u64,
    },
    /// Another survivor was recovered before: a second lineage would be another cluster.
    Recovered {
        /// The lineage that goes on.
        cluster: String,
        /// Who is of it.
        node: NodeId,
    },
}

/// Asks the members that a survivor would give up.
///
/// # Errors
/// [`StartError::Tls`] when this peer's certificates cannot be read, and
/// [`StartError::CredentialRefused`] when a member runs with another cluster token.
pub async fn others_of_survivor(config: &Config, seen: &Recovered) -> Result<Others, StartError> {
    let living = living(config, &seen.lineage_before, &seen.members).await?;
    let generation = generation_of(&seen.lineage_before);
    let later = living.iter().find(|reply| generation_of(&reply.cluster) > generation);
    if let Some(GreetReply { cluster, node, .. }) = later {
        return Ok(Others::Recovered { cluster: cluster.clone(), node: NodeId(*node) });
    }
    if let Some(reply) = living.iter().find(|reply| reply.removed) {
        return Ok(Others::Removed { node: NodeId(reply.node) });
    }
    let voters = living.iter().filter(|reply| seen.lost.contains_key(&NodeId(reply.node)));
    let furthest = voters.map(|reply| (reply.last_log_index, NodeId(reply.node))).max();
    let living = members_of(living, &seen.lost);
    let is_majority = !living.is_empty() && 2 * (living.len() + 1) > seen.lost.len() + 1;
    Ok(match furthest {
        _ if is_majority => Others::Majority(living),
        Some((last_index, node)) if last_index > seen.last_index => {
            Others::Ahead { node, last_index }
        }
        _ => Others::Lost,
    })
}

/// The members of a backup's cluster that answer, where they are a majority and would meet whoever is restored with this
/// configuration. Else none.
///
/// # Errors
/// As [`others_of_survivor`].
pub async fn majority_beside(config: &Config, backup: &Backup) -> Result<Vec<NodeId>, StartError> {
    let own = config.advertised();
    let peers = config.peers.iter().map(|peer| (NodeId(peer.id), peer.address.clone()));
    let mut members: BTreeMap<NodeId, String> = peers.collect();
    // Ephemeral workers never voted, and would hide a majority of the voters.
    let permanent = || backup.state.nodes().filter(|(id, _)| !backup.state.is_ephemeral(*id));
    let roster = || permanent().map(|(id, node)| (id, node.address.clone()));
    // A drill has an address of its own, which nobody of the cluster dials.
    if roster().any(|(_, address)| address == own) {
        members.extend(roster());
    }
    let total = members.len();
    members.retain(|_, address| *address != own);
    let living = living(config, &backup.head.cluster, &members).await?;
    // The roster also has learners, so a cluster with a leader may be less than half of it.
    let is_led = living.iter().any(|reply| reply.led);
    let living = members_of(living, &members);
    Ok(if is_led || 2 * living.len() > total { living } else { Vec::new() })
}

/// Asks the nodes of a configuration which cluster they are. Returns `None` if none responds, or
/// if they disagree.
pub async fn running_cluster(config: &Config) -> Option<Running> {
    let peers = config.peers.iter().map(|peer| peer.address.clone());
    let through = config.join_through.split(',').filter(|it| !it.is_empty()).map(str::to_owned);
    let addresses = (1..).map(NodeId).zip(peers.chain(through).chain([config.advertised()]));
    let living = living(config, &config.cluster, &addresses.collect()).await.ok()?;
    let mut clusters =
        living.into_iter().map(|it| Running::new(it.cluster, it.cluster_id, it.upgraded_at));
    let first = clusters.next()?;
    clusters.all(|other| other == first).then_some(first)
}

/// Of those who answer the ones that are meant: others may have come to their addresses.
fn members_of(living: Vec<GreetReply>, members: &BTreeMap<NodeId, String>) -> Vec<NodeId> {
    let ids = living.into_iter().map(|reply| NodeId(reply.node));
    let mut ids: Vec<NodeId> = ids.filter(|node| members.contains_key(node)).collect();
    ids.sort_unstable();
    ids
}

/// The answers from the addresses of some members by whoever takes part in a cluster, whatever its lineage.
pub(super) async fn living(
    config: &Config,
    cluster: &str,
    members: &BTreeMap<NodeId, String>,
) -> Result<Vec<GreetReply>, StartError> {
    let dial = dial_by(Tls::open(&config.tls)?.as_ref());
    let clock = Arc::new(SystemClock::new());
    let dial = Arc::new(CredentialDial::new(dial, &config.cluster_token, clock));
    let lines = Lines::new(dial.clone());
    let addresses: Vec<String> = members.values().cloned().collect();
    let mut living = greet(&lines, cluster, config.node, &addresses).await;
    if let Some(address) = dial.refused_by() {
        return Err(StartError::CredentialRefused(address));
    }
    living.retain(|reply| base_of(&reply.cluster) == base_of(cluster) && !reply.stopped);
    Ok(living)
}
