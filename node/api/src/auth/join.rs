//! Authenticates join requests with the cluster token.

use crate::Gateway;
use crate::context::DEADLINE_DEFAULT;
use crate::messages::errors;
use atelier_cluster::peer_service::Door;
use atelier_state::{Author, NodeId};
use axum::http::Uri;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tonic::{Code, Status};

/// The gateway behind a door that a token opens.
pub struct JoinAuth {
    tokens: Vec<blake3::Hash>,
    gateway: Arc<Gateway>,
}

impl JoinAuth {
    /// Accepts join requests that present this token.
    pub fn new(token: &str, gateway: Arc<Gateway>) -> JoinAuth {
        JoinAuth { tokens: vec![blake3::hash(token.as_bytes())], gateway }
    }

    /// Also accepts this token, unless it is empty.
    #[must_use]
    pub fn with_secondary_token(mut self, token: &str) -> JoinAuth {
        self.tokens.extend((!token.is_empty()).then(|| blake3::hash(token.as_bytes())));
        self
    }

    /// Returns whether a token is one of the cluster's.
    pub fn accepts(&self, token: &str) -> bool {
        // Hashes compare in constant time, so that the time tells nothing of the token.
        self.tokens.contains(&blake3::hash(token.as_bytes()))
    }

    fn check(&self, token: &str, address: &str) -> Result<(), Status> {
        if !self.accepts(token) {
            let address = crate::messages::excerpt(address);
            tracing::warn!(address, "a node with another token asked to join");
            return Err(errors::join_token_wrong().status(Code::Unauthenticated));
        }
        self.check_reach(address)
    }

    /// Refuses an address that means another machine to each of the members.
    fn check_reach(&self, address: &str) -> Result<(), Status> {
        let status = self.gateway.replica.raft_status();
        if !is_loopback(address) || status.addresses.values().all(|known| is_loopback(known)) {
            return Ok(());
        }
        Err(errors::address_is_loopback(address).status(Code::InvalidArgument))
    }
}

fn is_loopback(address: &str) -> bool {
    let host = address.parse::<Uri>().ok().and_then(|uri| uri.host().map(str::to_owned));
    host.is_some_and(|host| {
        let place = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
        host == "localhost" || place.is_ok_and(|place| place.is_loopback())
    })
}

impl Door for JoinAuth {
    fn let_in<'a>(
        &'a self,
        token: &'a str,
        address: &'a str,
    ) -> BoxFuture<'a, Result<NodeId, Status>> {
        Box::pin(async move {
            self.check(token, address)?;
            // Whoever knows the token may act; nobody else is known.
            let who = "the holder of the token".to_owned();
            let author =
                Author { who, why: String::new(), at_ms: self.gateway.parts.clock.wall_ms() };
            let member = self.gateway.members.let_in(address, author, DEADLINE_DEFAULT).await?;
            tracing::info!(node = member.node, address, "node joins with the cluster token");
            Ok(NodeId(member.node))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_each_machine_calls_itself_is_no_address_for_others() {
        for own in ["http://127.0.0.1:7861", "http://localhost:1", "http://[::1]:1"] {
            assert!(is_loopback(own), "{own}");
        }
        for other in ["http://10.0.0.1:7861", "http://peer-1:1", "http://[fd00::1]:1", "nothing"] {
            assert!(!is_loopback(other), "{other}");
        }
    }
}
