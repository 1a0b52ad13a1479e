//! A client's way to the nodes of the cluster rig: its API key, and HTTP requests.

use super::clients::Reach;
use super::features::Key;
use super::hardware::{address, http_address};
use super::network::Network;
use atelier_client::{ApiKey, ConnectError, Line};
use atelier_proto::credentials::{KEY_RANDOM_BYTES, new_key};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::http::{Method, Request, Response, header};
use tower::{ServiceExt, service_fn};

/// How long a client waits for a whole HTTP response.
const RESPONSE_MAX: Duration = Duration::from_secs(30);

impl Key {
    pub(super) fn secret(self) -> ApiKey {
        secret(self as u64)
    }

    /// Returns its name, which is also the tenant of a `generate` key.
    pub(super) fn name(self) -> &'static str {
        match self {
            Key::Root => "admin",
            Key::TenantA => "tenant-a",
            Key::TenantB => "tenant-b",
            Key::FormerAdmin => "former-admin",
            Key::FormerTenant => "former-tenant",
            Key::Greedy => "greedy",
        }
    }
}

/// Returns a different key for each number.
pub(super) fn secret(number: u64) -> ApiKey {
    let mut random = [0; KEY_RANDOM_BYTES];
    blake3::Hasher::new().update(&number.to_le_bytes()).finalize_xof().fill(&mut random);
    new_key(&random).parse().expect("a new key is valid")
}

/// Reaches the nodes, with a key once it has one. Clones share the key.
#[derive(Clone)]
pub(crate) struct Caller {
    network: Network,
    key: Arc<OnceLock<ApiKey>>,
}

impl Caller {
    pub(super) fn new(network: &Network, key: Option<Key>) -> Caller {
        let caller = Caller { network: network.clone(), key: Arc::default() };
        key.inspect(|key| caller.use_key(*key));
        caller
    }

    /// Sends this key from now on, also over the lines that exist.
    pub(super) fn use_key(&self, key: Key) {
        self.key.get_or_init(|| key.secret());
    }

    /// Sends a request, and returns the head of its response; `None` if the connection fails.
    pub(super) async fn send(
        &self,
        machine: u64,
        path: &str,
        body: Option<Bytes>,
    ) -> Option<Response<Body>> {
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let body = body.unwrap_or_default();
        let media_type = if body.starts_with(b"{") { "application/json" } else { "image/png" };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, "localhost")
            .header(header::CONTENT_TYPE, media_type)
            .header(header::CONTENT_LENGTH, body.len())
            .body(Body::new(Full::new(body)))
            .expect("the path is valid");
        self.line_to("browser", &http_address(machine)).oneshot(request).await.ok()
    }

    /// As [`Caller::send`], and reads the response. Returns its status and body.
    pub(super) async fn fetch(
        &self,
        machine: u64,
        path: &str,
        body: Option<Bytes>,
    ) -> Option<(u16, Bytes)> {
        let fetch = async {
            let (head, body) = self.send(machine, path, body).await?.into_parts();
            Some((head.status.as_u16(), body.collect().await.ok()?.to_bytes()))
        };
        timeout(RESPONSE_MAX, fetch).await.ok()?
    }

    /// Sends a tenant's file to ComfyUI's `/upload/image` of a pool, and returns the name that it gets.
    pub(super) async fn upload(
        &self,
        machine: u64,
        (pool, tenant): (&str, &str),
        (name, content): (&str, &[u8]),
        overwrite: bool,
    ) -> Option<String> {
        let part = "--edge\r\nContent-Disposition: form-data; name=";
        let head = format!(
            "{part}\"overwrite\"\r\n\r\n{overwrite}\r\n{part}\"image\"; filename=\"{name}\"\r\n\r\n"
        );
        let body = Bytes::from([head.as_bytes(), content, b"\r\n--edge--\r\n"].concat());
        let request = Request::post(format!("/pools/{pool}/upload/image"))
            .header(header::HOST, "localhost")
            .header(header::CONTENT_TYPE, "multipart/form-data; boundary=edge")
            .header(header::CONTENT_LENGTH, body.len())
            .header("x-tenant", tenant)
            .body(Body::new(Full::new(body)))
            .expect("the path is valid");

        let response =
            self.line_to("browser", &http_address(machine)).oneshot(request).await.ok()?;
        let reply = response.into_body().collect().await.ok()?.to_bytes();
        let reply: serde_json::Value = serde_json::from_slice(&reply).ok()?;
        reply["name"].as_str().map(str::to_owned)
    }

    fn line_to(&self, from: &str, to: &str) -> Line {
        let (line, key) = (self.network.line(from, to), self.key.clone());
        Line::new(service_fn(move |request: Request<Body>| {
            key.get()
                .map_or_else(|| line.clone(), |key| key.authorize(line.clone()))
                .oneshot(request)
        }))
    }
}

impl Reach for Caller {
    fn address(&self, peer: u64) -> String {
        address(peer)
    }

    fn line(&self, from: &str, to: &str) -> Result<Line, ConnectError> {
        Ok(self.line_to(from, to))
    }
}
