//! Rejects cross-site requests and DNS rebinding from browsers.
//!
//! Programs are let through. Nobody is asked who he is here, so they need no page's help.

use super::HttpState;
use super::error::Problem;
use crate::{cors, messages};
use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, header};
use std::net::IpAddr;

const FETCH_SITE: &str = "sec-fetch-site";
/// Endings of names for private networks: no site can have one of these (RFC 6761, 6762 and 8375, and ICANN's).
const PRIVATE: [&str; 4] = [".localhost", ".local", ".home.arpa", ".internal"];

/// Returns whether a page of an origin that is not allowed is trying to change something, or to
/// open a WebSocket, to which browsers do not apply CORS.
pub fn is_of_another(request: &Request) -> bool {
    let headers = request.headers();
    let text = |name| crate::headers::text(headers, name);
    let is_elsewhere = match (text(FETCH_SITE), text(header::ORIGIN.as_str())) {
        (Some(site), _) => site == "cross-site",
        // Over plain HTTP browsers say that to their own machine alone. Without the port, which a proxy may change.
        (None, Some(origin)) => {
            let host = text(header::HOST.as_str()).or(request.uri().host()).unwrap_or_default();
            name_of(origin.split_once("://").map_or(origin, |(_, place)| place)) != name_of(host)
        }
        (None, None) => false,
    };
    let is_allowed = request.extensions().get::<cors::Allowed>().is_some();
    let is_socket = text("upgrade").is_some_and(|it| it.eq_ignore_ascii_case("websocket"));
    (is_socket || !request.method().is_safe()) && is_elsewhere && !is_allowed
}

/// Returns the error for an origin that is not allowed.
pub fn rejection() -> Problem {
    Problem::new(StatusCode::FORBIDDEN, "cross_site", messages::cross_site())
}

/// Lets a browser act for an operator where its page has a name that only this cluster can have.
///
/// Whoever owns a name can have it lead to any address, a peer's too, once his page is open (DNS rebinding). To the
/// browser that page is then one of the peer's own. With TLS it is not: the peer has no certificate for the name.
///
/// # Errors
/// 403 with the setting that makes a name known.
pub fn check_name(http: &HttpState, headers: &HeaderMap) -> Result<(), Problem> {
    let is_browser = headers.contains_key(header::ORIGIN) || headers.contains_key(FETCH_SITE);
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let host = name_of(host);
    if !is_browser || http.gateway.has_tls() || is_known(http, &host) {
        return Ok(());
    }
    let text = messages::unknown_host(host);
    Err(Problem::new(StatusCode::FORBIDDEN, "unknown_host", text))
}

/// Lets a page submit a workflow only from the node's own origin, or from an allowed one.
///
/// A workflow can run code on its server. A key is no exception, because a proxy may have added it.
///
/// # Errors
/// 403 for another port or subdomain of the same site, and as [`check_name`].
pub fn check_workflow_origin(http: &HttpState, request: &Request) -> Result<(), Problem> {
    if request.extensions().get::<cors::Allowed>().is_some() {
        return Ok(());
    }
    if request.headers().get(FETCH_SITE).is_some_and(|site| site == "same-site") {
        return Err(rejection());
    }
    check_name(http, request.headers())
}

fn is_known(http: &HttpState, host: &str) -> bool {
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let is_private = !host.contains('.') || PRIVATE.iter().any(|ending| host.ends_with(ending));
    let members = http.gateway.replica.raft_status().addresses;
    is_address
        || is_private
        || http.gateway.lists_host(host)
        || members.values().any(|address| name_of(address.trim_start_matches("http://")) == host)
}

/// The name in `host:port`, in lower case.
fn name_of(place: &str) -> String {
    let authority = place.parse::<Authority>();
    authority.as_ref().map_or(place, Authority::host).to_ascii_lowercase()
}
