//! `/ws`: sends the events of a client's prompts over a WebSocket.
//!
//! There is no queue of messages: the next event is produced when the last one has been written.

use super::{Answer, Place, invalid, render};
use crate::error::Problem;
use crate::query::Query;
use crate::request::HttpRequest;
use crate::routes::{Route, get};
use crate::schema::string;
use crate::{HttpState, messages};
use atelier_api::comfy::{Ended, Outcome, PromptEvent, PromptEvents};
use atelier_http_core::Open;
use atelier_state::JobId;
use atelier_workflow::CLIENT_ID_BYTES_MAX;
use atelier_workflow::json::raw;
use atelier_workflow::media::media_type;
use axum::Extension;
use axum::extract::State;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::StreamExt;
use serde_json::{Value, json};
use std::time::Duration;
use tonic::{Code, Status};

/// Well below the 20 s of silence after which the generated nginx configuration gives up.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// For a client to take a message; then its connection is closed.
const SEND_MAX: Duration = Duration::from_secs(60);
/// For the closing handshake.
const CLOSE_MAX: Duration = Duration::from_secs(1);
/// Bytes of a client's message. A longer one closes the socket.
const INCOMING_BYTES_MAX: usize = 64 * 1024;
/// Bytes that wait to be written: the largest file that a node sends, and replies to pings.
const OUTGOING_BYTES_MAX: usize = 65 * 1024 * 1024;
/// Ends that wait for an acknowledgement; further ones are not noted.
const UNACKNOWLEDGED_MAX: usize = 1_024;
/// Bytes of the reason in a close frame. Source: RFC 6455, section 5.5.
const REASON_BYTES_MAX: usize = 123;

pub(super) fn routes() -> Vec<Route> {
    let client_id = string().with("maxLength", CLIENT_ID_BYTES_MAX);
    vec![
        get("/ws", open)
            .named("comfyEvents", "Opens a WebSocket with the events of a client's prompts")
            .query("clientId", client_id.about("The client_id of its prompts; random by default"))
            .response("101", "The connection is now a WebSocket", None),
    ]
}

async fn open(
    State(http): State<HttpState>,
    Extension(open): Extension<Open>,
    place: Place,
    query: Query,
    call: HttpRequest,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Answer {
    let upgrade = upgrade.map_err(|rejection| {
        let text = messages::websocket_required(rejection.body_text());
        Problem::new(StatusCode::BAD_REQUEST, "invalid_argument", text)
    })?;
    let client_id = match query.get("clientId").unwrap_or_default() {
        "" => format!("{:032x}", http.gateway.admission.new_job_id().0),
        id if id.len() <= CLIENT_ID_BYTES_MAX => id.to_owned(),
        _ => {
            return Err(invalid("clientId", &format!("at most {CLIENT_ID_BYTES_MAX} bytes")).into());
        }
    };
    let events =
        http.gateway.comfy.follow_prompts(&call.context(), &place.pool, &client_id).await?;
    let upgrade = upgrade
        .read_buffer_size(4 * 1024)
        .write_buffer_size(0)
        .max_write_buffer_size(OUTGOING_BYTES_MAX)
        .max_frame_size(INCOMING_BYTES_MAX)
        .max_message_size(INCOMING_BYTES_MAX);
    // The connection counts against the server's limit until either side cancels this.
    let connection = open.connection();
    let closes = connection.clone().drop_guard();
    Ok(upgrade.on_upgrade(move |socket| async move {
        let _held = (open, closes);
        let session = Session {
            http,
            socket,
            sid: Some(client_id),
            unacknowledged: Vec::new(),
            running: Value::Null,
            names_previews: false,
        };
        connection.run_until_cancelled(session.run(events)).await;
    }))
}

struct Session {
    http: HttpState,
    socket: WebSocket,
    /// The client's id, until the first `status` has named it.
    sid: Option<String>,
    unacknowledged: Vec<JobId>,
    /// The data of the last `executing`.
    running: Value,
    /// Whether the client has asked for previews that name their node.
    names_previews: bool,
}

impl Session {
    /// Returns `None` if the connection has failed.
    async fn run(mut self, mut events: PromptEvents) -> Option<()> {
        let clock = self.http.gateway.clock().clone();
        let mut ping = clock.sleep(PING_INTERVAL);
        loop {
            tokio::select! {
                event = events.next() => match event? {
                    Ok(event) => self.send_event(event).await?,
                    Err(status) => return self.close(&status).await,
                },
                // After a close frame, the next read sends the reply and ends the stream.
                message = self.socket.recv() => self.receive(message?.ok()?).await?,
                () = &mut ping => {
                    ping = clock.sleep(PING_INTERVAL);
                    self.send(Message::Ping(Bytes::new())).await?;
                }
            }
        }
    }

    async fn receive(&mut self, message: Message) -> Option<()> {
        if let Message::Pong(_) | Message::Close(_) = message {
            self.http.gateway.comfy.note_ends_delivered(self.unacknowledged.drain(..));
        }
        let Message::Text(text) = message else { return Some(()) };
        let message: Value = atelier_api::json::parse(text.as_bytes()).unwrap_or_default();
        if message["type"] != "feature_flags" {
            return Some(());
        }
        self.names_previews = message["data"]["supports_preview_metadata"] == true;
        self.send_json(("feature_flags", render::features())).await
    }

    async fn send_event(&mut self, event: PromptEvent) -> Option<()> {
        match event {
            PromptEvent::Remaining(count) => {
                let mut data = json!({ "status": render::remaining(count) });
                if let Some(sid) = self.sid.take() {
                    data["sid"] = sid.into();
                }
                self.send_json(("status", data)).await
            }
            PromptEvent::Started(id) => {
                let [start, cached] = render::start(&id, self.http.gateway.clock().wall_ms());
                self.send_json(start).await?;
                self.send_json(cached).await
            }
            PromptEvent::Node(id, node) => self.send_node(&id, &node).await,
            PromptEvent::Progress(id, node, value, max) => {
                self.send_json(("progress_state", render::progress_state(&id, &node, value, max)))
                    .await?;
                let data = json!({ "value": value, "max": max, "prompt_id": id, "node": node });
                self.send_json(("progress", data)).await
            }
            PromptEvent::Preview(image) => match self.preview(&image) {
                Some(message) => self.send(message).await,
                None => Some(()),
            },
            PromptEvent::Sent(id, node, frame, content) => {
                self.send_node(&id, &node).await?;
                if let Some(marker) = frame.marker {
                    self.send_json(("progress", json!({ "value": marker, "max": marker }))).await?;
                }
                self.send(Message::binary([&frame.header[..], &content].concat())).await
            }
            PromptEvent::Ended(ended) => self.send_end(&ended).await,
            _ => Some(()),
        }
    }

    /// Says that a node runs, unless that was the last one.
    async fn send_node(&mut self, id: &str, node: &str) -> Option<()> {
        let data = json!({ "node": node, "display_node": node, "prompt_id": id });
        if self.running == data {
            return Some(());
        }
        self.running = data.clone();
        self.send_json(("progress_state", render::progress_state(id, node, 0, 1))).await?;
        self.send_json(("executing", data)).await
    }

    /// Returns ComfyUI's binary message: the type 1 and the format, or the type 4 and JSON with its
    /// length, and then the image.
    fn preview(&self, image: &[u8]) -> Option<Message> {
        let image_type = media_type(image);
        let format =
            ["image/jpeg", "image/png"].iter().position(|it| *it == image_type)? as u32 + 1;
        if !self.names_previews {
            return Some(Message::binary([&[0, 0, 0, 1], &format.to_be_bytes(), image].concat()));
        }

        let (node, id) = (&self.running["node"], &self.running["prompt_id"]);
        let about = json!({
            "node_id": node, "display_node_id": node, "real_node_id": node, "parent_node_id": null,
            "prompt_id": id, "image_type": image_type,
        });
        let about = about.to_string();
        let length = (about.len() as u32).to_be_bytes();
        Some(Message::binary([&[0, 0, 0, 4], &length, about.as_bytes(), image].concat()))
    }

    async fn send_end(&mut self, ended: &Ended) -> Option<()> {
        // The client now reads the history and the files, so a node that shuts down stays for that.
        self.http.note_link();
        let id = &ended.prompt.id;
        if let Outcome::Succeeded(outputs) = &ended.outcome {
            for (node, output) in &outputs.0 {
                let text = render::event("executed", &render::executed(id, node, output));
                self.send(Message::text(text)).await?;
            }
        }
        self.send_json(render::verdict(ended)).await?;
        self.send_json(("executing", json!({ "node": null, "prompt_id": id }))).await?;
        if self.unacknowledged.len() < UNACKNOWLEDGED_MAX {
            self.unacknowledged.push(ended.job);
        }
        Some(())
    }

    async fn send_json(&mut self, (kind, data): (&str, Value)) -> Option<()> {
        self.send(Message::text(render::event(kind, &raw(&data)))).await
    }

    async fn send(&mut self, message: Message) -> Option<()> {
        self.http.gateway.clock().timeout(SEND_MAX, self.socket.send(message)).await?.ok()
    }

    async fn close(&mut self, status: &Status) -> Option<()> {
        let code = match status.code() {
            Code::Unauthenticated | Code::PermissionDenied => close_code::POLICY,
            _ if self.http.gateway.requests.is_closing() => close_code::AWAY,
            _ => close_code::AGAIN,
        };
        let reason = status.message();
        let reason = reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].into();
        let handshake = async {
            self.socket.send(Message::Close(Some(CloseFrame { code, reason }))).await.ok()?;
            // Unread bytes would reset the connection, and the client could lose the last events.
            while self.socket.recv().await?.is_ok() {}
            Some(())
        };
        self.http.gateway.clock().timeout(CLOSE_MAX, handshake).await?
    }
}
