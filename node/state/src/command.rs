//! What may be asked of the state: the closed list of commands.

use crate::archive::Archive;
use crate::auth::{AuthChange, Caller};
use crate::blame::Cause;
use crate::cluster::ClusterChange;
use crate::erasure::{ErasureStep, Scope};
use crate::features;
use crate::fleet::FleetChange;
use crate::history::HistoryChange;
use crate::job::{ArtifactRef, JobId};
use crate::lease::{FencingToken, RevokeReason};
use crate::limits::PRIORITY_DEFAULT;
use crate::pools::PoolChange;
use crate::regions::RegionsChange;
use crate::registry::RegistryChange;
use crate::reply::LogIndex;
use crate::requests::RequestId;
use crate::roster::NodeId;
use crate::settings::{self, SettingChange};
use crate::space::SpaceClaim;
use crate::trail::Author;
use crate::usage::{Charge, Consumption};
use crate::warning::{self, Warning};
use crate::webhooks::{SetDelivery, Target};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One command of a log entry. `State::apply` answers each with a `Reply`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Command {
    /// Accepts a job.
    Submit(Submit),
    /// Leases a queued job to a node; the log index becomes the fencing token.
    Assign(Assign),
    /// Names the result of a leased job.
    Complete(Complete),
    /// Records a failed attempt; the job is queued again or, after `attempts_max`, failed.
    Fail(Fail),
    /// Takes a lease back without counting an attempt.
    Revoke(Revoke),
    /// Cancels a job that is not terminal.
    Cancel(Cancel),
    /// Drops terminal jobs.
    Forget(Forget),
    /// Reserves a node id, the log index, for a node that will listen at an address.
    AllocateNode(AllocateNode),
    /// Announces a node's process. A new incarnation revokes the leases of the one before.
    RegisterNode(RegisterNode),
    /// Drops a node from the roster and revokes its leases.
    RemoveNode(RemoveNode),
    /// Ends the back-off of jobs. From here on feature level 2.
    Release(Release),
    /// Fails a job whose deadline has passed.
    Expire(Expire),
    /// Drops idempotency keys whose jobs are forgotten.
    ForgetKeys(ForgetKeys),
    /// Changes the settings, all or nothing.
    SetSettings(SetSettings),
    /// Notes what operators say about a node.
    SetNode(SetNode),
    /// Raises the feature level.
    RaiseFeatures(RaiseFeatures),
    /// Notes this index as the last mark.
    Mark,
    /// Notes an administrative act that was done round the log. From here on feature level 3.
    NoteAct(NoteAct),
    /// Changes the model registry. Needs feature level 8.
    ChangeRegistry(Box<ChangeRegistry>),
    /// Changes the regions or a worker's health. Needs feature level 9.
    ChangeRegions(ChangeRegions),
    /// Changes the access policy. Needs feature level 11.
    ChangeAuth(Box<ChangeAuth>),
    /// Keeps a job, stops keeping it, or marks it as archived. Needs feature level 12.
    SetArchive(SetArchive),
    /// Sets the cluster's id, or records a node's storage. From here on feature level 14.
    ChangeCluster(ClusterChange),
    /// A failure that the request, its inputs or the storage caused. It is not charged to a candidate.
    FailExternal(Fail),
    /// Applies another command, unless its caller has lost access. Does not nest.
    OnBehalfOf(Caller, Box<Command>),
    /// Ends a request's lease without counting an attempt, because its worker is overloaded or
    /// unsuitable. Its next attempt runs on another node. Needs feature level 16.
    Decline(JobId, FencingToken),
    /// Admits an ephemeral worker, or records a version's defaults. From here on feature level 17.
    ChangeFleet(FleetChange),
    /// A `Complete`, with what its attempt has consumed. From feature level 18 on also a `Cancel`,
    /// with what the finished images in its cause have consumed.
    Metered(Consumption, Box<Command>),
    /// Counts the output of a request that did not succeed. Needs feature level 18.
    Charge(Charge),
    /// A failed attempt with its cause. It replaces `Fail` and `FailExternal` from feature level 18 on.
    EndAttempt(Fail, Cause),
    /// An attempt whose job lacked so many bytes of memory on its worker. Needs feature level 18.
    TooLarge(Fail, u64),
    /// A `SetArchive` for the job that was accepted at this index, and for no other with its id.
    /// From here on feature level 19.
    SetArchiveOf(SetArchive, LogIndex),
    /// Deletes at most `FORGET_JOBS_MAX` jobs, each with its accepted index. It is refused as a whole
    /// if one is gone or cannot be deleted, so `Done` means that none of them can be in the archive,
    /// except those that an erasure covers.
    Delete(Vec<(JobId, LogIndex)>),
    /// Changes the pools or their workers. Needs feature level 21.
    ChangePools(Box<PoolChange>),
    /// Offers the slot of an image job that is about to end, so that its worker can get the next
    /// job in advance. Needs feature level 22.
    OfferSlot(JobId, FencingToken),
    /// A `Submit` whose job has a webhook. From here on feature level 25.
    WithWebhook(Target, Box<Command>),
    /// Records how far a job's webhook has come.
    SetDelivery(SetDelivery),
    /// Ends a lease without using up an attempt, for a cause that the job can wait out. Needs feature
    /// level 26.
    Defer(Fail, Cause),
    /// Applies another command once, however often it is sent. It is the outermost command, and needs
    /// feature level 27.
    Identified(RequestId, Box<Command>),
    /// Ends a lease whose engine was killed, or whose server restarted. From here on feature level 27.
    LoseLease(Fail),
    /// Adds to the history of leases, or to the cluster's events.
    ChangeHistory(HistoryChange),
    /// Records the size of a leased job's result, before any of it is stored.
    ClaimSpace(JobId, FencingToken, SpaceClaim),
}

/// Its match is exhaustive, so a new command is added here, and the property tests then demand a
/// generator for it.
macro_rules! kinds {
    ($($kind:ident)*) => {
        impl Command {
            /// The names of all variants.
            pub const KINDS: &[&str] = &[$(stringify!($kind)),*];

            /// Returns the name of its variant.
            pub fn kind(&self) -> &'static str {
                match self {
                    $(Command::$kind { .. } => stringify!($kind)),*
                }
            }
        }
    };
}

kinds! {
    Submit Assign Complete Fail Revoke Cancel Forget AllocateNode RegisterNode RemoveNode Release
    Expire ForgetKeys SetSettings SetNode RaiseFeatures Mark NoteAct ChangeRegistry ChangeRegions
    ChangeAuth SetArchive ChangeCluster FailExternal OnBehalfOf Decline ChangeFleet Metered
    Charge EndAttempt TooLarge SetArchiveOf Delete ChangePools OfferSlot WithWebhook SetDelivery
    Defer Identified LoseLease ChangeHistory ClaimSpace
}

/// Accepts a job.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Submit {
    /// Made by the client, so that a repeat is recognised.
    pub job: JobId,
    /// Whose job it is.
    pub tenant: Arc<str>,
    /// Scoped to the tenant.
    pub idempotency_key: Option<Arc<str>>,
    /// 0..=9, 9 is served first.
    pub priority: u8,
    /// For example `text_to_image/v1`; says who understands the parameters.
    pub kind: Arc<str>,
    /// Understood by gateway and engine alone.
    pub parameters: Bytes,
    /// W3C trace context, empty when there is none.
    pub traceparent: String,
    /// What others on the way noted of that trace, as W3C has it; empty when there is nothing.
    pub tracestate: String,
    /// Wall clock of the accepting peer in milliseconds, for display only.
    pub submitted_ms: u64,
    /// Failed attempts after which the job is failed.
    pub attempts_max: u32,
    /// Wall clock in milliseconds at which the leader gives the job up; 0: never.
    pub deadline_ms: u64,
    /// Seconds after which the leader ends an attempt; 0: never.
    pub max_runtime_s: u32,
    /// What the job weighs in the fair share, in pictures; at least 1.
    pub cost: u32,
    /// The failed job that this one repeats.
    pub retry_of: Option<JobId>,
    /// The label of the only model version that may run it.
    pub model: Option<Arc<str>>,
    /// What the client or the gateway did not apply as sent. Not compared with a repeat's.
    pub warnings: Vec<Warning>,
    /// Whether the client asked to archive the results, from feature level 14 on also by a later
    /// `SetArchive`. From level 19 on, it is also set in a kept job that is released after its
    /// success, whose results may be archived nevertheless. Not compared with a repeat's.
    pub keep: bool,
    /// The served model or the pool that it is for; `None` for a job of the built-in engine.
    pub queue: Option<Arc<str>>,
}

/// Leases a queued job to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assign {
    /// The queued job.
    pub job: JobId,
    /// The worker.
    pub node: NodeId,
    /// The worker's process as the scheduler knew it.
    pub incarnation: u64,
}

/// Names the result of a leased job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Complete {
    /// The leased job.
    pub job: JobId,
    /// The lease's token.
    pub token: FencingToken,
    /// The images, in order of their index; none for a request to a served model.
    pub artifacts: Vec<ArtifactRef>,
    /// What the engine did not apply as sent.
    pub warnings: Vec<Warning>,
    /// Wall clock in milliseconds, for display only.
    pub finished_ms: u64,
}

/// Records a failed attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fail {
    /// The leased job.
    pub job: JobId,
    /// The lease's token.
    pub token: FencingToken,
    /// What went wrong; cut to `ERROR_BYTES_MAX`.
    pub error: String,
    /// Another attempt would fail in the same way.
    pub permanent: bool,
    /// Wall clock in milliseconds, for display only.
    pub finished_ms: u64,
}

/// Takes a lease back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revoke {
    /// The leased job.
    pub job: JobId,
    /// The lease's token.
    pub token: FencingToken,
    /// Why.
    pub reason: RevokeReason,
}

/// Cancels a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cancel {
    /// The job.
    pub job: JobId,
    /// A [`CancelCause`](crate::CancelCause) in its stored form; cut to `ERROR_BYTES_MAX`.
    pub reason: String,
    /// Wall clock in milliseconds, for display only.
    pub finished_ms: u64,
}

/// Drops terminal jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forget {
    /// At most `FORGET_JOBS_MAX`; those that [`State::can_purge`] excludes are left alone.
    pub jobs: Vec<JobId>,
}

/// Reserves a node id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllocateNode {
    /// Where its gRPC will listen, `http://host:port`.
    pub address: String,
}

/// Announces a node's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterNode {
    /// The node.
    pub node: NodeId,
    /// Where its gRPC listens, `http://host:port`.
    pub address: String,
    /// Rises with each start of the process.
    pub incarnation: u64,
    /// Jobs it may draw at a time; 0 while no engine is ready.
    pub slots: u32,
    /// Determinism class of its engine.
    pub class: String,
    /// Name and digest of its model.
    pub model: String,
    /// It votes, and never has an engine.
    pub witness: bool,
    /// The model of its upstream, or its pool. Needs feature level 13.
    pub serves: Option<Arc<str>>,
}

/// Drops a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoveNode {
    /// The node.
    pub node: NodeId,
    /// Who asked; the default where nobody is known.
    pub author: Author,
}

/// Ends the back-off of jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// At most `RELEASE_JOBS_MAX`; those that do not wait for a retry are left alone.
    pub jobs: Vec<JobId>,
}

/// Fails a job whose deadline has passed, whatever it is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expire {
    /// The job; it must have a deadline.
    pub job: JobId,
    /// Wall clock in milliseconds, not before the deadline.
    pub finished_ms: u64,
}

/// An idempotency key in its tenant's scope.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantKey {
    /// Whose key it is.
    pub tenant: Arc<str>,
    /// The key.
    pub key: Arc<str>,
}

/// Drops idempotency keys whose jobs are forgotten.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForgetKeys {
    /// At most `FORGET_KEYS_MAX`; those of jobs that are remembered are left alone.
    pub keys: Vec<TenantKey>,
}

/// Changes the settings, all or nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetSettings {
    /// The version that the changes were made for; another one is refused.
    pub expected_version: u64,
    /// At least one and at most `SETTINGS_CHANGES_MAX`, no key twice.
    pub changes: Vec<SettingChange>,
    /// Who asked.
    pub author: Author,
}

/// What operators say about a node. What is not named stays as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetNode {
    /// The node.
    pub node: NodeId,
    /// Whether it gets no new jobs.
    pub draining: Option<bool>,
    /// Labels to be set. `region` and `zone` have a meaning.
    pub labels_set: BTreeMap<String, String>,
    /// Labels to be taken away, before others are set.
    pub labels_removed: Vec<String>,
    /// Who asked.
    pub author: Author,
}

/// Raises the feature level: from here on, commands of that level may be proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaiseFeatures {
    /// At most `FEATURES`; one that is not above the present level changes nothing.
    pub level: u32,
}

/// Notes an administrative act: one of the membership or of the lead, which Raft itself carries out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoteAct {
    /// What was done, in one line.
    pub act: String,
    /// Who asked.
    pub author: Author,
}

/// Changes the model registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeRegistry {
    /// The change.
    pub change: RegistryChange,
    /// Who asked; a node's own changes set only the time.
    pub author: Author,
}

/// Changes the regions or a worker's health.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeRegions {
    /// The change.
    pub change: RegionsChange,
    /// Who asked; a node's own changes set only the time.
    pub author: Author,
}

/// Changes the access policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeAuth {
    /// What changes.
    pub change: AuthChange,
    /// Who asked for it.
    pub author: Author,
}

/// Sets a job's archive state. A job that is archived stays so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetArchive {
    /// The job.
    pub job: JobId,
    /// Its new state.
    pub archive: Archive,
}

impl Command {
    /// Creates a change of the regions that a node makes by itself, at a wall clock time.
    pub fn regions(change: RegionsChange, at_ms: u64) -> Command {
        let author = Author { at_ms, ..Author::default() };
        Command::ChangeRegions(ChangeRegions { change, author })
    }

    /// Creates a change of the registry that a node makes by itself, at a wall clock time.
    pub fn registry(change: RegistryChange, at_ms: u64) -> Command {
        let author = Author { at_ms, ..Author::default() };
        Command::ChangeRegistry(Box::new(ChangeRegistry { change, author }))
    }

    /// Creates a step of an erasure.
    pub fn erase(scope: &Scope, step: ErasureStep) -> Command {
        Command::ChangeCluster(ClusterChange::Erase(scope.clone(), Box::new(step)))
    }

    /// Creates a change of the pools.
    pub fn pools(change: PoolChange) -> Command {
        Command::ChangePools(Box::new(change))
    }

    /// Returns the record of a node that registers, in a pool or not.
    pub fn registration(&self) -> Option<&RegisterNode> {
        match self.action() {
            Command::RegisterNode(register) => Some(register),
            Command::ChangePools(change) => match &**change {
                PoolChange::Register(register, _) => Some(register),
                _ => None,
            },
            _ => None,
        }
    }

    /// Returns the jobs that a `Forget` or a `Delete` names; `None` for any other command.
    pub fn removed_jobs(&self) -> Option<Vec<JobId>> {
        match self.action() {
            Command::Forget(forget) => Some(forget.jobs.clone()),
            Command::Delete(jobs) => Some(jobs.iter().map(|(job, _)| *job).collect()),
            _ => None,
        }
    }

    /// Returns the command without its id, its caller, its consumption or its webhook.
    pub fn action(&self) -> &Command {
        match self {
            Command::Identified(_, command)
            | Command::OnBehalfOf(_, command)
            | Command::Metered(_, command)
            | Command::WithWebhook(_, command) => command.action(),
            command => command,
        }
    }

    /// Returns the feature level that a cluster must have for this command to be proposed: what
    /// every peer must understand. `RaiseFeatures` goes before the level, and counts as 2.
    pub fn features(&self) -> u32 {
        let level = |is_first| if is_first { features::FIRST } else { features::SETTINGS };
        match self {
            Command::Identified(_, command) => command.features().max(features::RECORDED_FACTS),
            Command::LoseLease(_) | Command::ChangeHistory(_) | Command::ClaimSpace(..) => {
                features::RECORDED_FACTS
            }
            Command::Metered(consumed, _) if consumed.packed_files > 0 => features::RECORDED_FACTS,
            Command::ChangeCluster(change) => change.features(),
            Command::OnBehalfOf(Caller::Worker(_), command) => {
                command.features().max(features::WORKER_CLIENTS)
            }
            Command::Defer(..) => features::RESILIENCE,
            Command::WithWebhook(..) | Command::SetDelivery(_) => features::WEBHOOKS,
            Command::OfferSlot(..) => features::SLOT_OFFERS,
            Command::ChangePools(change) => change.features(),
            Command::Submit(submit) if submit.pool().is_some() => features::POOLS,
            Command::ChangeFleet(FleetChange::CreateKey(key, _)) if key.pool.is_some() => {
                features::POOLS
            }
            Command::ChangeFleet(
                FleetChange::Enroll(_) | FleetChange::CreateKey(..) | FleetChange::RevokeKey(..),
            ) => features::WORKER_CLIENTS,
            Command::SetArchiveOf(..) | Command::Delete(_) => features::KEPT_BY_INDEX,
            Command::Charge(_) => features::CAUSES,
            Command::Metered(_, it) if matches!(**it, Command::Cancel(_)) => features::CAUSES,
            Command::EndAttempt(..)
            | Command::TooLarge(..)
            | Command::ChangeFleet(FleetChange::ReportMemory(..)) => features::CAUSES,
            Command::ChangeFleet(_) | Command::Metered(..) => features::FLEET,
            Command::Decline(..) => features::SERVED_ROUTING,
            Command::FailExternal(_) => features::CLUSTER_ID,
            Command::OnBehalfOf(_, command) => command.features().max(features::CLUSTER_ID),
            Command::Submit(Submit { queue: Some(_), .. })
            | Command::RegisterNode(RegisterNode { serves: Some(_), .. }) => {
                features::SERVED_MODELS
            }
            Command::Submit(submit) if submit.keep => features::ARCHIVE,
            Command::SetArchive(_) => features::ARCHIVE,
            Command::Submit(submit) if !submit.warnings.is_empty() => features::WARNINGS,
            Command::Complete(complete) if !complete.warnings.is_empty() => features::WARNINGS,
            Command::Submit(submit) if submit.model.is_some() => features::MODEL_REGISTRY,
            Command::ChangeRegistry(command) => command.change.features(),
            Command::ChangeAuth(_) => features::API_KEYS,
            Command::ChangeRegions(_) => features::REGIONS,
            Command::SetSettings(set) => {
                let levels = set.changes.iter().map(|change| settings::level_of(&change.key));
                levels.max().unwrap_or(features::SETTINGS)
            }
            Command::Submit(submit) if !submit.tracestate.is_empty() => features::TRACESTATE,
            Command::Submit(submit) => level(submit.is_of_first_level()),
            Command::RegisterNode(register) => level(!register.witness),
            Command::RemoveNode(remove) => level(remove.author == Author::default()),
            Command::Assign(_)
            | Command::Complete(_)
            | Command::Fail(_)
            | Command::Revoke(_)
            | Command::Cancel(_)
            | Command::Forget(_)
            | Command::AllocateNode(_) => features::FIRST,
            Command::Release(_)
            | Command::Expire(_)
            | Command::ForgetKeys(_)
            | Command::SetNode(_)
            | Command::RaiseFeatures(_)
            | Command::Mark => features::SETTINGS,
            Command::NoteAct(_) => features::AUDITED_ACTIONS,
        }
    }
}

impl Submit {
    /// Creates a job of cost 1 with the default priority and three attempts, and with no tenant,
    /// key, trace or time limit. Set other fields with `Submit { field, ..Submit::new(..) }`.
    pub fn new(job: JobId, kind: impl Into<Arc<str>>, parameters: Bytes) -> Submit {
        Submit {
            job,
            tenant: Arc::default(),
            idempotency_key: None,
            priority: PRIORITY_DEFAULT,
            kind: kind.into(),
            parameters,
            traceparent: String::new(),
            tracestate: String::new(),
            submitted_ms: 0,
            attempts_max: 3,
            deadline_ms: 0,
            max_runtime_s: 0,
            cost: 1,
            retry_of: None,
            model: None,
            warnings: Vec::new(),
            keep: false,
            queue: None,
        }
    }

    /// Bytes of all its texts.
    pub fn text_bytes(&self) -> usize {
        let key = self.idempotency_key.as_ref().map_or(0, |key| key.len());
        let trace = self.traceparent.len() + self.tracestate.len();
        let model: usize = self.model.iter().chain(&self.queue).map(|name| name.len()).sum();
        let warnings = warning::encoded_bytes(&self.warnings);
        self.tenant.len() + key + model + self.kind.len() + trace + self.parameters.len() + warnings
    }

    fn is_of_first_level(&self) -> bool {
        let has_times = self.deadline_ms > 0 || self.max_runtime_s > 0;
        !has_times && self.cost == 1 && self.retry_of.is_none()
    }
}

impl TenantKey {
    /// Returns the key of a submit that has one.
    pub fn of(submit: &Submit) -> Option<TenantKey> {
        let key = submit.idempotency_key.as_ref()?;
        Some(TenantKey { tenant: Arc::clone(&submit.tenant), key: Arc::clone(key) })
    }
}
