//! Every bound of the replicated state: who fills it, and what happens when it is full.

pub use crate::features::{FIRST as FEATURES_FIRST, LATEST as FEATURES};

/// Jobs that wait, at feature level 1. Filled by clients; at the bound `Submit` is refused.
pub const QUEUE_JOBS_MAX_FIRST: usize = 10_000;
/// Jobs that are remembered, at feature level 1; at the bound `Submit` is refused.
pub const JOBS_MAX_FIRST: usize = 40_000;
/// Jobs that wait: the most that the setting `queue.jobs_max` may be. Filled by clients; at the setting `Submit` is
/// refused and the gateway answers with Retry-After.
pub const QUEUE_JOBS_MAX: usize = 500_000;
/// Jobs that are remembered, terminal ones too. Filled by finished jobs; the janitor purges terminal ones
/// above the setting `retention.jobs`, and at the bound `Submit` is refused.
pub const JOBS_MAX: usize = 1_600_000;
/// Terminal jobs that the janitor keeps at most, however young: the most that the setting `retention.jobs` may be.
pub const JOBS_KEPT_MAX: usize = 1_000_000;
/// Served models with unfinished jobs; at the limit a request for another one is refused.
pub const SERVED_QUEUES_MAX: usize = NODES_MAX;
/// Requests that wait for one served model, unless `queue.jobs_max` is lower. Each holds a client's
/// connection. At the limit `Submit` is refused.
pub const SERVED_QUEUE_JOBS_MAX: usize = 1_024;
/// Finished requests for served models; the janitor purges those above it once they are a minute old.
pub const SERVED_KEPT_MAX: usize = 10_000;
/// Finished requests for served models above which the janitor purges them however young.
pub const SERVED_ENDED_MAX: usize = 2 * SERVED_KEPT_MAX;
/// Bytes of the unfinished jobs, as `Job::bytes` counts them. Filled by clients; at the bound gateways refuse `Submit`
/// with Retry-After. It is passed by what was under way at that moment, and by the errors of attempts that fail later.
pub const UNFINISHED_BYTES_MAX: u64 = 512 * 1024 * 1024;
/// Bytes of the terminal jobs. Filled by finished jobs; the janitor purges those above it. With the bound above
/// it bounds a snapshot, and what a peer holds in memory.
pub const ENDED_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Starred jobs: the most that the settings `stars.jobs_max` and `stars.tenant_jobs_max` may be. Filled by clients; at
/// the setting a further star is refused.
pub const STAR_JOBS_MAX: u64 = 100_000;
/// Jobs of all tenants whose webhook is pending. At the limit, jobs with a webhook are refused.
pub const WEBHOOKS_PENDING_MAX: u64 = 100_000;
/// Bytes of those jobs' requests. They cannot be purged, and must leave room for other finished jobs.
pub(crate) const WEBHOOKS_PENDING_BYTES_MAX: usize = 512 << 20;
/// Remembered ids of purged jobs with a webhook. Beyond them, every lower id counts as reused.
pub(crate) const WEBHOOK_IDS_MAX: usize = 100_000;
/// Bytes of a webhook's URL.
pub const WEBHOOK_URL_BYTES_MAX: usize = 512;
/// MB of the records of starred jobs, so that retention can always meet [`ENDED_BYTES_MAX`]. Filled by clients; at the
/// limit a further star is refused.
pub const STAR_RECORDS_MB_MAX: u64 = 256;
/// What each image of an unfinished starred job counts towards the limits in MB, until its size is known.
pub const STAR_IMAGE_BYTES_RESERVED: u64 = 2_000_000;
/// Tenants with jobs, or with a debt in the fair share. Filled by clients; at the bound idle ones are dropped, then
/// `Submit` of a new one is refused until one of them has no unfinished job.
pub const TENANTS_MAX: usize = 1_024;
/// Idempotency keys of forgotten jobs, below feature level 5. Filled by the janitor; at the bound the oldest is dropped.
pub const KEYS_MAX_BEFORE_5: usize = 100_000;
/// Idempotency keys of forgotten jobs. Filled by the janitor, which drops each a day after its job's end: so many are 11
/// keyed jobs a second all day long. At the bound the tenant that has most loses its oldest, so nobody's repeats draw
/// twice because of somebody else's load. A key takes some 350 bytes of each peer's memory; how many there are is the
/// metric `atelier_idempotency_keys`.
pub const KEYS_MAX: usize = 1_000_000;
/// Weights of tenants in the settings. Filled by operators; at the bound `SetSettings` is refused.
pub const WEIGHTS_MAX: usize = 1_024;
/// Changes of one `SetSettings`; more is refused.
pub const SETTINGS_CHANGES_MAX: usize = 64;
/// Versions of the settings that are remembered; the oldest is dropped.
pub const SETTINGS_HISTORY_MAX: usize = 64;
/// Administrative acts that are remembered; the oldest is dropped.
pub const TRAIL_MAX: usize = 256;
/// Labels of one node; more is refused.
pub const LABELS_MAX: usize = 16;
/// Nodes of the roster. Filled by operators; at the bound `AllocateNode` and `RegisterNode` are refused.
pub const NODES_MAX: usize = 64;
/// Ephemeral workers, which do not count towards [`NODES_MAX`]. Filled by the holders of worker keys;
/// at the limit a new one is refused. The list of members then still fits into a 4 MiB response.
pub const WORKERS_MAX: usize = 2_048;
/// Bytes of an ephemeral worker's host name; longer ones are refused.
pub const HOST_BYTES_MAX: usize = 63;
/// Jobs that one node may hold at a time; more in `RegisterNode` is refused.
pub const SLOTS_MAX: u32 = 64;
/// Bytes of a job's parameters; longer ones are refused.
pub const PARAMETERS_BYTES_MAX: usize = 16 * 1024;
/// Bytes of a tenant's name, of a kind, of an idempotency key and of a traceparent; longer ones are refused.
pub const NAME_BYTES_MAX: usize = 128;
/// Bytes of an address, of a determinism class, of a model name and of a `tracestate`; longer ones are refused.
pub const TEXT_BYTES_MAX: usize = 512;
/// Bytes of the URL of a node's object storage; longer ones are refused. It fits the longest path.
pub const LOCATION_BYTES_MAX: usize = 4_200;
/// Bytes of one error; longer ones are cut at a character boundary.
pub const ERROR_BYTES_MAX: usize = 1024;
/// Failed attempts of one job; a larger `attempts_max` is refused. Bounds the list of errors too.
pub const ATTEMPTS_MAX: u32 = 10;
/// Artifacts of one job; more in `Complete` is refused.
pub const ARTIFACTS_MAX: usize = 16;
/// Files of a workflow's result, beside its manifest; more in `Complete` is refused.
pub const WORKFLOW_FILES_MAX: usize = 64;
/// Pools. Filled by operators and workers; at the limit a new one is refused.
pub const POOLS_MAX: usize = 64;
/// Bytes of a pool's name; longer ones are refused.
pub const POOL_NAME_BYTES_MAX: usize = 64;
/// Warnings of one `Submit`, and of one `Complete`. Gateways and workers summarise the rest.
pub const WARNINGS_MAX: usize = 16;
/// Holders of one artifact; more in `Complete` is refused.
pub const HOLDERS_MAX: usize = 8;
/// Jobs named by one `Forget`; more is refused.
pub const FORGET_JOBS_MAX: usize = 256;
/// Jobs named by one `Release`; more is refused.
pub const RELEASE_JOBS_MAX: usize = 256;
/// Keys named by one `ForgetKeys`; more is refused. So few that they fit into an entry.
pub const FORGET_KEYS_MAX: usize = 128;
/// Pictures that one job may cost; more is refused.
pub const COST_MAX: u32 = 1_000;
/// Highest priority; a higher one is refused.
pub const PRIORITY_MAX: u8 = 9;
/// The priority of a job that names none.
pub const PRIORITY_DEFAULT: u8 = 5;
/// Files of a model version; more are refused. The full model has about 15.
pub const MANIFEST_FILES_MAX: usize = 128;
/// Bytes of a path in a manifest; longer ones are refused.
pub const MANIFEST_PATH_BYTES_MAX: usize = 200;
/// Model versions in the registry. Filled by operators; at the limit a new one is refused.
pub const VERSIONS_MAX: usize = 16;
/// Bytes of a model version's name; longer ones are refused.
pub const VERSION_NAME_BYTES_MAX: usize = 64;
/// LoRAs and ControlNets in the registry. Filled by operators; at the limit a new one is refused.
pub const REGISTERED_LORAS_MAX: usize = 4_096;
/// Unfinished jobs that have failed on a rollout's candidate; at the limit it is rolled back.
pub const CANDIDATE_FAILURES_MAX: usize = 64;
/// The longest canary phase, in seconds: 30 days.
pub const SOAK_S_MAX: u32 = 30 * 24 * 60 * 60;
/// Commands of one log entry; the proposer never makes more.
pub const ENTRY_COMMANDS_MAX: usize = 256;
/// Bytes of one encoded log entry; the proposer never makes a larger one.
pub const ENTRY_BYTES_MAX: usize = 48 * 1024;

const _: () = assert!(PRIORITY_DEFAULT <= PRIORITY_MAX);
const _: () = {
    let served = SERVED_QUEUES_MAX * SERVED_QUEUE_JOBS_MAX + SERVED_ENDED_MAX;
    assert!(JOBS_KEPT_MAX + QUEUE_JOBS_MAX + served + NODES_MAX * SLOTS_MAX as usize <= JOBS_MAX);
};
// A full batch of keys, each with its two texts and their frames, fits into an entry.
const _: () = assert!(FORGET_KEYS_MAX * (2 * NAME_BYTES_MAX + 16) <= ENTRY_BYTES_MAX);
// The largest Submit fits into an entry with room for its names and warnings.
const _: () =
    assert!(PARAMETERS_BYTES_MAX + (8 + 2 * WARNINGS_MAX) * TEXT_BYTES_MAX <= ENTRY_BYTES_MAX);
// The largest result of a workflow fits into an entry, with its warnings.
const _: () = {
    let artifacts = (WORKFLOW_FILES_MAX + 1) * (64 + NAME_BYTES_MAX + 10 * HOLDERS_MAX);
    assert!(artifacts + 2 * WARNINGS_MAX * TEXT_BYTES_MAX + 1_024 <= ENTRY_BYTES_MAX);
};
// The largest manifest fits into an entry, beside the rest of a node's report.
const _: () =
    assert!(MANIFEST_FILES_MAX * (MANIFEST_PATH_BYTES_MAX + 64) + 8_192 <= ENTRY_BYTES_MAX);
