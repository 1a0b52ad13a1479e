//! Polls the registry through elections and restarts, and shows the progress of a wait.

use std::collections::BTreeSet;
use std::time::Duration;

use atelier_client::{Client, Models, NodeModel, StorageFaultKind};
use tokio::time::{Instant, sleep};

use super::{describe, refused};
use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::progress::Progress;
use crate::cli::output::text::joined;

const PAUSE: Duration = Duration::from_millis(250);
/// Without a terminal, the least time between two lines of progress.
const LINE_PAUSE: Duration = Duration::from_secs(2);
/// Without `--timeout`, how long a wait that the cluster does not end by itself may stand still.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

/// What a wait is waiting for.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Activity {
    pub(super) text: String,
    /// Bytes fetched, and bytes to fetch.
    pub(super) transfer: Option<(u64, u64)>,
    /// Whether it may stay the same for any length of time, as during a canary phase.
    pub(super) is_unbounded: bool,
}

impl Activity {
    /// Waiting for these nodes, with their transfers.
    pub(super) fn waiting(what: &str, nodes: &[&NodeModel]) -> Self {
        let each = nodes.iter().map(|node| match describe::transfer(node) {
            Some(transfer) => format!("node {} ({transfer})", node.node),
            None => format!("node {}", node.node),
        });
        let nodes_text = joined(each).unwrap_or_else(|| "the nodes".to_owned());
        let done = nodes.iter().map(|node| node.fetched_bytes).sum();
        let total = nodes.iter().map(|node| node.fetch_total_bytes).sum();
        let transfer = (total > 0).then_some((done, total));
        Self { text: format!("waiting for {nodes_text} to {what}"), transfer, is_unbounded: false }
    }
}

/// Whether waiting for a node to store a version is futile until an operator frees disk space.
pub(super) fn lacks_space(node: &NodeModel, id: &str) -> bool {
    node.fault.as_ref().is_some_and(|it| it.kind == StorageFaultKind::Disk && it.version == id)
}

pub(super) struct Poller<'a> {
    context: &'a Context,
    client: &'a Client,
    pub(super) progress: Progress,
    started: Instant,
    activity: Activity,
    changed: Instant,
    /// The last text that was shown, and when.
    shown: Option<(String, Instant)>,
    faults: BTreeSet<u64>,
}

impl<'a> Poller<'a> {
    pub(super) fn new(context: &'a Context, client: &'a Client) -> Self {
        let (progress, now) = (Progress::new(&context.line), Instant::now());
        let (activity, shown, faults) = Default::default();
        Self { context, client, progress, started: now, activity, changed: now, shown, faults }
    }

    /// Shows what is being waited for, and reads the registry again after a pause.
    pub(super) async fn next(&mut self, activity: Activity) -> Result<Models, Failure> {
        self.show(activity);
        let asked = Instant::now();
        loop {
            let is_stalled = !self.activity.is_unbounded && self.changed.elapsed() > STALL_TIMEOUT;
            let limit = self.context.connection.timeout;
            if limit.map_or(is_stalled, |limit| self.started.elapsed() >= limit) {
                return Err(Failure::new(Exit::Timeout, "the wait timed out")
                    .why([self.activity.text.clone()])
                    .hint("the cluster continues; `atelier model status` shows how far it is"));
            }
            sleep(PAUSE).await;
            match self.client.models().await.map_err(refused) {
                Ok(models) => return Ok(models),
                Err(failure)
                    if matches!(failure.exit, Exit::Unavailable | Exit::Timeout)
                        && (limit.is_some() || asked.elapsed() < STALL_TIMEOUT) => {}
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Prints the storage faults when another set of nodes has one.
    pub(super) fn warn_of_faults(&mut self, models: &Models) {
        let faulty = models.nodes.iter().filter(|node| node.fault.is_some());
        let faults: BTreeSet<u64> = faulty.map(|node| node.node).collect();
        if !faults.is_subset(&self.faults) {
            for fault in describe::faults(models) {
                self.progress.remark(&format!("warning: {fault}"));
            }
        }
        self.faults = faults;
    }

    fn show(&mut self, activity: Activity) {
        let is_due = self.shown.as_ref().is_none_or(|(text, at)| {
            *text != activity.text && (self.progress.is_live() || at.elapsed() >= LINE_PAUSE)
        });
        if is_due {
            self.progress.say(&activity.text);
            self.shown = Some((activity.text.clone(), Instant::now()));
        }
        self.progress.fill(activity.transfer);
        if activity != self.activity {
            (self.activity, self.changed) = (activity, Instant::now());
        }
    }
}
