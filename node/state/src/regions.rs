//! Regions and worker health: which nodes are preferred for jobs and for leadership.
//!
//! A node's region is its label `region`. Nothing here affects safety, which comes from giving no
//! site a majority of the votes. A wrong preference costs only time.

use crate::roster::{Node, NodeId};
use crate::state::State;
use std::collections::{BTreeMap, BTreeSet};

/// The label that names a node's region.
pub const REGION_LABEL: &str = "region";
/// Relapses that double the time before a failback.
pub(crate) const RELAPSES_MAX: u32 = 8;

/// The replicated facts about regions and worker health.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Regions {
    /// The region that should serve; empty if none is preferred.
    pub primary: String,
    /// The region that serves now; empty exactly if `primary` is.
    pub active: String,
    /// Whether the primary was ever set or cleared. Node configurations set it only before that.
    pub is_configured: bool,
    /// The last change of the active region.
    pub last_switch: Option<RegionSwitch>,
    /// How often in a row the primary failed again soon after a failback.
    pub relapses: u32,
    /// The last drill.
    pub last_drill: Option<Drill>,
    /// What each worker reports about itself.
    pub workers: BTreeMap<NodeId, WorkerHealth>,
    /// The nodes that have failed the leader's health checks.
    pub unresponsive: BTreeSet<NodeId>,
}

/// A change of the active region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionSwitch {
    /// The region that was active before.
    pub from: String,
    /// Why.
    pub cause: SwitchCause,
    /// Wall clock in milliseconds.
    pub at_ms: u64,
}

/// Why the active region changed. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwitchCause {
    /// It failed its health checks.
    Unhealthy = 1,
    /// All its nodes took too long to accept requests.
    Slow = 2,
    /// An operator asked for it.
    Requested = 3,
    /// The primary has been healthy for long enough.
    Failback = 4,
}

/// The result of a drill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drill {
    /// What was muted or observed, for display.
    pub target: String,
    /// Whether it met its objectives.
    pub passed: bool,
    /// The recovery time.
    pub rto_ms: u64,
    /// Wall clock in milliseconds.
    pub at_ms: u64,
}

/// What a worker measures about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkerHealth {
    /// Nanoseconds per pixel and forward pass; 0 until it is measured.
    pub cost_ns: u64,
    /// Whether its circuit breaker is open.
    pub breaker_open: bool,
    /// Whether it has taken too long to accept requests.
    pub responds_slowly: bool,
}

/// One change of [`Regions`]. Each is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegionsChange {
    /// Makes a region primary and active; empty for no preference.
    SetPrimary(String),
    /// The same from a node's configuration; does nothing once the primary was ever set.
    InitPrimary(String),
    /// Makes a region active.
    Switch(String, SwitchCause),
    /// Records a drill.
    RecordDrill(Drill),
    /// Records a worker's health.
    Report(NodeId, WorkerHealth),
    /// Records whether a node fails the leader's health checks.
    SetUnresponsive(NodeId, bool),
}

impl Regions {
    /// Whether an operator has switched to a standby, which prevents an automatic failback.
    pub fn is_held(&self) -> bool {
        let is_requested = |switch: &RegionSwitch| switch.cause == SwitchCause::Requested;
        self.active != self.primary && self.last_switch.as_ref().is_some_and(is_requested)
    }

    /// Returns a worker's health; the default if it has reported none.
    pub fn worker(&self, node: NodeId) -> WorkerHealth {
        self.workers.get(&node).copied().unwrap_or_default()
    }

    /// Whether no health rule excludes a node. Placement ignores this if it excludes every node.
    pub fn is_in_rotation(&self, node: NodeId) -> bool {
        let WorkerHealth { breaker_open, responds_slowly, .. } = self.worker(node);
        !(breaker_open || responds_slowly || self.unresponsive.contains(&node))
    }
}

impl SwitchCause {
    /// Returns a stable word for logs and metrics.
    pub fn code(self) -> &'static str {
        match self {
            SwitchCause::Unhealthy => "unhealthy",
            SwitchCause::Slow => "slow",
            SwitchCause::Requested => "requested",
            SwitchCause::Failback => "failback",
        }
    }
}

impl Node {
    /// Returns its region, if it has one.
    pub fn region(&self) -> Option<&str> {
        self.labels.get(REGION_LABEL).map(String::as_str).filter(|region| !region.is_empty())
    }
}

impl State {
    /// Returns the facts about regions and worker health.
    pub fn regions(&self) -> &Regions {
        &self.regions
    }

    /// Returns a node's region, if it has one.
    pub fn region_of(&self, node: NodeId) -> Option<&str> {
        self.node(node)?.region()
    }

    /// Whether a node is in the active region; true for all if no region is preferred.
    pub fn is_in_active_region(&self, node: NodeId) -> bool {
        self.regions.active.is_empty() || self.region_of(node) == Some(&self.regions.active)
    }

    /// Whether a worker is `health.slow_factor` times slower than the median of the others of its class.
    pub fn is_slow_worker(&self, id: NodeId) -> bool {
        let (cost, factor) = (self.regions.worker(id).cost_ns, self.settings.health_slow_factor());
        self.node(id).is_some_and(|node| self.speeds.is_slow(node, cost, factor))
    }

    /// Returns how long the primary must be healthy before a failback, in seconds.
    pub fn failback_s(&self) -> u64 {
        self.settings.regions_failback_s() << self.regions.relapses
    }
}
