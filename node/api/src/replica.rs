//! Reads and changes the replicated state on behalf of a request.

pub(crate) mod audit_log;
mod caller;
mod job_lookup;
pub(crate) mod leader;
pub(crate) mod linearizable_read;
mod liveness;

use crate::error::{self, status};
use crate::messages::{Message, errors, pools as text};
use crate::{CATCH_UP_MAX, GatewayParts, Leader, RequestContext};
use atelier_auth::Authenticator;
use atelier_cluster::proposer::{ProposeFailure, Proposer};
use atelier_ports::view::{View, ViewHandle};
use atelier_ports::{Clock, Log, RaftStatus};
use atelier_state::mutants::{self, Mutant};
use atelier_state::pools::PoolChange;
use atelier_state::{Command, LogIndex, Refusal, Reply, State, features};
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tonic::{Code, Status};

/// How long a request waits for a new cluster to raise its feature level or report its model.
const STARTUP_WAIT_MAX: Duration = Duration::from_secs(3);

/// This node's access to the replicated state: reads, proposals and queries to the leader.
#[non_exhaustive]
pub struct Replica {
    pub(crate) log: Arc<dyn Log>,
    view: ViewHandle,
    authenticator: Authenticator,
    pub(crate) proposer: Proposer,
    pub(crate) leader: Leader,
    clock: Arc<dyn Clock>,
    /// How long to wait for the leader's opinion, before answering without it.
    pub(crate) opinions_max: Duration,
    reads: linearizable_read::Reads,
    stamps: audit_log::Stamps,
    /// The newest entry that this node has reported to a client. Later reads here wait for it.
    pub(crate) acknowledged: AtomicU64,
    /// This node has removed itself. Its log has ended, so its own state may never show that.
    pub(crate) is_removed: AtomicBool,
}

impl Replica {
    pub(crate) fn new(parts: &GatewayParts) -> Arc<Replica> {
        Arc::new(Replica {
            log: parts.log.clone(),
            view: parts.log.view_handle(),
            authenticator: parts.authenticator.clone(),
            proposer: parts.proposer.clone(),
            leader: parts.leader.clone(),
            clock: parts.clock.clone(),
            // It takes up to three round trips, and a heartbeat's timeout allows for more than 1.5.
            opinions_max: crate::OPINIONS_MAX
                .max(2 * parts.examined.shared_config.heartbeat_timeout),
            reads: Default::default(),
            stamps: Default::default(),
            acknowledged: Default::default(),
            is_removed: Default::default(),
        })
    }

    /// Returns the newest applied state.
    pub(crate) fn state(&self) -> State {
        self.view.state()
    }

    /// Returns the newest applied state, with its index.
    pub fn view(&self) -> View {
        self.view.get()
    }

    /// Returns a handle for waiting on later views.
    pub(crate) fn watch(&self) -> ViewHandle {
        self.log.view_handle()
    }

    /// Returns Raft's current status.
    pub fn raft_status(&self) -> RaftStatus {
        self.log.status().borrow().clone()
    }

    /// The cluster's name, with its lineage after a recovery.
    pub(crate) fn cluster(&self) -> String {
        self.leader.cluster.clone()
    }

    /// Proposes a command on behalf of the caller. `what` names it in an error.
    ///
    /// The local view may show the entry later: see [`Replica::catch_up`].
    pub(crate) async fn propose(
        &self,
        command: Command,
        deadline: Duration,
        what: &str,
    ) -> Result<(LogIndex, Reply), Status> {
        let named = named_by(&command);
        let proposed = self.proposer.propose_within(self.with_caller(command), deadline).await;

        if let Ok((_, Reply::Refused(Refusal::Pool(refusal)))) = proposed
            && let Some((pool, tenant)) = named
        {
            return Err(error::refused_by_pool(refusal, &pool, &tenant));
        }
        self.acknowledge(proposed, what)
    }

    /// Converts the outcome of a proposal for the client. Later reads on this node wait for its entry.
    pub(crate) fn acknowledge(
        &self,
        proposed: Result<(LogIndex, Reply), ProposeFailure>,
        what: impl Display,
    ) -> Result<(LogIndex, Reply), Status> {
        match proposed {
            Ok((_, Reply::Refused(refusal))) => Err(error::refused(&refusal)),
            Ok((index, reply)) => {
                self.acknowledged.fetch_max(index.0, Ordering::Relaxed);
                Ok((index, reply))
            }
            Err(failure) => {
                let leader = self.leader.address();
                Err(error::not_proposed(&failure, &what.to_string(), leader.as_deref()))
            }
        }
    }

    /// Waits until the local view has a change that was made, so that the response shows it.
    ///
    /// # Errors
    /// DEADLINE_EXCEEDED if this node lags for long. A retry at another node finds the change made.
    pub(crate) async fn show(&self, index: LogIndex, what: &str) -> Result<(), Status> {
        self.catch_up(index).await;
        let applied = self.view.applied();
        if applied >= index || mutants::is(Mutant::ChangeShownEarly) {
            return Ok(());
        }
        let text = errors::committed_not_applied(what, index.0, applied.0);
        let leader = self.leader.address();
        Err(error::status(Code::DeadlineExceeded, text, leader.as_deref(), None))
    }

    /// Waits briefly for something that a new cluster reaches within a second.
    pub(crate) async fn wait_for_startup(&self, is_done: impl Fn(&State) -> bool) {
        self.clock.timeout(STARTUP_WAIT_MAX, self.watch().until(|view| is_done(&view.state))).await;
    }

    /// Refuses what an older node could not decode.
    pub(crate) async fn check_has_pools(&self) -> Result<(), Status> {
        if self.state().features() < features::POOLS {
            self.know_the_newest(CATCH_UP_MAX).await?;
        }
        level_needed(&self.state(), features::POOLS, text::pools_need_level)
    }

    /// Returns what remains of the deadline of a request that began at `begun`.
    pub(crate) fn time_left(&self, context: &RequestContext, begun: Duration) -> Duration {
        context.deadline.saturating_sub(self.clock.now().saturating_sub(begun))
    }

    /// Waits until the cluster's time is known, and returns what is left of a timeout.
    pub(crate) async fn settle(&self, deadline: Duration) -> Duration {
        let begun = self.clock.now();
        self.clock.settled().await;
        deadline.saturating_sub(self.clock.now().saturating_sub(begun))
    }
}

/// Refuses a feature until every member has its level.
pub(crate) fn level_needed(
    state: &State,
    level: u32,
    describe: fn(u32, u32) -> Message,
) -> Result<(), Status> {
    let has = state.features();
    if has >= level {
        return Ok(());
    }
    let text = vec![describe(level, has), errors::feature_level_rises()];
    Err(status(Code::FailedPrecondition, text, None, None))
}

/// Returns the pool that a command is about, and the tenant of a job, for the text of a refusal.
fn named_by(command: &Command) -> Option<(String, String)> {
    match command.action() {
        Command::Submit(job) => Some((job.queue.as_deref()?.to_owned(), job.tenant.to_string())),
        Command::ChangePools(change) => match &**change {
            PoolChange::Add(name, ..) | PoolChange::Remove(name, _) => {
                Some((name.clone(), String::new()))
            }
            _ => None,
        },
        _ => None,
    }
}
