//! Declares a route once, for both the router and the OpenAPI document.
//!
//! Permissions are not declared here. `atelier-auth` has their table, and a route that it lacks is
//! refused.

use crate::HttpState;
use crate::query::Declared;
use crate::schema::{Property, Schema, string};
use atelier_state::limits::NAME_BYTES_MAX;
use axum::handler::Handler;
use axum::routing::{self, MethodRouter};
use axum::{Extension, Router};

pub const JSON: &str = "application/json";
pub const EVENT_STREAM: &str = "text/event-stream";
/// Client generators know no other media type for bytes, so a binary response lists it too.
pub const BYTES: &str = "application/octet-stream";

/// A media type and its schema, which is built only for the document.
pub type Content = (&'static str, fn() -> Schema);

/// What the OpenAPI document says about a route.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Operation {
    /// In lower case.
    pub method: &'static str,
    pub path: &'static str,
    /// The name of its function in generated clients.
    pub id: &'static str,
    pub summary: &'static str,
    pub tag: &'static str,
    pub query: Vec<Property>,
    pub headers: Vec<Property>,
    pub bodies: Vec<Content>,
    /// The status, description and content of each response.
    pub responses: Vec<(&'static str, &'static str, Option<Content>)>,
}

/// A handler and its description.
pub struct Route<S = HttpState> {
    operation: Operation,
    handler: MethodRouter<S>,
}

macro_rules! methods {
    ($($method:ident),*) => {$(
        pub fn $method<H, T, S>(path: &'static str, handler: H) -> Route<S>
        where
            H: Handler<T, S>,
            T: 'static,
            S: Clone + Send + Sync + 'static,
        {
            let operation = Operation { method: stringify!($method), path, ..Operation::default() };
            Route { operation, handler: routing::$method(handler) }
        }
    )*};
}
methods!(get, post, put, patch, delete);

impl<S> Route<S> {
    pub fn named(mut self, id: &'static str, summary: &'static str) -> Self {
        (self.operation.id, self.operation.summary) = (id, summary);
        self
    }

    /// Declares a query parameter. The handler's [`Query`](crate::query::Query) has only declared
    /// parameters, and has checked their values.
    pub fn query(mut self, name: &'static str, schema: Schema) -> Self {
        self.operation.query.push((name, schema));
        self
    }

    /// Declares the parameter that `HttpRequest::read_context` reads.
    pub fn allows_stale(self) -> Self {
        let about = "Reads this node's state without contacting the leader";
        self.query("stale", crate::schema::boolean().about(about))
    }

    pub fn header(mut self, name: &'static str, schema: Schema) -> Self {
        self.operation.headers.push((name, schema));
        self
    }

    /// Declares the header `X-Tenant`.
    pub fn for_tenant(self) -> Self {
        let about = "The tenant whose fair share and quota the request counts against";
        self.header("X-Tenant", string().with("maxLength", NAME_BYTES_MAX).about(about))
    }

    /// Declares the headers of a request for images.
    pub fn submits_job(self) -> Self {
        let about = "A retry with the same key gets the same job. Omitted fields take the first \
                     request's values; any other difference is rejected";
        let key = string().with("minLength", 1).with("maxLength", NAME_BYTES_MAX).about(about);
        self.header("Idempotency-Key", key).for_tenant()
    }

    pub fn body(self, schema: fn() -> Schema) -> Self {
        self.body_as(JSON, schema)
    }

    pub fn body_as(mut self, media_type: &'static str, schema: fn() -> Schema) -> Self {
        self.operation.bodies.push((media_type, schema));
        self
    }

    pub fn returns(self, schema: fn() -> Schema) -> Self {
        self.returns_as(JSON, schema)
    }

    pub fn returns_as(self, media_type: &'static str, schema: fn() -> Schema) -> Self {
        self.response("2XX", "Success", Some((media_type, schema)))
    }

    /// Declares a probe's body, which it also has with status 503.
    pub fn probes(self, schema: fn() -> Schema) -> Self {
        self.returns(schema).response("503", "Not ready", Some((JSON, schema)))
    }

    pub fn response(
        mut self,
        status: &'static str,
        description: &'static str,
        content: Option<Content>,
    ) -> Self {
        self.operation.responses.push((status, description, content));
        self
    }
}

/// Puts routes into one group of the document, which is a module in generated clients.
pub fn tagged<S>(tag: &'static str, mut routes: Vec<Route<S>>) -> Vec<Route<S>> {
    routes.iter_mut().for_each(|route| route.operation.tag = tag);
    routes
}

pub fn router<S: Clone + Send + Sync + 'static>(routes: Vec<Route<S>>) -> Router<S> {
    routes.into_iter().fold(Router::new(), |router, Route { operation, mut handler }| {
        if !operation.query.is_empty() {
            handler = handler.route_layer(Extension(Declared(operation.query.into())));
        }
        router.route(operation.path, handler)
    })
}

pub fn operations<S>(routes: Vec<Route<S>>) -> Vec<Operation> {
    routes.into_iter().map(|route| route.operation).collect()
}
