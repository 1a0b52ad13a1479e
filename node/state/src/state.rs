//! What every peer agrees upon, with the indexes that make asking cheap.
//!
//! Jobs, nodes, settings and the records beside them are the truth; the fields marked as derived
//! follow from them and are rebuilt from a snapshot. Jobs are written by `insert`, `change` and
//! `remove` alone, so no command can forget an index.

mod write;

use crate::ageing::Ageing;
use crate::auth::Auth;
use crate::cluster::Cluster;
use crate::command::{Submit, TenantKey};
use crate::features;
use crate::file_names::FileNames;
use crate::fleet::Fleet;
use crate::history::History;
use crate::job::{ArtifactRef, Digest, Job, JobId, Phase};
use crate::keys::{KeyRecord, Keys};
use crate::lease::Lease;
use crate::limits;
use crate::lists::Lists;
use crate::mutants::FeatureBug;
use crate::pools::Pool;
use crate::queues::FairQueue;
use crate::regions::Regions;
use crate::registry::Registry;
use crate::reply::{LogIndex, Reply};
use crate::requests::RequestId;
use crate::results::{Holdings, KeptJobs};
use crate::roster::{Node, NodeId};
use crate::setbacks::Setbacks;
use crate::settings::{Settings, SettingsRecord};
use crate::space::ResultBytes;
use crate::speeds::Speeds;
use crate::stars::Stars;
use crate::trail::TrailRecord;
use crate::usage::Usage;
use crate::webhooks::Webhooks;
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet, Vector};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The replicated state. A clone costs O(1) and shares its structure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    pub(crate) applied: LogIndex,
    pub(crate) jobs: OrdMap<JobId, Arc<Job>>,
    pub(crate) nodes: OrdMap<NodeId, Node>,
    pub(crate) submit_sequence: u64,
    pub(crate) forgotten: u64,
    pub(crate) features: FeatureLevel,
    pub(crate) images: FairQueue,
    // Of served models and pools.
    pub(crate) served: OrdMap<Arc<str>, FairQueue>,
    pub(crate) pools: OrdMap<Arc<str>, Pool>,
    // By tenant.
    pub(crate) file_names: OrdMap<Arc<str>, FileNames>,
    // Those of jobs that are remembered are derived.
    pub(crate) keys: Keys,
    pub(crate) settings: Settings,
    // The replies to the newest identified commands.
    pub(crate) requests: OrdMap<RequestId, Reply>,
    pub(crate) marked: LogIndex,
    pub(crate) trail: Vector<Arc<TrailRecord>>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) regions: Arc<Regions>,
    pub(crate) auth: Arc<Auth>,
    pub(crate) cluster: Arc<Cluster>,
    // The nodes that were declined for each unfinished request, or cannot run another job.
    pub(crate) declined: OrdMap<JobId, BTreeSet<NodeId>>,
    pub(crate) setbacks: OrdMap<JobId, Setbacks>,
    pub(crate) reference_models: OrdMap<Arc<str>, Arc<str>>,
    pub(crate) fleet: Arc<Fleet>,
    pub(crate) usage: Usage,
    pub(crate) webhooks: Webhooks,
    // The leases whose slots are on offer.
    pub(crate) offers: OrdSet<(NodeId, JobId)>,
    pub(crate) history: History,
    // Derived.
    // The jobs with a lease record that lacks a time.
    pub(crate) undated: OrdSet<JobId>,
    pub(crate) leases: OrdSet<(NodeId, JobId)>,
    // Without the requests to served models.
    pub(crate) ended: Ended,
    pub(crate) served_ended: OrdSet<(LogIndex, JobId)>,
    pub(crate) artifacts: OrdSet<(Digest, JobId)>,
    pub(crate) holdings: Holdings,
    pub(crate) kept: KeptJobs,
    pub(crate) deadlines: OrdSet<(u64, JobId)>,
    // Unfinished jobs that name a model version.
    pub(crate) pinned: OrdSet<(Arc<str>, JobId)>,
    // Succeeded jobs that await archiving, or are starred.
    pub(crate) backlog: OrdSet<(LogIndex, JobId)>,
    pub(crate) stars: Stars,
    pub(crate) results: ResultBytes,
    // Of succeeded jobs, in milliseconds; none is 0.
    pub(crate) engine_times: OrdMap<JobId, u32>,
    pub(crate) bytes: JobBytes,
    pub(crate) lists: Lists,
    pub(crate) speeds: Arc<Speeds>,
}

/// What the jobs take, as `Job::bytes` counts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct JobBytes {
    pub(crate) unfinished: u64,
    pub(crate) ended: u64,
    // Of requests to served models, which the other two leave out.
    pub(crate) served: u64,
}

impl JobBytes {
    pub(crate) fn of(&mut self, job: &Job) -> &mut u64 {
        match (job.submit.is_transient(), job.phase.is_terminal()) {
            (true, _) => &mut self.served,
            (false, true) => &mut self.ended,
            (false, false) => &mut self.unfinished,
        }
    }
}

/// What every peer of the cluster understands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FeatureLevel(pub(crate) u32);

impl Default for FeatureLevel {
    fn default() -> FeatureLevel {
        FeatureLevel(limits::FEATURES_FIRST)
    }
}

/// The jobs that have ended, each phase in the order in which its jobs did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ended {
    pub(crate) succeeded: OrdSet<(LogIndex, JobId)>,
    pub(crate) failed: OrdSet<(LogIndex, JobId)>,
    pub(crate) cancelled: OrdSet<(LogIndex, JobId)>,
}

impl Ended {
    pub(crate) fn len(&self) -> usize {
        self.succeeded.len() + self.failed.len() + self.cancelled.len()
    }

    pub(crate) fn of(&self, phase: &Phase) -> Option<&OrdSet<(LogIndex, JobId)>> {
        match phase {
            Phase::Queued | Phase::Leased(_) => None,
            Phase::Succeeded => Some(&self.succeeded),
            Phase::Failed => Some(&self.failed),
            Phase::Cancelled => Some(&self.cancelled),
        }
    }

    fn of_mut(&mut self, phase: &Phase) -> Option<&mut OrdSet<(LogIndex, JobId)>> {
        match phase {
            Phase::Queued | Phase::Leased(_) => None,
            Phase::Succeeded => Some(&mut self.succeeded),
            Phase::Failed => Some(&mut self.failed),
            Phase::Cancelled => Some(&mut self.cancelled),
        }
    }

    /// Walks all in the order in which they ended.
    fn oldest(&self) -> impl Iterator<Item = &JobId> {
        let mut phases =
            [&self.succeeded, &self.failed, &self.cancelled].map(|set| set.iter().peekable());
        std::iter::from_fn(move || {
            let heads = phases.iter_mut().enumerate();
            let (_, at) = heads.filter_map(|(at, it)| it.peek().map(|head| (*head, at))).min()?;
            phases[at].next().map(|(_, job)| job)
        })
    }
}

/// What is known about a tenant that has unfinished jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TenantStats<'a> {
    /// Its name.
    pub tenant: &'a str,
    /// Its jobs that wait, those in back-off too.
    pub queued: usize,
    /// Its jobs that are worked on.
    pub leased: usize,
    /// Its share of the slots.
    pub weight: u64,
}

/// What is known about the jobs of a priority that wait, those in back-off too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PriorityStats {
    /// 0..=9.
    pub priority: u8,
    /// How many there are.
    pub queued: usize,
    /// When the oldest was submitted, by the wall clock of its peer; 0 where none waits.
    pub oldest_ms: u64,
}

const JOB_LEAST: JobId = JobId(0);
const JOB_MOST: JobId = JobId(u128::MAX);

/// What may be asked.
impl State {
    /// Makes the state before the first entry.
    pub fn new() -> State {
        State::default()
    }

    /// Returns the index of the last entry that was applied.
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Returns a job, unless it was never accepted or is forgotten.
    pub fn job(&self, job: JobId) -> Option<&Job> {
        self.jobs.get(&job).map(Arc::as_ref)
    }

    /// Returns a job as it is held: a job that has changed since is another one.
    pub fn job_shared(&self, job: JobId) -> Option<&Arc<Job>> {
        self.jobs.get(&job)
    }

    /// Walks all jobs by their ids.
    pub fn jobs(&self) -> impl Iterator<Item = (&JobId, &Job)> {
        self.jobs.iter().map(|(id, job)| (id, job.as_ref()))
    }

    /// Walks the ids of the jobs that differ in another state. If one state has grown from the
    /// other, this costs only what has changed.
    pub fn changed_jobs<'a>(&'a self, other: &'a State) -> impl Iterator<Item = JobId> + 'a {
        self.jobs.diff(&other.jobs).map(|item| match item {
            DiffItem::Add(id, _) | DiffItem::Remove(id, _) => *id,
            DiffItem::Update { new: (id, _), .. } => *id,
        })
    }

    /// Walks the image jobs that wait for a slot, in serving order: as each would be served, if no
    /// other came. Jobs in back-off are left out.
    pub fn queued(&self) -> impl Iterator<Item = (&JobId, &Job)> {
        self.queued_in(None)
    }

    /// Counts the jobs of its queue that are served before this one, so 0 is next; `None` unless it
    /// waits for a slot.
    ///
    /// Exact for the first of the queue and near enough beyond; its cost is some hundreds of steps
    /// at a full queue: see `Queue::rank`.
    pub fn position(&self, job: JobId) -> Option<usize> {
        let job = self.job(job)?;
        let waits = job.phase == Phase::Queued && !job.is_delayed();
        let own = self.queue_of(job.submit.queue.as_deref()).filter(|_| waits)?;
        Some(own.queue.rank(job, self.ageing(own)))
    }

    /// Walks the jobs in back-off with the time of its end in milliseconds, the earliest first.
    pub fn delayed(&self) -> impl Iterator<Item = (JobId, u64)> {
        let mut queues: Vec<_> =
            self.queues().map(|(_, it)| it.queue.delayed().peekable()).collect();
        std::iter::from_fn(move || {
            let heads = queues.iter_mut().enumerate();
            let heads = heads.filter_map(|(at, it)| it.peek().map(|(job, ms)| (*ms, *job, at)));
            let (_, _, at) = heads.min()?;
            queues[at].next()
        })
    }

    /// Walks the unfinished jobs that have a deadline with that in milliseconds, the earliest
    /// first.
    pub fn deadlines(&self) -> impl Iterator<Item = (JobId, u64)> {
        self.deadlines.iter().map(|(deadline_ms, job)| (*job, *deadline_ms))
    }

    /// Walks the leases by node, then job.
    pub fn leases(&self) -> impl Iterator<Item = (JobId, &Lease)> {
        self.leases.iter().map(|(_, job)| (*job, self.indexed_lease(job)))
    }

    /// Walks the leases of one node by job.
    pub fn leases_of(&self, node: NodeId) -> impl Iterator<Item = (JobId, &Lease)> {
        let range = (node, JOB_LEAST)..=(node, JOB_MOST);
        self.leases.range(range).map(|(_, job)| (*job, self.indexed_lease(job)))
    }

    /// Returns a node of the roster.
    pub fn node(&self, node: NodeId) -> Option<&Node> {
        self.nodes.get(&node)
    }

    /// Walks the roster by id.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        self.nodes.iter().map(|(id, node)| (*id, node))
    }

    /// Walks the terminal image jobs in the order in which they ended.
    pub fn terminal_oldest(&self) -> impl Iterator<Item = (&JobId, &Job)> {
        self.ended.oldest().map(|id| (id, self.indexed(id)))
    }

    /// Returns the time that a job's successful attempt spent in the engine; 0 if it is not known.
    pub fn engine_ms(&self, job: JobId) -> u32 {
        self.engine_times.get(&job).copied().unwrap_or(0)
    }

    /// As [`State::terminal_oldest`], for the jobs that can be purged. It does not read the others.
    pub fn purgeable_oldest(&self) -> impl Iterator<Item = (&JobId, &Job)> {
        let mut kept = self.backlog.iter().peekable();
        let ids = self.ended.oldest().filter(move |id| kept.next_if(|it| it.1 == **id).is_none());
        ids.filter(|id| !self.webhooks.protects(**id)).map(|id| (id, self.indexed(id)))
    }

    /// Walks the succeeded image jobs in the order in which they ended.
    pub fn succeeded(&self) -> impl DoubleEndedIterator<Item = (&JobId, &Job)> {
        self.ended.succeeded.iter().map(|(_, id)| (id, self.indexed(id)))
    }

    /// Walks the failed image jobs in the order in which they ended.
    pub fn failed(&self) -> impl DoubleEndedIterator<Item = (&JobId, &Job)> {
        self.ended.failed.iter().map(|(_, id)| (id, self.indexed(id)))
    }

    /// Walks the cancelled image jobs in the order in which they ended.
    pub fn cancelled(&self) -> impl DoubleEndedIterator<Item = (&JobId, &Job)> {
        self.ended.cancelled.iter().map(|(_, id)| (id, self.indexed(id)))
    }

    /// Returns the feature level: what every peer of the cluster understands.
    pub fn features(&self) -> u32 {
        self.features.0
    }

    /// Returns the settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns how often the settings were changed.
    pub fn settings_version(&self) -> u64 {
        self.settings.version()
    }

    /// Walks the versions of the settings that are remembered, oldest first.
    pub fn settings_history(&self) -> impl DoubleEndedIterator<Item = &SettingsRecord> {
        self.settings.history()
    }

    /// Says whether no job is given out.
    pub fn paused(&self) -> bool {
        self.settings.queue_paused()
    }

    /// Walks the administrative acts that are remembered, oldest first.
    pub fn trail(&self) -> impl DoubleEndedIterator<Item = &TrailRecord> {
        self.trail.iter().map(Arc::as_ref)
    }

    /// Returns the index of the last mark; 0 before the first.
    pub fn marked(&self) -> LogIndex {
        self.marked
    }

    /// Walks the tenants that have unfinished image jobs, by name.
    pub fn tenants(&self) -> impl Iterator<Item = TenantStats<'_>> {
        let active = self.images.fair.tenants.iter().filter(|(_, tenant)| !tenant.is_idle());
        active.map(|(name, tenant)| TenantStats {
            tenant: name,
            queued: tenant.queued,
            leased: tenant.leased,
            weight: self.settings.queue_weight(name),
        })
    }

    /// Counts the unfinished image jobs of a tenant.
    pub fn tenant_jobs_count(&self, tenant: &str) -> usize {
        self.images.jobs_of(tenant)
    }

    /// Walks the priorities of the image queue, highest first.
    pub fn priorities(&self) -> impl Iterator<Item = PriorityStats> {
        (0..=limits::PRIORITY_MAX).rev().map(|priority| {
            let oldest = self.images.queue.oldest_of(priority).map(|job| self.indexed(&job));
            let oldest_ms = oldest.map_or(0, |job| job.submit.submitted_ms);
            PriorityStats { priority, queued: self.images.queue.len_of(priority), oldest_ms }
        })
    }

    /// Walks the idempotency keys of forgotten jobs, those first whose jobs ended first.
    pub fn forgotten_keys(&self) -> impl Iterator<Item = &KeyRecord> {
        self.keys.forgotten_oldest()
    }

    /// Counts them.
    pub fn forgotten_keys_count(&self) -> usize {
        self.keys.forgotten.len()
    }

    /// Counts all jobs that are remembered.
    pub fn jobs_count(&self) -> usize {
        self.jobs.len()
    }

    /// Counts the jobs that wait in any queue, those in back-off too.
    pub fn queued_count(&self) -> usize {
        self.queues().map(|(_, it)| it.queue.len()).sum()
    }

    /// Counts the jobs in back-off.
    pub fn delayed_count(&self) -> usize {
        self.queues().map(|(_, it)| it.queue.delayed_len()).sum()
    }

    /// Counts the leases.
    pub fn leased_count(&self) -> usize {
        self.leases.len()
    }

    /// Counts the leases of one node.
    pub fn leased_count_of(&self, node: NodeId) -> usize {
        self.leases.range((node, JOB_LEAST)..=(node, JOB_MOST)).count()
    }

    /// Bytes of the image jobs that have not ended, as `Job::bytes` counts them.
    pub fn unfinished_bytes(&self) -> u64 {
        self.bytes.unfinished
    }

    /// Bytes of the image jobs that have ended, as `Job::bytes` counts them.
    pub fn ended_bytes(&self) -> u64 {
        self.bytes.ended
    }

    /// Says whether a `Submit` is a repeat: its job, or one with its key, was accepted before.
    pub fn is_repeat(&self, submit: &Submit) -> bool {
        let is_known = |key| self.keys.owner(&key).is_some() || self.keys.forgotten(&key).is_some();
        self.jobs.contains_key(&submit.job) || TenantKey::of(submit).is_some_and(is_known)
    }

    /// Counts the jobs that have ended.
    pub fn terminal_count(&self) -> usize {
        self.ended.len() + self.served_ended.len()
    }

    /// Counts the image jobs that have succeeded.
    pub fn succeeded_count(&self) -> usize {
        self.ended.succeeded.len()
    }

    /// Counts the image jobs that have failed.
    pub fn failed_count(&self) -> usize {
        self.ended.failed.len()
    }

    /// Counts the image jobs that were cancelled.
    pub fn cancelled_count(&self) -> usize {
        self.ended.cancelled.len()
    }

    /// Counts the leases of image jobs that were granted, ever, from feature level 2 on.
    pub fn assigned_count(&self) -> u64 {
        self.images.assigned
    }

    /// Counts the jobs that were forgotten, ever.
    pub fn forgotten_count(&self) -> u64 {
        self.forgotten
    }

    /// Finds who holds an artifact, as the job with the largest id tells; nobody refers to it when
    /// there is none, and its bytes may be collected.
    pub fn artifact_holders(&self, digest: &Digest) -> Option<&ArtifactRef> {
        self.artifact_refs(digest).next()
    }

    /// Walks every job's account of an artifact, largest job id first. Equal bytes may result from
    /// several jobs, and the holders may differ. A rollout's probe images come last.
    pub fn artifact_refs(&self, digest: &Digest) -> impl Iterator<Item = &ArtifactRef> {
        let digest = *digest;
        let of_jobs = self.artifact_jobs(digest).map(move |job| {
            let mut artifacts = job.artifacts.iter();
            artifacts.find(|artifact| artifact.digest == digest).expect("the index names its job")
        });
        of_jobs.chain(self.registry.probe_images().filter(move |image| image.digest == digest))
    }

    /// Walks the jobs that have an artifact as a result, largest job id first.
    pub fn artifact_jobs(&self, digest: Digest) -> impl Iterator<Item = &Job> {
        let jobs = self.artifacts.range((digest, JOB_LEAST)..=(digest, JOB_MOST)).rev();
        jobs.map(|(_, job)| self.indexed(job))
    }

    /// Walks the digests of all artifacts that a job refers to, in order, without repeats.
    pub fn artifact_digests(&self) -> impl Iterator<Item = &Digest> {
        let mut last = None;
        self.artifacts.iter().map(|(digest, _)| digest).filter(move |digest| {
            let new = last != Some(*digest);
            last = Some(*digest);
            new
        })
    }

    /// Finds the job that brought a tenant's idempotency key and is remembered.
    pub fn key_owner(&self, tenant: &str, key: &str) -> Option<JobId> {
        self.keys.owner(&TenantKey { tenant: tenant.into(), key: key.into() })
    }

    /// Walks the unfinished jobs whose idempotency keys begin so, by tenant and key. Its cost is that of the tenants with
    /// unfinished jobs, and of the jobs with such keys that are remembered, however long the queue is.
    pub fn unfinished_keyed<'a>(&'a self, begins: &'a str) -> impl Iterator<Item = &'a Job> {
        let keyed = move |tenant: &'a Arc<str>| {
            let first = TenantKey { tenant: Arc::clone(tenant), key: begins.into() };
            let range = self.keys.owners.range(first..);
            range.take_while(move |(key, _)| key.tenant == *tenant && key.key.starts_with(begins))
        };
        let tenants = self.durable_queues().flat_map(|queue| queue.fair.tenants.keys());
        let keys = BTreeSet::from_iter(tenants).into_iter().flat_map(keyed);
        let jobs = keys.map(|(_, job)| self.indexed(job));
        jobs.filter(|job| !job.phase.is_terminal())
    }

    pub(crate) fn has_level_2(&self) -> bool {
        self.features.0 >= features::SETTINGS
    }

    pub(crate) fn is_resilient(&self) -> bool {
        self.features.0 >= features::RESILIENCE
    }

    pub(crate) fn records_facts(&self) -> bool {
        self.features.0 >= features::RECORDED_FACTS
    }

    pub(crate) fn ageing(&self, queue: &FairQueue) -> Ageing {
        let jobs = if self.has_level_2() { self.settings.queue_ageing_jobs() } else { 0 };
        let uses_ages = self.is_resilient() && !FeatureBug::BacklogAgesTogether.is_on();
        Ageing { assigned: queue.assigned, jobs, ages: uses_ages.then_some(queue.ages) }
    }

    pub(crate) fn indexed(&self, job: &JobId) -> &Job {
        self.job(*job).expect("an index names jobs that exist")
    }

    fn indexed_lease(&self, job: &JobId) -> &Lease {
        self.indexed(job).lease().expect("the index of leases names leased jobs")
    }
}
