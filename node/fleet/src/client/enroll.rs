//! Gets the worker its id.

use super::connection::{Connection, Dialer};
use super::search::{Goal, Search, random};
use super::{WorkerEnd, WorkerOptions, WorkerParts};
use atelier_ports::Purpose;
use atelier_proto::peer::v1::{EnrollReply, EnrollRequest};
use atelier_state::fleet::worker_address;
use atelier_state::limits::{HOST_BYTES_MAX, SLOTS_MAX};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;

/// Outlasts an election, a restart of the nodes, and a DNS name that is as new as the worker.
const TIMEOUT: Duration = Duration::from_secs(120);
const HEDGE: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(4);

/// A worker that has its id.
pub(super) struct Enrolled {
    pub(super) reply: EnrollReply,
    /// The worker's own address, as its record has it.
    pub(super) address: String,
    /// To the node that replied.
    pub(super) connection: Arc<Connection>,
}

pub(super) async fn enroll(
    parts: &WorkerParts,
    options: &WorkerOptions,
) -> Result<Enrolled, WorkerEnd> {
    check(parts, options).map_err(WorkerEnd::Refused)?;
    let (clock, entropy) = (&*parts.clock, &*parts.entropy);
    let dialer = Dialer::new(parts, &options.credential)?;
    let request = EnrollRequest {
        nonce: random(entropy).max(1),
        host: host_label(&options.host),
        region: options.region.clone(),
        features: options.features,
    };
    let (goal, hedge, backoff_max, timeout) = (Goal::Enroll, HEDGE, BACKOFF_MAX, TIMEOUT);
    let search = Search { goal, clock, entropy, hedge, backoff_max, timeout };
    let addresses = [&options.addresses[..], &options.remembered].concat();
    let candidates = distinct(&addresses).iter().map(|it| dialer.connect(it)).collect();
    let enroll_at = |connection| enroll_at(connection, request.clone());
    let (connection, reply) = search.run(candidates, enroll_at).await?;
    dialer.identify(reply.node, request.nonce);
    let (node, cluster, through) = (reply.node, &*reply.cluster, &*connection.address);
    tracing::info!(node, cluster, through, "joined the cluster");
    let regions: BTreeSet<&str> = reply.nodes.iter().map(|node| &*node.region).collect();
    if !options.region.is_empty() && !regions.contains(&*options.region) {
        let regions = Vec::from_iter(regions.into_iter().filter(|it| !it.is_empty())).join(", ");
        tracing::warn!(
            region = options.region,
            regions = if regions.is_empty() { "none" } else { regions.as_str() },
            "no permanent node is in this worker's region, so it may get no jobs; check --region"
        );
    }
    Ok(Enrolled { reply, address: worker_address(&request.host), connection })
}

async fn enroll_at(
    connection: Arc<Connection>,
    request: EnrollRequest,
) -> Result<(Arc<Connection>, EnrollReply), Status> {
    let mut client = connection.client(Purpose::Control)?;
    Ok((connection, client.enroll(request).await?.into_inner()))
}

fn check(parts: &WorkerParts, options: &WorkerOptions) -> Result<(), String> {
    if options.addresses.is_empty() {
        return Err("the worker has no address to join through; name a permanent node".to_owned());
    }
    if options.slots > SLOTS_MAX {
        return Err(format!("slots: expected at most {SLOTS_MAX}, got {}", options.slots));
    }
    for address in &options.addresses {
        // This only parses the address.
        parts.dial.line(address, Purpose::Control).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Removes repeated addresses, and keeps the order.
pub(super) fn distinct(addresses: &[String]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    addresses.iter().filter(|address| seen.insert(*address)).cloned().collect()
}

/// Makes a host name acceptable; it is only displayed.
pub(super) fn host_label(host: &str) -> String {
    let plain = |it: char| if it.is_ascii_alphanumeric() || it == '.' { it } else { '-' };
    match host {
        "" => "worker".to_owned(),
        _ => host.chars().take(HOST_BYTES_MAX).map(plain).collect(),
    }
}
