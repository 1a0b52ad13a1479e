//! The client: sends a call to an endpoint, and to others until the budget says stop.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use atelier_proto::client::v1 as wire;
use atelier_proto::line::Line;
use atelier_proto::metadata::{WITHOUT_DIGEST, WITHOUT_WORKERS};
use futures_util::TryFutureExt;
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::MetadataValue;
use tonic::{Request, Response};

use crate::api_key::ApiKey;
use crate::archive::ARCHIVE_LEVEL;
use crate::balancer::Wish;
use crate::batcher::{Gatherer, Unsettled};
use crate::budget::{Budget, Failure, Kind, Next};
use crate::convert;
use crate::error::{ConnectError, Error};
use crate::models;
use crate::mutants::{self, Mutant};
use crate::options::Options;
use crate::pool::{self, Dial, Endpoint, Pool, Scheme};
use crate::request::JobRequest;
use crate::service::{ATELIER, AtelierClient, Method, Service, check_level};
use crate::types::{Accepted, Job, JobId, Member, Phase, Status};
use crate::wait::Waiter;

/// Metadata of a read that may be answered with what is old.
const STALE_KEY: &str = atelier_proto::metadata::STALE;
/// Learning who else is there may delay a watch by no more than this.
const LEARN_TIMEOUT: Duration = Duration::from_secs(1);
/// Who leads is asked again so often; at once where an endpoint falls silent.
const LEARN_EVERY: Duration = Duration::from_secs(10);
/// A caller that may not list the members asks again this rarely, in case the policy has changed.
const LEARN_EVERY_DENIED: Duration = Duration::from_secs(600);

/// A client that reaches a cluster through any of its nodes.
///
/// Cheap to clone; all clones share their connections. Requests may run concurrently.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
    /// The version that submitted jobs require; empty for any.
    model_version: Arc<str>,
    /// Whether submitted jobs are kept.
    pub(crate) keeps: bool,
}

#[derive(Debug)]
struct Shared {
    options: Options,
    pool: Pool,
    gatherer: Gatherer,
    waiter: Waiter,
    learned: AtomicBool,
    /// Whether the last request for the members was denied.
    members_denied: AtomicBool,
    /// Whether the cluster is known to have the model registry.
    has_registry: AtomicBool,
    /// Whether the cluster is known to keep results.
    has_archive: AtomicBool,
    /// The feature level that the cluster had when options were last checked.
    options_level: AtomicU32,
    /// When the members are asked for again.
    learn_at: Mutex<Instant>,
}

impl Client {
    /// Creates a client for the nodes at these addresses: `http://host:port`, `host:port`, or
    /// `https` with [`Options::tls`]. Connects on first use. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// [`ConnectError`] if there is no address, too many, or an invalid one.
    pub fn connect(
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
        options: Options,
    ) -> Result<Self, ConnectError> {
        let dial = pool::dial(&options);
        Self::with_dial(endpoints, options, dial)
    }

    /// As [`Client::connect`], and sends an API key with every request.
    ///
    /// The key goes to the endpoints and to the members that they name. Without [`Options::tls`]
    /// it is not encrypted.
    ///
    /// # Errors
    /// As [`Client::connect`]. The cluster checks the key later: see [`Error::denial`].
    pub fn connect_with_key(
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
        options: Options,
        key: &ApiKey,
    ) -> Result<Self, ConnectError> {
        let (dial, key) = (pool::dial(&options), key.clone());
        Self::with_dialer(endpoints, options, move |address| Ok(key.authorize(dial(address)?)))
    }

    /// Creates a client over connections that the caller provides, such as a simulated network's.
    ///
    /// # Errors
    /// As [`Client::connect`], and what `dial` itself returns.
    pub fn with_dialer(
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
        options: Options,
        dial: impl Fn(&str) -> Result<Line, ConnectError> + Send + Sync + 'static,
    ) -> Result<Self, ConnectError> {
        Self::with_dial(endpoints, options, Box::new(dial))
    }

    fn with_dial(
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
        options: Options,
        dial: Dial,
    ) -> Result<Self, ConnectError> {
        let scheme = if options.tls.is_some() { Scheme::Https } else { Scheme::Http };
        let pool = Pool::new(endpoints, options.region.clone(), scheme, dial)?;
        let learned = AtomicBool::new(!options.learn_members);
        let learn_at = Mutex::new(Instant::now());
        let (gatherer, waiter) = (Gatherer::default(), Waiter::default());
        let (has_registry, members_denied) = Default::default();
        let shared = Shared {
            options,
            pool,
            gatherer,
            waiter,
            learned,
            members_denied,
            has_registry,
            has_archive: AtomicBool::new(false),
            options_level: AtomicU32::new(0),
            learn_at,
        };
        Ok(Self { shared: Arc::new(shared), model_version: Arc::default(), keeps: false })
    }

    /// Returns a clone whose jobs run only on one model version; an empty `version` allows any.
    ///
    /// `version` is a version's name, its id, or [`Job::model`]. It is the default of
    /// [`JobRequest::model_version`]. A job is refused unless that version is active, and is
    /// cancelled if another one becomes active before it runs.
    pub fn with_model_version(&self, version: &str) -> Self {
        Self { model_version: version.into(), ..self.clone() }
    }

    /// Returns a clone whose jobs are kept, as by [`Client::keep`], or are not.
    ///
    /// It applies to every request, besides [`JobRequest::keep`].
    pub fn with_keep(&self, keep: bool) -> Self {
        Self { keeps: keep, ..self.clone() }
    }

    /// An older node would ignore `keep`, so the cluster's feature level is checked once.
    pub(crate) async fn check_archive_level(&self) -> Result<(), Error> {
        if !self.shared.has_archive.load(Ordering::Relaxed) {
            match self.status_without_workers().await {
                // The key may not read the status; the node then checks the level.
                Err(error) if error.denial().is_some() => {}
                status => {
                    let level = self.settled_level(status?.features).await?;
                    check_level("keeping results needs", ARCHIVE_LEVEL, level)?;
                }
            }
            self.shared.has_archive.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    pub(crate) async fn check_options_level(&self, needed: u32) -> Result<(), Error> {
        self.require_level("samplers, ControlNets and upscaling", needed).await
    }

    /// An older node would ignore a job's options. Every key may read the models, unlike the status.
    pub(crate) async fn require_level(&self, what: &str, needed: u32) -> Result<(), Error> {
        if self.shared.options_level.load(Ordering::Relaxed) < needed {
            let features = self.feature_level().await?;
            check_level(&format!("{what} need"), needed, features)?;
            self.shared.options_level.store(features, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns a request's message, with this client's model version and `keep` as defaults. An
    /// older node would ignore both, so the cluster's feature level is checked once.
    pub(crate) async fn prepare(&self, request: &JobRequest) -> Result<wire::SubmitRequest, Error> {
        if let Some(level) = request.options_level() {
            self.check_options_level(level).await?;
        }
        let mut request = request.to_wire();
        self.check_webhook_level(&request).await?;
        request.keep |= self.keeps;
        if request.keep {
            self.check_archive_level().await?;
        }
        if request.model_version.is_empty() {
            request.model_version.push_str(&self.model_version);
        }
        if !request.model_version.is_empty() && !self.shared.has_registry.load(Ordering::Relaxed) {
            match self.status_without_workers().await {
                // A node that checks API keys is newer than the registry.
                Err(error) if error.denial().is_some() => {}
                status => models::check_level(self.settled_level(status?.features).await?)?,
            }
            self.shared.has_registry.store(true, Ordering::Relaxed);
        }
        Ok(request)
    }

    /// Returns the addresses that this client knows, the configured ones first.
    pub fn endpoints(&self) -> Vec<String> {
        self.pool().endpoints().into_iter().map(|endpoint| endpoint.address).collect()
    }

    /// Submits a job and returns when the cluster holds it in its log.
    ///
    /// Retries with the same id until it gets a response, so the job is accepted at most once.
    /// Concurrent submissions from a client's clones are batched, and each has its own outcome.
    ///
    /// # Errors
    /// - [`Error::UnknownOutcome`]: it may be accepted; submit the same value again.
    /// - [`Error::Unavailable`]: it is certainly not accepted; try later.
    /// - [`Error::Full`]: the queue is full or the API key has reached a limit, and that will not
    ///   end before the deadline; try after `retry_after`.
    /// - [`Error::Invalid`], [`Error::AlreadyExists`]: fix the request, or use another key.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: submit the same value again.
    pub async fn submit_request(&self, request: &JobRequest) -> Result<Accepted, Error> {
        self.with_uploads(request, || self.submit_with_retries(request)).await
    }

    async fn submit_with_retries(&self, request: &JobRequest) -> Result<Accepted, Error> {
        let kind = Kind::Submit(request.get_job_id());
        let request = self.prepare(request).await?;
        let mut budget = Budget::new(kind, self.options(), Instant::now());
        if self.options().leader_confirmed {
            let endpoint = self.choose(Wish::Leader);
            let reply = self.call_from(endpoint, budget, &ATELIER, submit, request).await?;
            return convert::accepted(&reply);
        }
        let first = self.shared.gatherer.submit(self, request.clone());
        let patience = self.options().deadline;
        let unsettled = match timeout(patience, first).await {
            Ok(Ok(reply)) => return convert::accepted(&reply),
            Ok(Err(unsettled)) => unsettled,
            Err(_) => Unsettled::late(self.choose(Wish::Leader), patience),
        };
        let endpoint = match unsettled {
            Unsettled::AskAlone => self.choose(Wish::Leader),
            Unsettled::Failed(failed) => {
                let (endpoint, failure) = *failed;
                self.go_on(&mut budget, failure, endpoint).await?
            }
        };
        let is_new = mutants::is(Mutant::RetryWithNewId);
        let request = if is_new { convert::another(request) } else { request };
        convert::accepted(&self.call_from(endpoint, budget, &ATELIER, submit, request).await?)
    }

    /// As [`Client::submit_request`], with its errors and cancel safety, but never retries.
    ///
    /// For a job that a batch refused as full, [`Error::Full`] says how long to wait. An expired
    /// [`UploadedImage`](crate::UploadedImage) is still uploaded again.
    pub async fn submit_once(&self, request: &JobRequest) -> Result<Accepted, Error> {
        self.with_uploads(request, || self.submit_without_retries(request)).await
    }

    async fn submit_without_retries(&self, request: &JobRequest) -> Result<Accepted, Error> {
        let kind = Kind::Submit(request.get_job_id());
        let request = self.prepare(request).await?;
        let options = Options { retries_max: 0, ..self.options().clone() };
        let budget = Budget::new(kind, &options, Instant::now());
        let endpoint = self.choose(Wish::Leader);
        convert::accepted(&self.call_from(endpoint, budget, &ATELIER, submit, request).await?)
    }

    /// Cancels a job and returns it. Cancelling a cancelled job succeeds, so concurrent callers all
    /// get the cancelled job.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no such job.
    /// - [`Error::Conflict`]: it succeeded or failed before.
    /// - [`Error::UnknownChange`]: read the job to learn whether it is cancelled.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: read the job.
    pub async fn cancel(&self, job: JobId) -> Result<Job, Error> {
        let request = wire::CancelJobRequest { job_id: job.to_string() };
        let begun = Instant::now();
        let kind = Kind::Repeatable("cancel the job");
        let cancelled = self.call(kind, &ATELIER, AtelierClient::cancel_job, request).await;
        match cancelled {
            Ok(reply) => convert::job(reply),
            Err(conflict @ Error::Conflict { .. }) => {
                self.ended(job, begun).await.filter(is_cancelled).ok_or(conflict)
            }
            Err(error) => Err(error),
        }
    }

    /// A job of which the cluster said that it is over. A peer that lags still shows it running.
    async fn ended(&self, job: JobId, begun: Instant) -> Option<Job> {
        while begun.elapsed() < self.options().deadline {
            let known = self.job_info(job).await.ok()?.into_summary();
            if known.phase.is_terminal() {
                return Some(known);
            }
            sleep(self.options().backoff_min).await;
        }
        None
    }

    /// Returns the status of the first node that responds.
    ///
    /// # Errors
    /// [`Error::Unavailable`] and [`Error::Deadline`] when no node responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn status(&self) -> Result<Status, Error> {
        let request = wire::StatusRequest {};
        convert::status(self.call(Kind::Local, &ATELIER, AtelierClient::status, request).await?)
    }

    async fn status_without_workers(&self) -> Result<wire::StatusReply, Error> {
        let send = async |rpc: &mut AtelierClient<Line>, request| {
            rpc.status(without_workers(request)).await
        };
        self.call(Kind::Local, &ATELIER, send, wire::StatusRequest {}).await
    }

    pub(crate) fn options(&self) -> &Options {
        &self.shared.options
    }

    pub(crate) fn waiter(&self) -> &Waiter {
        &self.shared.waiter
    }

    pub(crate) fn pool(&self) -> &Pool {
        &self.shared.pool
    }

    pub(crate) fn rpc(endpoint: &Endpoint) -> AtelierClient<Line> {
        (ATELIER.stub)(endpoint.line.clone())
    }

    /// Sends a request to one endpoint after another, until one responds or the budget is spent.
    pub(crate) async fn call<S, Q: Clone, R>(
        &self,
        kind: Kind,
        service: &Service<S>,
        method: impl Method<S, Q, R>,
        message: Q,
    ) -> Result<R, Error> {
        let budget = Budget::new(kind, self.options(), Instant::now());
        self.call_from(self.choose(kind.wish()), budget, service, method, message).await
    }

    /// The same, beginning at an endpoint and with what is left of a budget.
    async fn call_from<S, Q: Clone, R>(
        &self,
        mut endpoint: Endpoint,
        mut budget: Budget,
        service: &Service<S>,
        method: impl Method<S, Q, R>,
        message: Q,
    ) -> Result<R, Error> {
        loop {
            endpoint = self.confirmed(endpoint, &mut budget).await?;
            let allowed = budget.attempt(Instant::now());
            match self.attempt(&endpoint, allowed, service, method, message.clone()).await {
                Ok(reply) => return Ok(reply),
                Err(failure) => endpoint = self.go_on(&mut budget, failure, endpoint).await?,
            }
        }
    }

    /// Sends a request to one endpoint, once.
    pub(crate) async fn attempt<S, Q, R>(
        &self,
        endpoint: &Endpoint,
        allowed: Duration,
        service: &Service<S>,
        method: impl Method<S, Q, R>,
        message: Q,
    ) -> Result<R, Failure> {
        let mut request = Request::new(message);
        request.set_timeout(allowed);
        if self.options().stale_reads {
            request = flagged(request, STALE_KEY);
        }

        let mut stub = (service.stub)(endpoint.line.clone());
        let under_way = self.pool().begin(&endpoint.address);
        let sent = method(&mut stub, request).map_err(|status| service.explain(status));
        let reply = response_from(endpoint, allowed, sent).await?;
        drop(under_way);

        self.pool().answered(&endpoint.address, Instant::now());
        self.learn_members_beside();
        Ok(reply)
    }

    /// Whom to ask first.
    pub(crate) fn choose(&self, wish: Wish) -> Endpoint {
        self.pool().choose(wish, Instant::now())
    }

    /// Waits as the budget says and chooses the endpoint to ask then.
    pub(crate) async fn go_on(
        &self,
        budget: &mut Budget,
        failure: Failure,
        endpoint: Endpoint,
    ) -> Result<Endpoint, Error> {
        self.book(&failure);
        let random = self.options().entropy.draw();
        let last = failure.clone();
        let may_learn = self.options().learn_members && !self.are_members_denied();
        if may_learn && budget.asks_around(&failure) {
            let patience = LEARN_TIMEOUT.min(budget.left(Instant::now()));
            // Best effort: a failure only means that fewer endpoints are known.
            drop(self.members_of(&endpoint, patience).await);
        }
        let next = budget.spend(failure, Instant::now(), self.pool().len(), random)?;
        let (Next::Elsewhere { pause, .. } | Next::Here { pause }) = next;
        self.options().on_repeat.tell(&budget.repeat(&last, pause, Instant::now()));
        sleep(pause).await;
        budget.check_left(last, Instant::now())?;
        match next {
            Next::Here { .. } => Ok(endpoint),
            Next::Elsewhere { leader, .. } => {
                let leader = leader.and_then(|address| self.pool().learn(&address));
                let next = || self.pool().after(&endpoint.address, Instant::now());
                Ok(leader.unwrap_or_else(next))
            }
        }
    }

    /// Tells the endpoint's breaker of a failure that is one of the endpoint: a refusal is not.
    pub(crate) fn book(&self, failure: &Failure) {
        if failure.silent {
            self.pool().silent(&failure.address, Instant::now());
            *self.learn_at() = Instant::now();
        }
    }

    /// Learns once where the other members are, so that a long call outlives its endpoints.
    /// Best effort: a failure only means that fewer endpoints are known.
    pub(crate) async fn learn_members(&self) {
        if !self.shared.learned.load(Ordering::Acquire) && !self.are_members_denied() {
            self.ask_for_members().await;
        }
    }

    /// Learns who is there and who leads beside the calls, from time to time.
    fn learn_members_beside(&self) {
        let now = Instant::now();
        {
            let mut learn_at = self.learn_at();
            if !self.options().learn_members || now < *learn_at {
                return;
            }
            *learn_at = now + LEARN_EVERY;
        }
        let client = self.clone();
        // Ends by its timeouts, so nobody needs to wait for it.
        tokio::spawn(async move { client.ask_for_members().await });
    }

    async fn ask_for_members(&self) {
        let members = self.permanent_members();
        match timeout(LEARN_TIMEOUT, members).await {
            Ok(Ok(members)) => {
                self.meet(&members);
                // Only now: a caller that sees this expects the members in the pool.
                self.shared.learned.store(true, Ordering::Release);
                self.shared.members_denied.store(false, Ordering::Relaxed);
            }
            Ok(Err(error)) if error.denial().is_some() => self.note_members_denied(),
            Ok(Err(_)) | Err(_) => {}
        }
    }

    pub(crate) fn are_members_denied(&self) -> bool {
        self.shared.members_denied.load(Ordering::Relaxed)
    }

    pub(crate) fn note_members_denied(&self) {
        self.shared.members_denied.store(true, Ordering::Relaxed);
        *self.learn_at() = Instant::now() + LEARN_EVERY_DENIED;
    }

    /// Learns who is there, and knocks at those that nobody has seen yet.
    pub(crate) fn meet(&self, members: &[Member]) {
        if !self.options().learn_members {
            return;
        }
        for unseen in self.pool().update(members) {
            let mut rpc = Self::rpc(&unseen);
            let client = self.clone();
            tokio::spawn(async move {
                let asked = timeout(LEARN_TIMEOUT, rpc.status(probe())).await;
                if let Ok(Ok(_)) = asked {
                    client.pool().seen(&unseen.address, Instant::now());
                }
            });
        }
    }

    fn learn_at(&self) -> MutexGuard<'_, Instant> {
        // One assignment each, so a panic cannot have left it half done.
        self.shared.learn_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits for an endpoint's response, for at most `allowed`.
pub(crate) async fn response_from<R>(
    endpoint: &Endpoint,
    allowed: Duration,
    sent: impl Future<Output = Result<Response<R>, tonic::Status>>,
) -> Result<R, Failure> {
    match timeout(allowed, sent).await {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(Failure::new(&endpoint.address, &status)),
        Err(_) => Err(Failure::timeout(&endpoint.address, allowed)),
    }
}

/// Calls `Submit` within the job's trace.
pub(crate) async fn submit(
    rpc: &mut AtelierClient<Line>,
    request: Request<wire::SubmitRequest>,
) -> Result<Response<wire::SubmitReply>, tonic::Status> {
    rpc.submit(convert::in_trace(request)).await
}

/// Adds metadata whose presence is its meaning.
pub(crate) fn flagged<Q>(mut request: Request<Q>, key: &'static str) -> Request<Q> {
    request.metadata_mut().insert(key, MetadataValue::from_static("yes"));
    request
}

/// Asks a node to leave out the ephemeral workers, of which there may be thousands.
pub(crate) fn without_workers<Q>(request: Request<Q>) -> Request<Q> {
    flagged(request, WITHOUT_WORKERS)
}

/// Returns a request that only finds out whether a node responds, and so costs it little.
pub(crate) fn probe() -> Request<wire::StatusRequest> {
    flagged(without_workers(Request::new(wire::StatusRequest {})), WITHOUT_DIGEST)
}

fn is_cancelled(job: &Job) -> bool {
    job.phase == Phase::Cancelled
}
