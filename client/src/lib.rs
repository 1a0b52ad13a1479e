//! The client library for an Atelier cluster: submit a job to any node and fetch its images.
//!
//! ```text
//!   caller ──► Client ──► run ───────┬─► submit ─┐
//!                │                   ├─► watch ──┤      pool                    any node
//!                │                   └─► fetch ──┤   ┌───────────┐
//!                └── job_info cancel members … ──┴──►│ endpoint  │── client.v1 ──► node 1
//!                                          ▲         │ endpoint  │── client.v1 ──► node 2
//!                                        budget      │ endpoint  │── client.v1 ──► node 3
//!                            (when to try again)     └───────────┘
//! ```
//!
//! - The id of a job is made here, before the first attempt, so a retried submit is the same job.
//! - `pool` knows addresses and holds one lazy channel to each; `balancer` picks the node to try
//!   first and `breaker` the nodes to avoid; `budget` decides whether and when a request is
//!   retried. None of the three does IO or reads a clock; `client` moves bytes between them.
//! - `watch` survives the loss of its node, and never goes backwards.
//! - Bytes are returned only after their BLAKE3 digest and length are verified.
//! - Generated types are never public: `convert` translates them, and [`JobRequest`] and
//!   [`JobInfo`] wrap them.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use atelier_client::{Client, JobRequest, Options};
//!
//! let client = Client::connect(["127.0.0.1:7861", "127.0.0.1:7871"], Options::default())?;
//! let request = JobRequest::new("a cat on a blue background").steps(8);
//! let (job, images) = client.run(&request, |job, _| eprintln!("{}", job.phase())).await?;
//! std::fs::write(format!("{}.png", job.id()), &images[0].bytes)?;
//! # Ok(()) }
//! ```

#![forbid(unsafe_code)]
#![deny(missing_docs)]

mod api_key;
mod archive;
mod artifact;
mod auth;
mod backups;
mod balancer;
mod batch_retry;
mod batcher;
mod breaker;
mod budget;
mod client;
mod controlnets;
mod convert;
mod erasures;
mod error;
mod fleet;
mod generate;
mod hand_over;
mod history;
mod imports;
mod inventory;
mod job_info;
mod jobs;
mod leader_check;
mod legacy;
mod list_settings;
// For `atelier bench` and the benchmarks of this workspace. It is no part of the library's API.
#[doc(hidden)]
pub mod load;
mod members;
mod models;
pub mod mutants;
mod mute;
mod operations;
mod options;
mod pool;
mod pools;
mod queue;
mod regions;
mod request;
mod retry;
mod served;
mod service;
mod settings;
mod survey;
mod transfer;
mod types;
mod upload;
mod uploaded_image;
mod wait;
mod watch;
mod webhooks;
#[cfg(feature = "cli")]
mod wire_call;
mod workers;
mod workflow;

pub use api_key::{ApiKey, ParseApiKeyError};
pub use archive::{ARCHIVE_LEVEL, ArchiveState, JobDetails};
pub use atelier_proto::line::{Line, LineError};
pub use auth::API_KEYS_LEVEL;
pub use backups::{BackupDestination, StoredBackup};
pub use client::Client;
pub use controlnets::{ControlNetEntry, JOB_OPTIONS_LEVEL, check_controlnet_name};
pub use erasures::{ErasureProgress, ErasureScope};
pub use error::{ArtifactError, ConnectError, Denial, Error, GenerateError, Tried};
pub use fleet::{FLEET_LEVEL, Scaling, Usage, UsageQuery, UsageRow, WaitingReason};
pub use generate::Image;
pub use hand_over::{HandOverProgress, MemberRemoval};
pub use history::{ClusterEvent, LeaseRecord};
pub use imports::ImportedParameters;
pub use inventory::{CopyCondition, Inventory, InventoryItem, InventoryScope};
pub use job_info::{JobInfo, JobInfoPage};
pub use jobs::{DELETE_JOBS_MAX, DeletedJobs, JobQuery, KEPT_PAGE_JOBS_MAX, KeptPage, KeptQuery};
#[doc(hidden)]
pub use legacy::{Generated, JobPage, Submission};
pub use list_settings::ListSetting;
pub use models::{MODEL_REGISTRY_LEVEL, check_lora_name, check_version_name};
pub use mute::MutePlan;
pub use options::{Entropy, Options, Tls};
pub use pools::{POOLS_LEVEL, PoolInfo};
pub use queue::BATCH_JOBS_MAX;
pub use regions::REGIONS_LEVEL;
pub use request::JobRequest;
pub use retry::{OnRepeat, Repeat};
pub use served::ServedQueue;
pub use survey::{Answer, Survey};
pub use types::{
    Accepted, Artifact, Author, Backup, BatchOutcome, BatchRefusal, Event, Examination,
    FailedAttempt, Finding, FindingLevel, Guidance, Job, JobId, Lora, MarkDigest, Member,
    MemberChange, MemberUpdate, NodeId, ParseJobIdError, Phase, Preview, PriorityStats, Progress,
    Purged, QueueStats, RefusalKind, Replacement, Role, Setting, SettingChange, SettingValue,
    Settings, SettingsVersion, Snapshot, Source, Stage, Status, TenantStats, TextToImage,
    TrailRecord, Warning,
};
pub use types::{
    AnonymousAccess, AnonymousCaller, AnonymousChange, KeyInfo, KeyList, KeyRole, NewKey, WhoAmI,
};
pub use types::{Drill, Region, RegionSwitch, RegionsStatus, SwitchCause, Worker};
pub use types::{
    LoraEntry, ModelVersion, Models, NodeModel, Probe, ProbeImage, Rollback, RollbackCause,
    Rollout, RolloutPhase, RolloutRequest, StorageFault, StorageFaultKind, VersionFile,
};
pub use upload::{UploadError, UploadProgress, UploadStage};
pub use uploaded_image::UploadedImage;
pub use watch::Watch;
pub use webhooks::{WEBHOOKS_LEVEL, WebhookInfo, WebhookSecret, WebhookState};
pub use workers::{EphemeralWorker, NewWorkerToken, WORKER_TOKENS_LEVEL, WorkerToken};
pub use workflow::{
    FileReader, WorkflowFile, WorkflowInfo, WorkflowOutputs, WorkflowRequest, WorkflowText,
};
