//! Sends HTTP requests to an upstream: over sockets, or over a [`Line`] in the simulation.

use atelier_ports::Line;
use futures_util::future::poll_fn;
use futures_util::{TryStreamExt, stream};
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode};
use std::pin::Pin;
use tonic::body::Body;
use tonic::codegen::{Body as _, Service, http};

pub(crate) struct Transport {
    pub(crate) client: Client,
    /// Replaces the client's connections.
    pub(crate) line: Option<Line>,
}

impl Transport {
    pub(crate) fn request(&self, method: Method, url: String) -> RequestBuilder {
        self.client.request(method, url)
    }

    pub(crate) async fn send(&self, request: RequestBuilder) -> reqwest::Result<Response> {
        let Some(mut line) = self.line.clone() else { return request.send().await };
        let request = http::Request::try_from(request.build()?)?.map(Body::new);
        let response = match poll_fn(|context| line.poll_ready(context)).await {
            Ok(()) => line.call(request).await,
            Err(error) => Err(error),
        };
        let Ok(response) = response else {
            let mut response = http::Response::new("");
            *response.status_mut() = StatusCode::BAD_GATEWAY;
            return Ok(response.into());
        };
        let stream = |mut body: Body| {
            let frames = stream::poll_fn(move |context| Pin::new(&mut body).poll_frame(context));
            reqwest::Body::wrap_stream(frames.map_ok(|frame| frame.into_data().unwrap_or_default()))
        };
        Ok(response.map(stream).into())
    }
}
