//! Causes the outage of a drill by muting its targets, or watches for one.

use std::time::Duration;

use atelier_client::{Client, MutePlan, NodeId};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::millis;
use super::monitor::{Monitor, SAMPLE_INTERVAL};
use super::recording::Recording;
use crate::cli::failure::Failure;
use crate::cli::output::text::note;

/// The drill stops when no job has been accepted for this long.
pub(super) const STALL_MAX: Duration = Duration::from_secs(30);
/// A target that takes longer to respond has failed a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// Failed pings in a row after which a target counts as down, from the first of them.
const PINGS_FAILED_MIN: usize = 2;
const UNMUTE_TIMEOUT: Duration = Duration::from_secs(5);

/// The nodes that a drill loses, each with a client that reaches only that node.
pub(super) struct Targets(pub(super) Vec<(NodeId, Client)>);

impl Targets {
    /// Mutes every target, or none.
    ///
    /// # Cancel safety
    /// Not safe: a request that is still in flight could arrive after the caller's unmute.
    pub(super) async fn mute(&self, monitor: &Monitor, plan: &MutePlan) -> Result<(), Failure> {
        let mute = async |(node, client): &(NodeId, Client)| match client.mute(plan).await {
            Ok(()) => Ok(monitor.now_ms() + millis(plan.delay)),
            Err(error) => Err(Failure::from(error).why([format!("node {node} was not muted")])),
        };
        let starts: Result<Vec<u64>, _> =
            join_all(self.0.iter().map(mute)).await.into_iter().collect();
        if starts.is_err() {
            self.unmute(monitor).await;
        }
        let starts = starts?;
        let (first, last) = (starts.iter().min(), starts.iter().max());
        let outage = first.zip(last).map(|(first, last)| *last..first + millis(plan.duration));
        monitor.recording().outage = outage;
        Ok(())
    }

    pub(super) async fn unmute(&self, monitor: &Monitor) {
        end_outage(monitor, monitor.now_ms());
        let unmute = async |(node, client): &(NodeId, Client)| {
            if !matches!(timeout(UNMUTE_TIMEOUT, client.unmute()).await, Ok(Ok(()))) {
                note(&format!("warning: node {node} did not respond; its mute ends by itself"));
            }
        };
        join_all(self.0.iter().map(unmute)).await;
    }

    /// Records the first time that every target is down, until one returns or `limit` has passed.
    pub(super) async fn observe(&self, monitor: &Monitor, limit: Duration) {
        let deadline_ms = monitor.now_ms() + millis(limit);
        let mut failures = vec![Vec::new(); self.0.len()];
        while monitor.now_ms() < deadline_ms {
            let sent_ms = monitor.now_ms();
            let ping = async |(_, client): &(NodeId, Client)| {
                matches!(timeout(PING_TIMEOUT, client.status()).await, Ok(Ok(_)))
                    .then(|| monitor.now_ms())
            };
            let responses = join_all(self.0.iter().map(ping)).await;
            for (failed, response) in failures.iter_mut().zip(&responses) {
                if response.is_some() { failed.clear() } else { failed.push(sent_ms) }
            }
            let has_begun = monitor.recording().outage.is_some();
            if has_begun && let Some(back_ms) = responses.into_iter().flatten().min() {
                return end_outage(monitor, back_ms);
            }
            if !has_begun && failures.iter().all(|it| it.len() >= PINGS_FAILED_MIN) {
                let start = failures.iter().map(|failed| failed[0]).max();
                monitor.recording().outage = start.map(|start| start..u64::MAX);
                note("the target is down");
            }
            sleep(SAMPLE_INTERVAL).await;
        }
        end_outage(monitor, monitor.now_ms());
    }
}

/// Waits for the end of the mute; returns false as soon as jobs have stalled for [`STALL_MAX`].
pub(super) async fn keeps_serving(monitor: &Monitor) -> bool {
    let end_ms = monitor.recording().outage.as_ref().map_or(0, |outage| outage.end);
    let has_stalled = |recording: &Recording| {
        let last = recording.probes.iter().filter_map(|probe| probe.accepted_ms).max();
        monitor.now_ms() - last.unwrap_or(0) >= millis(STALL_MAX)
    };
    let remaining = Duration::from_millis(end_ms.saturating_sub(monitor.now_ms()));
    !monitor.until(remaining, has_stalled).await
}

pub(super) fn end_outage(monitor: &Monitor, at_ms: u64) {
    if let Some(outage) = &mut monitor.recording().outage {
        outage.end = outage.end.min(at_ms).max(outage.start);
    }
}
