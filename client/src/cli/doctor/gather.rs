//! Reads the facts about a cluster that the health rules judge. Every read works without a leader.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use atelier_client::{
    Answer, Client, Error, FLEET_LEVEL, MODEL_REGISTRY_LEVEL, NodeId, POOLS_LEVEL, REGIONS_LEVEL,
    Status, Survey,
};
use atelier_health::{Facts, Visit, text, warning};
use atelier_proto::client::v1::{
    self as wire, atelier_client::AtelierClient, auth_client::AuthClient,
    fleet_client::FleetClient, inventory_client::InventoryClient, models_client::ModelsClient,
    regions_client::RegionsClient,
};
use atelier_proto::metadata::WITH_WORKER_KEYS;
use futures_util::future::join_all;
use tokio::time::Instant;
use tonic::metadata::MetadataValue;
use tonic::{Code, Response};

use crate::cli::address::same;
use crate::cli::connection::context::Context;
use crate::cli::connection::explain::unformed;
use crate::cli::connection::wire_status::Statuses;
use crate::cli::failure::{Failure, reason};
use crate::cli::quorum::to_wire;

/// For a node to examine itself: it writes to its disk and connects to every other node.
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(15);
/// As the library allows; the registry lists every file of every version.
const REPLY_BYTES_MAX: usize = 32 << 20;

/// Calls an RPC and returns its protobuf reply.
macro_rules! read {
    ($client:expr, $service:ident.$method:ident, $message:expr) => {
        $client.read_wire($message, |line, request| async move {
            let mut rpc = $service::new(line).max_decoding_message_size(REPLY_BYTES_MAX);
            rpc.$method(request).await
        })
    };
}

/// The most up-to-date node that responds.
pub(super) struct Source<'a> {
    pub(super) client: &'a Client,
    pub(super) address: &'a str,
    pub(super) status: &'a Status,
}

pub(super) async fn facts(context: &Context, survey: &Survey, source: &Source<'_>) -> Facts {
    let (client, level) = (source.client, source.status.features);
    let mut facts = Facts::default();
    // Right after the survey, so that both show the same moment of a rollout.
    let models = read!(client, ModelsClient.get_models, wire::GetModelsRequest {});
    let regions = read!(client, RegionsClient.get_regions, wire::GetRegionsRequest {});
    let scaling = read!(client, FleetClient.get_scaling, wire::GetScalingRequest {});
    (facts.members, facts.models, facts.regions, facts.scaling) = tokio::join!(
        members(survey, client),
        provided(level >= MODEL_REGISTRY_LEVEL, models),
        provided(level >= REGIONS_LEVEL, regions),
        provided(level >= FLEET_LEVEL, scaling),
    );
    let queue = read!(client, AtelierClient.queue_stats, wire::QueueStatsRequest {}).await;
    facts.queue =
        wire::QueueStatsReply { paused: source.status.paused, ..queue.unwrap_or_default() };
    let history = read!(client, AtelierClient.settings_history, wire::SettingsHistoryRequest {});
    facts.history = provided(facts.queue.paused, history).await.unwrap_or_default().versions;
    let settings = read!(client, AtelierClient.get_settings, wire::GetSettingsRequest {});
    let lists = provided(level >= POOLS_LEVEL, settings).await.unwrap_or_default().lists;
    let comfy_pool = lists.into_iter().find(|list| list.key == "comfy.pool");
    facts.comfy_pool = comfy_pool.and_then(|mut list| list.items.pop());
    facts.keys = keys(client).await;
    let visits = places(survey).into_iter().map(|place| visit(context, survey, source, place));
    facts.visits = join_all(visits).await;
    // After the visits, whose round trips and disk timings it would distort.
    facts.copies = copies(context, survey).await;
    facts.unformed = unformed(survey);
    facts.silent_endpoints = silent_endpoints(survey);
    facts.cluster_ids = Statuses::read(context, survey).await.cluster_ids();
    (facts.is_client, facts.now_ms) = (true, now_ms());
    facts
}

/// Adds the workers' reports to the survey's members, whose type lacks them.
async fn members(survey: &Survey, client: &Client) -> Vec<wire::Member> {
    let mut members = to_wire(&survey.members);
    let has_workers = survey.members.iter().any(|member| member.is_ephemeral());
    let status = read!(client, AtelierClient.status, wire::StatusRequest {});
    let reported = provided(has_workers, status).await.unwrap_or_default().members;
    let mut reported = BTreeMap::from_iter(reported.into_iter().map(|it| (it.node, it)));
    for member in &mut members {
        if let Some(reported) = reported.remove(&member.node) {
            (member.worker, member.celsius) = (reported.worker, reported.celsius);
            member.cpu_fallback = reported.cpu_fallback;
            member.self_test_warning = reported.self_test_warning;
        }
    }
    members
}

async fn provided<T>(condition: bool, read: impl Future<Output = Result<T, Error>>) -> Option<T> {
    if condition { read.await.ok() } else { None }
}

/// Only an admin may list the keys; another caller gets its own.
async fn keys(client: &Client) -> Option<wire::ListKeysReply> {
    let caller = read!(client, AuthClient.who_am_i, wire::WhoAmIRequest {}).await.ok()?;
    let own = wire::ListKeysReply { keys: Vec::from_iter(caller.key), anonymous: caller.anonymous };
    let all = client.read_wire(wire::ListKeysRequest {}, |line, mut request| async move {
        request.metadata_mut().insert(WITH_WORKER_KEYS, MetadataValue::from_static("yes"));
        AuthClient::new(line).list_keys(request).await
    });
    Some(all.await.unwrap_or(own))
}

/// Returns the permanent members, or before any is known, the nodes that respond.
fn places(survey: &Survey) -> Vec<(NodeId, &str)> {
    if survey.members.is_empty() {
        return responding(survey).map(|(address, status)| (status.node, address)).collect();
    }
    let permanent = survey.members.iter().filter(|member| !member.is_ephemeral());
    permanent.map(|member| (member.node, member.address.as_str())).collect()
}

fn responding(survey: &Survey) -> impl Iterator<Item = (&str, &Status)> {
    survey.answers.iter().filter_map(|it| Some((it.address.as_str(), it.status.as_ref().ok()?)))
}

/// Examines a member where it has responded, which may be a forwarded port, or else indirectly.
async fn visit(
    context: &Context,
    survey: &Survey,
    source: &Source<'_>,
    (node, address): (NodeId, &str),
) -> Visit {
    let Some((endpoint, status)) = responding(survey).find(|(_, it)| it.node == node) else {
        return visit_through(context, source.address, node, address).await;
    };
    let mut visit = visit_directly(context, node, endpoint).await;
    if visit.reply.node != node {
        // The endpoint is a load balancer.
        return visit_through(context, source.address, node, address).await;
    }
    // An older node has these only in its status.
    let reply = &mut visit.reply;
    (reply.version, reply.state_digest) = (status.version.clone(), status.state_digest.clone());
    reply.applied_index = status.applied_index;
    visit
}

/// Lets another node examine a member. If that node is too old, tries the member's own address.
async fn visit_through(context: &Context, relay: &str, node: NodeId, address: &str) -> Visit {
    let ask = async {
        let client = context.client_of(relay, EXAMINE_TIMEOUT).ok()?;
        read!(client, AtelierClient.examine, wire::ExamineRequest { node }).await.ok()
    };
    match ask.await {
        Some(reply) if reply.relayed_by != 0 || reply.node == node => {
            let mut visit = Visit::new(node, reply, now_ms());
            visit.round_trip = Some(Duration::ZERO);
            visit
        }
        of_relay => {
            let visit = visit_directly(context, node, address).await;
            let of_relay = of_relay.filter(|_| !visit.is_examined() && visit.reply.node == node);
            of_relay.and_then(|reply| Visit::reached_by(node, &reply)).unwrap_or(visit)
        }
    }
}

async fn visit_directly(context: &Context, node: NodeId, address: &str) -> Visit {
    let examine = async {
        let client = context.client_of(address, EXAMINE_TIMEOUT)?;
        // The first call connects, and the second one measures the round trip.
        client.settings().await?;
        let connected = Instant::now();
        client.settings().await?;
        let round_trip = connected.elapsed();
        let reply = read!(client, AtelierClient.examine, wire::ExamineRequest::default()).await?;
        let half_ms = u64::try_from(round_trip.as_millis() / 2).unwrap_or(u64::MAX);
        let mut visit = Visit::new(node, reply, now_ms().saturating_sub(half_ms));
        visit.round_trip = Some(round_trip);
        // An older node has these only here.
        if let Ok(listener) = client.who_am_i().await {
            (visit.reply.exposed, visit.reply.tls) = (listener.exposed, listener.tls);
        }
        Ok::<_, Failure>(visit)
    };
    examine.await.unwrap_or_else(|failure| {
        let found = text::unreachable_from_client(reason(&failure));
        Visit::failed(node, found, text::fix_unreachable_from_client())
    })
}

/// Asks the most up-to-date node that can count copies. Returns nothing if all nodes are too old.
async fn copies(context: &Context, survey: &Survey) -> Vec<wire::Finding> {
    let mut nodes = Vec::from_iter(responding(survey));
    nodes.sort_by_key(|(_, status)| std::cmp::Reverse(status.applied_index));
    for (address, _) in nodes {
        match inventory(context, address).await {
            Ok(None) => {}
            Ok(Some(report)) => return report.findings,
            Err(failure) => {
                let found = text::copies_unreadable(reason(&failure));
                return vec![warning(text::check_copies(), found, text::fix_copies_unchecked())];
            }
        }
    }
    Vec::new()
}

async fn inventory(
    context: &Context,
    address: &str,
) -> Result<Option<wire::InventoryReport>, Failure> {
    let client = context.client_of(address, EXAMINE_TIMEOUT)?;
    let report =
        client.read_wire(wire::GetInventoryRequest::default(), |line, request| async move {
            match InventoryClient::new(line).get_inventory(request).await {
                Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
                reply => reply.map(|reply| reply.map(Some)),
            }
        });
    Ok(report.await?)
}

fn silent_endpoints(survey: &Survey) -> Vec<String> {
    let is_member = |at: &str| survey.members.iter().any(|member| same(&member.address, at));
    let error = |one: &Answer| match one.status.as_ref().err()? {
        Error::Unavailable { tried, .. } if !tried.is_empty() => {
            Some(tried.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
        }
        error => Some(format!("{}: {error}", one.address)),
    };
    survey.answers.iter().filter(|one| !is_member(&one.address)).filter_map(error).collect()
}

fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
