//! The replicated state machine: pure, deterministic, total.
//!
//! ```text
//!   log entry ──► Command ──► apply ──► Reply        apply, the only writer; it asks
//!                               │                    validate before anything else
//!                               ▼
//!   ┌────────────────────────── State ───────────────────────────┐
//!   │ jobs  JobId ─► Job      nodes  NodeId ─► Node    the truth │
//!   │ fair · keys · settings · trail · features · registry   too │
//!   │ queue · leases · ended · artifacts · deadlines   follow    │
//!   └────────┬─────────────┬─────────────┬───────────────┬───────┘
//!            ▼             ▼             ▼               ▼
//!          view        placement       audit         snapshot
//!         a clone      suggests       proves        and digest
//!
//!   Submit ──► Queued ──Assign──► Leased ──Complete──► Succeeded
//!                ▲                  │ ├──Fail────────► Failed
//!                └──────────────────┘ └──Cancel──────► Cancelled  (from Queued too)
//!          Fail · Revoke · RegisterNode · RemoveNode        only Forget drops these three
//!          after Fail, Defer: in back-off until Release     Expire fails what has not ended
//! ```
//!
//! It owns what every peer agrees upon: jobs, leases, nodes, settings. It must not know time, networks,
//! disks, threads or what a job's parameters mean. Same commands in the same order give the same
//! `State::digest` on every machine.

#![forbid(unsafe_code)]
#![deny(clippy::float_arithmetic)]

mod ageing;
pub mod apply;
pub mod archive;
pub mod audit;
pub mod auth;
pub mod blame;
pub mod cancel;
pub mod capacity;
pub mod cluster;
pub mod command;
pub mod digest;
pub mod ending;
pub mod erasure;
pub mod events;
mod fair;
pub mod features;
pub mod file_names;
pub mod fleet;
pub mod history;
pub mod job;
pub mod keys;
pub mod lease;
mod legacy;
pub mod limits;
pub mod lists;
pub mod mutants;
mod offers;
pub mod part;
pub mod placement;
pub mod pools;
pub mod purge;
mod queue;
pub mod queues;
pub mod regions;
pub mod registry;
pub mod reply;
pub mod requests;
pub mod results;
pub mod roster;
pub mod routing;
pub mod setbacks;
pub mod settings;
pub mod snapshot;
pub mod space;
mod speeds;
pub mod stars;
pub mod state;
pub mod trail;
pub mod usage;
pub mod validate;
pub mod warning;
pub mod webhooks;

pub use archive::Archive;
pub use audit::{Invariant, Violation};
pub use cancel::{CancelCause, PartialResult};
pub use command::{
    AllocateNode, Assign, Cancel, ChangeAuth, ChangeRegions, ChangeRegistry, Command, Complete,
    Expire, Fail, Forget, ForgetKeys, NoteAct, RaiseFeatures, RegisterNode, Release, RemoveNode,
    Revoke, SetArchive, SetNode, SetSettings, Submit, TenantKey,
};
pub use job::{ArtifactRef, Attempt, Digest, DigestError, Job, JobId, JobIdError, Phase};
pub use keys::KeyRecord;
pub use lease::{FencingToken, Lease, RevokeReason};
pub use placement::{place, place_at_once};
pub use queues::{QueueCounts, QueueRecord};
pub use reply::{LogIndex, Refusal, Reply};
pub use roster::{Node, NodeId};
pub use settings::{Setting, SettingChange, SettingValue, Settings, SettingsRecord};
pub use snapshot::{Snapshot, SnapshotError};
pub use state::{PriorityStats, State, TenantStats};
pub use trail::{Author, TrailRecord};
pub use warning::Warning;
