//! Proposes a worker's commands.
//!
//! `apply` confines a command to the worker's own records and jobs. This checks what `apply` cannot
//! know, and keeps refused commands out of the log.

use super::access::leased_job;
use super::account::Account;
use super::receipt::{CATALOG_LEASE, Receipts, probe_lease};
use super::{LeaseKey, Service, allowance, invalid, sanitize};
use atelier_cluster::proposer::ProposeFailure;
use atelier_codec::part::part_to_proto;
use atelier_codec::{command_from_proto, reply_to_proto};
use atelier_engine::port::ImageDefaults;
use atelier_engine::text_to_image::{SIDE_MAX, SIDE_MULTIPLE, STEPS_MAX, check_side, pixel_steps};
use atelier_proto::peer::v1 as pb;
use atelier_state::auth::Caller;
use atelier_state::ending::Ending;
use atelier_state::fleet::{FleetChange, ModelDefaults};
use atelier_state::limits::ERROR_BYTES_MAX;
use atelier_state::pools::PoolChange;
use atelier_state::registry::{RegistryChange, RolloutStep};
use atelier_state::usage::Consumption;
use atelier_state::{
    Author, Command, Complete, Job, JobId, LogIndex, NodeId, Refusal, Reply, State, validate,
};
use atelier_workflow::packing::RESULT_FILES_MAX;
use bytes::Bytes;
use tonic::Status;

/// By how much an attempt's time may exceed its job's age, which two clocks have measured.
const CLOCK_SLACK_MS: u64 = 60_000;

impl Service {
    pub(super) async fn report(
        &self,
        account: &Account,
        request: pb::ReportRequest,
    ) -> Result<pb::ReportReply, Status> {
        let (worker, clock) = (account.identity.node, &self.parts.clock);
        let mut command =
            command_from_proto(request.command.unwrap_or_default()).map_err(invalid)?;
        let lease = lease_of(&command);
        clock.settled().await;
        // Another node may have shown the worker a lease that this one has not applied.
        let is_allowed = check_allowed(&self.state(), worker, &command).is_ok();
        if !is_allowed {
            self.catch_up().await?;
        }
        let state = self.state();
        let review = Review {
            state: &state,
            signer: Receipts::of(&state, worker)?,
            receipts: &request.receipts,
            now_ms: clock.wall_ms(),
        };
        let checked = validate::check(&command)
            .and_then(|()| check_allowed(&state, worker, &command))
            .and_then(|()| review.correct(&mut command).map_err(Refusal::Invalid));
        if let Err(refusal) = checked {
            return Ok(self.reply(worker, lease, (state.applied(), Reply::Refused(refusal))));
        }
        // Giving a lease back is not free, because the worker could get it again without end.
        let is_returned = matches!(command.ending(), Some(Ending::Revoked(_)));
        let current = lease.filter(|it| !is_returned && leased_job(&state, worker, *it).is_ok());
        drop(state);
        match (current, &command) {
            (Some(lease), Command::OfferSlot(..)) => account.count_offer(lease, clock.now())?,
            (_, Command::ClaimSpace(..)) => account.count_command(None, clock.now())?,
            _ => account.count_command(current, clock.now())?,
        }
        let counted = match (current, command.action()) {
            (Some(lease), Command::Complete(it)) => account.take_counted(lease, &it.artifacts),
            _ => 0,
        };
        let command = Command::OnBehalfOf(Caller::Worker(worker), Box::new(command));
        let outcome = self.propose(command).await?;
        if outcome.1 == Reply::Done {
            account.refund(counted);
        }
        Ok(self.reply(worker, lease, outcome))
    }

    /// Proposes a command, and waits until this node has applied it.
    pub(super) async fn propose(&self, command: Command) -> Result<(LogIndex, Reply), Status> {
        let (index, reply) = self.parts.proposer.propose(command).await.map_err(|failure| {
            let text = failure.to_string();
            match failure {
                ProposeFailure::Busy => Status::resource_exhausted(text),
                ProposeFailure::Refused(_) => Status::invalid_argument(text),
                ProposeFailure::Unknown(_) => Status::deadline_exceeded(text),
                ProposeFailure::Unavailable | ProposeFailure::Stopped(_) => {
                    Status::unavailable(text)
                }
            }
        })?;
        if !self.has_applied(index).await {
            return Err(Status::deadline_exceeded("this node lags behind the leader; retry"));
        }
        Ok((index, reply))
    }

    fn reply(
        &self,
        worker: NodeId,
        lease: Option<LeaseKey>,
        (index, reply): (LogIndex, Reply),
    ) -> pb::ReportReply {
        let (state, session) = (self.state(), self.sessions.lock().get(&worker).cloned());
        // This part replaces the one from the session, so it must answer the same questions.
        let asked = session.map(|session| session.overtake()).unwrap_or_default();
        let part = state.part(worker, asked.into_iter().chain(lease.map(|(job, _)| job)));
        pb::ReportReply {
            log_index: index.0,
            reply: Some(reply_to_proto(&reply)),
            part: part.node.is_some().then(|| part_to_proto(worker, &part)),
        }
    }
}

/// An older node would stop at an entry of a later level, before `apply` could refuse it.
fn check_allowed(state: &State, worker: NodeId, command: &Command) -> Result<(), Refusal> {
    state.check_worker_command(worker, command)?;
    let level = state.features();
    (command.features() <= level).then_some(()).ok_or(Refusal::Unsupported(level))
}

/// Returns the lease that a command is about.
fn lease_of(command: &Command) -> Option<LeaseKey> {
    match command.action() {
        Command::Complete(complete) => Some((complete.job, complete.token)),
        Command::OfferSlot(job, token) | Command::ClaimSpace(job, token, _) => Some((*job, *token)),
        other => other.ending().map(|ending| ending.lease()),
    }
}

/// Checks and corrects a command that `apply` would allow. A repeat gets the same corrections,
/// apart from the times, which `apply` does not compare.
struct Review<'a> {
    state: &'a State,
    signer: Receipts,
    receipts: &'a [Bytes],
    now_ms: u64,
}

impl Review<'_> {
    fn correct(&self, command: &mut Command) -> Result<(), String> {
        let author = Author { at_ms: self.now_ms, ..Author::default() };
        match command {
            Command::Metered(consumed, inner) => {
                if let Some((job, _)) = lease_of(inner) {
                    *consumed = self.bounded(*consumed, self.job(job)?);
                }
                self.correct(inner)?;
            }
            Command::Complete(complete) => self.correct_result(complete)?,
            Command::RegisterNode(it) => check_engine(&it.class, &it.model)?,
            Command::ChangePools(change) => match &**change {
                PoolChange::Register(it, _) => check_engine(&it.class, &it.model)?,
                PoolChange::ReportCatalog(_, catalog) => {
                    self.signer.check(CATALOG_LEASE, std::iter::once(catalog), self.receipts)?;
                }
                _ => {}
            },
            Command::ChangeFleet(FleetChange::ReportMemory(_, it)) => {
                check_engine(&it.class, &it.model)?;
            }
            Command::ChangeFleet(FleetChange::SetDefaults(_, defaults)) => {
                check_defaults(*defaults)?;
            }
            Command::ChangeRegions(it) => it.author = author,
            Command::ChangeRegistry(it) => {
                it.author = author;
                self.correct_registry(&mut it.change)?;
            }
            other => {
                if let Some(mut ending) = other.ending()
                    && let Some(fail) = ending.fail_mut()
                {
                    fail.error = sanitize::text(&fail.error, ERROR_BYTES_MAX);
                    fail.finished_ms = self.now_ms;
                    *other = ending.command_in(self.state);
                }
            }
        }
        Ok(())
    }

    fn correct_result(&self, complete: &mut Complete) -> Result<(), String> {
        let job = self.job(complete.job)?;
        let (asked, got) = (allowance::images_of(job), complete.artifacts.len());
        if let Some(asked) = asked.filter(|asked| *asked != got) {
            return Err(format!("artifacts: expected {asked}, got {got}"));
        }
        let lease = (complete.job, complete.token);
        self.signer.check(lease, complete.artifacts.iter(), self.receipts)?;
        if job.submit.is_workflow() {
            self.signer.check_manifest(lease, &complete.artifacts, self.receipts)?;
        }
        for warning in &mut complete.warnings {
            for text in [&mut warning.code, &mut warning.field, &mut warning.message] {
                *text = sanitize::text(text, text.len());
            }
        }
        complete.finished_ms = self.now_ms;
        Ok(())
    }

    fn correct_registry(&self, change: &mut RegistryChange) -> Result<(), String> {
        match change {
            RegistryChange::Advance(number, RolloutStep::Probed(_, _, run)) => {
                let images = run.images.iter().map(|(image, _)| image);
                self.signer.check(probe_lease(*number), images, self.receipts)?;
            }
            RegistryChange::Advance(_, RolloutStep::Abort(rollback)) => {
                rollback.detail = sanitize::text(&rollback.detail, ERROR_BYTES_MAX);
            }
            RegistryChange::Report(_, Some(models)) => {
                let detail = models.fault.as_ref().map_or("", |fault| &fault.detail);
                detail.lines().try_for_each(|line| sanitize::check_name("fault", line))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Limits what a tenant is charged to what its job implies.
    fn bounded(&self, claimed: Consumption, job: &Job) -> Consumption {
        let known = job.model.as_deref().and_then(|model| self.state.fleet().defaults.get(model));
        let largest = ModelDefaults::new(SIDE_MAX, SIDE_MAX, STEPS_MAX, false);
        let ModelDefaults { width, height, steps, guided, .. } = known.copied().unwrap_or(largest);
        let (defaults, submit) = (ImageDefaults { width, height, steps, guided }, &job.submit);
        let size = pixel_steps(&submit.kind, &submit.parameters, defaults);
        let age_ms = self.now_ms.saturating_sub(submit.submitted_ms) + CLOCK_SLACK_MS;
        let engine_us = claimed.engine_us.min(age_ms.saturating_mul(1_000));
        let files_max = if submit.is_workflow() { RESULT_FILES_MAX as u32 } else { 0 };

        let mut bounded = Consumption::new(claimed.pixel_steps.min(size), engine_us, 0);
        bounded.packed_files = claimed.packed_files.min(files_max);
        bounded
    }

    fn job(&self, job: JobId) -> Result<&Job, String> {
        self.state.job(job).ok_or_else(|| Refusal::UnknownJob.to_string())
    }
}

fn check_engine(class: &str, model: &str) -> Result<(), String> {
    sanitize::check_name("class", class).and(sanitize::check_name("model", model))
}

/// Every job that omits its size or steps gets these, so they must make a valid one.
fn check_defaults(ModelDefaults { width, height, steps, .. }: ModelDefaults) -> Result<(), String> {
    let is_side = |side: u32| {
        side > 0 && side.is_multiple_of(SIDE_MULTIPLE) && check_side("side", side).is_ok()
    };
    if is_side(width) && is_side(height) && (1..=STEPS_MAX).contains(&steps) {
        return Ok(());
    }
    Err(format!("defaults: expected those of a valid job, got {width}x{height} and {steps} steps"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::fleet::{Admission, Enrollment};
    use atelier_state::{ArtifactRef, Digest, RaiseFeatures, features};

    #[test]
    fn a_command_of_a_later_level_does_not_reach_the_log() {
        let (mut state, level, worker) = (State::new(), features::WORKER_CLIENTS, NodeId(9));
        let admission = Admission::new(None, [0; 32]);
        let enrollment = Enrollment::new(admission, 1, "gpu".to_owned(), String::new());
        state.apply(LogIndex(1), &Command::RaiseFeatures(RaiseFeatures { level }));
        state.apply(LogIndex(9), &Command::ChangeFleet(FleetChange::Enroll(enrollment)));
        let (digest, media_type) = (Digest([1; 32]), String::new());
        let catalog = ArtifactRef { digest, bytes: 1, media_type, holders: Vec::new() };
        let report = Command::pools(PoolChange::ReportCatalog(worker, catalog));
        assert_eq!(check_allowed(&state, worker, &report), Err(Refusal::Unsupported(level)));
        let level = features::POOLS;
        state.apply(LogIndex(10), &Command::RaiseFeatures(RaiseFeatures { level }));
        assert_eq!(check_allowed(&state, worker, &report), Ok(()));
    }
}
