//! ComfyUI's routes. Every request has a deadline, and every response a limit.

use super::compute;
use super::history::{self, Entry};
use super::prompt::FOLDER;
use crate::health::{CHECK_TIMEOUT, authorization, check_key};
use crate::server::Server;
use crate::transport::{Unavailable, metered_body, unless_stalled};
use atelier_proto::transfer::time_at_floor;
use atelier_workflow::OutputFile;
use atelier_workflow::json::without_non_finite;
use bytes::Bytes;
use futures_util::StreamExt;
use reqwest::header::{
    CONNECTION, CONTENT_TYPE, HeaderMap, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use reqwest::multipart::{Form, Part};
use reqwest::{RequestBuilder, Response, StatusCode, Upgraded};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

/// Bytes of a JSON response. The queue and the history repeat a request, with escapes for all that
/// is not ASCII.
const JSON_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of a message on the socket; a longer one closes it.
const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of an upload that a socket may have taken and not yet sent, so that they show no progress.
const BUFFERED_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// How long it may take to validate a prompt or to list the node classes. A file gets more time.
pub(super) const SLOW_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) type Socket = WebSocketStream<Upgraded>;

/// A server, with the key that its key file held when this was made.
pub(super) struct Client<'a> {
    server: &'a Server,
    headers: HeaderMap,
}

/// A prompt in the server's queue. A text is empty if the server has something else in its place.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Queued {
    pub(super) id: String,
    pub(super) client_id: String,
    pub(super) is_running: bool,
}

impl<'a> Client<'a> {
    pub(super) async fn new(server: &'a Server) -> Result<Client<'a>, Unavailable> {
        let headers = authorization(&server.settings.key_file).await;
        Ok(Client { server, headers: headers.map_err(Unavailable::Misconfigured)? })
    }

    /// Returns the status and the body of a route.
    pub(super) async fn get(
        &self,
        path: &str,
        limit: Duration,
    ) -> Result<(StatusCode, Vec<u8>), Unavailable> {
        self.fetch(self.server.transport.get(path, &self.headers), limit).await
    }

    /// Returns the body of a route that must respond with status 200.
    pub(super) async fn read(&self, path: &str, limit: Duration) -> Result<Vec<u8>, Unavailable> {
        let (status, body) = self.get(path, limit).await?;
        check_status(path, status).map(|()| body)
    }

    pub(super) async fn queue(&self) -> Result<Vec<Queued>, Unavailable> {
        let body = self.read("/queue", CHECK_TIMEOUT).await?;
        compute(body.len(), move || parse_queue(&body)).await.ok_or_else(|| malformed("/queue"))
    }

    /// Returns a prompt's entry; `None` while it is queued, and if it is unknown.
    pub(super) async fn history(&self, id: &str) -> Result<Option<Entry>, Unavailable> {
        let body = self.read(&format!("/history/{id}"), CHECK_TIMEOUT).await?;
        let entry = compute(body.len(), move || history::parse(&body)).await;
        entry.map_err(|_| malformed("/history"))
    }

    pub(super) async fn submit(&self, body: Vec<u8>) -> Result<(StatusCode, Vec<u8>), Unavailable> {
        self.fetch(self.post("/prompt", body), SLOW_TIMEOUT).await
    }

    /// Removes a prompt if it waits, and interrupts it if it runs. Neither says whether it did.
    pub(super) async fn cancel(&self, id: &str) -> Result<(), Unavailable> {
        self.order("/queue", json!({ "delete": [id] }).to_string()).await?;
        self.order("/interrupt", json!({ "prompt_id": id }).to_string()).await
    }

    pub(super) async fn delete_history(&self, ids: &BTreeSet<String>) -> Result<(), Unavailable> {
        self.order("/history", json!({ "delete": ids }).to_string()).await
    }

    /// Stores an input file. Without `overwrite`, the server might choose another name.
    pub(super) async fn upload(
        &self,
        folder: String,
        name: String,
        content: Bytes,
    ) -> Result<StatusCode, Unavailable> {
        let length = content.len() as u64;
        let progress = Arc::new(Notify::new());
        let content = metered_body(content, Arc::clone(&progress));
        let file = Part::stream_with_length(content, length).file_name(name);
        let form = Form::new().text("subfolder", folder).text("overwrite", "true");
        let request = self.server.transport.post_to("/upload/image", &self.headers);
        let request = request.multipart(form.part("image", file));

        let silence_max = SLOW_TIMEOUT + time_at_floor(length.min(BUFFERED_BYTES_MAX));
        let response = unless_stalled(&progress, silence_max, self.server.transport.send(request));
        Ok(response.await??.status())
    }

    /// Returns whether this server is the first that has claimed its output directory. An upload gets
    /// another name if other contents have its own.
    pub(super) async fn owns_output_directory(&self) -> bool {
        const NAME: &str = "first-server.txt";
        let host = tokio::fs::read_to_string("/proc/sys/kernel/hostname").await.unwrap_or_default();
        let claim = blake3::hash(format!("{host}{}", self.server.settings.url).as_bytes());
        let form = Form::new().text("type", "output").text("subfolder", FOLDER);
        let form = form.part("image", Part::text(claim.to_string()).file_name(NAME));

        let request = self.server.transport.post_to("/upload/image", &self.headers).multipart(form);
        let Ok((_, reply)) = self.fetch(request, CHECK_TIMEOUT).await else { return false };
        serde_json::from_slice::<serde_json::Value>(&reply).is_ok_and(|reply| reply["name"] == NAME)
    }

    /// Asks for a file, and returns once its headers have arrived.
    pub(super) async fn view(&self, file: &OutputFile) -> Result<Response, Unavailable> {
        let [name, folder, kind] =
            [&file.filename, &file.subfolder, &file.kind].map(|it| escaped(it));
        let path = format!("/view?filename={name}&subfolder={folder}&type={kind}");
        let transport = &self.server.transport;
        let response = timeout(SLOW_TIMEOUT, transport.send(transport.get(&path, &self.headers)));
        Ok(response.await.map_err(|_| Unavailable::Unresponsive)??)
    }

    /// Opens the socket for a client's events, and waits until the server has registered it.
    ///
    /// Returns `None` if the server responds without one, as a proxy may.
    pub(super) async fn socket(&self, client_id: &str) -> Result<Option<Socket>, Unavailable> {
        let transport = &self.server.transport;
        let request = transport
            .get(&format!("/ws?clientId={client_id}"), &self.headers)
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, "websocket")
            .header(SEC_WEBSOCKET_VERSION, "13")
            .header(SEC_WEBSOCKET_KEY, generate_key());
        let opened = async {
            let response = transport.send(request).await?;
            if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                return Ok(None);
            }
            let Ok(stream) = response.upgrade().await else { return Ok(None) };
            let limit = Some(MESSAGE_BYTES_MAX);
            let config = WebSocketConfig::default().max_message_size(limit).max_frame_size(limit);
            let mut socket = Socket::from_raw_socket(stream, Role::Client, Some(config)).await;
            let is_registered = matches!(socket.next().await, Some(Ok(_)));
            Ok(is_registered.then_some(socket))
        };
        timeout(CHECK_TIMEOUT, opened).await.unwrap_or(Err(Unavailable::Unresponsive))
    }

    async fn order(&self, path: &str, body: String) -> Result<(), Unavailable> {
        let (status, _) = self.fetch(self.post(path, body.into()), CHECK_TIMEOUT).await?;
        check_status(path, status)
    }

    fn post(&self, path: &str, body: Vec<u8>) -> RequestBuilder {
        let request = self.server.transport.post_to(path, &self.headers);
        request.header(CONTENT_TYPE, "application/json").body(body)
    }

    async fn fetch(
        &self,
        request: RequestBuilder,
        limit: Duration,
    ) -> Result<(StatusCode, Vec<u8>), Unavailable> {
        self.server.transport.fetch_within(request, limit, JSON_BYTES_MAX).await
    }
}

pub(super) fn check_status(path: &str, status: StatusCode) -> Result<(), Unavailable> {
    check_key(status)?;
    let text = || format!("ComfyUI's {path} returned {status}; check its log and engine.upstream");
    (status == StatusCode::OK).then_some(()).ok_or_else(|| Unavailable::Down(text()))
}

pub(super) fn malformed(path: &str) -> Unavailable {
    Unavailable::Misconfigured(format!(
        "the upstream's {path} is not ComfyUI's; check engine.upstream and engine.protocol"
    ))
}

/// Percent-encodes a part of a URL.
pub(super) fn escaped(text: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_.".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}

/// Reads lists of `[number, prompt_id, graph, extra_data, output_ids]`, which any client can fill.
pub(super) fn parse_queue(body: &[u8]) -> Option<Vec<Queued>> {
    #[derive(Deserialize)]
    struct Lists<'a> {
        #[serde(borrow)]
        queue_running: Vec<Vec<&'a RawValue>>,
        #[serde(borrow)]
        queue_pending: Vec<Vec<&'a RawValue>>,
    }
    #[derive(Deserialize)]
    struct ExtraData {
        client_id: String,
    }
    let body = without_non_finite(body);
    let lists: Lists<'_> = serde_json::from_slice(&body).ok()?;
    let queued = |entry: &[&RawValue], is_running| {
        let part = |at: usize| entry.get(at).map_or("", |it| it.get());
        let extra_data = serde_json::from_str::<ExtraData>(part(3));
        let client_id = extra_data.map(|it| it.client_id).unwrap_or_default();
        Queued { id: serde_json::from_str(part(1)).unwrap_or_default(), client_id, is_running }
    };
    let running = lists.queue_running.iter().map(|entry| queued(entry, true));
    Some(running.chain(lists.queue_pending.iter().map(|entry| queued(entry, false))).collect())
}
