//! ComfyUI's API, for the workflows of a pool.
//!
//! Each route is served at the root and under `/api` for the default pool, and under `/pools/NAME`
//! and `/pools/NAME/api` for any pool. The OpenAPI document describes only the first form.

mod catalog;
mod files;
mod jobs;
mod prompts;
mod render;
mod socket;

use crate::error::{Fault, Problem};
use crate::routes::{self, Route};
use crate::schema::{self, Schema};
use crate::{HttpState, messages};
use atelier_http_core::comfy_path::route_of;
use axum::Router;
use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use std::convert::Infallible;

/// Where the routes are served besides the root.
const PREFIXES: [&str; 3] = ["/api", "/pools/{pool}", "/pools/{pool}/api"];

type Answer = Result<Response, Refusal>;

/// An error that is sent in ComfyUI's shape.
struct Refusal(Box<Problem>);

impl<T: Into<Problem>> From<T> for Refusal {
    fn from(problem: T) -> Refusal {
        Refusal(Box::new(problem.into()))
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        self.0.comfy()
    }
}

/// The parameters of a request's path.
#[derive(Default)]
struct Place {
    /// Empty for the default pool.
    pool: String,
    /// The route's own parameter, if it has one.
    item: Option<String>,
}

impl<S: Send + Sync> FromRequestParts<S> for Place {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Place, Infallible> {
        let mut place = Place::default();
        // An outer layer has refused a path that is not UTF-8.
        let Ok(parameters) = RawPathParams::from_request_parts(parts, state).await else {
            return Ok(place);
        };
        for (name, value) in &parameters {
            match name {
                "pool" => value.clone_into(&mut place.pool),
                _ => place.item = Some(value.to_owned()),
            }
        }
        Ok(place)
    }
}

pub(super) fn routes() -> Vec<Route> {
    let groups =
        [prompts::routes(), jobs::routes(), files::routes(), catalog::routes(), socket::routes()];
    groups.into_iter().flatten().collect()
}

/// Returns the routes under each prefix.
pub(super) fn prefixed() -> Router<HttpState> {
    let nest = |router: Router<_>, prefix| router.nest(prefix, routes::router(routes()));
    PREFIXES.into_iter().fold(Router::new(), nest)
}

/// Returns the error for a path that has no route, if ComfyUI has one there.
pub fn unsupported_comfy_route(path: &str) -> Option<Problem> {
    route_of(path).map(|_| Problem::not_found(messages::comfy_route_unsupported(path)))
}

fn invalid(field: &str, expected: &str) -> Problem {
    let message = format!("{field}: expected {expected}");
    Problem::invalid(vec![Fault { field: field.to_owned(), message, kind: "value_error" }])
}

/// Describes an object that is as in ComfyUI.
fn any_object() -> Schema {
    schema::map(schema::any())
}
