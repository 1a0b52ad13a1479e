//! The state as plain data: what a snapshot must hold, and nothing that follows from it.

use crate::ageing::Ages;
use crate::audit::{self, Invariant, Violation};
use crate::auth::Auth;
use crate::cluster::Cluster;
use crate::fair::PRIORITIES;
use crate::file_names::FileNames;
use crate::fleet::Fleet;
use crate::history::History;
use crate::job::{Job, JobId, Phase};
use crate::keys::KeyRecord;
use crate::limits::{FEATURES, FEATURES_FIRST, PRIORITY_MAX};
use crate::mutants::{self, Mutant};
use crate::pools::Pool;
use crate::queues::{FairQueue, QueueRecord};
use crate::regions::Regions;
use crate::registry::Registry;
use crate::reply::{LogIndex, Reply};
use crate::requests::RequestId;
use crate::roster::{Node, NodeId};
use crate::setbacks::Setbacks;
use crate::settings::{self, SettingChange, SettingValue, Settings, SettingsRecord};
use crate::state::{FeatureLevel, State};
use crate::trail::TrailRecord;
use crate::usage::Usage;
use crate::webhooks::Webhook;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A state without its indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Snapshot {
    /// Index of the last entry that was applied.
    pub applied: LogIndex,
    /// By id, ascending.
    pub jobs: Vec<Arc<Job>>,
    /// By id, ascending.
    pub nodes: Vec<(NodeId, Node)>,
    /// How many jobs were accepted, ever: the sequence of the newest one.
    pub submit_sequence: u64,
    /// How many jobs were forgotten, ever.
    pub forgotten: u64,
    /// The feature level. At 1, all that follows is as in an empty state.
    pub features: u32,
    /// How many leases were granted, ever.
    pub assigned: u64,
    /// Of the fair share, one a priority.
    pub virtual_times: [u64; PRIORITIES],
    /// Of the fair share, one a priority, by tenant, ascending; those without a tag are left out.
    pub finish_tags: Vec<(Arc<str>, [u64; PRIORITIES])>,
    /// Of forgotten jobs, by key, ascending.
    pub keys: Vec<Arc<KeyRecord>>,
    /// How often the settings were changed.
    pub settings_version: u64,
    /// What differs from the default, by key, ascending, with the version that set it.
    pub settings: Vec<(Arc<str>, SettingValue, u64)>,
    /// Versions of the settings, oldest first.
    pub settings_history: Vec<SettingsRecord>,
    /// Index of the last mark.
    pub marked: LogIndex,
    /// Administrative acts, oldest first.
    pub trail: Vec<TrailRecord>,
    /// Empty below feature level 8.
    pub registry: Arc<Registry>,
    /// Empty below feature level 9.
    pub regions: Arc<Regions>,
    /// The access policy.
    pub auth: Arc<Auth>,
    /// The queues of served models and pools, by name, ascending.
    pub served: Vec<QueueRecord>,
    /// Empty below feature level 14.
    pub cluster: Arc<Cluster>,
    /// The nodes that were declined for each job. Empty below feature level 16.
    pub declined: BTreeMap<JobId, BTreeSet<NodeId>>,
    /// The reference model of each served name. Empty below feature level 16.
    pub reference_models: BTreeMap<Arc<str>, Arc<str>>,
    /// Empty below feature level 17.
    pub fleet: Arc<Fleet>,
    /// Empty below feature level 17.
    pub usage: Usage,
    /// Empty below feature level 21.
    pub pools: BTreeMap<Arc<str>, Pool>,
    /// The leased jobs whose slots are on offer. Empty below feature level 22.
    pub offers: BTreeSet<JobId>,
    /// The engine time of succeeded jobs, in milliseconds. Empty below feature level 24.
    pub engine_times: BTreeMap<JobId, u32>,
    /// Empty below feature level 25.
    pub webhooks: BTreeMap<JobId, Webhook>,
    /// The ids of purged jobs that had a webhook. Empty below feature level 26.
    pub webhook_ids: Vec<JobId>,
    /// The ages of each queue's priorities, unless all are 0; the image queue has no name. Empty
    /// below feature level 26.
    pub ages: BTreeMap<Option<Arc<str>>, [u64; PRIORITIES]>,
    /// Of unfinished jobs. Empty below feature level 26.
    pub setbacks: BTreeMap<JobId, Setbacks>,
    /// By tenant. Empty below feature level 26.
    pub file_names: BTreeMap<Arc<str>, FileNames>,
    /// The replies to the newest identified commands. Empty below feature level 27.
    pub requests: BTreeMap<RequestId, Reply>,
    /// Empty below feature level 27.
    pub history: History,
    /// The API key of each job whose idempotency key is known. Empty below feature level 27.
    pub api_keys: BTreeMap<JobId, u64>,
}

/// Why data is not a state. Nothing is repaired: fetch the snapshot anew from another peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// Not in ascending order, or twice.
    #[error("snapshot has job {0} out of order or twice")]
    JobOrder(JobId),
    /// Not in ascending order, or twice.
    #[error("snapshot has node {0} out of order or twice")]
    NodeOrder(NodeId),
    /// Not in ascending order, or twice.
    #[error("snapshot has a record of the {0} out of order or twice")]
    RecordOrder(&'static str),
    /// Of a cluster that all understand more.
    #[error("snapshot is of feature level {0}, not 1..={FEATURES}; upgrade this node")]
    Features(u32),
    /// Breaks an invariant.
    #[error("snapshot breaks an invariant: {0}")]
    Violation(#[from] Violation),
}

impl Default for Snapshot {
    fn default() -> Snapshot {
        State::new().to_snapshot()
    }
}

impl State {
    /// Copies the state out; jobs are shared. Take a clone of the state first where `apply` must
    /// not wait: that costs O(1).
    pub fn to_snapshot(&self) -> Snapshot {
        let aged = self.queues().filter(|(_, queue)| queue.ages != Ages::default());
        Snapshot {
            applied: self.applied,
            jobs: self.jobs.values().map(Arc::clone).collect(),
            nodes: self.nodes().map(|(id, node)| (id, node.clone())).collect(),
            submit_sequence: self.submit_sequence,
            forgotten: self.forgotten,
            features: self.features.0,
            assigned: self.images.assigned,
            virtual_times: self.images.fair.virtual_times,
            finish_tags: self.images.finish_tags(),
            keys: self.keys.forgotten.values().map(Arc::clone).collect(),
            settings_version: self.settings.version(),
            settings: self
                .settings
                .stored()
                .map(|(key, value, version)| (Arc::clone(key), value, version))
                .collect(),
            settings_history: self.settings_history().cloned().collect(),
            marked: self.marked,
            trail: self.trail().cloned().collect(),
            registry: Arc::clone(&self.registry),
            regions: Arc::clone(&self.regions),
            auth: Arc::clone(&self.auth),
            served: self.queue_records(),
            cluster: Arc::clone(&self.cluster),
            fleet: Arc::clone(&self.fleet),
            usage: self.usage.clone(),
            pools: self.pools.clone().into_iter().collect(),
            offers: self.offers.iter().map(|(_, job)| *job).collect(),
            engine_times: self.engine_times.iter().map(|(job, ms)| (*job, *ms)).collect(),
            webhooks: self.webhooks.records.clone().into_iter().collect(),
            webhook_ids: self.webhooks.used_ids.iter().copied().collect(),
            ages: aged.map(|(name, queue)| (name.map(Arc::from), queue.ages.0)).collect(),
            declined: self.declined.clone().into_iter().collect(),
            setbacks: self.setbacks.clone().into_iter().collect(),
            file_names: self.file_names.clone().into_iter().collect(),
            requests: self.requests.clone().into_iter().collect(),
            api_keys: self.keys.api_keys.clone().into_iter().collect(),
            history: self.history.clone(),
            reference_models: self.reference_models.clone().into_iter().collect(),
        }
    }

    /// Rebuilds a state with all its indexes.
    ///
    /// # Errors
    /// When the data breaks an order or an invariant; then it was not made by `to_snapshot`.
    pub fn from_snapshot(snapshot: Snapshot) -> Result<State, SnapshotError> {
        let Snapshot { features, jobs, nodes, .. } = &snapshot;
        if !(FEATURES_FIRST..=FEATURES).contains(features) {
            return Err(SnapshotError::Features(*features));
        }
        if let Some(pair) = jobs.windows(2).find(|pair| pair[0].id() >= pair[1].id()) {
            return Err(SnapshotError::JobOrder(pair[1].id()));
        }
        if let Some(pair) = nodes.windows(2).find(|pair| pair[0].0 >= pair[1].0) {
            return Err(SnapshotError::NodeOrder(pair[1].0));
        }
        let mut state = State {
            applied: snapshot.applied,
            submit_sequence: snapshot.submit_sequence,
            forgotten: snapshot.forgotten,
            features: FeatureLevel(snapshot.features),
            marked: snapshot.marked,
            settings: settings_of(&snapshot)?,
            trail: snapshot.trail.into_iter().map(Arc::new).collect(),
            registry: snapshot.registry,
            regions: snapshot.regions,
            auth: snapshot.auth,
            cluster: snapshot.cluster,
            fleet: snapshot.fleet,
            engine_times: snapshot.engine_times.into_iter().collect(),
            usage: snapshot.usage,
            pools: snapshot.pools.into_iter().collect(),
            declined: snapshot.declined.into_iter().collect(),
            setbacks: snapshot.setbacks.into_iter().collect(),
            file_names: snapshot.file_names.into_iter().collect(),
            requests: snapshot.requests.into_iter().collect(),
            history: snapshot.history,
            reference_models: snapshot.reference_models.into_iter().collect(),
            nodes: snapshot.nodes.into_iter().collect(),
            ..State::default()
        };
        let images =
            FairQueue::restore(snapshot.assigned, snapshot.virtual_times, snapshot.finish_tags);
        state.images = images.ok_or(SnapshotError::RecordOrder("tenants"))?;
        Arc::clone(&state.regions).workers.keys().for_each(|node| state.index_speed(*node));
        state.restore_served(snapshot.served)?;
        if !mutants::is(Mutant::AgeingResetAtFailover) {
            for (name, ages) in snapshot.ages {
                state.queue_mut(name.as_ref()).ages = Ages(ages);
            }
        }
        state.restore_keys(snapshot.keys)?;
        state.keys.api_keys = snapshot.api_keys.into_iter().collect();
        state.webhooks.records = snapshot.webhooks.into_iter().collect();
        state.webhooks.used_ids = snapshot.webhook_ids.into_iter().collect();
        state.restore_jobs(snapshot.jobs)?;
        state.history.leases.clone().keys().for_each(|job| state.index_dates(*job));
        let offers = state.leases.iter().filter(|(_, job)| snapshot.offers.contains(job));
        state.offers = offers.copied().collect();
        audit::check_records(&state)?;
        Ok(state)
    }

    fn restore_served(&mut self, records: Vec<QueueRecord>) -> Result<(), SnapshotError> {
        if !records.is_sorted_by(|one, next| one.name < next.name) {
            return Err(SnapshotError::RecordOrder("queues"));
        }
        for QueueRecord { name, assigned, virtual_times, finish_tags } in records {
            let queue = FairQueue::restore(assigned, virtual_times, finish_tags);
            self.served.insert(name, queue.ok_or(SnapshotError::RecordOrder("tenants"))?);
        }
        Ok(())
    }

    fn restore_keys(&mut self, keys: Vec<Arc<KeyRecord>>) -> Result<(), SnapshotError> {
        if !keys.is_sorted_by(|one, next| one.key < next.key) {
            return Err(SnapshotError::RecordOrder("idempotency keys"));
        }
        let keys = keys.into_iter().filter(|_| !mutants::is(Mutant::KeyForgottenAtSnapshot));
        keys.for_each(|record| self.keys.insert_forgotten(record));
        Ok(())
    }

    fn restore_jobs(&mut self, jobs: Vec<Arc<Job>>) -> Result<(), SnapshotError> {
        let mut texts: BTreeSet<Arc<str>> =
            self.images.fair.tenants.keys().map(Arc::clone).collect();
        let mut share = |text: &mut Arc<str>| match texts.get(text) {
            Some(known) => *text = Arc::clone(known),
            None => drop(texts.insert(Arc::clone(text))),
        };
        let mut own = Vec::with_capacity(jobs.len());
        for mut job in jobs {
            let id = job.id();
            if job.submit.priority > PRIORITY_MAX {
                let detail = format!("job {id} has priority {}", job.submit.priority);
                return Err(Violation { invariant: Invariant::S6, detail }.into());
            }
            if mutants::is(Mutant::AgeingResetAtFailover) && job.phase == Phase::Queued {
                Arc::make_mut(&mut job).stamp = self.images.assigned;
            }
            if mutants::is(Mutant::SnapshotMissesField) {
                Arc::make_mut(&mut job).retry_at_ms = 0;
            }
            let own_job = Arc::make_mut(&mut job);
            own_job.model.iter_mut().for_each(&mut share);
            let submit = &mut own_job.submit;
            share(&mut submit.tenant);
            share(&mut submit.kind);
            submit.queue.iter_mut().for_each(&mut share);
            // Decoded parameters are a slice of the snapshot; without a copy they would keep all of
            // it.
            submit.parameters = Bytes::copy_from_slice(&submit.parameters);
            own.push(job);
        }
        self.insert_all(own);
        Ok(())
    }
}

fn settings_of(snapshot: &Snapshot) -> Result<Settings, SnapshotError> {
    let Snapshot { settings, settings_history, settings_version, .. } = snapshot;
    if !settings.is_sorted_by(|one, next| one.0 < next.0) {
        return Err(SnapshotError::RecordOrder("settings"));
    }
    for (key, value, _) in settings {
        let change = SettingChange { key: key.to_string(), value: Some(*value) };
        let found = settings::check(&change);
        found.map_err(|detail| Violation { invariant: Invariant::S6, detail })?;
    }
    Ok(Settings::restore(*settings_version, settings.clone(), settings_history.clone()))
}
