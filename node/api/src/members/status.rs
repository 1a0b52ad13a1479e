//! Reports this node's view of the cluster.

use super::{Members, Roster};
use crate::auth::own_figures::confine_status;
use crate::{RequestContext, beside, convert};
use atelier_engine::port::EngineState;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::State;
use tonic::Status;

/// Bytes of jobs above which a status has no digest: some ten thousand jobs, whose digest takes some 20 ms.
const DIGEST_BYTES_MAX: u64 = 4 * 1024 * 1024;

impl Members {
    /// Reads this node's view of the cluster; needs no leader.
    pub async fn read_status(&self, context: &RequestContext) -> Result<wire::StatusReply, Status> {
        self.read_status_of(context, Roster::All, true).await
    }

    /// Adds the cluster's events, as this node knows them, to a status that a caller may see.
    pub fn add_events(&self, status: &mut wire::StatusReply) {
        status.events = convert::history::events(&self.replica.state());
    }

    pub(crate) async fn read_status_of(
        &self,
        context: &RequestContext,
        roster: Roster,
        wants_digest: bool,
    ) -> Result<wire::StatusReply, Status> {
        let operation = async {
            let opinions = self.replica.prompt_opinions_of(roster).await;
            let (view, raft) = (self.replica.view(), self.replica.raft_status());
            let members = convert::members_of(roster, &raft, &view.state, &opinions);
            let tenant = context.principal.identity.confined_to();
            // Its presence would show the size of the state.
            let has_digest = wants_digest && tenant.is_none();
            let digest = if has_digest { small_digest(&view.state).await? } else { String::new() };
            let mut status = wire::StatusReply {
                features: view.state.features(),
                settings_version: view.state.settings_version(),
                paused: view.state.paused(),
                stopped: raft.stopped.is_some(),
                cluster: self.replica.cluster(),
                cluster_id: view.state.cluster().id,
                node: raft.node.0,
                leader: raft.leader.map_or(0, |leader| leader.0),
                term: raft.term,
                last_log_index: raft.last_log.0,
                commit_index: raft.committed.0,
                applied_index: view.applied.0,
                queued: view.state.queued_count() as u64,
                leased: view.state.leased_count() as u64,
                terminal: view.state.terminal_count() as u64,
                version: env!("CARGO_PKG_VERSION").to_owned(),
                state_digest: digest,
                members,
                events: Vec::new(),
                // It may name paths.
                engine_fault: self.engine_fault().filter(|_| tenant.is_none()).unwrap_or_default(),
                findings: if tenant.is_some() {
                    Vec::new()
                } else {
                    self.replica.consensus_findings()
                },
            };
            if let Some(tenant) = tenant {
                confine_status(&view.state, tenant, &mut status);
            }
            Ok(status)
        };
        self.requests.measured(context, rpc::STATUS, operation).await
    }

    fn engine_fault(&self) -> Option<String> {
        self.engine.as_ref()?.engines().into_iter().find_map(|engine| match engine {
            EngineState::Unfit(why) => Some(why),
            _ => None,
        })
    }
}

/// The digest for a status; nothing where the state is large. A status is asked for by every client and every page, again
/// and again, and whoever waits for seconds takes this peer for dead.
pub(crate) async fn small_digest(state: &State) -> Result<String, Status> {
    if state.unfinished_bytes() + state.ended_bytes() > DIGEST_BYTES_MAX {
        return Ok(String::new());
    }
    let state = state.clone();
    Ok(beside(move || state.digest()).await?.to_string())
}
