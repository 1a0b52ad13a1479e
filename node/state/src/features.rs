//! The feature levels, each named for what it introduced.
//!
//! The leader raises the cluster's level once every member supports it. A node uses a feature only
//! from its level on, so that older nodes never meet what they do not understand.

/// The level of a cluster that was never raised.
pub const FIRST: u32 = 1;
/// Settings, retry backoff, deadlines, job costs, witnesses and the audit log.
pub const SETTINGS: u32 = 2;
/// Audit records for actions that have no command of their own, such as membership changes.
pub const AUDITED_ACTIONS: u32 = 3;
/// Jobs with an input image or guidance.
pub const INPUT_IMAGES: u32 = 4;
/// Jobs with LoRAs.
pub const LORAS: u32 = 5;
/// Jobs with a `tracestate`.
pub const TRACESTATE: u32 = 5;
/// More idempotency keys, with per-tenant eviction.
pub const TENANT_KEY_EVICTION: u32 = 5;
/// Each job records the model that generates it.
pub const JOB_MODEL: u32 = 6;
/// Cancellations store a code instead of a sentence.
pub const CANCEL_CODES: u32 = 7;
/// Model versions, rollouts, and jobs that carry their LoRAs' digests.
pub const MODEL_REGISTRY: u32 = 8;
/// The active region, worker health and drills.
pub const REGIONS: u32 = 9;
/// Jobs with warnings.
pub const WARNINGS: u32 = 10;
/// API keys and restricted anonymous access.
pub const API_KEYS: u32 = 11;
/// Kept results, which are archived in object storage.
pub const ARCHIVE: u32 = 12;
/// A queue for each served model, and nodes with an upstream.
pub const SERVED_MODELS: u32 = 13;
/// The cluster's id, writes that name their caller, and rollouts that pause and time out.
pub const CLUSTER_ID: u32 = 14;
/// Samplers, ControlNets, upscaling and the setting `jobs.torch_noise`.
pub const JOB_OPTIONS: u32 = 15;
/// Declined requests, and the reference model of each served name.
pub const SERVED_ROUTING: u32 = 16;
/// Ephemeral workers, stored model defaults, usage, and the limits of API keys.
pub const FLEET: u32 = 17;
/// Attempts that end with a cause, metered cancellations, and the upload limit of tenants.
pub const CAUSES: u32 = 18;
/// Kept results that are named by their cluster and their accepted index.
pub const KEPT_BY_INDEX: u32 = 19;
/// Ephemeral workers that are clients instead of learners, and their keys.
pub const WORKER_CLIENTS: u32 = 20;
/// Pools of image servers, and settings that are lists.
pub const POOLS: u32 = 21;
/// Workers that offer a slot shortly before its job ends.
pub const SLOT_OFFERS: u32 = 22;
/// Images of any size, soft masks, outpainting, and more kinds of LoRA and ControlNet files.
pub const FRAMING: u32 = 23;
/// Stars, which protect a job's images from expiry.
pub const STARS: u32 = 24;
/// Webhooks, and labels in generated images.
pub const WEBHOOKS: u32 = 25;
/// Ageing by priority, deferred jobs, awaited workers, reports of disk space and the names of uploads.
pub const RESILIENCE: u32 = 26;
/// The origin of each model version's variant, commands with a request id, a limit of deferrals, the
/// history of leases, the cluster's events, the markers of storages and reserved space.
pub const RECORDED_FACTS: u32 = 27;
/// The highest level that this version supports; `RaiseFeatures` beyond it stops a node.
pub const LATEST: u32 = RECORDED_FACTS;
