//! The functions through which `apply` writes jobs. They keep every index up to date.

use super::State;
use crate::command::{Submit, TenantKey};
use crate::job::{Job, JobId, Phase};
use crate::limits;
use crate::lists::Lists;
use crate::queue::Group;
use crate::reply::LogIndex;
use crate::results::{Holdings, KeptJobs};
use crate::roster::NodeId;
use crate::webhooks::Webhook;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;

impl State {
    /// Notes that entries up to this one are applied; for entries without a command.
    ///
    /// # Panics
    /// When the index goes down: the log was replayed, which the caller must not do.
    pub fn mark_applied(&mut self, index: LogIndex) {
        assert!(index >= self.applied, "applied index {} after {}", index.0, self.applied.0);
        self.applied = index;
    }

    pub(crate) fn insert(&mut self, mut job: Job) {
        // Decoded parameters are a slice of their entry or snapshot; without a copy they would keep
        // all of it.
        job.submit.parameters = Bytes::copy_from_slice(&job.submit.parameters);
        self.share_texts(&mut job.submit);
        if let Some(key) = TenantKey::of(&job.submit) {
            self.keys.own(key, job.id());
        }
        self.index(&job);
        self.lists.insert(&job, &self.webhooks);
        let before = self.jobs.insert(job.id(), Arc::new(job));
        assert!(before.is_none(), "a job is inserted once");
    }

    /// Inserts all jobs of a snapshot, ascending by id, into a state that has none: index by index
    /// and each in its own order, which is several times as fast as job by job.
    pub(crate) fn insert_all(&mut self, jobs: Vec<Arc<Job>>) {
        assert!(self.jobs.is_empty());
        let mut artifacts = Vec::new();
        let mut keys = Vec::new();
        for job in &jobs {
            keys.extend(TenantKey::of(&job.submit).map(|key| (key, job.id())));
            if job.phase.is_terminal() && !job.submit.is_transient() {
                self.bytes.ended += job.bytes();
                self.stars.insert(job);
                self.results.insert(job);
                self.webhooks.index(job);
                self.backlog.extend(job.awaits_archiving().then(|| (job.finished, job.id())));
                artifacts.extend(job.artifacts.iter().map(|it| (it.digest, job.id())));
            } else {
                self.index(job);
            }
        }
        keys.sort_unstable();
        keys.into_iter().for_each(|(key, job)| self.keys.own(key, job));
        artifacts.sort_unstable();
        self.artifacts.extend(artifacts);
        for phase in [Phase::Succeeded, Phase::Failed, Phase::Cancelled] {
            let of_phase =
                jobs.iter().filter(|job| job.phase == phase && !job.submit.is_transient());
            let mut places: Vec<_> = of_phase.map(|job| (job.finished, job.id())).collect();
            places.sort_unstable();
            self.ended.of_mut(&phase).expect("the phase is terminal").extend(places);
        }
        self.lists = Lists::of(&jobs, &self.webhooks);
        self.jobs.extend(jobs.into_iter().map(|job| (job.id(), job)));
        self.holdings = Holdings::of(self);
        self.kept = KeptJobs::of(self);
    }

    /// Lets a job share the texts that it has in common with others: a million jobs have few
    /// tenants and kinds.
    fn share_texts(&self, submit: &mut Submit) {
        let newest = self.jobs.get_max().map(|(_, job)| &job.submit);
        if let Some(newest) = newest.filter(|newest| newest.kind == submit.kind) {
            submit.kind = Arc::clone(&newest.kind);
        }
        let known = self.images.fair.name(&submit.tenant);
        let same = newest.filter(|newest| newest.tenant == submit.tenant);
        if let Some(tenant) = known.or_else(|| same.map(|newest| Arc::clone(&newest.tenant))) {
            submit.tenant = tenant;
        }
    }

    pub(crate) fn change(&mut self, id: JobId, change: impl FnOnce(&mut Job)) {
        let mut job = self.jobs.get(&id).cloned().expect("a job that changes exists");
        let was_leased = job.lease().is_some();
        self.unindex(&job);
        change(Arc::make_mut(&mut job));
        assert_eq!(job.id(), id);
        self.follow_lease(was_leased, &job);
        if job.phase.is_terminal() || (job.submit.is_transient() && job.lease().is_none()) {
            self.declined.remove(&id);
        }
        self.index(&job);
        self.lists.insert(&job, &self.webhooks);
        self.settle(&job);
        if job.phase.is_terminal() {
            self.untrack_in_rollout(id);
            self.setbacks.remove(&id);
        }
        self.jobs.insert(id, job);
    }

    /// Replaces the nodes that have declined a job, by which its queue groups it.
    pub(crate) fn set_declined(&mut self, id: JobId, nodes: BTreeSet<NodeId>) {
        let job = Arc::clone(&self.jobs[&id]);
        let before = self.group_of(&job);
        self.declined.insert(id, nodes);

        if job.phase == Phase::Queued {
            let after = self.group_of(&job);
            self.queue_mut(job.submit.queue.as_ref()).queue.regroup(&job, before, after);
        }
    }

    pub(crate) fn group_of(&self, job: &Job) -> Group {
        let declined = self.declined.get(&job.id());
        let declined = declined.map_or_else(Arc::default, |it| it.iter().copied().collect());
        Group { tenant: Arc::clone(&job.submit.tenant), declined }
    }

    pub(crate) fn remove(&mut self, id: JobId) -> Arc<Job> {
        let job = self.jobs.remove(&id).expect("a job that is removed exists");
        self.engine_times.remove(&id);
        self.drop_leases(id);
        assert!(self.can_purge(&job));
        self.unindex(&job);
        self.drop_webhook(id);
        if let Some(key) = TenantKey::of(&job.submit) {
            self.keys.disown(&key, id);
        }
        job
    }

    /// Replaces a job's webhook, which decides whether the job is listed as purgeable.
    pub(crate) fn set_webhook(&mut self, id: JobId, webhook: Option<Webhook>) {
        let job = self.jobs.get(&id).cloned().expect("a webhook's job exists");
        self.lists.remove(&job, &self.webhooks);
        self.webhooks.unindex(&job);
        match webhook {
            Some(webhook) => drop(self.webhooks.records.insert(id, webhook)),
            None => self.drop_webhook(id),
        }
        self.webhooks.index(&job);
        self.lists.insert(&job, &self.webhooks);
    }

    fn drop_webhook(&mut self, id: JobId) {
        if self.webhooks.records.remove(&id).is_some() && self.is_resilient() {
            self.webhooks.used_ids.insert(id);
        }
        if self.webhooks.used_ids.len() > limits::WEBHOOK_IDS_MAX {
            self.webhooks.used_ids.remove_min();
        }
    }

    fn index(&mut self, job: &Job) {
        *self.bytes.of(job) += job.bytes();
        self.stars.insert(job);
        self.results.insert(job);
        self.webhooks.index(job);
        let tenant = &job.submit.tenant;
        match &job.phase {
            Phase::Queued => {
                let group = self.group_of(job);
                let own = self.queue_mut(job.submit.queue.as_ref());
                own.queue.insert(job, group);
                own.fair.count(tenant, |tenant| tenant.queued += 1);
            }
            Phase::Leased(lease) => {
                self.leases.insert((lease.node, job.id()));
                let own = self.queue_mut(job.submit.queue.as_ref());
                own.leased += 1;
                own.fair.count(tenant, |tenant| tenant.leased += 1);
            }
            _ if job.submit.is_transient() => {
                self.served_ended.insert((job.finished, job.id()));
                return;
            }
            phase @ (Phase::Succeeded | Phase::Failed | Phase::Cancelled) => {
                let ended = self.ended.of_mut(phase).expect("the phase is terminal");
                ended.insert((job.finished, job.id()));
                self.backlog.extend(job.awaits_archiving().then(|| (job.finished, job.id())));
                self.index_results(job);
                return;
            }
        }
        if job.submit.deadline_ms > 0 {
            self.deadlines.insert((job.submit.deadline_ms, job.id()));
        }
        if let Some(model) = &job.submit.model {
            self.pinned.insert((Arc::clone(model), job.id()));
        }
    }

    fn unindex(&mut self, job: &Job) {
        *self.bytes.of(job) -= job.bytes();
        self.stars.remove(job);
        self.results.remove(job);
        self.webhooks.unindex(job);
        self.lists.remove(job, &self.webhooks);
        let tenant = &job.submit.tenant;
        match &job.phase {
            Phase::Queued => {
                let group = self.group_of(job);
                let own = self.queue_mut(job.submit.queue.as_ref());
                own.queue.remove(job, group);
                own.fair.count(tenant, |tenant| tenant.queued -= 1);
            }
            Phase::Leased(lease) => {
                let entry = self.leases.remove(&(lease.node, job.id()));
                assert!(entry.is_some(), "a leased job is in the index of leases");
                self.offers.remove(&(lease.node, job.id()));
                let own = self.queue_mut(job.submit.queue.as_ref());
                own.leased -= 1;
                own.fair.count(tenant, |tenant| tenant.leased -= 1);
            }
            _ if job.submit.is_transient() => {
                let entry = self.served_ended.remove(&(job.finished, job.id()));
                assert!(entry.is_some(), "a finished request is in its index");
            }
            phase @ (Phase::Succeeded | Phase::Failed | Phase::Cancelled) => {
                let ended = self.ended.of_mut(phase).expect("the phase is terminal");
                let entry = ended.remove(&(job.finished, job.id()));
                assert!(entry.is_some(), "a terminal job is in the index of its phase");
                if job.awaits_archiving() {
                    self.backlog.remove(&(job.finished, job.id()));
                }
                self.unindex_results(job);
            }
        }
        if job.submit.deadline_ms > 0 {
            self.deadlines.remove(&(job.submit.deadline_ms, job.id()));
        }
        if let Some(model) = &job.submit.model {
            self.pinned.remove(&(Arc::clone(model), job.id()));
        }
    }
}
