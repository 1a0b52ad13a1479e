//! The decisions behind ComfyUI's API, in which a workflow's job is called a prompt.
//!
//! Reads cover the caller's tenant, because a client without a key is known only by its address,
//! which may change in a failover. Cancelling and deleting cover only the caller's own prompts.
//!
//! ComfyUI's clients do not retry, so a read waits through an election instead of failing.

pub(crate) mod cache;
pub(crate) mod catalog;
mod control;
mod entries;
mod events;
mod files;
mod lists;
mod pixels;
mod prompt_id;
mod replay;
mod settled;
mod union;

pub use crate::pools::file_path::FilePath;
pub use crate::results::ResultFile;
pub use catalog::Catalog;
pub use control::Chosen;
pub use entries::{Ended, Outcome, Prompt, Submitted};
pub use events::{PromptEvent, PromptEvents};
pub use files::StoredFile;
pub use lists::{History, HistoryPage, Queue};
pub use pixels::Channel;

use crate::admission::Admission;
use crate::gateway::Common;
use crate::input_images::Inputs;
use crate::jobs::Jobs;
use crate::pools::Pools;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::results::Results;
use crate::{JobNotifier, RequestContext};
use atelier_artifacts::Artifacts;
use atelier_auth::Authenticator;
use atelier_cluster::progress::ProgressFollower;
use atelier_ports::Clock;
use atelier_state::State;
use atelier_state::lists::{PhaseKind, Selection};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch as channel;
use tonic::{Code, Status};

const UNFINISHED: [PhaseKind; 2] = [PhaseKind::Queued, PhaseKind::Leased];
const FINISHED: [PhaseKind; 3] = [PhaseKind::Succeeded, PhaseKind::Failed, PhaseKind::Cancelled];
/// Between two attempts at a read that needs a leader or another node.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The jobs that a request is about.
#[derive(Clone)]
struct Scope {
    pool: String,
    tenant: String,
    owner: prompt_id::Owner,
}

impl Scope {
    fn select<'a>(&self, state: &'a State, phases: &[PhaseKind]) -> Selection<'a> {
        state.select_pool(&self.pool, Some(&self.tenant), phases.iter().copied().collect())
    }
}

/// Serves the operations of ComfyUI's API.
#[non_exhaustive]
pub struct Comfy {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    results: Arc<Results>,
    inputs: Arc<Inputs>,
    jobs: Arc<Jobs>,
    admission: Arc<Admission>,
    pools: Arc<Pools>,
    authenticator: Authenticator,
    notifier: Arc<JobNotifier>,
    progress: ProgressFollower,
    artifacts: Arc<Artifacts>,
    clock: Arc<dyn Clock>,
    closing: channel::Receiver<bool>,
    entries: entries::Entries,
    delivered: replay::Delivered,
    settled: settled::Settled,
}

impl Comfy {
    pub(crate) fn new(
        common: &Common,
        results: &Arc<Results>,
        inputs: &Arc<Inputs>,
        jobs: &Arc<Jobs>,
        admission: &Arc<Admission>,
        pools: &Arc<Pools>,
    ) -> Arc<Comfy> {
        Arc::new(Comfy {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            results: results.clone(),
            inputs: inputs.clone(),
            jobs: jobs.clone(),
            admission: admission.clone(),
            pools: pools.clone(),
            authenticator: common.parts.authenticator.clone(),
            notifier: common.parts.lookout.clone(),
            progress: common.parts.progress.clone(),
            artifacts: common.parts.artifacts.clone(),
            clock: common.parts.clock.clone(),
            closing: common.parts.closing.clone(),
            entries: Default::default(),
            delivered: Default::default(),
            settled: Default::default(),
        })
    }

    async fn scope(&self, context: &RequestContext, pool: &str) -> Result<Scope, Status> {
        self.settled.start(self);
        let pool = self.patiently(context, || self.pools.comfy_pool(context, pool)).await?;
        let (tenant, owner) = (context.tenant_of("").to_owned(), prompt_id::Owner::of(context));
        Ok(Scope { pool, tenant, owner })
    }

    /// Returns a state that has everything which any node has reported before this call.
    async fn current_state(&self, context: &RequestContext) -> Result<State, Status> {
        self.patiently(context, || self.replica.freshen(context)).await?;
        Ok(self.replica.state())
    }

    /// Repeats a read while it is UNAVAILABLE, until the request's deadline.
    async fn patiently<T, F: Future<Output = Result<T, Status>>>(
        &self,
        context: &RequestContext,
        read: impl Fn() -> F,
    ) -> Result<T, Status> {
        let mut deadline = self.clock.sleep(context.deadline);
        loop {
            let status = match read().await {
                Err(status)
                    if status.code() == Code::Unavailable && !self.requests.is_closing() =>
                {
                    status
                }
                result => return result,
            };
            tokio::select! {
                biased;
                () = &mut deadline => return Err(status),
                () = self.clock.sleep(RETRY_PAUSE) => {}
            }
        }
    }
}
