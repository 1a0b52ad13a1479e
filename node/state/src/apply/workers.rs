//! Admits ephemeral workers, keeps their keys, and confines what is proposed on their behalf.

use crate::auth::{API_KEYS_MAX, AuthRefusal};
use crate::command::{Command, Complete, RegisterNode, Revoke};
use crate::fleet::{Admission, Enrollment, FleetChange, WorkerKey, worker_address};
use crate::history::HistoryChange;
use crate::job::JobId;
use crate::limits::WORKERS_MAX;
use crate::mutants::FeatureBug;
use crate::pools::{PoolChange, PoolRefusal};
use crate::regions::{REGION_LABEL, RegionsChange};
use crate::registry::{RegistryChange, RollbackCause, RolloutStep};
use crate::reply::{LogIndex, Refusal, Reply};
use crate::roster::{Node, NodeId};
use crate::state::State;
use crate::trail::{Author, TrailRecord};
use std::sync::Arc;

impl State {
    pub(super) fn enroll(
        &mut self,
        index: LogIndex,
        enrollment: &Enrollment,
    ) -> Result<Reply, Refusal> {
        let Enrollment { admission, nonce, host, region } = enrollment;
        if admission.key.is_some_and(|key| !self.fleet.keys.contains_key(&key)) {
            return Err(Refusal::AccessRevoked);
        }
        let is_repeat = |(node, known): &(&NodeId, &u64)| {
            *known == nonce && self.admission(**node).is_some_and(|it| it.key == admission.key)
        };
        if let Some((node, _)) = self.fleet.ephemeral.iter().find(is_repeat) {
            return Ok(Reply::NodeAllocated { node: *node });
        }
        if self.fleet.admissions.len() >= WORKERS_MAX {
            return Err(Refusal::RosterFull);
        }
        let node = self.free_node_id(index);
        let mut record = Node { address: worker_address(host), ..Node::default() };
        if !region.is_empty() {
            record.labels.insert(REGION_LABEL.to_owned(), region.clone());
        }
        self.nodes.insert(node, record);
        let fleet = Arc::make_mut(&mut self.fleet);
        fleet.ephemeral.insert(node, *nonce);
        fleet.admissions.insert(node, *admission);
        (fleet.is_used, fleet.last_id) = (true, node.0);
        Ok(Reply::NodeAllocated { node })
    }

    /// Returns the entry's index, unless workers that shared earlier entries have used it up.
    pub(super) fn free_node_id(&self, index: LogIndex) -> NodeId {
        let mut ids = (index.0.max(self.fleet.last_id + 1)..).map(NodeId);
        // The first members have the ids that their operator chose.
        ids.find(|id| self.node(*id).is_none()).expect("the roster is bounded")
    }

    pub(super) fn create_worker_key(
        &mut self,
        index: LogIndex,
        key: &WorkerKey,
        author: &Author,
    ) -> Result<Reply, Refusal> {
        self.check_worker_key(key).map_err(|refusal| Refusal::Invalid(refusal.to_string()))?;
        if !self.fleet.keys.contains_key(&key.id) {
            Arc::make_mut(&mut self.fleet).keys.insert(key.id, Arc::new(key.clone()));
            let mut act = format!("create key {} with role worker", key.name);
            if let Some(pool) = &key.pool {
                act = format!("{act} for pool {pool}");
            }
            self.note_act(TrailRecord { index, act, author: author.clone() });
        }
        Ok(Reply::Done)
    }

    /// Checks that a worker key can be created, or is the repeat of one.
    ///
    /// # Errors
    /// Another key of either kind has its name or id, or there are too many.
    pub fn check_worker_key(&self, key: &WorkerKey) -> Result<(), AuthRefusal> {
        if let Some(other) = self.auth.keys.get(&key.id).or(self.auth.key_named(&key.name)) {
            return Err(AuthRefusal::Exists(other.name.clone()));
        }
        match self.fleet.keys.get(&key.id).or(self.fleet.key_named(&key.name)) {
            Some(it) if it.hash == key.hash && it.name == key.name && it.pool == key.pool => Ok(()),
            Some(known) => Err(AuthRefusal::Exists(known.name.clone())),
            None if self.fleet.keys.len() >= API_KEYS_MAX => Err(AuthRefusal::Full),
            None => Ok(()),
        }
    }

    /// Removes the key's workers too, so their jobs return to the queue in the same entry.
    pub(super) fn revoke_worker_key(&mut self, index: LogIndex, id: u64, author: &Author) -> Reply {
        let Some(key) = self.fleet.keys.get(&id).cloned() else { return Reply::Done };
        let workers = self.fleet.admissions.iter().filter(|(_, it)| it.key == Some(id));
        let workers = workers.filter(|_| !FeatureBug::RevokedWorkerStays.is_on());
        for worker in Vec::from_iter(workers.map(|(node, _)| *node)) {
            // If the key is being replaced, the worker returns with the new one.
            self.drop_node(worker, true);
        }
        Arc::make_mut(&mut self.fleet).keys.remove(&id);
        let act = format!("revoke key {}", key.name);
        self.note_act(TrailRecord { index, act, author: author.clone() });
        Reply::Done
    }

    /// Checks that a command concerns only this worker, or a job whose last lease was this worker's.
    ///
    /// # Errors
    /// - [`Refusal::AccessRevoked`]: the worker was removed.
    /// - [`Refusal::UnknownJob`]: for every other job, so that the reply reveals nothing about it.
    /// - [`Refusal::Invalid`]: no worker may propose it.
    pub fn check_worker_command(&self, worker: NodeId, command: &Command) -> Result<(), Refusal> {
        let record = self.admission(worker).and(self.node(worker));
        let record = record.ok_or(Refusal::AccessRevoked)?;
        if let Some(job) = job_of_attempt(command) {
            let is_own = self.job(job).is_some_and(|job| job.last_node == Some(worker));
            let is_allowed = is_own || FeatureBug::WorkerEndsForeignLease.is_on();
            return is_allowed.then_some(()).ok_or(Refusal::UnknownJob);
        }
        if let Some(it) = command.registration()
            && self.worker_key_pool(worker).is_some_and(|pool| it.serves.as_deref() != Some(pool))
        {
            return Err(PoolRefusal::KeyScope.into());
        }
        let is_own =
            |it: &RegisterNode| it.node == worker && it.address == record.address && !it.witness;
        let is_unsigned = |author: &Author| author.who.is_empty() && author.why.is_empty();
        let is_allowed = match command {
            Command::RegisterNode(it) => is_own(it) && it.serves.is_none(),
            Command::ChangePools(change) => match &**change {
                PoolChange::Register(it, _) => is_own(it),
                PoolChange::ReportCatalog(node, _) | PoolChange::ReportContents(node, _) => {
                    *node == worker
                }
                PoolChange::Add(..)
                | PoolChange::Remove(..)
                | PoolChange::StopAwaiting(_)
                | PoolChange::NameFile(_)
                | PoolChange::UseName(_) => false,
            },
            Command::RemoveNode(it) => it.node == worker && it.author == Author::default(),
            Command::ChangeRegions(it) => {
                matches!(it.change, RegionsChange::Report(node, _) if node == worker)
            }
            Command::ChangeFleet(_) if self.worker_key_pool(worker).is_some() => false,
            Command::ChangeFleet(FleetChange::ReportMemory(node, _)) => *node == worker,
            Command::ChangeFleet(FleetChange::SetDefaults(label, defaults)) => {
                self.fleet.defaults.get(label).is_none_or(|known| known == defaults)
                    && self.part(worker, []).registry.find(label).is_some()
            }
            Command::ChangeRegistry(_) if self.worker_key_pool(worker).is_some() => false,
            Command::ChangeRegistry(it) => {
                is_unsigned(&it.author) && self.allows_registry_change(worker, &it.change)
            }
            _ => false,
        };
        let refusal = || format!("command: a worker may not propose this {}", command.kind());
        is_allowed.then_some(()).ok_or_else(|| Refusal::Invalid(refusal()))
    }

    fn allows_registry_change(&self, worker: NodeId, change: &RegistryChange) -> bool {
        let registry = &self.registry;
        match change {
            RegistryChange::Report(node, models) => {
                // The first model that is reported becomes active.
                let own = models.as_ref().and_then(|models| models.own.as_ref());
                let is_harmless = own.is_none_or(|own| {
                    registry.active.is_some() && registry.version(own.id()).is_some()
                });
                *node == worker && (is_harmless || self.worker_key(worker).is_none())
            }
            RegistryChange::Advance(_, RolloutStep::Probed(node, ..)) => *node == worker,
            RegistryChange::Advance(_, RolloutStep::Abort(rollback)) => {
                rollback.node == Some(worker)
                    && matches!(
                        rollback.cause,
                        RollbackCause::LoadFailed | RollbackCause::ProbeFailed
                    )
                    && registry.rollout.as_ref().is_some_and(|it| it.switched.contains(&worker))
            }
            _ => false,
        }
    }

    /// Returns how an ephemeral worker was admitted; `None` for a member and for a learner of 0.2.0.
    pub fn admission(&self, node: NodeId) -> Option<&Admission> {
        self.fleet.admissions.get(&node)
    }

    /// Returns the id of a worker's key; `None` if it has the cluster token, or is a member.
    pub fn worker_key(&self, node: NodeId) -> Option<u64> {
        self.admission(node)?.key
    }

    /// Returns the only pool that a worker's key allows; `None` if it is not confined to one.
    pub fn worker_key_pool(&self, node: NodeId) -> Option<&str> {
        self.fleet.keys.get(&self.worker_key(node)?)?.pool.as_deref()
    }
}

/// Returns the job whose attempt a command is about.
fn job_of_attempt(command: &Command) -> Option<JobId> {
    match command {
        Command::Complete(Complete { job, .. }) | Command::Revoke(Revoke { job, .. }) => Some(*job),
        Command::EndAttempt(fail, _)
        | Command::TooLarge(fail, _)
        | Command::Defer(fail, _)
        | Command::LoseLease(fail) => Some(fail.job),
        Command::OfferSlot(job, _)
        | Command::ClaimSpace(job, ..)
        | Command::ChangeHistory(HistoryChange::Resume { job, .. }) => Some(*job),
        Command::Metered(_, command) => match &**command {
            Command::Complete(complete) => Some(complete.job),
            _ => None,
        },
        _ => None,
    }
}
