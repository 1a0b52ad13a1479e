//! Submits the jobs of served models, whose requests and responses travel through a relay.

pub(crate) mod meter;

use crate::admission::Admission;
use crate::convert::{self, Invalid};
use crate::gateway::Common;
use crate::jobs::wait;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::{JobNotifier, RequestContext};
use atelier_cluster::proposer::Proposer;
use atelier_ports::relay::{RELAY_KIND, Relay, Relays};
use atelier_ports::view::View;
use atelier_ports::{Clock, Entropy};
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::{RelayAttach, RelayTicket};
use atelier_proto::rpc;
use atelier_state::ending::Ending;
use atelier_state::limits::PRIORITY_DEFAULT;
use atelier_state::{FencingToken, JobId, LogIndex, Submit, features};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;

/// The deadline of a request if neither it nor `jobs.deadline_s` sets one. Every such job needs
/// one, or it would wait for ever once its origin and its workers are gone.
const DEADLINE_S_DEFAULT: u64 = 30 * 60;
/// How long a request waits for a command about its worker to commit.
const COMMIT_MAX: Duration = Duration::from_secs(5);

/// What the cluster needs to know about a request for a served model.
#[derive(Clone, Debug)]
pub struct RelayOrder {
    /// The served model.
    pub model: String,
    /// The request's path, for display.
    pub path: &'static str,
    /// 0 to 9; `None` means the default.
    pub priority: Option<u8>,
    /// 0 means the default.
    pub deadline_s: u32,
}

/// An open relay and the job that feeds it.
pub struct RelayedJob {
    /// The job's id.
    pub id: JobId,
    /// Takes attempts from now on, even before the submission's reply has arrived.
    pub relay: Relay,
    /// How long the request may take.
    pub deadline: Duration,
    /// Submits the job when first polled, and returns it once it has ended; `None` if it was
    /// deleted before this node saw how. An error is the submission's.
    pub outcome: BoxFuture<'static, Result<Option<wire::Job>, Status>>,
}

/// Submits and relays the requests for served models.
#[non_exhaustive]
pub struct Served {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    admission: Arc<Admission>,
    proposer: Proposer,
    notifier: Arc<JobNotifier>,
    relays: Arc<Relays>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    /// Each [`RelayMeter`](crate::RelayMeter) holds a clone until its request is counted.
    open_meters: Arc<()>,
}

impl Served {
    pub(crate) fn new(common: &Common, admission: &Arc<Admission>) -> Arc<Served> {
        Arc::new(Served {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            admission: admission.clone(),
            proposer: common.parts.proposer.clone(),
            notifier: common.parts.lookout.clone(),
            relays: common.parts.relays.clone(),
            clock: common.parts.clock.clone(),
            entropy: common.parts.entropy.clone(),
            open_meters: Default::default(),
        })
    }

    /// Returns the relays whose clients are connected to this node.
    pub fn relays(&self) -> &Arc<Relays> {
        &self.relays
    }

    /// Whether a model is served. Asks the leader only before it says no.
    ///
    /// # Errors
    /// UNAVAILABLE if this node does not know the model and cannot reach the leader.
    pub async fn serves(&self, context: &RequestContext, model: &str) -> Result<bool, Status> {
        let is_known = || self.replica.state().served_models().contains(model);
        if !is_known() {
            self.replica.freshen(context).await?;
        }
        Ok(is_known())
    }

    /// Whether a worker of a served model holds a lease, which shows that it is up. Workers that
    /// were declined for the request do not count.
    pub fn is_serving_for(&self, model: &str, job: JobId) -> bool {
        let state = self.replica.state();
        let mut workers = state.nodes_of(Some(model));
        workers.any(|(id, _)| state.leased_count_of(id) > 0 && !state.is_declined(job, id))
    }

    /// Whether an attempt's worker has the model that a served name's embeddings come from.
    pub async fn has_reference_model(&self, model: &str, attach: &RelayAttach) -> bool {
        // The worker's own registration can change the reference, and may still be under way.
        let is_decided = |View { state, applied }: &View| {
            let is_registered =
                || state.nodes_of(Some(model)).any(|(_, it)| *it.model == attach.label);
            state.is_reference_model(model, &attach.label) == Some(true)
                || (applied.0 >= attach.token
                    && (state.features() < features::SERVED_ROUTING || is_registered()))
        };
        let mut view = self.replica.watch();
        if self.clock.timeout(COMMIT_MAX, view.until(is_decided)).await.is_none() {
            return false;
        }
        self.replica.state().is_reference_model(model, &attach.label) != Some(false)
    }

    /// Whether this node is shutting down while a request waits for a model without slots.
    pub fn is_leaving_without_worker(&self, model: &str, job: JobId) -> bool {
        let state = self.replica.state();
        self.requests.check_stays().is_err()
            && state.job(job).is_some_and(|job| job.lease().is_none())
            && state.nodes_of(Some(model)).all(|(_, node)| node.slots == 0)
    }

    /// Moves a request from its lease to another worker; false if all others were declined too.
    ///
    /// Below feature level 16, or without a leader, the lease stays until its worker ends it.
    pub async fn decline(&self, model: &str, job: JobId, token: u64) -> bool {
        self.replica.catch_up(LogIndex(token)).await;
        let state = self.replica.state();
        let workers = state.nodes_of(Some(model));
        let has_other = workers.filter(|(id, _)| !state.is_declined(job, *id)).count() > 1;
        if has_other && state.features() >= features::SERVED_ROUTING {
            let command = Ending::Declined(job, FencingToken(token)).command_in(&state);
            if let Err(error) = self.proposer.propose_within(command, COMMIT_MAX).await {
                tracing::debug!(%job, %error, "cannot decline a worker");
            }
        }
        has_other
    }

    /// Opens a relay and prepares its job.
    ///
    /// # Errors
    /// As a submission that this node refuses by itself.
    pub async fn open_relay(
        self: &Arc<Self>,
        context: RequestContext,
        order: RelayOrder,
    ) -> Result<RelayedJob, Status> {
        let begun = self.admission.begin().await?;

        let mut random = [0; 8];
        self.entropy.fill(&mut random);
        let relay = u64::from_be_bytes(random);
        let submit = self.ticket(&context, order, relay)?;
        let deadline = Duration::from_millis(submit.deadline_ms - submit.submitted_ms);
        let id = submit.job;

        let served = self.clone();
        let outcome = async move {
            let operation = async {
                let job = served.admission.intake(&context).admit(submit, None).await?;
                served.admission.propose(&context, job, begun).await
            };
            let submitted = served.requests.measured(&context, rpc::SUBMIT, operation).await;
            served.admission.count(submitted.as_ref());
            let accepted = LogIndex(submitted?.log_index);

            let sight = served.notifier.watch(id, &served.replica.view());
            let view = served.replica.watch();
            let identity = context.principal.identity;
            Ok(match wait::end_of(id, identity, accepted, sight, view, Arc::default()).await {
                wait::End::Ended(job) => Some(*job),
                wait::End::Unknown(_) => None,
            })
        };

        Ok(RelayedJob { id, relay: self.relays.open(relay), deadline, outcome: outcome.boxed() })
    }

    fn ticket(
        &self,
        context: &RequestContext,
        order: RelayOrder,
        relay: u64,
    ) -> Result<Submit, Invalid> {
        let tenant = context.tenant.as_deref().unwrap_or(convert::TENANT_DEFAULT);
        let mut faults = Vec::new();
        convert::check_name("tenant", tenant, &mut faults);
        if !faults.is_empty() {
            return Err(Invalid::of(faults));
        }
        let stamp = self.admission.stamp(&self.replica.state());
        let deadlines = [u64::from(order.deadline_s), stamp.deadline_s];
        let deadline_s = deadlines.into_iter().find(|it| *it > 0).unwrap_or(DEADLINE_S_DEFAULT);
        let origin = self.replica.log.status().borrow().node.0;
        let ticket = RelayTicket { origin, relay, path: order.path.to_owned() };
        Ok(Submit {
            queue: Some(order.model.into()),
            tenant: tenant.into(),
            priority: order.priority.unwrap_or(PRIORITY_DEFAULT),
            traceparent: context.trace.parent.clone(),
            tracestate: context.trace.state.clone(),
            submitted_ms: stamp.now_ms,
            attempts_max: stamp.attempts_max,
            deadline_ms: stamp.now_ms + 1_000 * deadline_s,
            max_runtime_s: stamp.max_runtime_s,
            ..Submit::new(stamp.job, RELAY_KIND, ticket.encode_to_vec().into())
        })
    }
}
