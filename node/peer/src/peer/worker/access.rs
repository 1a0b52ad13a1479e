//! How a worker reaches its cluster: addresses, credential, TLS and proxy.

use crate::config::Config;
use crate::peer::bootstrap::check_name;
use crate::peer::credential_dial::CredentialDial;
use crate::peer::{OriginError, StartError};
use atelier_fleet::client::Credential;
use atelier_net::channel_pool::Lines;
use atelier_net::tls::Tls;
use atelier_net::worker_dial::{Proxy, Trust, WorkerDial};
use atelier_ports::{Clock, Dial, tasks};
use atelier_proto::worker_token::WorkerToken;
use std::sync::Arc;

pub(super) struct Access {
    /// As `http://host:port`, with TLS too.
    pub(super) addresses: Vec<String>,
    pub(super) dial: Arc<dyn Dial>,
    /// The worker's own identity: from files, or from the cluster token.
    pub(super) tls: Option<Arc<Tls>>,
    pub(super) has_worker_token: bool,
    secret: String,
    uses_tls: bool,
}

impl Access {
    /// Reads the TLS files and the proxy variables.
    pub(super) async fn open(
        config: &Config,
        token: Option<&WorkerToken>,
    ) -> Result<Access, StartError> {
        let (own, has_worker_token) = (config.clone(), token.is_some());
        let tls = tasks::blocking(move || match has_worker_token {
            true => Tls::open(&own.tls),
            false if own.joins_with_tls && !own.tls.are_named() => {
                Ok(Some(Tls::of_tokens(&own.tokens())))
            }
            false => Tls::open_with_tokens(&own.tls, &own.tokens()),
        });
        let tls = tls.await??;
        let trust = match (&tls, token) {
            (Some(tls), _) => Trust::Node(tls.clone()),
            (None, Some(token)) if token.tls => {
                Trust::Pinned { ca_sha256: token.ca_sha256.clone(), names: token.names.clone() }
            }
            _ => Trust::Plain,
        };
        let addresses: Vec<String> = match token {
            Some(token) => token.addresses.iter().map(|it| format!("http://{it}")).collect(),
            None => config.join_through.split(',').map(str::to_owned).collect(),
        };
        let uses_tls = !matches!(trust, Trust::Plain);
        let proxy = match Proxy::from_variables(|name| std::env::var(name).ok()) {
            Ok(proxy) => proxy,
            // Such a fleet may have the variable only for its model downloads.
            Err(error) if !has_worker_token => {
                tracing::warn!(%error, "connecting to the cluster without the proxy");
                None
            }
            Err(error) => {
                let (through, reason) = (urls(&addresses, uses_tls), error.to_string());
                return Err(OriginError::NotLetIn { through, reason }.into());
            }
        };
        let secret = token.map_or_else(|| config.cluster_token.clone(), WorkerToken::key);
        let dial = Arc::new(WorkerDial::with_balancer_ca(trust, proxy, &config.tls)?);
        Ok(Access { addresses, dial, tls, has_worker_token, secret, uses_tls })
    }

    pub(super) fn credential(&self) -> Credential {
        match self.has_worker_token {
            true => Credential::Key(self.secret.clone()),
            false => Credential::ClusterToken(self.secret.clone()),
        }
    }

    /// Returns the addresses for a message.
    pub(super) fn urls(&self) -> String {
        urls(&self.addresses, self.uses_tls)
    }

    /// Refuses to join another cluster than the key `cluster` names. A worker key is valid in one
    /// cluster only.
    pub(super) async fn check_cluster_name(
        &self,
        config: &Config,
        clock: Arc<dyn Clock>,
    ) -> Result<(), OriginError> {
        if self.has_worker_token {
            return Ok(());
        }
        let dial = CredentialDial::new(self.dial.clone(), &config.cluster_token, clock);
        check_name(&Lines::new(Arc::new(dial)), config).await
    }
}

fn urls(addresses: &[String], uses_tls: bool) -> String {
    addresses.join(",").replace("http://", if uses_tls { "https://" } else { "http://" })
}
