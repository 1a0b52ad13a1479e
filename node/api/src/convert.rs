//! Converts between the client protocol and the state's types.
//!
//! Owns the validation of everything a client may send, and the shapes of everything it gets. It
//! must not decide anything that needs a clock, a leader or a socket.

pub(crate) mod history;
mod list;
mod pools;
mod queue;
mod served;
mod settings;
mod webhooks;

pub(super) use list::list_jobs;
pub(super) use pools::{pool, pools};
pub(super) use queue::{
    batch_accepted, batch_refused, check_batch, purge, queue_stats, retried, retry,
};
pub(super) use settings::{WantedSettings, labels, settings, settings_history, trail};
pub(super) use webhooks::with_webhook;

use crate::members::Roster;
use crate::messages::{Message, describe_fault, first_faults, invalid_request};
use crate::{RequestContext, Trace};
use atelier_engine::pool::images_of;
use atelier_engine::port::Vitals;
use atelier_engine::text_to_image::JobSpec;
use atelier_ports::RaftStatus;
use atelier_ports::traces::{Context, STATE_BYTES_MAX};
use atelier_proto::client::v1 as wire;
use atelier_proto::metadata::EPHEMERAL_LABEL;
use atelier_proto::peer::v1::WorkerStatus;
use atelier_state::limits::{NAME_BYTES_MAX, PRIORITY_DEFAULT, PRIORITY_MAX, TEXT_BYTES_MAX};
use atelier_state::pools::Protocol;
use atelier_state::webhooks::Target;
use atelier_state::{
    Archive, ArtifactRef, Attempt, CancelCause, Digest, Job, JobId, NodeId, Phase, State, Submit,
    Warning, warning,
};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The tenant of a job that names none.
pub const TENANT_DEFAULT: &str = "default";
/// Jobs that one `ListJobs` answers at most; a larger limit is refused.
pub(crate) const LIST_JOBS_MAX: usize = 1_000;
/// Jobs that `ListJobs` answers where no limit is named.
const LIST_JOBS_DEFAULT: usize = 100;

const _: () = assert!(STATE_BYTES_MAX <= TEXT_BYTES_MAX);

/// A request that cannot be served as it is: its first faults, each with expected, got and what to do.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Invalid(pub(crate) Vec<Message>);

impl Invalid {
    /// Wraps faults that have no code of their own.
    pub(crate) fn of(faults: Vec<String>) -> Invalid {
        Invalid(first_faults(faults.into_iter().map(invalid_request)))
    }

    fn texts(&self) -> Vec<String> {
        self.0.iter().map(Message::to_string).collect()
    }
}

/// What a gateway adds to a submission.
pub(crate) struct Stamp {
    /// The id of a job whose client made none.
    pub(crate) job: JobId,
    /// Wall clock in milliseconds.
    pub(crate) now_ms: u64,
    /// From the settings.
    pub(crate) attempts_max: u32,
    /// The deadline of a job that names none, from now; 0: none.
    pub(crate) deadline_s: u64,
    /// The longest attempt of a job that names none; 0: no bound.
    pub(crate) max_runtime_s: u32,
    /// Jobs weigh what they draw; not so in a cluster that is of the first feature level.
    pub(crate) has_costs: bool,
    /// Jobs have a `tracestate`; not so before feature level 5.
    pub(crate) has_tracestates: bool,
    /// Jobs have warnings; not so before feature level 10.
    pub(crate) has_warnings: bool,
}

/// A valid submission. It lacks only the [`Stamp`], which is made just before it is proposed.
#[derive(Clone)]
pub(crate) struct NewJob {
    id: Option<JobId>,
    deadline_s: u32,
    pub(crate) webhook: Option<Target>,
    /// The rest of the command, as far as the request decides it.
    submit: Submit,
}

/// Checks a submission whose parameters and model version are resolved.
///
/// # Errors
/// [`Invalid`] with every fault.
pub(crate) fn new_job(
    mut request: wire::SubmitRequest,
    context: &RequestContext,
) -> Result<NewJob, Invalid> {
    let image = request.parameters.take();
    let image = image.map(|wire::submit_request::Parameters::TextToImage(it)| it);
    let (job, mut faults) = job_options(request, context);
    if image.is_none() {
        faults.push("parameters: expected text_to_image, got nothing; set a prompt".into());
    }
    match JobSpec::new(image.unwrap_or_default()) {
        Ok(spec) if faults.is_empty() => Ok(job.with(spec.kind(), spec.encode(), spec.images)),
        checked => {
            let of_image = checked.err().into_iter().flatten().map(|it| describe_fault(&it));
            let faults = Vec::from_iter(faults.into_iter().map(invalid_request).chain(of_image));
            Err(Invalid(first_faults(faults.into_iter())))
        }
    }
}

/// Checks the submission of a workflow with these parameters. Its pool is chosen later.
///
/// # Errors
/// [`Invalid`] with every fault.
pub(crate) fn new_workflow(
    request: wire::SubmitRequest,
    parameters: Bytes,
    context: &RequestContext,
) -> Result<NewJob, Invalid> {
    let request = wire::SubmitRequest { model_version: String::new(), ..request };
    match job_options(request, context) {
        (job, faults) if faults.is_empty() => Ok(job.with(Protocol::ComfyUi.kind(), parameters, 1)),
        (_, faults) => Err(Invalid::of(faults)),
    }
}

/// Reads what every kind of job has, and lists its faults.
fn job_options(request: wire::SubmitRequest, context: &RequestContext) -> (NewJob, Vec<String>) {
    let mut faults = Vec::new();
    let id = match request.job_id.as_str() {
        "" => None,
        text => job_id(text).map_err(|invalid| faults.extend(invalid.texts())).ok(),
    };
    let key = or_default(request.idempotency_key, context.idempotency_key.clone());
    let (traceparent, tracestate) =
        place_in_trace(request.traceparent, request.tracestate, &context.trace);
    let tenant = or_default(request.tenant, context.tenant.clone().unwrap_or_default());
    check_name("tenant", &tenant, &mut faults);
    check_name("idempotency_key", &key, &mut faults);
    check_name("traceparent", &traceparent, &mut faults);
    let priority = match request.priority {
        0 => PRIORITY_DEFAULT,
        asked if asked <= u32::from(PRIORITY_MAX) + 1 => (asked - 1) as u8,
        asked => {
            let expected = "0 for the default, or 1 + the priority, so 1 to 10";
            faults.push(format!("priority {asked}: expected {expected}"));
            PRIORITY_DEFAULT
        }
    };
    let submit = Submit {
        tenant: or_default(tenant, TENANT_DEFAULT.to_owned()).into(),
        idempotency_key: (!key.is_empty()).then(|| key.into()),
        priority,
        traceparent,
        tracestate,
        max_runtime_s: request.max_runtime_s,
        model: (!request.model_version.is_empty()).then(|| request.model_version.into()),
        warnings: stored_warnings(request.warnings),
        keep: request.keep,
        ..Submit::new(JobId(0), "", Bytes::new())
    };
    let webhook = Some(&request.webhook).filter(|url| !url.is_empty()).and_then(|url| {
        let url = webhooks::normalize_url("webhook", url).map_err(|it| faults.push(it)).ok()?;
        Some(Target::new(url, context.principal.identity.key().map(|key| key.id)))
    });
    (NewJob { id, deadline_s: request.deadline_s, webhook, submit }, faults)
}

impl NewJob {
    fn with(self, kind: &str, parameters: Bytes, cost: u32) -> NewJob {
        NewJob { submit: Submit { kind: kind.into(), parameters, cost, ..self.submit }, ..self }
    }

    /// Makes it the job of an `openai-images` pool, with these parameters.
    pub(crate) fn in_image_pool(self, pool: &str, parameters: Bytes) -> NewJob {
        let (kind, queue) = (Protocol::OpenAiImages.kind().into(), Some(pool.into()));
        NewJob { submit: Submit { kind, parameters, queue, ..self.submit }, ..self }
    }

    /// Makes the command that accepts it, without its webhook.
    pub(crate) fn stamped(self, stamp: Stamp) -> Submit {
        let NewJob { id, deadline_s, submit, .. } = self;
        let deadline_s = or_default(u64::from(deadline_s), stamp.deadline_s);
        Submit {
            job: id.unwrap_or(stamp.job),
            tracestate: if stamp.has_tracestates { submit.tracestate } else { String::new() },
            submitted_ms: stamp.now_ms,
            attempts_max: stamp.attempts_max,
            deadline_ms: if deadline_s > 0 { stamp.now_ms + 1_000 * deadline_s } else { 0 },
            max_runtime_s: or_default(submit.max_runtime_s, stamp.max_runtime_s),
            cost: if stamp.has_costs { submit.cost } else { 1 },
            warnings: if stamp.has_warnings { submit.warnings } else { Vec::new() },
            ..submit
        }
    }
}

fn stored_warnings(warnings: Vec<wire::Warning>) -> Vec<Warning> {
    let decode = |wire::Warning { code, field, message }| Warning { code, field, message };
    warning::bounded(warnings.into_iter().map(decode))
}

fn warning_to_wire(warning: &Warning) -> wire::Warning {
    let Warning { code, field, message } = warning.clone();
    wire::Warning { code, field, message }
}

/// The job's place in its trace: the call that brought it, where that is of the same trace; a call may bring jobs of
/// several.
fn place_in_trace(own: String, mut state: String, call: &Trace) -> (String, String) {
    let of_call = call.parent.clone();
    let trace = |text: &str| Context::read(text, "").map(|context| context.trace);
    let is_of_call = own.is_empty() || (trace(&own).is_some() && trace(&own) == trace(&of_call));
    if is_of_call && state.is_empty() {
        state.clone_from(&call.state);
    }
    let place = if is_of_call { of_call } else { own };
    let state = Context::read(&place, &state).map_or_else(String::new, |context| context.state);
    (place, state)
}

/// Reads a job id.
///
/// # Errors
/// [`Invalid`] unless it is a ULID other than zero.
pub(crate) fn job_id(text: &str) -> Result<JobId, Invalid> {
    let hint = "expected 26 characters of Crockford base32, or nothing for a new one";
    match text.parse::<JobId>() {
        Ok(JobId(0)) => Err(Invalid::of(vec![format!("job_id must not be zero; {hint}")])),
        Ok(job) => Ok(job),
        Err(error) => Err(Invalid::of(vec![format!("{error}; {hint}")])),
    }
}

/// Reads the digest of an artifact.
///
/// # Errors
/// [`Invalid`] unless it is 64 hexadecimal digits.
pub(crate) fn digest(text: &str) -> Result<Digest, Invalid> {
    text.parse().map_err(|error| {
        Invalid::of(vec![format!(
            "{error}; expected the digest of an artifact as its job reports it"
        )])
    })
}

/// Reads the address of a member.
///
/// # Errors
/// [`Invalid`] unless it is `http://host:port`.
pub(crate) fn address(text: &str) -> Result<String, Invalid> {
    let fault = || Invalid::of(vec![format!("address `{text}`: expected http://host:port")]);
    atelier_ports::dial::address_of(text).ok_or_else(fault)
}

/// Reads the id of a member.
///
/// # Errors
/// [`Invalid`] for zero.
pub(crate) fn node(id: u64) -> Result<NodeId, Invalid> {
    let fault = || Invalid::of(vec!["node: expected the id of a member, got 0".to_owned()]);
    (id > 0).then_some(NodeId(id)).ok_or_else(fault)
}

/// What was asked for, or the default where that is 0.
pub fn or_default<T: Default + PartialEq>(asked: T, default: T) -> T {
    if asked == T::default() { default } else { asked }
}

pub(crate) fn check_name(name: &str, text: &str, faults: &mut Vec<String>) {
    if text.len() > NAME_BYTES_MAX {
        let bytes = text.len();
        faults.push(format!("{name} has {bytes} bytes, expected at most {NAME_BYTES_MAX}"));
    }
    if text.chars().any(char::is_control) {
        faults.push(format!("{name} contains a control character; expected plain text"));
    }
}

/// A job's place in the queue: 1 for the next, 0 when it does not wait. The cost grows with the
/// place.
pub(crate) fn position(state: &State, job: JobId) -> u64 {
    state.position(job).map_or(0, |before| before as u64 + 1)
}

/// A job as clients see it.
pub(crate) fn job(job: &Job, position: u64) -> wire::Job {
    let error = match job.phase {
        Phase::Cancelled => CancelCause::describe(&job.cancel_reason),
        _ => job.last_error().unwrap_or_default().to_owned(),
    };
    let is_late =
        job.phase == Phase::Failed && (1..=job.finished_ms).contains(&job.submit.deadline_ms);
    let made = || job.attempts.iter().filter(|attempt| attempt.was_made());
    let served_model = job.submit.queue.as_deref().filter(|_| job.submit.is_transient());
    wire::Job {
        job_id: job.id().to_string(),
        phase: phase(&job.phase).into(),
        tenant: job.submit.tenant.to_string(),
        priority: u32::from(job.submit.priority),
        submitted_ms: job.submit.submitted_ms,
        finished_ms: job.finished_ms,
        engine_ms: 0,
        log_index: job.accepted.0,
        attempts: made().count() as u32,
        leases: job.leases,
        node: job.last_node.map_or(0, |node| node.0),
        token: job.last_token.map_or(0, |token| token.0),
        position,
        error,
        error_code: if is_late { "deadline_missed".to_owned() } else { String::new() },
        artifacts: job.files().iter().map(artifact).collect(),
        failed_attempts: made().map(failed_attempt).collect(),
        retry_at_ms: job.retry_at_ms,
        deadline_ms: job.submit.deadline_ms,
        max_runtime_s: job.submit.max_runtime_s,
        retry_of: job.submit.retry_of.map_or_else(String::new, |job| job.to_string()),
        parameters: parameters(job).map(wire::job::Parameters::TextToImage),
        model: job.model.as_deref().unwrap_or_default().to_owned(),
        warnings: job.warnings().map(warning_to_wire).collect(),
        served_model: served_model.unwrap_or_default().to_owned(),
        pool: job.submit.pool().unwrap_or_default().to_owned(),
        workflow: pools::workflow(job),
        path: served::path(job),
        waiting_reason: String::new(),
        webhook: String::new(),
        webhook_state: String::new(),
        webhook_error: String::new(),
        objects: Vec::new(),
        lease_history: Vec::new(),
        archive: i32::from(match job.archive {
            Archive::NotKept => wire::ArchiveState::Unspecified,
            Archive::Pending => wire::ArchiveState::Pending,
            Archive::Archived => wire::ArchiveState::Archived,
        }),
    }
}

/// As [`job`], with its model's defaults, or the reason why a queued job cannot start.
pub(crate) fn job_in(state: &State, found: &Job, position: u64) -> wire::Job {
    let mut job = with_webhook(state, found, with_defaults(state, job(found, position)));
    job.engine_ms = state.engine_ms(found.id());
    job.lease_history = history::leases(state, found.id());

    let Some(reason) = state.waiting_reason(found) else { return job };
    job.waiting_reason = reason.code().to_owned();
    if let Some(setback) = state.setbacks(found.id()).filter(|it| it.cause.is_some()) {
        job.error.clone_from(&setback.error);
    }
    job
}

/// Fills in the size and steps that a job left to the model that runs or ran it.
///
/// The stored job keeps its zeros, since a retry must equal it. So does a queued job, which may yet
/// run on another version.
pub(crate) fn with_defaults(state: &State, mut job: wire::Job) -> wire::Job {
    if job.phase() != wire::Phase::Queued
        && let Some(defaults) = state.fleet().defaults.get(&job.model)
        && let Some(wire::job::Parameters::TextToImage(image)) = &mut job.parameters
    {
        image.width = or_default(image.width, defaults.width);
        image.height = or_default(image.height, defaults.height);
        image.steps = or_default(image.steps, defaults.steps);
    }
    job
}

fn failed_attempt(attempt: &Attempt) -> wire::FailedAttempt {
    wire::FailedAttempt {
        node: attempt.node.0,
        token: attempt.token.0,
        error: attempt.error.clone(),
        failed_ms: attempt.failed_ms,
    }
}

/// Returns the parameters of a job's images; `None` for a workflow, and for an unknown kind.
pub(crate) fn parameters(job: &Job) -> Option<wire::TextToImage> {
    let Submit { kind, parameters, .. } = &job.submit;
    match images_of(kind, parameters) {
        Some(of_pool) => of_pool.image,
        None => JobSpec::decode(kind, parameters).ok().map(JobSpec::into_wire),
    }
}

fn artifact(artifact: &ArtifactRef) -> wire::Artifact {
    wire::Artifact {
        digest: artifact.digest.to_string(),
        bytes: artifact.bytes,
        media_type: artifact.media_type.clone(),
    }
}

fn phase(phase: &Phase) -> wire::Phase {
    match phase {
        Phase::Queued => wire::Phase::Queued,
        Phase::Leased(_) => wire::Phase::Leased,
        Phase::Succeeded => wire::Phase::Succeeded,
        Phase::Failed => wire::Phase::Failed,
        Phase::Cancelled => wire::Phase::Cancelled,
    }
}

/// What the leader knows of one member beside the roster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct MemberLiveness {
    /// Heard from within the lease time.
    pub(crate) alive: bool,
    /// On its disk; 0: not known.
    pub(crate) matched: u64,
    /// The highest feature level that its process understands; 0: not known.
    pub(crate) features: u32,
    /// What its engine takes of its machine.
    pub(crate) vitals: Vitals,
    /// Why its engine computes on the CPU beside a GPU.
    pub(crate) cpu_fallback: Option<wire::CpuFallback>,
    /// Why its engine's images may be wrong.
    pub(crate) self_test_warning: Option<wire::SelfTestWarning>,
    /// What an ephemeral worker last reported.
    pub(crate) worker: Option<WorkerStatus>,
    /// The node that relays an ephemeral worker's heartbeats; 0: none.
    pub(crate) attached_to: u64,
}

/// Every member and every ephemeral worker, in order of their ids.
pub(crate) fn members(
    status: &RaftStatus,
    state: &State,
    opinions: &BTreeMap<NodeId, MemberLiveness>,
) -> Vec<wire::Member> {
    members_of(Roster::All, status, state, opinions)
}

pub(crate) fn members_of(
    roster: Roster,
    status: &RaftStatus,
    state: &State,
    opinions: &BTreeMap<NodeId, MemberLiveness>,
) -> Vec<wire::Member> {
    let ids = roster.ids(status, state).into_iter();
    ids.map(|node| member(node, status, state, opinions)).collect()
}

/// One member, whether or not the roster knows it yet.
pub(crate) fn member(
    node: NodeId,
    status: &RaftStatus,
    state: &State,
    opinions: &BTreeMap<NodeId, MemberLiveness>,
) -> wire::Member {
    let role = match (status.voters.contains(&node), status.learners.contains(&node)) {
        (true, _) => wire::MemberRole::Voter,
        (false, true) => wire::MemberRole::Learner,
        // Released clients refuse a list with any other role.
        (false, false) if state.is_ephemeral(node) => wire::MemberRole::Learner,
        (false, false) => wire::MemberRole::Unspecified,
    };
    let known = state.node(node);
    let pool = known.and_then(|n| state.pool(n.serves.as_deref()?));
    let address = status.addresses.get(&node).cloned();
    let opinion = opinions.get(&node).cloned().unwrap_or_default();
    let mut labels = known.map(|n| n.labels.clone()).unwrap_or_default();
    labels.remove(EPHEMERAL_LABEL);
    labels.extend(state.is_ephemeral(node).then(|| (EPHEMERAL_LABEL.into(), "true".into())));
    wire::Member {
        node: node.0,
        address: address.or_else(|| known.map(|n| n.address.clone())).unwrap_or_default(),
        role: role.into(),
        leader: status.leader == Some(node),
        alive: opinion.alive,
        slots: known.map_or(0, |n| n.slots),
        leases: state.leases_of(node).count() as u32,
        engine: known.map_or_else(String::new, |n| n.class.clone()),
        model: known
            .filter(|n| {
                n.serves.is_none() || pool.is_some_and(|it| it.protocol == Protocol::OpenAiImages)
            })
            .map_or_else(String::new, |n| n.model.to_string()),
        matched_index: opinion.matched,
        witness: known.is_some_and(|n| n.witness),
        draining: known.is_some_and(|n| n.draining),
        labels,
        features: opinion.features,
        memory_bytes: opinion.vitals.memory,
        memory_total_bytes: opinion.vitals.memory_total,
        celsius: opinion.vitals.celsius,
        cpu_fallback: opinion.cpu_fallback.clone(),
        self_test_warning: opinion.self_test_warning.clone(),
        serves: known.and_then(|n| n.serves.as_deref()).unwrap_or_default().to_owned(),
        protocol: pool.map_or("", |pool| pool.protocol.name()).to_owned(),
        worker: state.is_ephemeral(node).then(|| worker_report(node, state, opinion)),
    }
}

fn worker_report(node: NodeId, state: &State, opinion: MemberLiveness) -> wire::WorkerReport {
    const ENGINE_STATES: [&str; 4] = ["none", "loading", "ready", "unfit"];
    let key = state.worker_key(node).and_then(|id| state.fleet().keys.get(&id));
    let engine = opinion.worker.as_ref().and_then(|it| ENGINE_STATES.get(it.engine as usize));
    let status = opinion.worker.unwrap_or_default();
    wire::WorkerReport {
        key: key.map(|key| key.name.clone()).unwrap_or_default(),
        attached_to: opinion.attached_to,
        engine: engine.copied().unwrap_or_default().to_owned(),
        detail: status.detail,
        gpu: status.gpu,
        restarts: status.restarts,
        version: status.version,
        unfit_engines: status.unfit_engines,
    }
}

#[cfg(test)]
mod tests;
