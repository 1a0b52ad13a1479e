//! Applies commands. It is the only writer of the state.
//!
//! Each function checks first and writes last, so a refusal changes nothing. The audit verifies that
//! (`audit::check_step`).
//!
//! Every command that carries a fencing token gets its reply from this table:
//!
//! | The job | The token | Reply |
//! |---|---|---|
//! | is unknown | any | `UnknownJob` |
//! | is in any phase | not the newest | `StaleToken` with the newest, or 0 if it was never leased |
//! | is leased | the newest | `Done` |
//! | was ended or queued by this same command | the newest | `Done`, as a repeat |
//! | was ended by another command | the newest | `Terminal` |
//! | was queued by another command | the newest | `StaleToken` |
//!
//! Below feature level 2, a failed attempt has no token, and a repeat is recognised by its error. So
//! a failure that arrives after a revocation, with the error of the previous attempt, gets `Done` and
//! is not counted. That is harmless, because its lease has ended anyway.
//!
//! At each feature level, a command does exactly what the release with that level did, because both
//! releases may run in one cluster. `check_features` refuses the commands of later levels.

mod archive;
mod auth;
mod cluster;
mod delivered;
mod erasure;
mod failure;
mod fleet;
mod key_limits;
mod nodes;
mod pools;
mod records;
mod regions;
mod registry;
mod rollout;
mod space;
mod submit;
mod usage;
mod webhooks;
mod workers;

use crate::auth::Caller;
use crate::command::{Assign, Cancel, Command, Complete, Expire, Forget, Release};
use crate::features;
use crate::history::LeaseEnd;
use crate::job::{Job, JobId, Phase};
use crate::lease::{FencingToken, Lease};
use crate::limits;
use crate::mutants::{self, Mutant};
use crate::registry::RegistryRefusal;
use crate::reply::{LogIndex, Refusal, Reply};
use crate::roster::NodeId;
use crate::state::State;
use crate::usage::Consumption;
use crate::validate;
use crate::warning;
use std::ops::RangeInclusive;
use std::sync::Arc;

impl State {
    /// Applies one command of the entry at `index`, and returns its reply.
    ///
    /// Every command has a reply, and a refused one changes only the applied index. The commands of
    /// one entry are applied in order, with the same index.
    ///
    /// # Panics
    /// If the index is below the applied one: the caller must not replay the log.
    pub fn apply(&mut self, index: LogIndex, command: &Command) -> Reply {
        self.mark_applied(index);

        let records = self.trail.len();
        let reply = validate::check_at(command, self.features.0)
            .and_then(|()| self.check_features(command))
            .and_then(|()| self.execute(index, command))
            .unwrap_or_else(Reply::Refused);
        if self.trail.len() > records {
            self.trim_trail();
        }
        reply
    }

    pub(crate) fn execute(&mut self, index: LogIndex, command: &Command) -> Result<Reply, Refusal> {
        match command {
            Command::Identified(id, command) => self.apply_once(index, *id, command),
            Command::Submit(submit) => self.submit(index, submit),
            Command::WithWebhook(target, it) => self.submit_with_webhook(index, None, target, it),
            Command::SetDelivery(set) => self.set_delivery(index, *set),
            Command::Assign(assign) => self.assign(index, assign),
            Command::Complete(complete) => self.complete(index, complete, Consumption::default()),
            Command::Metered(consumed, command) => match &**command {
                Command::Complete(complete) => self.complete(index, complete, *consumed),
                Command::Cancel(cancel) => self.cancel_metered(index, cancel, *consumed),
                _ => unreachable!("it was validated"),
            },
            Command::Charge(charge) => self.charge(charge),
            Command::ChangePools(change) => self.change_pools(index, change),
            Command::ChangeFleet(change) => self.change_fleet(index, change),
            Command::Fail(_)
            | Command::FailExternal(_)
            | Command::EndAttempt(..)
            | Command::TooLarge(..)
            | Command::Defer(..)
            | Command::LoseLease(_)
            | Command::Revoke(_)
            | Command::Decline(..) => {
                self.end_lease(index, &command.ending().expect("it ends a lease"))
            }
            Command::ChangeHistory(change) => self.change_history(*change),
            Command::OfferSlot(job, token) => self.offer_slot(*job, *token),
            Command::ClaimSpace(job, token, claim) => self.claim_space(*job, *token, *claim),
            Command::Cancel(cancel) => self.cancel(index, cancel),
            Command::Forget(forget) => Ok(self.forget(forget)),
            Command::AllocateNode(allocate) => self.allocate_node(index, allocate),
            Command::RegisterNode(register) => self.register_node(register),
            Command::RemoveNode(remove) => self.remove_node(index, remove),
            Command::Release(release) => Ok(self.release(release)),
            Command::Expire(expire) => self.expire(index, expire),
            Command::ForgetKeys(forget) => Ok(self.forget_keys(forget)),
            Command::SetSettings(set) => self.set_settings(index, set),
            Command::SetNode(set) => self.set_node(index, set),
            Command::RaiseFeatures(raise) => self.raise_features(index, *raise),
            Command::Mark => Ok(self.mark(index)),
            Command::NoteAct(note) => Ok(self.note(index, note)),
            Command::ChangeRegistry(change) => self.change_registry(index, change),
            Command::ChangeAuth(change) => self.change_auth(index, change),
            Command::SetArchive(set) => self.set_archive(*set),
            Command::SetArchiveOf(set, accepted) => self.set_archive_of(*set, *accepted),
            Command::Delete(jobs) => self.delete(jobs),
            Command::ChangeRegions(change) => self.change_regions(index, change),
            Command::ChangeCluster(change) => self.change_cluster(index, change),
            Command::OnBehalfOf(caller, command) => {
                self.noting_role(*caller, |state| state.execute_for(index, *caller, command))
            }
        }
    }

    fn execute_for(
        &mut self,
        index: LogIndex,
        caller: Caller,
        command: &Command,
    ) -> Result<Reply, Refusal> {
        match (caller, command) {
            (Caller::Worker(worker), _) => {
                self.check_worker_command(worker, command)?;
                self.execute(index, command)
            }
            _ if mutants::FeatureBug::RevokedKeyWrites.is_on() => self.execute(index, command),
            _ if !self.auth.admits(caller) => Err(Refusal::AccessRevoked),
            (Caller::Key(key), Command::Submit(it)) => self.submit_with_key(index, key, it),
            (Caller::Key(key), Command::WithWebhook(target, it)) => {
                self.submit_with_webhook(index, Some(key), target, it)
            }
            _ => self.execute(index, command),
        }
    }

    /// Refuses a command that some node might not understand, until `RaiseFeatures` allows it.
    fn check_features(&self, command: &Command) -> Result<(), Refusal> {
        let raises = matches!(command, Command::RaiseFeatures(_));
        if raises || command.features() <= self.features.0 {
            return Ok(());
        }
        Err(Refusal::Unsupported(self.features.0))
    }

    fn assign(&mut self, index: LogIndex, assign: &Assign) -> Result<Reply, Refusal> {
        let token = FencingToken::of(index);
        let job = self.job(assign.job).ok_or(Refusal::UnknownJob)?;
        check_assignable(job, token)?;
        let offer = self.check_slot(assign, job)?;
        let model = self.check_model(assign.node, job)?;

        let Assign { node, incarnation, .. } = *assign;
        let (priority, tag) = (job.submit.priority, job.tag);
        let queue = job.submit.queue.clone();
        if queue.is_none() {
            self.count_rollout_lease(node);
        }
        if let Some(offer) = offer {
            self.offers.remove(&(node, offer));
        }

        let records_model = self.features.0 >= features::JOB_MODEL && queue.is_none();
        self.change(assign.job, |job| {
            job.phase = Phase::Leased(Lease { token, node, incarnation });
            job.last_token = Some(token);
            job.last_node = Some(node);
            job.model = records_model.then_some(model);
            job.leases = job.leases.saturating_add(1);
        });

        if self.has_level_2() {
            let own = self.queue_mut(queue.as_ref());
            own.assigned += 1;
            own.fair.serve(priority, tag);
        }
        if self.is_resilient() {
            let own = self.queue_mut(queue.as_ref());
            own.ages.serve(priority, own.queue.counts());
        }
        Ok(Reply::Assigned { token })
    }

    /// Returns a node's model, if the node serves the job's queue with a version that may run it.
    fn check_model(&self, id: NodeId, job: &Job) -> Result<Arc<str>, Refusal> {
        let node = self.node(id).ok_or(Refusal::UnknownNode)?;
        if node.serves != job.submit.queue {
            let [expected, got] =
                [&job.submit.queue, &node.serves].map(|name| name.as_deref().unwrap_or("images"));
            return Err(Refusal::Invalid(format!("node: expected one for {expected}, got {got}")));
        }

        let may_run = self.accepts_model(job, &node.model)
            && self.has_eligible_version(id)
            && !self.is_canary_without_share(id);
        if !may_run {
            return Err(RegistryRefusal::WrongVersion.into());
        }
        Ok(Arc::clone(&node.model))
    }

    /// Returns the job whose offer the lease needs; `None` if a slot is free.
    fn check_slot(&self, assign: &Assign, job: &Job) -> Result<Option<JobId>, Refusal> {
        if self.paused() && !mutants::is(Mutant::PauseIgnored) {
            return Err(Refusal::Paused);
        }
        let node = self.node(assign.node).filter(|node| node.is_registered());
        let node = node.ok_or(Refusal::UnknownNode)?;
        let is_old = node.incarnation != assign.incarnation;
        if is_old && !mutants::is(Mutant::LeaseToOldProcess) {
            return Err(Refusal::StaleIncarnation(node.incarnation));
        }
        if node.draining {
            return Err(Refusal::Draining);
        }
        assert!(node.slots <= limits::SLOTS_MAX);
        let taken = self.leased_count_of(assign.node);
        if taken < node.slots as usize || mutants::is(Mutant::SlotsIgnored) {
            return Ok(None);
        }
        let oldest = self.offers_of(assign.node).min_by_key(|id| self.indexed(id).last_token);
        let offer = oldest.filter(|_| job.may_use_offer() && taken < node.leases_max());
        offer.map(Some).ok_or(Refusal::NoSlot)
    }

    fn offer_slot(&mut self, id: JobId, token: FencingToken) -> Result<Reply, Refusal> {
        let job = self.job_of_token(id, token)?;
        if let Some(queue) = &job.submit.queue {
            return Err(Refusal::Invalid(format!("job: expected one for images, got {queue}")));
        }
        let Some(node) = job.lease().map(|lease| lease.node) else {
            return repeat_or_over(job, false);
        };
        self.offers.insert((node, id));
        Ok(Reply::Done)
    }

    fn complete(
        &mut self,
        index: LogIndex,
        complete: &Complete,
        consumed: Consumption,
    ) -> Result<Reply, Refusal> {
        validate::check_artifact_count(complete, self.artifact_counts(complete.job))?;
        let job = self.job_of_token(complete.job, complete.token)?;
        let takes_late = job.phase == Phase::Queued && mutants::is(Mutant::LateCompletionAccepted);
        if job.lease().is_none() && !takes_late {
            let is_repeat = job.phase == Phase::Succeeded && job.artifacts == complete.artifacts;
            return repeat_or_over(job, is_repeat);
        }
        let warnings = match self.variant_change(job) {
            Some(change) => warning::bounded(complete.warnings.iter().cloned().chain([change])),
            None => complete.warnings.clone(),
        };
        self.count_usage(complete, consumed);
        self.count_rollout_success(index, complete.job, complete.finished_ms);
        if self.features.0 >= features::STARS && consumed.engine_us > 0 {
            let engine_ms = consumed.engine_us.div_ceil(1_000).try_into().unwrap_or(u32::MAX);
            self.engine_times.insert(complete.job, engine_ms);
        }
        self.change(complete.job, |job| {
            job.artifacts = complete.artifacts.clone();
            job.engine_warnings = warnings;
            job.artifacts.iter_mut().for_each(|it| mutants::in_map_order(&mut it.holders));
            job.finish(Phase::Succeeded, index, mutants::clock_ms(complete.finished_ms));
        });
        Ok(Reply::Done)
    }

    /// Returns how many artifacts a job's result may have. A purged job may have been of any kind.
    fn artifact_counts(&self, job: JobId) -> RangeInclusive<usize> {
        match self.job(job).map(|job| &job.submit) {
            Some(submit) if submit.is_transient() => 0..=0,
            Some(submit) => 1..=submit.artifacts_max(),
            None if self.features.0 >= features::POOLS => 0..=limits::WORKFLOW_FILES_MAX + 1,
            None if self.features.0 >= features::SERVED_MODELS => 0..=limits::ARTIFACTS_MAX,
            None => 1..=limits::ARTIFACTS_MAX,
        }
    }

    fn cancel(&mut self, index: LogIndex, cancel: &Cancel) -> Result<Reply, Refusal> {
        let job = self.job(cancel.job).ok_or(Refusal::UnknownJob)?;
        if job.phase.is_terminal() && !mutants::is(Mutant::CancelOverwritesResult) {
            return Err(Refusal::Terminal);
        }
        self.change(cancel.job, |job| {
            job.cancel_reason = cut(&cancel.reason).to_owned();
            job.finish(Phase::Cancelled, index, cancel.finished_ms);
        });
        Ok(Reply::Done)
    }

    fn forget(&mut self, forget: &Forget) -> Reply {
        assert!(forget.jobs.len() <= limits::FORGET_JOBS_MAX);
        for job in &forget.jobs {
            if self.job(*job).is_some_and(|job| self.can_purge(job)) {
                let job = self.remove(*job);
                if self.has_level_2() {
                    self.keys.remember(&job, self.features);
                }
                self.forgotten += 1;
            }
        }
        Reply::Done
    }

    fn release(&mut self, release: &Release) -> Reply {
        assert!(release.jobs.len() <= limits::RELEASE_JOBS_MAX);
        for job in &release.jobs {
            if self.job(*job).is_some_and(Job::is_delayed) {
                self.change(*job, |job| job.retry_at_ms = 0);
            }
        }
        Reply::Done
    }

    fn expire(&mut self, index: LogIndex, expire: &Expire) -> Result<Reply, Refusal> {
        let job = self.job(expire.job).ok_or(Refusal::UnknownJob)?;
        if job.phase.is_terminal() {
            return Err(Refusal::Terminal);
        }
        let (deadline_ms, finished_ms) = (job.submit.deadline_ms, expire.finished_ms);
        if deadline_ms == 0 {
            return Err(Refusal::Invalid("job: expected one with a deadline, got none".to_owned()));
        }
        if finished_ms < deadline_ms {
            return Err(Refusal::Invalid(format!(
                "finished_ms: expected the deadline {deadline_ms} or later, got {finished_ms}"
            )));
        }
        let late_ms = deadline_ms.saturating_sub(job.submit.submitted_ms);
        let error =
            format!("the deadline passed, {} s after the job was accepted", late_ms / 1_000);
        let lease = job.lease().copied();
        let failed = self.attempt(lease, &error, finished_ms);

        self.change(expire.job, |job| {
            job.attempts.push(failed);
            job.finish(Phase::Failed, index, finished_ms);
        });
        if lease.is_some() {
            self.explain_lease_end(expire.job, LeaseEnd::DeadlineMissed, finished_ms);
        }
        Ok(Reply::Done)
    }

    pub(crate) fn job_of_token(&self, job: JobId, token: FencingToken) -> Result<&Job, Refusal> {
        let job = self.job(job).ok_or(Refusal::UnknownJob)?;
        if job.last_token == Some(token) || mutants::is(Mutant::LeaseWithoutFencing) {
            return Ok(job);
        }
        Err(Refusal::StaleToken(job.last_token.unwrap_or(FencingToken(0))))
    }
}

/// Checks that a job waits for a lease, and that its tokens rise.
fn check_assignable(job: &Job, token: FencingToken) -> Result<(), Refusal> {
    match job.phase {
        Phase::Queued if !job.is_delayed() => {}
        Phase::Leased(_) if mutants::is(Mutant::LeasedTwice) => {}
        Phase::Queued | Phase::Leased(_) => return Err(Refusal::NotQueued),
        Phase::Succeeded | Phase::Failed | Phase::Cancelled => return Err(Refusal::Terminal),
    }

    let last = job.last_token.unwrap_or(FencingToken(0));
    if token <= last {
        return Err(Refusal::Invalid(format!(
            "index: expected one above the last token {last}, got {token}; \
             lease a job once an entry"
        )));
    }
    Ok(())
}

/// Returns the reply to the newest token of a job that is no longer leased.
fn repeat_or_over(job: &Job, is_repeat: bool) -> Result<Reply, Refusal> {
    assert!(job.lease().is_none());
    if is_repeat {
        Ok(Reply::Done)
    } else if job.phase.is_terminal() {
        Err(Refusal::Terminal)
    } else {
        Err(Refusal::StaleToken(job.last_token.expect("the newest token was shown")))
    }
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(limits::ERROR_BYTES_MAX)]
}
