//! What one command may have done beside jobs and nodes: the order, keys, settings, the trail.

use super::Step;
use crate::archive::Archive;
use crate::audit::{Invariant, Violation, ensure};
use crate::cluster::ClusterChange;
use crate::command::{Command, Submit, TenantKey};
use crate::fair::{PRIORITIES, Tags};
use crate::features;
use crate::fleet::FleetChange;
use crate::job::{Job, JobId, Phase};
use crate::keys::{keys_max, request_digest};
use crate::limits::PRIORITY_MAX;
use crate::queues::FairQueue;
use crate::reply::Reply;
use crate::settings::SettingValue;
use crate::state::State;
use imbl::ordmap::DiffItem;
use std::collections::BTreeMap;

/// Says whether nothing changed but jobs, nodes and what is derived from them.
pub(super) fn is_same(before: &State, after: &State) -> bool {
    before.features == after.features
        && before.images.assigned == after.images.assigned
        && before.images.ages == after.images.ages
        && before.images.fair.virtual_times == after.images.fair.virtual_times
        && tags_changed(&before.images, &after.images).is_empty()
        && before.served == after.served
        && before.pools == after.pools
        && before.keys.forgotten.diff(&after.keys.forgotten).next().is_none()
        && before.keys.api_keys == after.keys.api_keys
        && before.settings == after.settings
        && before.marked == after.marked
        && before.trail == after.trail
        && before.registry == after.registry
        && before.regions == after.regions
        && before.auth == after.auth
        && before.cluster == after.cluster
        && before.declined == after.declined
        && before.setbacks == after.setbacks
        && before.history == after.history
        && before.reference_models == after.reference_models
        && before.offers == after.offers
        && before.webhooks.records.diff(&after.webhooks.records).next().is_none()
        && before.fleet == after.fleet
        && before.usage == after.usage
}

/// Finds the tenants whose finish tags changed: before and after, zeros for one that is not there.
fn tags_changed(before: &FairQueue, after: &FairQueue) -> BTreeMap<String, (Tags, Tags)> {
    let none = [0; PRIORITIES];
    let changes = before.fair.tenants.diff(&after.fair.tenants).map(|item| match item {
        DiffItem::Add(name, new) => (name.to_string(), (none, new.finish_tags)),
        DiffItem::Update { old, new } => {
            (old.0.to_string(), (old.1.finish_tags, new.1.finish_tags))
        }
        DiffItem::Remove(name, old) => (name.to_string(), (old.finish_tags, none)),
    });
    changes.filter(|(_, (old, new))| old != new).collect()
}

impl Step<'_> {
    /// Checks a job's back-off: only a failure begins one, and within what the settings allow.
    pub(super) fn check_backoff(&self, old: &Job, new: &Job) -> Result<(), Violation> {
        let id = old.id();
        if let Command::Fail(fail) = self.command
            && new.phase == Phase::Queued
        {
            let most = self.before.settings.jobs_backoff_ms_max() * 12 / 10;
            let waits = new.retry_at_ms.saturating_sub(fail.finished_ms);
            let base = self.before.settings.jobs_backoff_ms_base();
            let is_asked = self.before.features.0 >= features::SETTINGS && base > 0;
            ensure(new.is_delayed() == is_asked && waits <= most, Invariant::S9, || {
                format!("job {id} waits for {waits} ms, at most {most}")
            })?;
            let failed = new.attempts.last();
            let is_whole = failed.is_some_and(|it| it.token == fail.token);
            return ensure(
                is_whole || self.before.features.0 < features::SETTINGS,
                Invariant::S1,
                || format!("job {id} failed under {}, and keeps {failed:?}", fail.token),
            );
        }

        let deferrals = |state: &State| state.setbacks(id).map_or(0, |it| it.deferrals);
        let is_deferred = deferrals(self.after) > deferrals(self.before);
        ensure(new.is_delayed() == is_deferred, Invariant::S9, || {
            format!("job {id} has a backoff without a failure, or none after a deferral")
        })
    }

    /// Checks what moved in the order of serving.
    pub(super) fn check_order(&self) -> Result<(), Violation> {
        let empty = FairQueue::default();
        self.after.queues().try_for_each(|(name, after)| {
            let before = self.before.queue_of(name).unwrap_or(&empty);
            self.check_order_of(name, before, after)?;
            self.check_ages(name, before, after)
        })
    }

    /// Checks that only a lease ages the priorities of its queue, and only a decline undoes that.
    fn check_ages(
        &self,
        name: Option<&str>,
        before: &FairQueue,
        after: &FairQueue,
    ) -> Result<(), Violation> {
        let counts = |job: &&Job| self.before.is_resilient() && job.submit.queue.as_deref() == name;
        let is_declined =
            |job: &&Job| job.lease().is_some_and(|it| self.after.is_declined(job.id(), it.node));
        let job = match (self.command, self.reply) {
            (Command::Assign(assign), Reply::Assigned { .. }) => self.before.job(assign.job),
            (Command::Revoke(revoke), _) => self.before.job(revoke.job).filter(is_declined),
            _ => None,
        };
        let own = job.filter(counts).map(|job| job.submit.priority);

        for priority in 0..=PRIORITY_MAX {
            let old = before.ages.0[usize::from(priority)];
            let new = after.ages.0[usize::from(priority)];
            let is_own = own == Some(priority);
            let is_allowed = match self.command {
                _ if own.is_none() => new == old,
                Command::Assign(_) if is_own || after.queue.len_of(priority) == 0 => new == 0,
                Command::Assign(_) => new == old.saturating_add(1),
                _ => {
                    let levels = if is_own { PRIORITY_MAX - priority } else { 0 };
                    let refund_max = u64::from(levels) * self.before.settings.queue_ageing_jobs();
                    (old.saturating_sub(1)..=old.max(refund_max)).contains(&new)
                }
            };
            ensure(is_allowed, Invariant::S9, || {
                format!("priority {priority} aged from {old} to {new} by {:?}", self.command)
            })?;
        }
        Ok(())
    }

    fn check_order_of(
        &self,
        name: Option<&str>,
        before: &FairQueue,
        after: &FairQueue,
    ) -> Result<(), Violation> {
        let counts = |submit: &Submit| self.before.has_level_2() && submit.queue.as_deref() == name;
        let (mut assigned, mut times) = (before.assigned, before.fair.virtual_times);
        if let (Command::Assign(assign), Reply::Assigned { .. }) = (self.command, self.reply)
            && let Some(job) = self.before.job(assign.job).filter(|job| counts(&job.submit))
        {
            assigned += 1;
            let time = &mut times[usize::from(job.submit.priority)];
            *time = job.tag.max(*time);
        }
        if let Command::Revoke(revoke) = self.command
            && let Some(job) = self.before.job(revoke.job).filter(|it| !it.submit.is_transient())
            && job.submit.queue.as_deref() == name
            && job.lease().is_some_and(|lease| self.after.is_declined(revoke.job, lease.node))
        {
            // A job that was declined has not been served.
            let class = usize::from(job.submit.priority);
            times[class] = times[class].min(after.fair.virtual_times[class]);
        }
        let same_times = after.fair.virtual_times == times && after.assigned == assigned;
        ensure(same_times, Invariant::S9, || {
            let (found, leases) = (after.fair.virtual_times, after.assigned);
            format!("virtual times {found:?} after {leases} leases, expected {times:?}, {assigned}")
        })?;
        let mut changed = tags_changed(before, after);
        if let Some(submit) = self.accepted().filter(|submit| counts(submit)) {
            let own = changed.remove(submit.tenant.as_ref()).map(|(_, new)| new);
            self.check_tag(submit, before, own)?;
        }
        // Others may be dropped alone, which forgives what they owe: when they have nothing left.
        let is_dropped = |(name, (_, new)): (&String, &(Tags, Tags))| {
            *new == [0; PRIORITIES] && after.jobs_of(name) == 0
        };
        ensure(changed.iter().all(is_dropped), Invariant::S9, || {
            format!("shares changed by {:?}: {changed:?}", self.command)
        })
    }

    /// Computes an accepted job's place anew.
    fn check_tag(
        &self,
        submit: &Submit,
        before: &FairQueue,
        own: Option<Tags>,
    ) -> Result<(), Violation> {
        let class = usize::from(submit.priority);
        let known = before.fair.tenants.get(&submit.tenant);
        let old = known.map_or([0; PRIORITIES], |tenant| tenant.finish_tags);
        let start = old[class].max(before.fair.virtual_times[class]);
        let weight = match self.before.settings.get(&format!("queue.weight.{}", submit.tenant)) {
            Some(SettingValue::Number(weight)) => weight,
            _ => 1,
        };
        let mut expected = old;
        expected[class] = start.saturating_add(u64::from(submit.cost) * 1_000_000 / weight);
        let job = self.after.job(submit.job);
        let is_placed = job.is_some_and(|job| job.tag == start && job.stamp == before.assigned)
            && own == Some(expected);
        ensure(is_placed, Invariant::S9, || {
            format!("job {} starts at {:?}, expected {start}", submit.job, job.map(|job| job.tag))
        })
    }

    fn accepted(&self) -> Option<&Submit> {
        match (self.command, self.reply) {
            (Command::Submit(submit), Reply::Submitted { duplicate: false, .. }) => Some(submit),
            _ => None,
        }
    }

    /// Checks that keys of forgotten jobs come with those and go when it was asked for.
    pub(super) fn check_keys(&self) -> Result<(), Violation> {
        let (before, after) = (&self.before.keys, &self.after.keys);
        let is_full = after.forgotten.len() == keys_max(self.after.features);
        for item in before.forgotten.diff(&after.forgotten) {
            let (key, is_allowed) = match (item, self.command) {
                (DiffItem::Add(key, record), Command::Forget(forget)) => {
                    (key, forget.jobs.contains(&record.job))
                }
                (DiffItem::Remove(key, _), Command::ForgetKeys(forget)) => {
                    (key, forget.keys.contains(key))
                }
                (DiffItem::Remove(key, _), Command::Forget(_)) => (key, is_full),
                (DiffItem::Add(key, _) | DiffItem::Remove(key, _), _) => (key, false),
                (DiffItem::Update { old, .. }, _) => (old.0, false),
            };
            ensure(is_allowed, Invariant::S2, || format!("key {key:?} by {:?}", self.command))?;
        }
        let Command::Forget(forget) = self.command else { return Ok(()) };
        if self.before.features.0 < features::SETTINGS || is_full {
            return Ok(());
        }
        for job in forget.jobs.iter().filter_map(|job| self.before.job(*job)) {
            let Some(key) = TenantKey::of(&job.submit) else { continue };
            let is_kept = self.after.job(job.id()).is_some()
                || after.forgotten(&key).is_some_and(|record| {
                    let request = request_digest(&job.submit);
                    record.job == job.id()
                        && record.request == request
                        && record.finished_ms == job.finished_ms
                });
            ensure(is_kept, Invariant::S2, || format!("key {key:?} went with its job"))?;
        }
        Ok(())
    }

    /// Checks settings, feature level, mark and trail: each has one command that may change it.
    pub(super) fn check_records(&self) -> Result<(), Violation> {
        let (before, after) = (self.before, self.after);
        let may_set = matches!(self.command, Command::SetSettings(_));
        ensure(may_set || before.settings == after.settings, Invariant::S8, || {
            format!("the settings changed by {:?}", self.command)
        })?;
        let may_raise = matches!(self.command, Command::RaiseFeatures(_));
        let is_risen = may_raise && after.features > before.features;
        ensure(is_risen || before.features == after.features, Invariant::S8, || {
            format!("feature level {} after {}", after.features.0, before.features.0)
        })?;
        let may_mark = matches!(self.command, Command::Mark);
        ensure(may_mark || before.marked == after.marked, Invariant::S8, || {
            format!("marked by {:?}", self.command)
        })?;
        let counts = matches!(
            self.command,
            Command::Assign(_)
                | Command::Complete(_)
                | Command::Fail(_)
                | Command::Cancel(_)
                | Command::Expire(_)
        );
        let counts = counts
            || matches!(self.command, Command::Revoke(it) if after.fits_no_stable_worker(it.job));
        let may_remove = matches!(
            self.command,
            Command::RemoveNode(_) | Command::ChangeFleet(FleetChange::RevokeKey(..))
        );
        let may_register = may_remove
            || matches!(self.command, Command::ChangeRegistry(_))
            || matches!(self.command, Command::RegisterNode(it) if it.serves.is_some())
            || counts && before.registry.rollout_in_progress().is_some();
        ensure(may_register || before.registry == after.registry, Invariant::S10, || {
            format!("the registry changed by {:?}", self.command)
        })?;
        let may_switch = may_remove || matches!(self.command, Command::ChangeRegions(_));
        ensure(may_switch || before.regions == after.regions, Invariant::S8, || {
            format!("the regions changed by {:?}", self.command)
        })?;
        let may_authorize = matches!(self.command, Command::ChangeAuth(_));
        ensure(may_authorize || before.auth == after.auth, Invariant::S8, || {
            format!("the access policy changed by {:?}", self.command)
        })?;
        let may_report =
            may_remove || is_risen || matches!(self.command, Command::ChangeCluster(_));
        let keeps_id = [0, after.cluster.id].contains(&before.cluster.id);
        ensure(keeps_id && (may_report || before.cluster == after.cluster), Invariant::S8, || {
            format!("the cluster's id or storage changed by {:?}", self.command)
        })?;
        let may_act = may_set
            || may_authorize
            || may_switch
            || may_register
            || is_risen
            || matches!(self.command, Command::SetNode(_) | Command::NoteAct(_))
            || matches!(self.command, Command::ChangePools(_))
            || matches!(self.command, Command::ChangeCluster(ClusterChange::Erase(..)))
            || matches!(self.command, Command::ChangeFleet(FleetChange::CreateKey(..)));
        ensure(may_act || before.trail == after.trail, Invariant::S8, || {
            format!("the trail changed by {:?}", self.command)
        })
    }

    /// Checks that the daily totals change only when a job ends, or by its first charge.
    pub(super) fn check_usage(&self) -> Result<(), Violation> {
        let (before, after) = (self.before, self.after);
        let ends = |job| before.job(job).map(|it| &it.phase) != after.job(job).map(|it| &it.phase);
        let may_count = match self.command {
            Command::Complete(it) => ends(it.job),
            Command::Cancel(it) => ends(it.job) && before.features.0 >= features::CAUSES,
            Command::Charge(it) => !before.usage.charged.contains(&it.job),
            _ => false,
        };
        ensure(may_count || before.usage.days == after.usage.days, Invariant::S8, || {
            format!("the usage changed by {:?}", self.command)
        })
    }

    /// Says whether a submit was answered with the job that its key led to before that was
    /// forgotten.
    pub(super) fn is_forgotten_answer(&self, submit: &Submit, answer: JobId) -> bool {
        let key = TenantKey::of(submit);
        let record = key.and_then(|key| self.before.keys.forgotten(&key).cloned());
        record.is_some_and(|it| it.job == answer && it.request == request_digest(submit))
    }

    /// Says whether what a command of feature level 2 asks for has come about.
    pub(super) fn came_about_rest(&self) -> bool {
        let (before, after) = (self.before, self.after);
        let is_noted = after.trail().next_back().is_some_and(|it| it.index == after.applied);
        match self.command {
            Command::Release(release) => {
                let mut jobs = release.jobs.iter().filter_map(|job| after.job(*job));
                jobs.all(|job| !job.is_delayed())
            }
            Command::Expire(expire) => {
                after.job(expire.job).is_some_and(|job| job.phase == Phase::Failed)
            }
            Command::ForgetKeys(forget) => {
                forget.keys.iter().all(|key| after.keys.forgotten(key).is_none())
            }
            Command::SetSettings(set) => {
                let is_set = set.changes.iter().all(|change| {
                    let stored = after.settings.get(&change.key);
                    change.value.is_none() || change.value == stored
                });
                let version = before.settings.version() + 1;
                is_set && is_noted && after.settings.version() == version
            }
            Command::SetNode(set) => after.node(set.node).is_some_and(|node| {
                let is_drained = set.draining.is_none_or(|draining| node.draining == draining);
                let mut labels = set.labels_set.iter();
                is_drained
                    && is_noted
                    && labels.all(|(it, value)| node.labels.get(it) == Some(value))
            }),
            Command::RaiseFeatures(raise) => after.features.0 >= raise.level,
            Command::SetArchive(set) => after
                .job(set.job)
                .is_some_and(|job| [set.archive, Archive::Archived].contains(&job.archive)),
            Command::OfferSlot(job, token) => {
                let lease = after.job(*job).and_then(Job::lease).filter(|it| it.token == *token);
                lease.is_some_and(|lease| after.offers.contains(&(lease.node, *job)))
            }
            Command::ClaimSpace(job, _, claim) => {
                after.setbacks(*job).is_some_and(|it| it.result_bytes == claim.bytes())
            }
            Command::Mark => after.marked == after.applied,
            Command::Charge(charge) => after.usage.charged.contains(&charge.job),
            Command::NoteAct(note) => {
                let last = after.trail().next_back();
                is_noted && last.is_some_and(|it| it.act == note.act && it.author == note.author)
            }
            // `audit::check` covers what it leaves behind.
            Command::ChangeRegistry(_)
            | Command::ChangeRegions(_)
            | Command::ChangeAuth(_)
            | Command::ChangeHistory(_)
            | Command::ChangeCluster(_) => true,
            // `pools::check` and `webhooks::check_step` have judged them.
            Command::ChangePools(_) | Command::SetDelivery(_) => true,
            _ => false,
        }
    }
}
