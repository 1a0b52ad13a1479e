//! Starts a peer as the releases did, also from an ephemeral configuration.

use super::{Listeners, OriginError, Outside, Overrides, Peer, Stage, StartError};
use crate::config::Config;
use atelier_ports::members::Change;
use atelier_ports::{Line, Log};
use std::time::Duration;

/// The timeout for leaving the cluster.
const LEAVE_MAX: Duration = Duration::from_secs(4);

impl Peer {
    /// As [`Peer::start_with`], with the default overrides.
    ///
    /// An ephemeral configuration joins as a learner, which leaves the cluster in [`Peer::stop`].
    /// One that is dropped instead stays a member until an operator removes it. Prefer
    /// [`super::run_worker`], whose worker gets no copy of the cluster's state.
    ///
    /// # Errors
    /// As the variants of [`StartError`] say.
    pub async fn start(
        config: &Config,
        outside: Outside,
        listeners: Option<Listeners>,
    ) -> Result<Peer, StartError> {
        Peer::start_with_upstream(config, outside, listeners, None).await
    }

    /// Superseded by [`Peer::start_with`].
    #[doc(hidden)]
    pub async fn start_with_upstream(
        config: &Config,
        outside: Outside,
        listeners: Option<Listeners>,
        line: Option<Line>,
    ) -> Result<Peer, StartError> {
        if config.ephemeral && config.joins_with_tls && outside.tls.is_none() {
            let reason = "a learner needs a certificate; set the keys of [tls], or start the \
                          worker with `atelier_peer::peer::run`";
            let (through, reason) = (config.join_url(), reason.to_owned());
            return Err(OriginError::NotLetIn { through, reason }.into());
        }

        let mut member = Config { ephemeral: false, ..config.clone() };
        if config.ephemeral {
            member.backup.storage = Some(false);
        }

        let overrides = Overrides { upstream: line, ..Overrides::default() };
        let peer = Peer::start_with(&member, outside, listeners, overrides).await?;
        if config.ephemeral {
            peer.leave_when_stopped();
        }
        Ok(peer)
    }

    /// The loops stop after the jobs were handed over. The leader then drops the node's record.
    fn leave_when_stopped(&self) {
        let (leader, node) = (self.leader.clone(), self.raft.status().borrow().node);
        self.tasks.spawn(Stage::Loops, "departure", |stop| async move {
            stop.cancelled().await;
            if let Err(status) = leader.change(&Change::Remove(node), false, LEAVE_MAX).await {
                let reason = status.message();
                tracing::warn!(%node, reason, "cannot leave; run `atelier member remove`");
            }
        });
    }
}
