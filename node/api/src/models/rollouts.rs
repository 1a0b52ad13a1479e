//! Operations that start, promote and roll back a rollout. The leader drives everything between.

use super::{Models, find, name_of, reply};
use crate::RequestContext;
use crate::error::refused;
use crate::messages::errors;
use atelier_cluster::leader::rollout::choose_canary;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::limits::SOAK_S_MAX;
use atelier_state::registry::{
    RegistryChange, Rollback, RollbackCause, Rollout, RolloutPhase, RolloutPlan, RolloutStep,
    StorageFaultKind,
};
use atelier_state::{Command, LogIndex, NodeId, Reply, State};
use std::collections::BTreeSet;
use tonic::{Code, Status};

const SHARE_PERCENT_DEFAULT: u32 = 10;
const SOAK_S_DEFAULT: u32 = 300;
impl Models {
    /// Starts a rollout, or in a dry run returns the one that would start.
    pub async fn start_rollout(
        &self,
        context: &RequestContext,
        request: wire::StartRolloutRequest,
    ) -> Result<wire::ModelsReply, Status> {
        let operation = async {
            let author = self.replica.author(context, request.author.clone())?;
            let alive = self.prepare_registry_change(context).await?;
            if request.dry_run {
                let state = self.replica.state();
                let change = start(&state, &request, self.request_id(0), &alive)?;
                let rollout = dry_run(state, &Command::registry(change, author.at_ms), &alive)?;
                return Ok(wire::ModelsReply { rollout, ..self.models_reply(&alive).await });
            }
            let request_id = self.request_id(request.request_id);
            self.change_registry(context, author, "starting the rollout", |state| {
                match is_started_by(state, request_id) {
                    true => Ok(None),
                    false => start(state, &request, request_id, &alive).map(Some),
                }
            })
            .await?;
            Ok(self.models_reply(&alive).await)
        };
        self.requests.measured(context, rpc::START_ROLLOUT, operation).await
    }

    /// Ends the canary phase. Succeeds without a change if the rollout is past it.
    pub async fn promote_rollout(
        &self,
        context: &RequestContext,
        request: wire::PromoteRolloutRequest,
    ) -> Result<wire::ModelsReply, Status> {
        let operation = async {
            let author = self.replica.author(context, request.author)?;
            let alive = self.prepare_registry_change(context).await?;
            let decide = |state: &State| promotion(numbered(state, request.rollout)?);
            self.change_registry(context, author, "promoting the rollout", decide).await?;
            Ok(self.models_reply(&alive).await)
        };
        self.requests.measured(context, rpc::PROMOTE_ROLLOUT, operation).await
    }

    /// Aborts the rollout in progress, or reverts the last one if it has succeeded.
    pub async fn roll_back(
        &self,
        context: &RequestContext,
        request: wire::RollBackRequest,
    ) -> Result<wire::ModelsReply, Status> {
        let operation = async {
            let author = self.replica.author(context, request.author)?;
            let alive = self.prepare_registry_change(context).await?;
            let (request_id, reason) = (self.request_id(request.request_id), author.why.clone());
            self.change_registry(context, author, "rolling back", |state| {
                if is_started_by(state, request_id) {
                    return Ok(None);
                }
                let rollout = numbered(state, request.rollout)?;
                match rollout.phase {
                    RolloutPhase::RolledBack => Ok(None),
                    RolloutPhase::Succeeded => revert(state, rollout, request_id, &alive).map(Some),
                    _ => {
                        let (cause, detail) = (RollbackCause::Requested, reason.clone());
                        let abort = RolloutStep::Abort(Rollback { cause, node: None, detail });
                        Ok(Some(RegistryChange::Advance(rollout.number, abort)))
                    }
                }
            })
            .await?;
            Ok(self.models_reply(&alive).await)
        };
        self.requests.measured(context, rpc::ROLL_BACK, operation).await
    }

    /// Returns the client's request id, or a random one in place of 0.
    fn request_id(&self, sent: u64) -> u64 {
        if sent != 0 {
            return sent;
        }
        let mut random = [0; 8];
        self.entropy.fill(&mut random);
        u64::from_be_bytes(random) | (1 << 63)
    }
}

fn is_started_by(state: &State, request_id: u64) -> bool {
    state.registry().rollout.as_ref().is_some_and(|it| it.plan.request_id == request_id)
}

fn start(
    state: &State,
    request: &wire::StartRolloutRequest,
    request_id: u64,
    alive: &BTreeSet<NodeId>,
) -> Result<RegistryChange, Status> {
    let share_percent = request.share_percent.unwrap_or(SHARE_PERCENT_DEFAULT);
    if share_percent > 100 {
        return Err(errors::share_out_of_range(share_percent).status(Code::InvalidArgument));
    }
    let soak_s = request.soak_s.unwrap_or(SOAK_S_DEFAULT);
    if soak_s > SOAK_S_MAX {
        return Err(errors::soak_out_of_range(soak_s, SOAK_S_MAX).status(Code::InvalidArgument));
    }
    let registry = state.registry();
    let version = find(registry, &request.name)?;
    let to = version.manifest.id();
    if registry.active == Some(to) && registry.rollout_in_progress().is_none() {
        return Err(errors::model_already_active(name_of(version)).status(Code::FailedPrecondition));
    }
    let (manual, jobs_min) = (request.manual, state.settings().models_canary_jobs_min());
    if share_percent == 0 && !manual && jobs_min > 0 {
        return Err(errors::rollout_needs_jobs(jobs_min).status(Code::FailedPrecondition));
    }
    let plan = RolloutPlan { to, share_percent, soak_s, manual, reverts: false, request_id };
    check_disks(state, plan, alive)
}

fn revert(
    state: &State,
    rollout: &Rollout,
    request_id: u64,
    alive: &BTreeSet<NodeId>,
) -> Result<RegistryChange, Status> {
    let (registry, to) = (state.registry(), rollout.from);
    let message = if rollout.plan.reverts {
        errors::rollout_already_reverted()
    } else if registry.active != Some(rollout.plan.to) {
        errors::rollout_superseded()
    } else if registry.version(to).is_none() {
        errors::previous_model_removed()
    } else {
        let plan = RolloutPlan { to, manual: false, reverts: true, request_id, ..rollout.plan };
        return check_disks(state, plan, alive);
    };
    Err(message.status(Code::FailedPrecondition))
}

/// Returns the start of a rollout, unless a full disk would roll it back at once or hold it up.
///
/// As in the leader's rounds, only a permanent node stops a rollout, and none stops a revert, while
/// enough other workers can store the version.
fn check_disks(
    state: &State,
    plan: RolloutPlan,
    alive: &BTreeSet<NodeId>,
) -> Result<RegistryChange, Status> {
    let takes_part =
        |node: &NodeId| alive.contains(node) && state.node(*node).is_some_and(|it| it.is_open());
    let workers = state.registry().nodes.iter().filter(|(node, _)| takes_part(node));
    let full = Vec::from_iter(workers.clone().filter_map(|(node, models)| {
        let fault = models.fault.as_ref()?;
        ((fault.version, fault.kind) == (plan.to, StorageFaultKind::Disk)).then_some((node, fault))
    }));
    // A canary is chosen only beside a second worker that has the files.
    let has_enough = workers.count() - full.len() >= if plan.reverts { 1 } else { 2 };
    let is_spared = |node: NodeId| has_enough && (plan.reverts || state.is_ephemeral(node));
    match full.into_iter().find(|(node, _)| !is_spared(**node)) {
        Some((node, fault)) => {
            Err(errors::rollout_disk_fault(node, &fault.detail).status(Code::FailedPrecondition))
        }
        None => Ok(RegistryChange::Start(plan)),
    }
}

/// Applies the start of a rollout to a copy of the state.
fn dry_run(
    mut state: State,
    start: &Command,
    alive: &BTreeSet<NodeId>,
) -> Result<Option<wire::Rollout>, Status> {
    if let Reply::Refused(refusal) = state.apply(LogIndex(state.applied().0 + 1), start) {
        return Err(refused(&refusal));
    }
    let canary = choose_canary(&state, alive).map_or(0, |node| node.0);
    let rollout = state.registry().rollout.as_ref().map(reply::rollout);
    Ok(rollout.map(|rollout| wire::Rollout { number: 0, canary, ..rollout }))
}

fn promotion(rollout: &Rollout) -> Result<Option<RegistryChange>, Status> {
    let message = match rollout.phase {
        RolloutPhase::Canary => {
            return Ok(Some(RegistryChange::Advance(rollout.number, RolloutStep::Promote)));
        }
        RolloutPhase::Switching | RolloutPhase::Succeeded => return Ok(None),
        RolloutPhase::Fetching | RolloutPhase::Probing => errors::rollout_not_in_canary(),
        RolloutPhase::RolledBack => errors::rollout_rolled_back(),
    };
    Err(message.status(Code::FailedPrecondition))
}

/// Returns the current or last rollout if it has this number.
fn numbered(state: &State, number: u64) -> Result<&Rollout, Status> {
    let message = match &state.registry().rollout {
        Some(rollout) if rollout.number.0 == number => return Ok(rollout),
        Some(rollout) => errors::rollout_not_current(number, rollout.number.0),
        None => errors::rollout_none(),
    };
    Err(message.status(Code::FailedPrecondition))
}
