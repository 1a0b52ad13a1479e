//! Composes a node from its parts, and starts it.
//!
//! ```text
//!   Outside: clock, entropy, dial, store, shelf, engine       (ports; real or simulated)
//!      │
//!      ├─► RaftNode ─► view, status ──┬─► supervisor ───┬─► proposer ─► log, here or at the leader
//!      │                              ├─► gateway ──────┘
//!      │                              └─► leader loops ───► log, while this peer leads
//!      └─► listeners: gRPC (Raft, Peer, Atelier, health, reflection), HTTP (APIs, web UI, probes)
//! ```
//!
//! Owns every background task, in one supervised set. It makes no decisions about jobs.

mod address;
mod archive;
mod auditor;
mod backups;
mod bootstrap;
mod certificates;
mod consensus;
mod credential_dial;
mod engines;
mod environment;
mod eraser;
mod expiry;
mod first_start;
mod founding;
mod gateway;
mod grpc_health;
mod legacy;
mod liveness_probe;
mod loops;
mod marker;
mod models;
mod notify;
mod observer;
mod overrides;
mod rejoin;
mod restore;
mod run;
mod self_check;
mod serve;
mod shared;
mod shutdown;
mod signals;
mod start_error;
mod storage;
mod succession;
mod task_set;
mod upstream;
mod votes;
mod watchdog;
mod worker;
mod worker_directory;
mod worker_service;

#[doc(hidden)]
pub use crate::legacy::in_peer::grpc_server;
pub use crate::legacy::in_peer::run;
pub use bootstrap::OriginError;
pub use engines::Place;
pub use environment::{Instruments, Outside};
pub use liveness_probe::{Others, majority_beside, others_of_survivor, running_cluster};
pub use overrides::Overrides;
#[doc(hidden)]
pub use restore::restore;
pub use restore::{replace_keys, restore_all};
pub use run::{NodeEnd, RunError, run_node};
pub use serve::Listeners;
pub use signals::Signals;
pub use start_error::StartError;
pub use worker::{WorkerSetup, run_worker};
pub use worker_directory::claim_directory;

use crate::config::{Config, Shutdown};
use atelier_cluster::liveness::LivenessTable;
use atelier_cluster::waiters::AwaitedJobs;
use atelier_metrics::metrics::Metrics;
use atelier_ports::tasks::TaskFailure;
use atelier_ports::{Clock, Log};
use atelier_raft::RaftNode;
use observer::Readiness;
use serve::Servers;
use shared::Shared;
use std::net::SocketAddr;
use std::sync::Arc;
use task_set::{Stage, TaskSet};
use tokio::sync::watch;
use tonic::service::Routes;

/// A running node. Dropping it is like a crash; [`Peer::stop`] shuts it down gracefully.
pub struct Peer {
    tasks: TaskSet,
    raft: RaftNode,
    clock: Arc<dyn Clock>,
    readiness: Readiness,
    phases: shutdown::Phases,
    awaited: Arc<AwaitedJobs>,
    given_up: watch::Receiver<Option<String>>,
    liveness: Arc<LivenessTable>,
    leader: atelier_api::Leader,
    shutdown: Shutdown,
    shutdown_sockets_ms: u64,
    servers: Servers,
}

impl Peer {
    /// Starts everything, and forms the cluster where that is this peer's part. It returns before the
    /// peer is ready: see [`Peer::ready`]. Without listeners it is reached by its
    /// [`Peer::routes`] alone, and Raft runs on the caller's runtime. `overrides`
    /// replaces some defaults.
    ///
    /// # Errors
    /// As the variants of [`StartError`] say. An ephemeral worker is no peer, and is refused:
    /// [`run_worker`] starts one.
    pub async fn start_with(
        config: &Config,
        mut outside: Outside,
        listeners: Option<Listeners>,
        overrides: Overrides,
    ) -> Result<Peer, StartError> {
        let (time, mute) = outside.wrap_ports(config);
        let config = bootstrap::settle(config, &outside).await?;
        let upstream = upstream::open(&config, overrides.upstream.clone())?;
        let metrics = Arc::new(Metrics::new(&config.data, outside.instruments.cards.clone()));
        let raft =
            consensus::start_raft(&config, &outside, listeners.is_some(), metrics.clone()).await?;

        // An upstream becomes the node's engine, so it precedes everything that uses one.
        let mut shared = Shared::new(config, outside, raft, time, metrics, &overrides);
        if let Some(upstream) = upstream {
            shared.start_upstream(upstream);
        }
        let (health, forming) = shared.health().await;

        shared.start_worker();
        shared.start_leader();
        shared.start_housekeeping();
        shared.start_model_loops();
        shared.start_first_start(forming);
        shared.start_vote_keeper();
        shared.start_expiry();
        let given_up = shared.start_self_check();
        let archiver = shared.start_archiver();
        shared.start_eraser(archiver.clone());

        let gateway = Arc::new(shared.gateway(archiver).with_mute(mute));
        let follower = gateway.clone();
        shared.tasks.spawn_loop(
            Stage::Loops,
            "state",
            async move { follower.follow_state().await },
        );
        let readiness = Readiness { health, gateway };
        let servers = shared.start_servers(listeners, &readiness)?;

        // The bodies of webhooks are those of the HTTP API.
        let webhooks = atelier_http::deliver_webhooks(servers.front.clone(), overrides.webhooks);
        shared.tasks.spawn_loop(Stage::Loops, "webhooks", webhooks);
        shared.tasks.spawn_loop(Stage::Loops, "auditor", auditor::run(shared.log.view_handle()));
        shared.start_formation();
        shared.start_rejoin(readiness.gateway.clone());
        shared.start_address_change();

        Ok(Peer {
            leader: shared.way_to_leader(),
            tasks: shared.tasks,
            raft: shared.raft,
            clock: shared.outside.clock,
            readiness,
            phases: shared.phases,
            awaited: shared.awaited,
            given_up,
            liveness: shared.liveness,
            shutdown: shared.config.shutdown,
            shutdown_sockets_ms: shared.config.shutdown_sockets_ms,
            servers,
        })
    }

    /// Returns the HTTP address; `None` without listeners.
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.servers.sockets.as_ref().map(|sockets| sockets.http_address)
    }

    /// Returns the gRPC address; `None` without listeners.
    #[must_use]
    pub fn grpc_address(&self) -> Option<SocketAddr> {
        self.servers.sockets.as_ref().map(|sockets| sockets.grpc_address)
    }

    /// Returns the gRPC services, for callers without a socket.
    #[must_use]
    pub fn routes(&self) -> Routes {
        self.servers.routes.clone()
    }

    /// Builds the HTTP router, for callers without a socket.
    #[must_use]
    pub fn http_routes(&self) -> Routes {
        serve::http_router(&self.servers.front).into()
    }

    /// Every reason why this peer is not ready; none when it is.
    #[must_use]
    pub fn unready_reasons(&self) -> Vec<String> {
        self.readiness.reasons()
    }

    /// Returns the node's Raft member.
    #[must_use]
    pub fn raft(&self) -> &RaftNode {
        &self.raft
    }

    /// Waits until the peer serves: a leader is known, the state is restored, the engine is ready.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn ready(&self) {
        let mut readiness = self.readiness.clone();
        while !readiness.reasons().is_empty() {
            readiness.changed().await;
        }
    }

    /// Waits until this peer learns that its cluster was recovered without it, and says so.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn given_up(&self) -> String {
        let mut given_up = self.given_up.clone();
        let told = given_up.wait_for(Option::is_some).await.ok().and_then(|told| told.clone());
        match told {
            Some(why) => why,
            None => std::future::pending().await,
        }
    }

    /// Waits until a background task panics, ends unexpectedly or stalls. The node no longer works
    /// then: drop it and exit, so that the cluster fails over.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn failed(&self) -> TaskFailure {
        self.tasks.failures.first().await
    }
}

#[cfg(test)]
mod tests;
