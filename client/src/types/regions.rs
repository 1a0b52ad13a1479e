//! Regions, worker health and drills.

use super::NodeId;

/// The regions of a cluster and the health of its workers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegionsStatus {
    /// The region that should serve; `None` if no region is preferred.
    pub primary: Option<String>,
    /// The region that serves now; `None` exactly if `primary` is.
    pub active: Option<String>,
    /// Whether an operator switched away from the primary, so that there is no automatic failback.
    pub held: bool,
    /// The last change of the active region.
    pub last_switch: Option<RegionSwitch>,
    /// How often in a row the primary failed again soon after a failback.
    pub relapses: u32,
    /// How long the primary must be healthy before a failback.
    pub failback_s: u64,
    /// The regions that the members' labels name, by name.
    pub regions: Vec<Region>,
    /// Every member, by id.
    pub workers: Vec<Worker>,
    /// The last drill.
    pub last_drill: Option<Drill>,
    /// Ready slots outside the primary, relative to the primary's; `None` if the primary has none.
    pub standby_capacity_percent: Option<u32>,
    /// The cluster's feature level.
    pub features: u32,
}

impl RegionsStatus {
    /// Returns the region with this name.
    pub fn region(&self, name: &str) -> Option<&Region> {
        self.regions.iter().find(|region| region.name == name)
    }
}

/// A change of the active region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegionSwitch {
    /// The region that was active before.
    pub from: String,
    /// Why.
    pub cause: SwitchCause,
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
}

/// Why the active region changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SwitchCause {
    /// A cause of a newer server.
    #[default]
    Unknown,
    /// The region failed its health checks.
    Unhealthy,
    /// All its nodes took too long to accept requests.
    Slow,
    /// An operator asked for it.
    Requested,
    /// The primary had been healthy for long enough.
    Failback,
}

impl SwitchCause {
    /// Returns a stable lowercase word.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Unhealthy => "unhealthy",
            Self::Slow => "slow",
            Self::Requested => "requested",
            Self::Failback => "failback",
        }
    }
}

/// The members that have the same label `region`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Region {
    /// The label's value.
    pub name: String,
    /// Its members.
    pub nodes: Vec<NodeId>,
    /// How many of them vote.
    pub voters: u32,
    /// Slots of its live nodes that may get jobs.
    pub ready_slots: u32,
    /// Jobs that run there.
    pub leases: u32,
    /// Whether it has a live worker in rotation with a ready engine; false for a witness.
    pub healthy: bool,
    /// The distinct models that its nodes have loaded.
    pub models: Vec<String>,
}

/// The health of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Worker {
    /// Its id.
    pub node: NodeId,
    /// Its region.
    pub region: Option<String>,
    /// Whether the leader hears from it.
    pub alive: bool,
    /// Whether no health rule excludes it. If all workers are excluded, they still get jobs.
    pub in_rotation: bool,
    /// Whether it has failed the leader's health checks.
    pub unresponsive: bool,
    /// Whether its circuit breaker is open.
    pub breaker_open: bool,
    /// Whether it takes too long to accept requests.
    pub responds_slowly: bool,
    /// Whether it is several times slower than the others of its class.
    pub slow: bool,
    /// Nanoseconds per pixel and forward pass; `None` until it is measured.
    pub cost_ns: Option<u64>,
}

/// The result of a drill.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Drill {
    /// `node 3`, `leader` or `region north`.
    pub target: String,
    /// Whether it met its objectives.
    pub passed: bool,
    /// The recovery time.
    pub rto_ms: u64,
    /// When it was recorded, in milliseconds since 1970.
    pub at_ms: u64,
}
