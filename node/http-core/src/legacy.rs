//! The checks of browsers that handlers of release 0.4 call one by one.

use crate::csrf::{self, FETCH_SITE};
use crate::error::Problem;
use crate::{HttpState, cors, headers};
use axum::extract::Request;
use axum::http::HeaderMap;

pub fn is_of_another(request: &Request) -> bool {
    let is_allowed = request.extensions().get::<cors::Allowed>().is_some();
    csrf::is_write(request) && csrf::is_from_elsewhere(request.headers()) && !is_allowed
}

pub fn check_name(http: &HttpState, headers: &HeaderMap) -> Result<(), Problem> {
    let is_browser = headers.contains_key("origin") || headers.contains_key(FETCH_SITE);
    let host = csrf::name_of(headers::text(headers, "host").unwrap_or_default());
    if !is_browser || http.gateway.has_tls() || csrf::is_known(http, &host) {
        return Ok(());
    }
    Err(csrf::unknown_host(host))
}

pub fn check_workflow_origin(http: &HttpState, request: &Request) -> Result<(), Problem> {
    if request.extensions().get::<cors::Allowed>().is_some() {
        return Ok(());
    }
    if request.headers().get(FETCH_SITE).is_some_and(|site| site == "same-site") {
        return Err(csrf::rejection());
    }
    check_name(http, request.headers())
}
