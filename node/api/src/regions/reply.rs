//! Builds the response that describes the regions and the workers.

use crate::members::Roster;
use atelier_cluster::leader::failover::region_fault;
use atelier_cluster::status::standby;
use atelier_ports::RaftStatus;
use atelier_proto::client::v1 as wire;
use atelier_state::regions::{Drill, RegionSwitch, SwitchCause};
use atelier_state::{NodeId, State};
use std::collections::{BTreeMap, BTreeSet};
use wire::region_switch::Cause;

pub(crate) fn of(state: &State, raft: &RaftStatus, alive: &BTreeSet<NodeId>) -> wire::RegionsReply {
    let regions = state.regions();
    let ids = Roster::All.ids(raft, state);
    let members = || ids.iter().copied();
    // The primary is listed even if its last member has left.
    let preferred = [regions.primary.as_str(), regions.active.as_str()];
    let mut by_name: BTreeMap<&str, Vec<NodeId>> =
        preferred.into_iter().filter(|name| !name.is_empty()).map(|name| (name, vec![])).collect();
    for node in members() {
        if let Some(name) = state.region_of(node) {
            by_name.entry(name).or_default().push(node);
        }
    }
    let ratio = standby::capacity_ratio(state, members().filter(|node| alive.contains(node)));
    wire::RegionsReply {
        primary: regions.primary.clone(),
        active: regions.active.clone(),
        held: regions.is_held(),
        last_switch: regions.last_switch.as_ref().map(switch),
        relapses: regions.relapses,
        failback_s: state.failback_s(),
        regions: by_name.iter().map(|(name, it)| region(state, raft, alive, name, it)).collect(),
        workers: members().map(|node| worker(state, node, alive.contains(&node))).collect(),
        last_drill: regions.last_drill.clone().map(|Drill { target, passed, rto_ms, at_ms }| {
            wire::Drill { target, passed, rto_ms, at_ms }
        }),
        standby_capacity_percent: ratio.map(|ratio| (ratio * 100.0) as u32),
        features: state.features(),
    }
}

fn region(
    state: &State,
    raft: &RaftStatus,
    alive: &BTreeSet<NodeId>,
    name: &str,
    nodes: &[NodeId],
) -> wire::Region {
    let live = nodes.iter().filter(|node| alive.contains(node));
    let loaded = nodes
        .iter()
        .filter_map(|node| state.node(*node))
        .filter(|node| node.slots > 0 && state.counts_for_region(node));
    let models: BTreeSet<String> =
        loaded.map(|node| node.serves.as_ref().unwrap_or(&node.model).to_string()).collect();
    wire::Region {
        name: name.to_owned(),
        nodes: nodes.iter().map(|node| node.0).collect(),
        voters: nodes.iter().filter(|node| raft.voters.contains(node)).count() as u32,
        ready_slots: live.map(|node| standby::ready_slots(state, *node)).sum(),
        leases: nodes.iter().map(|node| state.leases_of(*node).count() as u32).sum(),
        healthy: region_fault(state, alive, name).is_none(),
        models: models.into_iter().collect(),
    }
}

fn worker(state: &State, node: NodeId, alive: bool) -> wire::Worker {
    let regions = state.regions();
    let health = regions.worker(node);
    wire::Worker {
        node: node.0,
        region: state.region_of(node).unwrap_or_default().to_owned(),
        alive,
        in_rotation: regions.is_in_rotation(node),
        unresponsive: regions.unresponsive.contains(&node),
        breaker_open: health.breaker_open,
        responds_slowly: health.responds_slowly,
        slow: state.is_slow_worker(node),
        cost_ns: health.cost_ns,
    }
}

fn switch(switch: &RegionSwitch) -> wire::RegionSwitch {
    let cause = match switch.cause {
        SwitchCause::Unhealthy => Cause::Unhealthy,
        SwitchCause::Slow => Cause::Slow,
        SwitchCause::Requested => Cause::Requested,
        SwitchCause::Failback => Cause::Failback,
    };
    wire::RegionSwitch { from: switch.from.clone(), cause: cause.into(), at_ms: switch.at_ms }
}
