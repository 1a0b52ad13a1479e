//! The operations that clients call, their gRPC service, and the limits around them.
//!
//! ```text
//!   grpc, atelier-http ── RequestContext ──► a service of the Gateway
//!
//!   Comfy ──► Pools ──┐
//!   Served ───────────┼──► Admission ─────────────────────────────┐
//!   Submissions ──────┘                                           ├──► Replica ──► log, leader
//!        └──► Resolver ──► Inputs, Models, Adapters ──────────────┤
//!   Jobs, Results, Archive, Access, Members, Settings and others ─┘
//! ```
//!
//! A transport builds a [`RequestContext`] and calls one of the [`services`] that a [`Gateway`]
//! composes. Methods without a context only read this node's own state or lend its resources.
//!
//! This crate defines what a client may request and how a request is refused. It must not decide what the
//! state or the leader's loops decide. Any node handles any request, and queries the leader if needed.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod adapters;
mod admission;
mod archive;
mod auth;
mod backups;
pub mod comfy;
mod context;
mod convert;
mod diagnostics;
mod erasures;
pub mod error;
mod gateway;
mod grpc;
pub mod image_parameters;
pub mod input_images;
mod inventory;
mod jobs;
pub mod json;
mod legacy;
pub mod limits;
mod members;
pub mod messages;
mod models;
pub mod mute;
mod pools;
mod regions;
mod replica;
mod requests;
mod resolver;
mod results;
mod served;
pub mod services;
mod settings;
mod submissions;
#[cfg(any(test, feature = "testing"))]
#[allow(missing_docs)]
pub mod testing;
pub mod traced;
mod usage;
pub mod webhooks;

pub use adapters::loras::LoraUpload;
pub use archive::kept::KeptJobs;
pub use auth::access::denied;
pub use auth::join::JoinAuth;
pub use auth::tenancy::{tenant_for, visible_job};
pub use auth::worker_keys::ROLE as WORKER_ROLE;
pub use context::{Principal, RequestContext, Trace};
pub use convert::{TENANT_DEFAULT, or_default};
pub use diagnostics::{Examined, SharedConfig};
pub use gateway::{Gateway, GatewayParts};
pub use input_images::edges::EdgesRequest;
pub use jobs::notifier::JobNotifier;
pub use jobs::{
    BETWEEN_JOBS_MS, Claim, DeletedJobs, JobFilter, JobWaiter, KeyOrigin, KeyedJob, Keys, Part,
};
#[doc(hidden)]
pub use legacy::{Lookout, TokenDoor, exposition, health, metered, metrics, png_header};
pub use messages::warning;
pub use replica::leader::Leader;
pub use requests::{JobEvents, Listed, WatchUntil, beside};
pub use resolver::extra_args::loras_from_json;
pub use resolver::interpret::FieldFault;
pub use resolver::request::{GenerateRequest, Interface};
pub use results::VisibleFile;
pub use served::meter::RelayMeter;
pub use served::{RelayOrder, RelayedJob};

use atelier_state::JobId;
use messages::errors;
use std::time::Duration;
use tonic::{Code, Status};

/// How long a read waits for the local view to catch up before it tells what it sees.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// How long a read waits for the leader's opinions before it tells what this peer knows by itself. Shorter than
/// the patience of whoever asks how a cluster without a leader is.
const OPINIONS_MAX: Duration = Duration::from_millis(500);

fn not_found(job: JobId) -> Status {
    errors::job_not_found(job).status(Code::NotFound)
}

#[cfg(test)]
mod tests;
