//! A node's own addresses: a change of its gRPC address, and where browsers reach it.

use super::bootstrap::others_of;
use super::{Shared, Stage};
use crate::config::Config;
use atelier_ports::{Log, RaftStatus};
use axum::http::Uri;
use std::net::IpAddr;
use std::time::Duration;

/// Between two announcements.
const ANNOUNCE_AGAIN: Duration = Duration::from_secs(1);
/// The announcements between two warnings.
const WARN_EVERY: u32 = 10;

impl Shared {
    /// Moves the member to its configured address, if the cluster knows it at another.
    pub(super) fn start_address_change(&self) {
        let (config, raft, clock) =
            (self.config.clone(), self.raft.clone(), self.outside.clock.clone());
        self.tasks.spawn_loop(Stage::Loops, "address", async move {
            let others = [others_of(&config), config.learners.clone()].concat();
            // A node that has just joined is recorded at the address that it gave.
            let mut status = raft.status();
            drop(status.wait_for(|status| status.addresses.contains_key(&status.node)).await);

            for round in 1.. {
                let status = status.borrow().clone();
                let Some(recorded) = outdated_address(&config, &status) else { break };
                if round % WARN_EVERY == 0 {
                    tracing::warn!(
                        recorded,
                        configured = config.advertised(),
                        "the cluster has not accepted this node's new address; it needs a quorum, \
                         and must reach the node there; see the other nodes' logs"
                    );
                }
                raft.announce_address(&others).await;
                clock.sleep(ANNOUNCE_AGAIN).await;
            }
            std::future::pending().await
        });
    }
}

/// Returns the address in the membership, if the node should move away from it.
fn outdated_address<'a>(config: &Config, status: &'a RaftStatus) -> Option<&'a String> {
    let recorded = status.addresses.get(&status.node)?;
    // An address that only follows from `listen.grpc` may not be the one that others can reach.
    let is_stated =
        !config.listen.advertise.is_empty() || config.peers.iter().any(|it| it.id == config.node);
    let is_alone = status.addresses.len() == 1 && config.names_its_address();
    (*recorded != config.advertised() && (is_stated || is_alone)).then_some(recorded)
}

/// Returns where a browser reaches the node; `None` if its ports are mapped, or listen elsewhere.
pub(super) fn http_origin(config: &Config) -> Option<String> {
    let advertised: Uri = config.advertised().parse().ok()?;
    let (grpc, http) = (config.listen.grpc, config.listen.http);
    let is_mapped = advertised.port_u16() != Some(grpc.port());
    let is_at = |ip: IpAddr| ip.is_unspecified() || ip == grpc.ip();
    if is_mapped || http.port() == 0 || !is_at(http.ip()) {
        return None;
    }

    let scheme = if config.tls.are_named() { "https" } else { "http" };
    Some(format!("{scheme}://{}:{}", advertised.host()?, http.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_http_origin_is_never_guessed() {
        let origin = |advertise: &str, http: &str| {
            let mut config = Config::default();
            config.listen.advertise = advertise.to_owned();
            config.listen.grpc = "0.0.0.0:7861".parse().expect("an address");
            config.listen.http = http.parse().expect("an address");
            http_origin(&config)
        };

        assert_eq!(origin("http://a:7861", "0.0.0.0:8080").as_deref(), Some("http://a:8080"));
        assert_eq!(origin("http://a:7861", "127.0.0.1:7860"), None);
        assert_eq!(origin("http://a:17861", "0.0.0.0:7860"), None);
    }
}
