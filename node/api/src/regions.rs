//! Operations on the primary and the active region, and the record of drills.
//!
//! Every change first catches up with the leader, and returns once the local view shows it.

pub(crate) mod reply;

use crate::RequestContext;
use crate::gateway::Common;
use crate::messages::{Message, errors};
use crate::models::excerpt;
use crate::replica::{Replica, level_needed};
use crate::requests::Requests;
use atelier_cluster::leader::failover::region_fault;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::regions::{Drill, RegionsChange, SwitchCause};
use atelier_state::{Author, ChangeRegions, Command, NodeId, State, features};
use std::collections::BTreeSet;
use std::sync::Arc;
use tonic::{Code, Status};

/// Reads and changes the primary and the active region.
#[non_exhaustive]
pub struct Regions {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
}

impl Regions {
    pub(crate) fn new(common: &Common) -> Regions {
        Regions { replica: common.replica.clone(), requests: common.requests.clone() }
    }

    /// Whether this node is in the active region, according to the local view.
    pub fn is_in_active_region(&self) -> bool {
        self.replica.state().is_in_active_region(self.replica.raft_status().node)
    }

    /// Reads the regions, the workers' health and the last drill; needs no leader.
    pub async fn read_regions(
        &self,
        context: &RequestContext,
    ) -> Result<wire::RegionsReply, Status> {
        let operation = async {
            let (alive, ()) =
                tokio::join!(self.replica.presumed_alive(), self.replica.catch_up_briefly());
            Ok(reply::of(&self.replica.state(), &self.replica.raft_status(), &alive))
        };
        self.requests.measured(context, rpc::GET_REGIONS, operation).await
    }

    /// Makes a healthy region primary and active, or turns the preference off.
    pub(crate) async fn set_primary(
        &self,
        context: &RequestContext,
        request: wire::SetPrimaryRegionRequest,
    ) -> Result<wire::RegionsReply, Status> {
        let wire::SetPrimaryRegionRequest { region, author } = request;
        let change = self.change_regions(
            context,
            author,
            "setting the primary region",
            |state, alive, _| {
                if !region.is_empty() {
                    check_target(state, alive, &region, false, errors::region_wait_hint)?;
                }
                Ok(RegionsChange::SetPrimary(region))
            },
        );
        self.requests.measured(context, rpc::SET_PRIMARY_REGION, change).await
    }

    /// Makes a region active; the primary if the request names none.
    pub(crate) async fn switch_active_region(
        &self,
        context: &RequestContext,
        request: wire::SwitchRegionRequest,
    ) -> Result<wire::RegionsReply, Status> {
        let wire::SwitchRegionRequest { region, force, author } = request;
        let change =
            self.change_regions(context, author, "switching the region", |state, alive, _| {
                let primary = &state.regions().primary;
                if primary.is_empty() {
                    return Err(errors::region_no_primary().status(Code::FailedPrecondition));
                }
                let region = if region.is_empty() { primary.clone() } else { region };
                check_target(state, alive, &region, force, errors::region_force_hint)?;
                Ok(RegionsChange::Switch(region, SwitchCause::Requested))
            });
        self.requests.measured(context, rpc::SWITCH_REGION, change).await
    }

    /// Records the result of a drill, at this node's time.
    pub(crate) async fn record_drill_result(
        &self,
        context: &RequestContext,
        request: wire::RecordDrillRequest,
    ) -> Result<wire::RegionsReply, Status> {
        let wire::Drill { target, passed, rto_ms, at_ms: _ } = request.drill.unwrap_or_default();
        let change =
            self.change_regions(context, request.author, "recording the drill", |_, _, author| {
                Ok(RegionsChange::RecordDrill(Drill {
                    target,
                    passed,
                    rto_ms,
                    at_ms: author.at_ms,
                }))
            });
        self.requests.measured(context, rpc::RECORD_DRILL, change).await
    }

    /// Proposes the change that `decide` derives from the newest state and the live nodes.
    async fn change_regions(
        &self,
        context: &RequestContext,
        author: Option<wire::Author>,
        what: &str,
        decide: impl FnOnce(&State, &BTreeSet<NodeId>, &Author) -> Result<RegionsChange, Status>,
    ) -> Result<wire::RegionsReply, Status> {
        let author = self.replica.author(context, author)?;
        self.replica.know_the_newest(context.deadline).await?;
        self.replica.wait_for_startup(|state| state.features() >= features::REGIONS).await;
        level_needed(&self.replica.state(), features::REGIONS, errors::regions_need_level)?;
        let opinions = self.replica.leader.opinions(context.deadline).await?;
        let alive =
            opinions.into_iter().filter_map(|(node, it)| it.alive.then_some(node)).collect();
        let change = decide(&self.replica.state(), &alive, &author)?;
        let command = Command::ChangeRegions(ChangeRegions { change, author });
        let (index, _) = self.replica.propose(command, context.deadline, what).await?;
        self.replica.show(index, what).await?;
        Ok(reply::of(&self.replica.state(), &self.replica.raft_status(), &alive))
    }
}

/// Refuses a region that no member is in, or that would become active while it is unhealthy.
fn check_target(
    state: &State,
    alive: &BTreeSet<NodeId>,
    region: &str,
    force: bool,
    remedy: fn() -> Message,
) -> Result<(), Status> {
    let known: BTreeSet<&str> = state.nodes().filter_map(|(_, node)| node.region()).collect();
    if !known.contains(region) {
        let message = match known.is_empty() {
            true => errors::region_none_labelled(excerpt(region)),
            false => errors::region_unknown(excerpt(region), Vec::from_iter(known).join(", ")),
        };
        return Err(message.status(Code::NotFound));
    }
    let cause = match region_fault(state, alive, region) {
        _ if force || state.regions().active == region => return Ok(()),
        None => return Ok(()),
        Some(SwitchCause::Slow) => errors::region_slow(region),
        Some(_) => errors::region_unhealthy(region),
    };
    Err(crate::error::status(Code::FailedPrecondition, vec![cause, remedy()], None, None))
}
