//! The cluster, its queue and its regions.

use super::options::{JobParameter, JobParameters};
use super::{Moment, wire};
use atelier_json::{list, non_empty, responses};
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;
use wire::region_switch::Cause;

string_enum! { MemberRole from wire::MemberRole { Voter, Learner, Unspecified as "unknown" } }

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum SwitchCause {
    Unhealthy,
    Slow,
    Requested,
    Failback,
}

/// What a job may request, and the model's defaults
#[derive(Serialize, ToSchema)]
#[schema(as = Capabilities)]
pub(crate) struct Takes {
    /// Whether input images are accepted
    pub(crate) image: bool,
    /// Whether this node accepts jobs to be kept
    pub(crate) keep: bool,
    /// Whether kept jobs stay in the cluster, because it has no object storage
    pub(crate) stars: bool,
    /// Whether the model uses guidance by default
    pub(crate) guidance: bool,
    /// null: no node has loaded a model yet
    #[schema(required = true)]
    pub(crate) width: Option<u32>,
    #[schema(required = true)]
    pub(crate) height: Option<u32>,
    #[schema(required = true)]
    pub(crate) steps: Option<u32>,
    pub(crate) loras: Vec<String>,
    /// The first is the default
    pub(crate) samplers: Vec<String>,
    /// The first is the default
    pub(crate) schedulers: Vec<String>,
    pub(crate) controlnets: Vec<String>,
    /// The BLAKE3 of each ControlNet's file, by name
    pub(crate) controlnet_digests: BTreeMap<String, String>,
    /// Whether a job may have a second pass
    pub(crate) upscale: bool,
    /// The noise of a request that names none
    pub(crate) noise: String,
    /// Whether the queue is paused: jobs are accepted, but none starts
    pub(crate) paused: bool,
    /// A job that is not kept is deleted this long after it has finished
    pub(crate) retention_age_s: u64,
    /// With more finished jobs in the cluster, those of the tenant with the most are deleted sooner
    pub(crate) retention_jobs: usize,
    /// The active version's label; null: no node has loaded a model yet
    #[schema(required = true)]
    pub(crate) model: Option<String>,
    /// The name of each registered version, by its label
    pub(crate) version_names: BTreeMap<String, String>,
    /// The basic numeric parameters, by name. A request calls images count
    #[schema(value_type = BTreeMap<String, JobParameter>)]
    pub(crate) parameters: JobParameters,
    /// The sampling, ControlNet and upscale options, by name
    #[schema(value_type = BTreeMap<String, JobParameter>)]
    pub(crate) options: JobParameters,
}

responses! {
    Cluster(status: &wire::StatusReply, model: &str, takes: Takes) {
        /// The cluster's name
        cluster: String,
        /// The node that responded
        node: u64,
        /// 0: none is known
        leader: u64,
        term: u64,
        last_log_index: u64,
        commit_index: u64,
        applied_index: u64,
        /// Equal on all nodes at the same applied_index; empty if the state is too large
        state_digest: String,
        /// Version of the node that responded
        version: String,
        /// The cluster's feature level
        features: u32,
        settings_version: u64,
        paused: bool,
        queued: u64,
        running: u64 = status.leased,
        ended: u64 = status.terminal,
        members: Vec<Member> = list(&status.members, Member::new),
        /// The active model version; null: no node has loaded a model yet
        model: Option<String> = non_empty(model),
        takes: Takes = takes,
    } optional {
        /// In the order of their last occurrence; present only if they are requested and there are any
        events: Vec<ClusterEvent> =
            (!status.events.is_empty()).then(|| list(&status.events, ClusterEvent::new)),
    };

    /// Occurrences that are at most ten minutes apart are merged into one event
    ClusterEvent(event: &wire::ClusterEvent) {
        /// leader_elected, node_down, worker_down, node_restarted, breaker_opened or region_switched; more may be added
        kind: String,
        /// 0 for a switch of region
        node: u64,
        /// The region that became active; else empty
        region: String,
        /// The cause of that switch; else empty
        cause: String,
        /// How often it has happened
        count: u32,
        first_ms: Moment,
        last_ms: Moment,
        /// When the node was back or its breaker closed, after the last occurrence; else 0
        ended_ms: u64,
    };

    Member(member: &wire::Member) {
        node: u64,
        address: String,
        role: MemberRole = member.role().into(),
        leader: bool,
        alive: bool,
        /// Votes, but runs no jobs
        witness: bool,
        /// It gets no new jobs
        draining: bool,
        /// Jobs that it can run at once; 0: no engine is ready
        slots: u32,
        /// Jobs that it is running
        leases: u32,
        /// Its determinism class
        engine: String,
        /// Name and digest of its loaded model
        model: String,
        labels: BTreeMap<String, String>,
        /// The last log index replicated to it; 0: unknown
        matched_index: u64,
        /// The highest feature level that it supports
        features: u32,
        /// Memory used by its engine; 0: unknown
        memory_bytes: u64,
        memory_total_bytes: u64,
        /// GPU temperature
        celsius: Option<i32>,
        /// The model or the pool of its upstream; its slots are then only for that
        serves: Option<String> = non_empty(&member.serves),
    } optional {
        /// comfyui or openai-images; present only if serves is a pool
        protocol: String = non_empty(&member.protocol),
        /// Only of an ephemeral worker
        worker: WorkerReport = member.worker.as_ref().map(WorkerReport::new),
        /// Present only if its engine computes on the CPU beside a GPU
        cpu_fallback: CpuFallback = member.cpu_fallback.as_ref().map(CpuFallback::new),
        /// Present only if its engine's self-test suggests that its images are wrong
        self_test_warning: SelfTestWarning =
            member.self_test_warning.as_ref().map(SelfTestWarning::new),
    };

    /// Why an engine's images may be wrong; it still runs jobs
    SelfTestWarning(warning: &wire::SelfTestWarning) {
        /// transformer, vae or transformer_and_vae; more may be added
        cause: String,
        /// The cosine between one denoising step and the way back to the test image
        direction_percent: i32,
        /// The PSNR of the test image after the VAE has encoded and decoded it
        round_trip_db: u32,
    };

    /// Why an engine cannot use a GPU
    CpuFallback(fallback: &wire::CpuFallback) {
        /// build, driver, old_gpu, libraries or failed; more may be added
        cause: String,
        /// The details and the remedy; empty for a caller that is confined to a tenant
        message: String,
    };

    /// An ephemeral worker's key, and what its last heartbeat said
    WorkerReport(report: &wire::WorkerReport) {
        /// The name of its key; empty: it has the cluster token
        key: String,
        /// The node that it is connected to; 0: none
        attached_to: u64,
        /// none, loading, ready or unfit; empty: not heard from
        engine: String,
        /// Why an engine is unfit
        detail: String,
        gpu: String,
        /// Of its engine processes
        restarts: u64,
        version: String,
        unfit_engines: u32,
    };

    Leader(node: u64) { leader: u64 = node, };

    Queue(stats: &wire::QueueStatsReply) {
        queued: u64,
        /// Queued jobs that are in retry backoff
        delayed: u64,
        running: u64 = stats.leased,
        succeeded: u64,
        failed: u64,
        cancelled: u64,
        forgotten: u64,
        paused: bool,
        jobs_max: u64,
        /// 0: no per-tenant quota
        tenant_jobs_max: u64,
        /// The queue of each served model; the other counts are of image jobs
        served: Vec<ServedQueue> = list(&stats.served, ServedQueue::new),
        /// The queue of each pool; their finished jobs are counted with the image jobs
        pools: Vec<Pool> = list(&stats.pools, Pool::new),
        priorities: Vec<PriorityStats> = list(&stats.priorities, PriorityStats::new),
        tenants: Vec<TenantStats> = list(&stats.tenants, TenantStats::new),
    };

    ServedQueue(queue: &wire::ServedQueue) {
        model: String,
        queued: u64,
        delayed: u64,
        running: u64 = queue.leased,
        /// 0: none waits
        oldest_ms: u64,
        jobs_max: u64,
        slots: u32,
        nodes: Vec<u64>,
    };

    Pools(reply: &wire::ListPoolsReply) {
        /// By name
        pools: Vec<Pool> = list(&reply.pools, Pool::new),
    };

    /// A named queue whose jobs run on other image servers. A generate key sees only its own
    Pool(pool: &wire::Pool) {
        name: String,
        /// comfyui or openai-images
        protocol: String,
        /// The tenants that may use it, or *
        tenants: Vec<String>,
        queued: u64,
        /// Queued jobs that are in retry backoff
        delayed: u64,
        /// Running jobs
        leased: u64,
        /// When the oldest queued job was submitted; 0: none waits
        oldest_ms: u64,
        jobs_max: u64,
        /// Including those that are not ready
        workers: u32,
        /// Of the ready workers
        slots: u32,
    };

    PriorityStats(stats: &wire::PriorityStats) { priority: u32, queued: u64, oldest_ms: Moment, };

    TenantStats(stats: &wire::TenantStats) {
        tenant: String,
        queued: u64,
        running: u64 = stats.leased,
        weight: u64,
    };

    Regions(reply: &wire::RegionsReply) {
        /// The region that should serve; empty if none is preferred
        primary: String,
        /// The region that serves now
        active: String,
        /// An operator switched to a standby, so there is no automatic failback
        held: bool,
        last_switch: Option<RegionSwitch> = reply.last_switch.as_ref().map(RegionSwitch::new),
        /// Times in a row that the primary failed again soon after a failback
        relapses: u32,
        /// How long the primary must be healthy before a failback
        failback_s: u64,
        /// By name
        regions: Vec<Region> = list(&reply.regions, Region::new),
        /// Every member and ephemeral worker, by id
        workers: Vec<WorkerHealth> = list(&reply.workers, WorkerHealth::new),
        last_drill: Option<Drill> = reply.last_drill.as_ref().map(Drill::new),
        /// Ready slots outside the primary, relative to the primary's; null if it has none
        standby_capacity_percent: Option<u32>,
        /// The cluster's feature level; regions need 9
        features: u32,
    };

    RegionSwitch(switch: &wire::RegionSwitch) {
        from: String,
        cause: SwitchCause = match switch.cause() {
            Cause::Unspecified | Cause::Unhealthy => SwitchCause::Unhealthy,
            Cause::Slow => SwitchCause::Slow,
            Cause::Requested => SwitchCause::Requested,
            Cause::Failback => SwitchCause::Failback,
        },
        at_ms: u64,
    };

    Region(region: &wire::Region) {
        /// The value of its members' label region
        name: String,
        nodes: Vec<u64>,
        voters: u32,
        /// Slots of live nodes that may get jobs
        ready_slots: u32,
        /// Running jobs
        leases: u32,
        /// It has a live worker in rotation with a ready engine
        healthy: bool,
        /// The distinct loaded models
        models: Vec<String>,
    };

    WorkerHealth(worker: &wire::Worker) {
        node: u64,
        region: String,
        /// Without a leader, true only for the node that responds
        alive: bool,
        /// No health rule excludes it
        in_rotation: bool,
        /// It failed the leader's health checks
        unresponsive: bool,
        breaker_open: bool,
        /// It takes too long to accept requests
        responds_slowly: bool,
        /// Several times slower than the others of its class
        slow: bool,
        /// Time per pixel and forward pass; 0 until it is measured
        cost_ns: u64,
    };

    Drill(drill: &wire::Drill) {
        target: String,
        passed: bool,
        /// The recovery time
        rto_ms: u64,
        at_ms: u64,
    };
}
