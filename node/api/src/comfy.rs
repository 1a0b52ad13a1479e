//! The decisions behind ComfyUI's API, in which a workflow's job is called a prompt.
//!
//! Reads cover the caller's tenant, because a client without a key is known only by its address,
//! which may change in a failover. Cancelling and deleting cover only the caller's own prompts.
//!
//! ComfyUI's clients do not retry, so a read waits through an election instead of failing.

pub(crate) mod cache;
mod catalog;
mod control;
mod entries;
mod events;
mod files;
mod lists;
mod prompt_id;
mod replay;
mod settled;
mod union;
mod uploads;

pub use catalog::Catalog;
pub use control::Chosen;
pub use entries::{Ended, Outcome, Prompt, Submitted};
pub use events::{PromptEvent, PromptEvents};
pub use files::StoredFile;
pub use lists::{History, HistoryPage, Queue};

use crate::{Gateway, RequestContext, tenant_for};
use atelier_state::State;
use atelier_state::lists::{PhaseKind, Selection};
use std::time::Duration;
use tonic::{Code, Status};

const UNFINISHED: [PhaseKind; 2] = [PhaseKind::Queued, PhaseKind::Leased];
const FINISHED: [PhaseKind; 3] = [PhaseKind::Succeeded, PhaseKind::Failed, PhaseKind::Cancelled];
/// Between two attempts at a read that needs a leader or another node.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What a node remembers for ComfyUI's clients.
#[derive(Default)]
pub(crate) struct Memory {
    catalogs: catalog::Catalogs,
    entries: entries::Entries,
    delivered: replay::Delivered,
    renamed: uploads::Renamed,
    settled: settled::Settled,
}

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

impl Gateway {
    async fn scope(&self, context: &RequestContext, pool: &str) -> Result<Scope, Status> {
        self.comfy.settled.start(self);
        let pool = self.patiently(context, || self.comfy_pool(context, pool)).await?;
        let (tenant, owner) = (tenant_of(context).to_owned(), prompt_id::Owner::of(context));
        Ok(Scope { pool, tenant, owner })
    }

    /// Returns a state that has everything which any node has reported before this call.
    async fn current_state(&self, context: &RequestContext) -> Result<State, Status> {
        self.patiently(context, || self.freshen(context)).await?;
        Ok(self.view().state)
    }

    /// Repeats a read while it is UNAVAILABLE, until the request's deadline.
    async fn patiently<T, F: Future<Output = Result<T, Status>>>(
        &self,
        context: &RequestContext,
        read: impl Fn() -> F,
    ) -> Result<T, Status> {
        let mut deadline = self.parts.clock.sleep(context.deadline);
        loop {
            let status = match read().await {
                Err(status) if status.code() == Code::Unavailable && !self.is_closing() => status,
                result => return result,
            };
            tokio::select! {
                biased;
                () = &mut deadline => return Err(status),
                () = self.parts.clock.sleep(RETRY_PAUSE) => {}
            }
        }
    }
}

fn tenant_of(context: &RequestContext) -> &str {
    tenant_for(&context.principal.identity, context.tenant.as_deref().unwrap_or_default())
}
