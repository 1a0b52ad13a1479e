//! Watches the demo's engines: shows how far they have loaded, and reports one that is unfit.

use std::cell::Cell;
use std::time::Duration;

use atelier_client::{Client, Finding, FindingLevel, NodeId, Options};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::layout::Layout;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::progress::Progress;

/// Between two checks of the engines.
const CHECK_PAUSE: Duration = Duration::from_secs(1);
/// Between two progress lines where there is no terminal.
const LINE_PAUSE: Duration = Duration::from_secs(15);

/// Asks the generating nodes about their engines.
pub(super) struct EngineWatch<'a> {
    layout: &'a Layout,
    clients: Vec<(NodeId, Client)>,
    /// When the cluster last made progress. Loading counts: the node's watchdog ends a load that hangs.
    pub(super) changed: Cell<Instant>,
}

impl<'a> EngineWatch<'a> {
    pub(super) fn new(layout: &'a Layout) -> Result<Self, Failure> {
        let mut clients = Vec::new();
        for node in layout.generating() {
            let options = Options { retries_max: 0, learn_members: false, ..Options::default() };
            clients.push((node.id, Client::connect([node.address()], options)?));
        }
        Ok(Self { layout, clients, changed: Cell::new(Instant::now()) })
    }

    /// Shows loading progress while `is_waiting`, until an engine is unfit; returns its reason.
    pub(super) async fn unfit(
        &self,
        progress: &Progress,
        is_waiting: impl Fn() -> bool,
    ) -> Failure {
        let mut printed: Option<Instant> = None;
        loop {
            sleep(CHECK_PAUSE).await;
            if !is_waiting() {
                continue;
            }
            let findings = self.findings("engine").await;
            let at = |level| findings.iter().find(|(_, finding)| finding.level == level);
            if let Some((node, finding)) = at(FindingLevel::Fail) {
                let what = format!("the engine of node {node} is {}", finding.found);
                let log = self.layout.cluster.join(format!("peer-{node}.log"));
                return Failure::new(Exit::Failed, what).hint(format!("see {}", log.display()));
            }
            let Some((node, finding)) = at(FindingLevel::Warn).filter(|_| is_waiting()) else {
                continue;
            };
            self.changed.set(Instant::now());
            if progress.is_live() || printed.is_none_or(|at| at.elapsed() >= LINE_PAUSE) {
                printed = Some(Instant::now());
                let loaded = loaded(&finding.found);
                progress.fill(loaded);
                progress.say(&loading_line(*node, loaded));
            }
        }
    }

    /// Warns if the engines compute on the CPU beside a GPU. They share a machine, and so the cause.
    pub(super) async fn warn_of_cpu_fallback(&self, progress: &Progress) {
        let findings = self.findings("device").await;
        let fallback = findings.iter().find(|(_, finding)| finding.level == FindingLevel::Warn);
        if let Some((_, Finding { found, fix, .. })) = fallback {
            progress.remark(&format!("warning: generating on the {found}; {fix}"));
        }
    }

    /// One check's finding of each node that responds.
    async fn findings(&self, check: &str) -> Vec<(NodeId, Finding)> {
        let asked = self.clients.iter().map(|(node, client)| async move {
            let findings = client.examine().await.ok()?.findings;
            Some((*node, findings.into_iter().find(|finding| finding.check == check)?))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}

/// The bytes loaded and their total, which a finding ends with. Used for display only.
fn loaded(found: &str) -> Option<(u64, u64)> {
    let mut numbers = found.rsplit(' ').filter_map(|word| word.parse().ok());
    let (total, bytes) = (numbers.next()?, numbers.next()?);
    (total > 0).then_some((bytes, total))
}

fn loading_line(node: NodeId, loaded: Option<(u64, u64)>) -> String {
    let Some((bytes, total)) = loaded else { return format!("node {node} is starting its engine") };
    let [bytes, total] = [bytes, total].map(|bytes| bytes as f64 / 1e9);
    format!("node {node} is loading and testing the model: {bytes:.1} of {total:.1} GB read")
}
