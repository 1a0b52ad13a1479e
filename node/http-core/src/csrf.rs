//! Keeps web pages from using a node through their visitor's browser.
//!
//! | The page is | It could | What refuses it |
//! |---|---|---|
//! | of another origin, or another port | write, or open a WebSocket | the origin is not listed |
//! | under a name that its owner points at the node (DNS rebinding) | also read | the name is not allowed |
//!
//! Programs pass under any name. A page cannot know an API key, but a proxy may add one for it.

use super::HttpState;
use super::error::Problem;
use crate::forwarded::OverTls;
use crate::headers::text;
use crate::node_origins::is_proxied;
use crate::{comfy_path, cors, messages};
use atelier_auth::{Permission, Rule};
use axum::extract::{MatchedPath, Request};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use std::net::IpAddr;

#[doc(hidden)]
pub use crate::legacy::{check_name, check_workflow_origin, is_of_another};

pub(crate) const FETCH_SITE: &str = "sec-fetch-site";
/// What the generated nginx file adds to the requests on the port of ComfyUI's editor.
const EDITOR: &str = "x-atelier-editor";
/// Endings of names for private networks: no site can have one of these (RFC 6761, 6762 and 8375, and ICANN's).
const PRIVATE: [&str; 4] = [".localhost", ".local", ".home.arpa", ".internal"];
/// The routes that return a secret. Some browsers let a page send a program's `User-Agent`.
const SECRETS: [&str; 1] = ["GET /api/v1/webhooks/secret"];
/// Besides ComfyUI's routes and admin actions, what a key that a proxy has added must not allow.
const DANGEROUS: [&str; 3] = ["POST /api/v1/workflows", "POST /api/v1/jobs/delete", "POST /mcp"];

/// Returns the refusal of a request that a foreign page may have sent. `has_key` says whether it
/// has a key or a signature, which the caller must still verify.
pub fn refuse_page(
    http: &HttpState,
    request: &Request,
    rule: Rule,
    has_key: bool,
) -> Option<Response> {
    let (headers, path) = (request.headers(), request.uri().path());
    if request.extensions().get::<cors::Allowed>().is_some() {
        return None;
    }

    // Before the proxy passes a request on to ComfyUI, it asks with that URI. Custom nodes act on a
    // GET too, so another site may only link to the editor itself.
    let of_comfy = headers.get(EDITOR).filter(|uri| uri.as_bytes().starts_with(b"/"));
    let is_page = |uri: &HeaderValue| uri == "/" || uri.as_bytes().starts_with(b"/?");
    let may_act = of_comfy.is_some_and(|uri| !is_page(uri) || headers.contains_key("origin"));
    if (is_write(request) || may_act) && is_from_elsewhere(headers) {
        return Some(rejection().at(path));
    }

    if !needs_allowed_name(request, rule, has_key) {
        return None;
    }
    let host = hosts(headers).map(name_of).find(|host| !is_known(http, host))?;
    let is_navigation = text(headers, "accept").is_some_and(|it| it.starts_with("text/html"));
    let refusal = unknown_host(host);
    Some(match is_navigation {
        true => (StatusCode::FORBIDDEN, refusal.message.to_string()).into_response(),
        false => refusal.at(path),
    })
}

/// Returns the error for an origin that is not allowed.
pub fn rejection() -> Problem {
    Problem::new(StatusCode::FORBIDDEN, "cross_site", messages::cross_site())
}

pub(crate) fn unknown_host(host: String) -> Problem {
    Problem::new(StatusCode::FORBIDDEN, "unknown_host", messages::unknown_host(host))
}

/// A WebSocket counts, because browsers do not apply CORS to it.
pub(crate) fn is_write(request: &Request) -> bool {
    !request.method().is_safe() || is_socket(request.headers())
}

fn is_socket(headers: &HeaderMap) -> bool {
    text(headers, "upgrade").is_some_and(|it| it.eq_ignore_ascii_case("websocket"))
}

/// Over plain HTTP, only `User-Agent` shows a browser's read. WebSocket libraries send `Origin` too.
fn is_browser(headers: &HeaderMap) -> bool {
    let agent = text(headers, "user-agent").unwrap_or_default();
    ["AppleWebKit/", "Gecko/"].iter().any(|engine| agent.contains(engine))
        || headers.contains_key(FETCH_SITE)
        || (headers.contains_key("origin") && !is_socket(headers))
}

pub(crate) fn is_from_elsewhere(headers: &HeaderMap) -> bool {
    // Browsers send it only over HTTPS and to their own machine.
    if let Some(site) = text(headers, FETCH_SITE) {
        return matches!(site, "cross-site" | "same-site");
    }

    let referrer = text(headers, "referer").filter(|_| headers.contains_key(EDITOR));
    let Some(origin) = text(headers, "origin").or(referrer) else { return false };
    let (scheme, place) = origin.split_once("://").unwrap_or(("", origin));
    let place = place.split_once('/').map_or(place, |(place, _)| place);
    let default_port = if scheme == "https" { 443 } else { 80 };
    let port_of = |place: &str| {
        place.parse::<Authority>().ok().and_then(|it| it.port_u16()).unwrap_or(default_port)
    };
    let ignores_port = !is_browser(headers);
    !hosts(headers).any(|host| {
        name_of(host) == name_of(place) && (ignores_port || port_of(host) == port_of(place))
    })
}

fn needs_allowed_name(request: &Request, rule: Rule, has_key: bool) -> bool {
    let headers = request.headers();
    if headers.contains_key(EDITOR) {
        return true;
    }

    let is_probe = rule.ignores_keys() && rule.route != "GET /";
    if is_probe || has_verified_name(request) {
        return false;
    }
    if !has_key {
        return is_browser(headers) || SECRETS.contains(&rule.route);
    }

    let route = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    let is_dangerous = comfy_path::route_of(route).is_some()
        || DANGEROUS.contains(&rule.route)
        || (rule.permission >= Permission::Operate && is_write(request));
    is_dangerous && is_browser(headers)
}

/// Whether the browser has checked the name against this node's certificate. A proxy may use TLS
/// although the browser does not.
fn has_verified_name(request: &Request) -> bool {
    let headers = request.headers();
    let uses_https = headers.contains_key(FETCH_SITE)
        || text(headers, "origin").is_some_and(|it| it.starts_with("https://"));
    request.extensions().get::<OverTls>().is_some() && !is_proxied(headers) && uses_https
}

/// Lists the `host:port` that the client may have used. A page can add to them, but not remove its own.
fn hosts(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lines = ["host", "x-forwarded-host"].into_iter().flat_map(|name| headers.get_all(name));
    lines.filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(',')).map(str::trim)
}

pub(crate) fn is_known(http: &HttpState, host: &str) -> bool {
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let is_private = !host.contains('.') || PRIVATE.iter().any(|ending| host.ends_with(ending));
    let is_member = |address: &String| name_of(address.trim_start_matches("http://")) == host;
    is_address
        || is_private
        || http.gateway.lists_host(host)
        || http.gateway.replica.raft_status().addresses.values().any(is_member)
}

/// The name in `host:port`, in lower case.
pub(crate) fn name_of(place: &str) -> String {
    let authority = place.parse::<Authority>();
    authority.as_ref().map_or(place, Authority::host).to_ascii_lowercase()
}
