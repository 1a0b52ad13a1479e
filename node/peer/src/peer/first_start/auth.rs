//! Applies the key `auth.admin_key`, and logs when the access policy leaves a node unprotected or
//! locked out.

use super::{FirstStart, RETRY, Wanted};
use atelier_state::auth::{ApiKey, AuthChange, Role};
use atelier_state::{Author, ChangeAuth, Command, Digest, State, features};

impl FirstStart {
    pub(super) async fn apply_auth(&self) {
        let wanted = &self.wanted;
        if wanted.admin_key.is_some() {
            self.until(|state| state.features() >= features::API_KEYS).await;
            self.propose(|state, author| wanted.init_auth(state, author)).await;
        }
        tokio::join!(self.warn_if_open(), self.report_missing_token());
    }

    async fn warn_if_open(&self) {
        if !self.wanted.is_exposed {
            return;
        }
        // The state of a new or restarted node may not show yet that the cluster is closed.
        while self.current_state().await.is_none() {
            self.leader.clock.sleep(RETRY).await;
        }
        self.until(|state| state.auth().is_configured || self.wanted.admin_key.is_none()).await;
        if !self.leader.log.view_handle().state().auth().is_closed() {
            tracing::warn!(
                "the API is unauthenticated and this node listens beyond loopback: anyone who \
                 can connect can read all jobs and administer the cluster; {}",
                atelier_health::text::fix_close_cluster()
            );
        }
    }

    async fn report_missing_token(&self) {
        if self.wanted.has_token {
            return;
        }
        self.until(|state| state.auth().is_closed()).await;
        tracing::error!(
            "the cluster is closed and this node has no cluster_token, so it cannot communicate \
             with other nodes or recover a lost admin key; set cluster_token and restart it"
        );
    }
}

impl Wanted {
    /// Whether the configured admin key could be stored, and is not yet.
    pub(super) fn lacks_admin_key(&self, state: &State) -> bool {
        let is_possible = self.admin_key.is_some() && state.features() >= features::API_KEYS;
        is_possible && !state.auth().is_configured
    }

    fn init_auth(&self, state: &State, author: Author) -> Option<Command> {
        let fingerprint = self.admin_key.filter(|_| self.lacks_admin_key(state))?;
        let key = ApiKey {
            id: fingerprint.id,
            name: "admin".to_owned(),
            role: Role::Admin,
            tenant: String::new(),
            created_ms: author.at_ms,
            expires_ms: 0,
            hash: Digest(*fingerprint.hash.as_bytes()),
        };
        Some(Command::ChangeAuth(Box::new(ChangeAuth { change: AuthChange::Init(key), author })))
    }
}
