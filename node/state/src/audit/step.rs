//! What one command may have done, seen from before and after.
//!
//! Its cost grows with the number of changes: what two states share is passed over.

mod pools;
mod rest;
mod workers;

use super::{Invariant, Violation, ensure, registry, stars, violation, webhooks};
use crate::archive::Archive;
use crate::auth::{Anonymous, Caller};
use crate::blame::Cause;
use crate::command::{Command, Fail, Forget, Revoke, Submit};
use crate::features;
use crate::fleet::FleetChange;
use crate::job::{Job, JobId, Phase};
use crate::lease::{FencingToken, RevokeReason};
use crate::limits;
use crate::reply::{LogIndex, Reply};
use crate::roster::{Node, NodeId};
use crate::state::State;
use imbl::ordmap::DiffItem;
use std::sync::Arc;

/// Checks that `command`, answered by `reply`, may turn `before` into `after`.
///
/// # Errors
/// The first violation that is found. There is a bug then.
pub fn check_step(
    before: &State,
    command: &Command,
    reply: &Reply,
    after: &State,
) -> Result<(), Violation> {
    if let Command::Identified(id, command) = command {
        return super::requests::check_identified(before, (*id, command), reply, after);
    }
    if let Command::OnBehalfOf(caller, _) = command {
        check_caller(before, *caller, reply)?;
    }
    if let Command::OnBehalfOf(Caller::Worker(worker), _) = command {
        workers::check_confined(before, *worker, after)?;
    }
    pools::check(before, command.action(), reply, after)?;
    webhooks::check_step(before, command, after)?;
    let command = match command.action() {
        action @ Command::ChangePools(_) => {
            &action.registration().cloned().map_or_else(|| action.clone(), Command::RegisterNode)
        }
        Command::TooLarge(fail, _) | Command::EndAttempt(fail, Cause::Capacity) => {
            &declined_as(fail, after)
        }
        Command::Fail(fail) | Command::EndAttempt(fail, Cause::Worker | Cause::Model)
            if has_only_the_candidate(before, fail.job) =>
        {
            &declined_as(fail, after)
        }
        Command::FailExternal(fail) | Command::EndAttempt(fail, _) => &Command::Fail(fail.clone()),
        Command::Defer(fail, _) | Command::LoseLease(fail) => &declined_as(fail, after),
        &Command::Decline(job, token) => {
            &Command::Revoke(Revoke { job, token, reason: RevokeReason::Drained })
        }
        Command::SetArchiveOf(set, _) => &Command::SetArchive(*set),
        Command::Delete(jobs) => {
            &Command::Forget(Forget { jobs: jobs.iter().map(|(job, _)| *job).collect() })
        }
        action => action,
    };
    let step = Step { before, command, reply, after };
    ensure(after.applied >= before.applied, Invariant::S7, || {
        format!("applied index {} after {}", after.applied.0, before.applied.0)
    })?;
    step.check_reply()?;
    step.check_refusal()?;
    let mut forgotten = 0;
    for item in before.jobs.diff(&after.jobs) {
        match item {
            DiffItem::Add(id, job) => step.check_accepted(*id, job)?,
            DiffItem::Update { old, new } => step.check_changed(old.1, new.1)?,
            DiffItem::Remove(_, job) => {
                step.check_forgotten(job)?;
                forgotten += 1;
            }
        }
    }
    ensure(after.forgotten == before.forgotten + forgotten, Invariant::S5, || {
        format!("{forgotten} jobs are gone, {} were counted", after.forgotten - before.forgotten)
    })?;
    step.check_nodes()?;
    step.check_fleet()?;
    step.check_order()?;
    step.check_keys()?;
    step.check_records()?;
    step.check_usage()?;
    step.check_outcome()
}

/// Returns the command whose effect a decline or a deferral must have: it costs nothing, or is the last.
fn declined_as(fail: &Fail, after: &State) -> Command {
    let (job, token) = (fail.job, fail.token);
    match after.job(job).is_some_and(|job| job.phase == Phase::Failed) {
        true => Command::Fail(Fail { permanent: true, ..fail.clone() }),
        false => Command::Revoke(Revoke { job, token, reason: RevokeReason::Drained }),
    }
}

/// Whether a job runs on a rollout's candidate, and must wait for it again if it fails there.
fn has_only_the_candidate(state: &State, job: JobId) -> bool {
    state.records_facts()
        && state.job(job).is_some_and(|job| state.runs_on_candidate(job))
        && state.fits_no_stable_worker(job)
}

/// Checks that a caller who has lost access is refused.
fn check_caller(before: &State, caller: Caller, reply: &Reply) -> Result<(), Violation> {
    let auth = &before.auth;
    let has_lost = match caller {
        Caller::Key(id) => auth.is_configured && auth.keys.get(&id).is_none(),
        Caller::Anonymous(level) => ![Anonymous::Admin, level].contains(&auth.anonymous),
        Caller::Worker(node) => before.fleet.admissions.get(&node).is_none(),
    };
    ensure(!has_lost || matches!(reply, Reply::Refused(_)), Invariant::S8, || {
        format!("{caller:?} has no access, and got {reply:?}")
    })
}

pub(super) struct Step<'a> {
    before: &'a State,
    command: &'a Command,
    reply: &'a Reply,
    after: &'a State,
}

impl Step<'_> {
    fn check_reply(&self) -> Result<(), Violation> {
        let fits = match (self.command, self.reply) {
            (_, Reply::Refused(_)) => true,
            (Command::Submit(_), reply) => matches!(reply, Reply::Submitted { .. }),
            (Command::Assign(_), reply) => matches!(reply, Reply::Assigned { .. }),
            (
                Command::AllocateNode(_)
                | Command::ChangeFleet(FleetChange::Join { .. } | FleetChange::Enroll(_)),
                reply,
            ) => matches!(reply, Reply::NodeAllocated { .. }),
            (_, reply) => *reply == Reply::Done,
        };
        ensure(fits, Invariant::S8, || format!("{:?} answers {:?}", self.reply, self.command))
    }

    fn check_refusal(&self) -> Result<(), Violation> {
        let changes_nothing =
            matches!(self.reply, Reply::Refused(_) | Reply::Submitted { duplicate: true, .. });
        let (before, after) = (self.before, self.after);
        let same_records = || {
            before.jobs.diff(&after.jobs).next().is_none()
                && before.nodes.diff(&after.nodes).next().is_none()
                && before.submit_sequence == after.submit_sequence
                && before.forgotten == after.forgotten
                && rest::is_same(before, after)
        };
        ensure(!changes_nothing || same_records(), Invariant::S8, || {
            format!("{:?} came with a change", self.reply)
        })
    }

    fn check_accepted(&self, id: JobId, job: &Job) -> Result<(), Violation> {
        let Command::Submit(submit) = self.command else {
            return Err(violation(Invariant::S5, format!("job {id} appeared without Submit")));
        };
        let sequence = self.before.submit_sequence + 1;
        let is_new = id == submit.job
            && job.submit == *submit
            && job.accepted == self.after.applied
            && job.phase == Phase::Queued
            && job.leases == 0;
        ensure(is_new, Invariant::S2, || format!("job {id} is not as submitted: {job:?}"))?;
        let is_newest = job.sequence == sequence && self.after.submit_sequence == sequence;
        ensure(is_newest, Invariant::S5, || {
            format!("job {id} has sequence {}, expected {sequence}", job.sequence)
        })?;
        ensure(self.had_room(submit), Invariant::S6, || {
            format!("job {id} was accepted beyond the bound")
        })?;
        stars::check_admitted(self.before, job)?;
        let reply = Reply::Submitted { job: id, duplicate: false, log_index: self.after.applied };
        ensure(*self.reply == reply, Invariant::S2, || {
            format!("job {id} was accepted with {:?}", self.reply)
        })
    }

    fn had_room(&self, submit: &Submit) -> bool {
        let before = self.before;
        if before.features.0 < features::SETTINGS {
            return before.images.queue.len() < limits::QUEUE_JOBS_MAX_FIRST
                && before.jobs.len() < limits::JOBS_MAX_FIRST;
        }
        let unfinished = |job: &&Arc<Job>| {
            !job.phase.is_terminal()
                && job.submit.tenant == submit.tenant
                && job.submit.queue == submit.queue
        };
        let queue = submit.queue.as_deref();
        let most = before.settings.queue_tenant_jobs_max();
        before.queue_counts(queue).queued < before.queue_jobs_max(queue)
            && before.jobs.len() < limits::JOBS_MAX
            && (most == 0 || before.jobs.values().filter(unfinished).count() < most)
    }

    fn check_forgotten(&self, job: &Job) -> Result<(), Violation> {
        let id = job.id();
        let is_named = match self.command {
            Command::Forget(forget) => forget.jobs.contains(&id),
            _ => false,
        };
        ensure(is_named, Invariant::S5, || format!("job {id} is gone without Forget"))?;
        let may_go = !job.awaits_archiving() || self.before.is_erased(job);
        ensure(may_go, Invariant::S5, || format!("job {id} is gone unarchived"))?;
        ensure(job.phase.is_terminal(), Invariant::S5, || {
            format!("job {id} was forgotten while {}", job.phase.name())
        })
    }

    fn check_changed(&self, old: &Job, new: &Job) -> Result<(), Violation> {
        let id = old.id();
        if let Command::SetArchive(set) = self.command {
            let submit = Submit { keep: new.submit.keep, ..old.submit.clone() };
            let is_as_asked = set.job == id
                && old.archive != Archive::Archived
                && *new == Job { archive: set.archive, submit, ..old.clone() };
            if old.archive == Archive::NotKept {
                stars::check_admitted(self.before, new)?;
            }
            return ensure(is_as_asked, Invariant::S1, || format!("job {id} changed by {set:?}"));
        }
        let has_no_result = matches!(new.phase, Phase::Failed | Phase::Cancelled);
        ensure(has_no_result || old.archive == new.archive, Invariant::S1, || {
            format!("job {id} changed its archive state by {:?}", self.command)
        })?;
        ensure(!old.phase.is_terminal(), Invariant::S1, || {
            format!("job {id} changed after it was {}", old.phase.name())
        })?;
        let same_origin = old.submit == new.submit
            && old.accepted == new.accepted
            && old.sequence == new.sequence
            && old.tag == new.tag
            && old.stamp == new.stamp;
        ensure(same_origin, Invariant::S2, || format!("job {id} is another than submitted"))?;
        self.check_transition(old, new)?;
        self.check_token(old, new)?;
        if self.is_forgiven(old, new) {
            return ensure(!new.is_delayed(), Invariant::S10, || format!("job {id} is in backoff"));
        }
        let failed = usize::from(matches!(self.command, Command::Fail(_) | Command::Expire(_)));
        let same_errors = new.attempts.starts_with(&old.attempts);
        ensure(
            same_errors && new.attempts.len() == old.attempts.len() + failed,
            Invariant::S1,
            || format!("job {id} had {} errors and has {}", old.attempts.len(), new.attempts.len()),
        )?;
        self.check_backoff(old, new)
    }

    /// Whether a failure on a rollout's candidate queued the job again without counting an attempt.
    fn is_forgiven(&self, old: &Job, new: &Job) -> bool {
        matches!(self.command, Command::Fail(_))
            && new.phase == Phase::Queued
            && new.attempts == old.attempts
            && registry::ran_on_candidate(self.before, old)
    }

    /// Checks who moved the job, and that it was allowed to.
    fn check_transition(&self, old: &Job, new: &Job) -> Result<(), Violation> {
        let id = old.id();
        let holds = |job: JobId, token: FencingToken| {
            job == id && old.lease().is_some_and(|lease| lease.token == token)
        };
        let on_node = |node: NodeId| old.lease().is_some_and(|lease| lease.node == node);
        let was_queued = old.phase == Phase::Queued;
        let is_allowed = match (self.command, &new.phase) {
            (Command::Assign(assign), Phase::Leased(_)) => {
                assign.job == id && was_queued && !old.is_delayed()
            }
            (Command::Complete(it), Phase::Succeeded) => holds(it.job, it.token),
            (Command::Fail(it), Phase::Queued) => {
                holds(it.job, it.token) && (!it.permanent || self.is_forgiven(old, new))
            }
            (Command::Fail(it), Phase::Failed) => {
                let attempts_left = new.attempts.len() < new.submit.attempts_max as usize;
                holds(it.job, it.token) && (it.permanent || !attempts_left)
            }
            (Command::Revoke(it), Phase::Queued) => holds(it.job, it.token),
            (Command::Release(it), Phase::Queued) => old.is_delayed() && it.jobs.contains(&id),
            (Command::Expire(it), Phase::Failed) => {
                let deadline_ms = old.submit.deadline_ms;
                it.job == id && deadline_ms > 0 && it.finished_ms >= deadline_ms
            }
            (Command::Cancel(cancel), Phase::Cancelled) => cancel.job == id,
            (Command::RegisterNode(register), Phase::Queued) => on_node(register.node),
            (_, Phase::Queued) => old.lease().is_some_and(|lease| self.removes(lease.node)),
            _ => false,
        };
        ensure(is_allowed, Invariant::S4, || {
            let (old, new) = (&old.phase, &new.phase);
            format!("job {id} went from {old:?} to {new:?} by {:?}", self.command)
        })?;
        let ended = new.phase.is_terminal();
        ensure(!ended || new.finished == self.after.applied, Invariant::S1, || {
            format!("job {id} ended at {}, not now", new.finished.0)
        })
    }

    fn check_token(&self, old: &Job, new: &Job) -> Result<(), Violation> {
        let id = old.id();
        if !matches!(self.command, Command::Assign(_)) {
            let same = old.last_token == new.last_token
                && old.last_node == new.last_node
                && old.model == new.model
                && old.leases == new.leases;
            return ensure(same, Invariant::S4, || {
                format!("job {id} has another token without Assign")
            });
        }
        ensure(new.last_token > old.last_token, Invariant::S4, || {
            format!("job {id} has token {:?} after {:?}", new.last_token, old.last_token)
        })?;
        ensure(
            new.last_token.is_some_and(|it| it.0 == self.after.applied.0),
            Invariant::S4,
            || format!("job {id} has token {:?}, not the index of its Assign", new.last_token),
        )?;
        let is_image = new.submit.queue.is_none();
        let node = new.last_node.and_then(|node| self.after.node(node)).filter(|_| is_image);
        let model =
            node.filter(|_| self.after.features.0 >= features::JOB_MODEL).map(|node| &node.model);
        ensure(new.model.as_ref() == model, Invariant::S4, || {
            format!("job {id} has the model {:?}, its node {model:?}", new.model)
        })?;
        if is_image {
            registry::check_lease(self.before, new)?;
        }
        ensure(new.leases == old.leases.saturating_add(1), Invariant::S4, || {
            format!("job {id} was leased {} times, then {}", old.leases, new.leases)
        })
    }

    fn check_nodes(&self) -> Result<(), Violation> {
        for item in self.before.nodes.diff(&self.after.nodes) {
            let (id, is_allowed) = match (item, self.command) {
                (DiffItem::Add(id, node), Command::AllocateNode(_) | Command::ChangeFleet(_)) => {
                    (id, self.is_new_id(*id) && node.incarnation == 0)
                }
                (DiffItem::Add(id, _), Command::RegisterNode(register)) => {
                    (id, register.node == *id)
                }
                (DiffItem::Update { old, new }, Command::RegisterNode(register)) => {
                    let is_newer = new.1.incarnation >= old.1.incarnation;
                    let is_kept = new.1.draining == old.1.draining && new.1.labels == old.1.labels;
                    (new.0, register.node == *new.0 && is_newer && is_kept)
                }
                (DiffItem::Update { old, new }, Command::SetNode(set)) => {
                    let (draining, labels) = (new.1.draining, new.1.labels.clone());
                    let same = Node { draining, labels, ..old.1.clone() } == *new.1;
                    (new.0, set.node == *new.0 && same)
                }
                (DiffItem::Remove(id, _), _) => (id, self.removes(*id)),
                (DiffItem::Add(id, _), _) => (id, false),
                (DiffItem::Update { new, .. }, _) => (new.0, false),
            };
            ensure(is_allowed, Invariant::S3, || {
                format!("node {id} changed by {:?}", self.command)
            })?;
        }
        Ok(())
    }

    /// Checks that what the reply says has come about.
    fn check_outcome(&self) -> Result<(), Violation> {
        let after = self.after;
        let came_about = match (self.command, self.reply) {
            (_, Reply::Refused(_)) => true,
            (Command::Submit(submit), Reply::Submitted { job, log_index, .. }) => {
                return self.check_answering_job(submit, *job, *log_index);
            }
            (Command::Assign(assign), Reply::Assigned { token }) => {
                let lease = after.job(assign.job).and_then(Job::lease);
                lease.is_some_and(|lease| lease.token == *token && lease.node == assign.node)
                    && self.had_slot(assign.job, assign.node, assign.incarnation)
            }
            (Command::Complete(complete), _) => after.job(complete.job).is_some_and(|job| {
                job.phase == Phase::Succeeded && job.artifacts == complete.artifacts
            }),
            (Command::Fail(fail), _) => self.is_over(fail.job, fail.token),
            (Command::Revoke(revoke), _) => self.is_over(revoke.job, revoke.token),
            (Command::Cancel(cancel), _) => {
                after.job(cancel.job).is_some_and(|job| job.phase == Phase::Cancelled)
            }
            (Command::Forget(forget), _) => forget
                .jobs
                .iter()
                .all(|job| after.job(*job).is_none_or(|job| !after.can_purge(job))),
            (Command::ChangeFleet(change), _) => self.came_about_in_fleet(change),
            (Command::AllocateNode(_), Reply::NodeAllocated { node }) => {
                after.node(*node).is_some() && self.before.node(*node).is_none()
            }
            (Command::RegisterNode(register), _) => after
                .node(register.node)
                .is_some_and(|node| node.incarnation == register.incarnation),
            (Command::RemoveNode(remove), _) => after.node(remove.node).is_none(),
            _ => self.came_about_rest(),
        };
        ensure(came_about, Invariant::S3, || {
            format!("{:?} answers {:?}, and it did not come about", self.reply, self.command)
        })
    }

    /// Checks that the job that answers a submit, new or the first of a repeat, is what was asked.
    fn check_answering_job(
        &self,
        submit: &Submit,
        id: JobId,
        log_index: LogIndex,
    ) -> Result<(), Violation> {
        let is_same = self.is_forgotten_answer(submit, id)
            || self.after.job(id).is_some_and(|job| {
                let first = &job.submit;
                let same_name = first.job == submit.job
                    || (submit.idempotency_key.is_some()
                        && first.idempotency_key == submit.idempotency_key);
                let same_body = first.tenant == submit.tenant
                    && first.kind == submit.kind
                    && first.parameters == submit.parameters;
                same_name && same_body && job.accepted == log_index
            });
        ensure(is_same, Invariant::S2, || format!("job {id} at {log_index:?} answers {submit:?}"))
    }

    fn had_slot(&self, job: JobId, node: NodeId, incarnation: u64) -> bool {
        self.after.node(node).is_some_and(|it| {
            let leases = self.after.leased_count_of(node);
            let is_open = !it.draining && !it.witness && !self.after.settings.queue_paused();
            let used_offer = self.after.offers_of(node).count()
                < self.before.offers_of(node).count()
                && leases <= 2 * it.slots as usize
                && self.after.indexed(&job).leases == 1;
            it.incarnation == incarnation && (leases <= it.slots as usize || used_offer) && is_open
        })
    }

    fn is_over(&self, job: JobId, token: FencingToken) -> bool {
        self.after.job(job).is_some_and(|job| {
            job.last_token == Some(token) && matches!(job.phase, Phase::Queued | Phase::Failed)
        })
    }
}
