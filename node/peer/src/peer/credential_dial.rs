//! Adds the node credential to every call to another node, and logs when it is refused.

use atelier_ports::{Clock, Dial, DialError, Line, Purpose};
use atelier_proto::credentials::{NODE_CREDENTIAL, node_credential};
use axum::http::{HeaderMap, HeaderValue, Request, Response};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tonic::body::Body;
use tower::ServiceExt;

/// The interval between log messages about one address.
const LOG_INTERVAL_MS: u64 = 60_000;
/// The `grpc-status` of a refused credential.
const UNAUTHENTICATED: &str = "16";

/// A [`Dial`] whose connections present this node's credential.
pub(super) struct CredentialDial {
    inner: Arc<dyn Dial>,
    /// None without a cluster token.
    credential: Option<HeaderValue>,
    refusals: Arc<Refusals>,
}

/// The addresses that refused this node.
struct Refusals {
    has_token: bool,
    clock: Arc<dyn Clock>,
    /// When each was last logged.
    logged_ms: Mutex<BTreeMap<Arc<str>, u64>>,
}

impl CredentialDial {
    pub(super) fn new(inner: Arc<dyn Dial>, token: &str, clock: Arc<dyn Clock>) -> CredentialDial {
        let has_token = !token.is_empty();
        let mut credential = HeaderValue::try_from(node_credential(token)).expect("hexadecimal");
        credential.set_sensitive(true);
        let refusals = Arc::new(Refusals { has_token, clock, logged_ms: Mutex::default() });
        CredentialDial { inner, credential: has_token.then_some(credential), refusals }
    }

    /// Returns an address that has refused this node's credential, if any has.
    pub(super) fn refused_by(&self) -> Option<String> {
        let logged_ms = self.refusals.logged_ms.lock().unwrap_or_else(PoisonError::into_inner);
        logged_ms.keys().next().map(ToString::to_string)
    }
}

impl Dial for CredentialDial {
    fn line(&self, address: &str, purpose: Purpose) -> Result<Line, DialError> {
        let (credential, refusals) = (self.credential.clone(), self.refusals.clone());
        let line = self.inner.line(address, purpose)?;
        let line = line.map_request(move |mut request: Request<Body>| {
            if let Some(credential) = &credential {
                request.headers_mut().insert(NODE_CREDENTIAL, credential.clone());
            }
            request
        });
        let address = Arc::<str>::from(address);
        Ok(Line::new(line.map_response(move |response: Response<Body>| {
            refusals.observe(&address, response.headers());
            response
        })))
    }
}

impl Refusals {
    fn observe(&self, address: &Arc<str>, headers: &HeaderMap) {
        if headers.get("grpc-status").is_none_or(|status| status != UNAUTHENTICATED) {
            return;
        }
        let now_ms = self.clock.wall_ms();
        let mut logged_ms = self.logged_ms.lock().unwrap_or_else(PoisonError::into_inner);
        if logged_ms.get(address).is_some_and(|at_ms| now_ms.abs_diff(*at_ms) < LOG_INTERVAL_MS) {
            return;
        }
        logged_ms.insert(address.clone(), now_ms);
        let cause = match self.has_token {
            true => "its cluster_token differs from this node's",
            false => "the cluster is closed, and this node has no cluster_token",
        };
        tracing::error!(
            address = &**address,
            "another node refused this one: {cause}; set the same cluster_token on every node, \
             and restart the nodes that you changed"
        );
    }
}
