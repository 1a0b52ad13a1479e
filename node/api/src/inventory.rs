//! Reports which members store the files and images that the cluster needs.

use crate::gateway::Common;
use crate::messages::errors;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::{RequestContext, error};
use atelier_artifacts::Artifacts;
use atelier_artifacts::inventory::{Condition, Item, Report, Scope};
use atelier_auth::Permission;
use atelier_health::copies;
use atelier_ports::Clock;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::{NodeId, features};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tonic::{Code, Status};

/// Full reports in progress on one node; each walks all jobs. Others wait, and are then refused.
const FULL_REPORTS_MAX: usize = 1;
/// The same for reports of the registered files.
const REGISTERED_REPORTS_MAX: usize = 8;
/// How long an unresponsive member may delay a list of the registered files.
const REGISTERED_WITHIN: Duration = Duration::from_secs(2);
/// The deadline of the report for the web UI, which waits for 8 s.
const POLLED_DEADLINE: Duration = Duration::from_secs(8);
/// The web UI polls, so its report is reused for this multiple of the time that it took.
const REUSE_FACTOR: u32 = 20;
const REUSE_MAX: Duration = Duration::from_secs(60);

/// With more jobs or results than this, callers that poll get the leader's last report.
const POLLED_ITEMS_MAX: usize = 1_024;

/// Limits the work that callers cause by asking for reports.
pub(crate) struct Reports {
    full: Semaphore,
    registered: Semaphore,
    /// The last findings for the web UI, and when they expire.
    polled: Mutex<(Vec<wire::Finding>, Duration)>,
}

impl Default for Reports {
    fn default() -> Reports {
        Reports {
            full: Semaphore::new(FULL_REPORTS_MAX),
            registered: Semaphore::new(REGISTERED_REPORTS_MAX),
            polled: Mutex::default(),
        }
    }
}

/// Reports the copies of the blobs that the cluster needs.
#[non_exhaustive]
pub struct Inventory {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    artifacts: Arc<Artifacts>,
    clock: Arc<dyn Clock>,
    reports: Reports,
}

impl Inventory {
    pub(crate) fn new(common: &Common) -> Arc<Inventory> {
        Arc::new(Inventory {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            artifacts: common.parts.artifacts.clone(),
            clock: common.parts.clock.clone(),
            reports: Default::default(),
        })
    }

    /// Asks the members what they store; needs no leader.
    ///
    /// # Errors
    /// PERMISSION_DENIED for a tenant's key, because a report names the jobs of all tenants.
    /// NOT_FOUND if `without_node` is no member; RESOURCE_EXHAUSTED if too many are in progress.
    pub async fn read_inventory(
        &self,
        context: &RequestContext,
        request: wire::GetInventoryRequest,
    ) -> Result<wire::InventoryReport, Status> {
        let operation = async {
            context.require(Permission::View)?;
            self.replica.catch_up_briefly().await;
            self.inventory(request, context.deadline).await
        };
        self.requests.measured(context, rpc::GET_INVENTORY, operation).await
    }

    /// Returns the findings of this node's last report, if it is the leader and has one.
    pub(crate) fn reported_copy_findings(&self) -> Vec<wire::Finding> {
        let Some(report) = self.artifacts.last_report() else { return Vec::new() };
        copies::check_earlier(
            &to_wire(&report),
            self.clock.now().saturating_sub(report.surveyed_at),
        )
    }

    /// Whether a poll must use the leader's report, because a survey would cost too much.
    pub(crate) fn polls_use_leader(&self) -> bool {
        let state = self.replica.state();
        let is_large = state.jobs_count() > POLLED_ITEMS_MAX
            || state.artifact_digests().nth(POLLED_ITEMS_MAX).is_some();
        let has_leader = self.replica.raft_status().leader.is_some();
        is_large && has_leader && state.features() >= features::RECORDED_FACTS
    }

    /// Returns the findings about copies for a caller that polls; the last ones while busy.
    pub(crate) async fn polled_copy_findings(&self) -> Vec<wire::Finding> {
        let polled = || self.reports.polled.lock().unwrap_or_else(PoisonError::into_inner);
        let (begun, (last, expires)) = (self.clock.now(), polled().clone());
        if begun < expires {
            return last;
        }
        let Ok(report) = self.inventory(Default::default(), POLLED_DEADLINE).await else {
            return last;
        };
        let now = self.clock.now();
        let reuse = (now.saturating_sub(begun) * REUSE_FACTOR).min(REUSE_MAX);
        *polled() = (report.findings.clone(), now + reuse);
        report.findings
    }

    async fn inventory(
        &self,
        request: wire::GetInventoryRequest,
        deadline: Duration,
    ) -> Result<wire::InventoryReport, Status> {
        let without = (request.without_node != 0).then_some(NodeId(request.without_node));
        let is_known = |node: &NodeId| {
            self.replica.raft_status().addresses.contains_key(node)
                || self.replica.state().is_ephemeral(*node)
        };
        if let Some(node) = without.filter(|node| !is_known(node)) {
            return Err(errors::member_not_found(node).status(Code::NotFound));
        }
        let (scope, permits, within) = match request.registered_only {
            true => (Scope::Registered, &self.reports.registered, REGISTERED_WITHIN),
            false => (Scope::All, &self.reports.full, deadline),
        };
        let Some(permit) = self.clock.timeout(deadline / 4, permits.acquire()).await else {
            let busy = errors::inventory_busy();
            return Err(error::status(Code::ResourceExhausted, busy, None, Some(1)));
        };
        let _permit = permit.map_err(error::internal)?;
        let report = self.artifacts.report(scope, without, within.min(deadline / 2)).await;
        let mut report = to_wire(&report);
        if without.is_none() && !request.registered_only {
            report.findings = copies::check(&report, &self.too_old(&report.unresponsive).await);
        }
        Ok(report)
    }

    /// Returns those of some nodes that are up, but whose release cannot report its files.
    async fn too_old(&self, nodes: &[u64]) -> Vec<u64> {
        if nodes.is_empty() {
            return Vec::new();
        }
        let opinions = self.replica.opinions().await;
        let is_too_old = |node: &u64| {
            let opinion = opinions.get(&NodeId(*node));
            opinion
                .is_some_and(|it| it.alive && (1..features::KEPT_BY_INDEX).contains(&it.features))
        };
        nodes.iter().copied().filter(is_too_old).collect()
    }
}

fn to_wire(report: &Report) -> wire::InventoryReport {
    wire::InventoryReport {
        items: report.items.iter().map(item_to_wire).collect(),
        short: report.short,
        missing: report.missing,
        unresponsive: report.silent.iter().map(|node| node.0).collect(),
        complete: report.is_complete,
        findings: Vec::new(),
    }
}

fn item_to_wire(item: &Item) -> wire::InventoryItem {
    use wire::inventory_item::Condition as Wire;
    let condition = match item.condition {
        Condition::Safe => Wire::Safe,
        Condition::OneRegion => Wire::OneRegion,
        Condition::TooFew => Wire::TooFew,
        Condition::Missing => Wire::Missing,
        _ => Wire::Unspecified,
    };
    wire::InventoryItem {
        kind: item.owner.kind().to_owned(),
        name: item.owner.name(),
        description: item.owner.to_string(),
        holders: item.holders.iter().map(|node| node.0).collect(),
        copies: item.copies as u32,
        wanted: item.wanted as u32,
        condition: condition.into(),
        registered: item.owner.is_registered(),
    }
}
