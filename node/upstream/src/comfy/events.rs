//! Turns a prompt's events into steps, previews and sent files. They never decide how it has ended.

use super::client::Socket;
use super::compute;
use super::excerpt::excerpt;
use super::sent::Sent;
use atelier_engine::pool::NODE_STAGE_PREFIX;
use atelier_engine::port::{EngineEvent, EngineStep, PREVIEW_BYTES_MAX, Preview, StageTimes};
use atelier_workflow::json::without_non_finite;
use bytes::Bytes;
use futures_util::StreamExt;
use image::codecs::jpeg::JpegEncoder;
use image::{ImageReader, Limits};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::io::Cursor;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;

/// Bytes of an event that is parsed. Longer ones carry outputs, which the history has too.
const EVENT_BYTES_MAX: usize = 64 * 1024;
/// Bytes of a node's id in a stage.
const NODE_BYTES_MAX: usize = 128;
/// How long a step waits for its preview, which follows in a frame of its own.
const PREVIEW_WAIT_MAX: Duration = Duration::from_millis(50);
/// The longer side of a preview that had to be made smaller. Even noise then fits.
const PREVIEW_EDGE: u32 = 192;
/// Bytes that decoding a preview may allocate.
const PREVIEW_PIXEL_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// What the events tell the code that waits for the prompt.
#[derive(Default)]
pub(super) struct Signals {
    /// The executor has done something for it.
    pub(super) alive: Notify,
    /// It may have ended.
    pub(super) ended: Notify,
    /// The socket has nothing more for it.
    pub(super) drained: Notify,
}

/// The progress of one prompt.
pub(super) struct Progress<'a> {
    prompt_id: &'a str,
    events: &'a mpsc::Sender<EngineEvent>,
    signals: &'a Signals,
    last_nodes: &'a BTreeSet<String>,
    /// The running node, and the graph's node that stands for it.
    running: Option<(String, String)>,
    last: Option<EngineStep>,
    /// Whether `last` is unsent, and waits for a preview.
    is_held: bool,
    /// Why a node has blocked the nodes after it. The history does not show that.
    pub(super) blocked: Option<String>,
    pub(super) sent: Sent,
}

#[derive(Deserialize)]
struct Event {
    #[serde(rename = "type")]
    kind: String,
    data: Data,
}

#[derive(Deserialize)]
struct Data {
    prompt_id: Option<String>,
    node: Option<String>,
    display_node: Option<String>,
    value: Option<f64>,
    max: Option<f64>,
    node_id: Option<String>,
    exception_message: Option<String>,
}

impl<'a> Progress<'a> {
    pub(super) fn new(
        prompt_id: &'a str,
        events: &'a mpsc::Sender<EngineEvent>,
        signals: &'a Signals,
        last_nodes: &'a BTreeSet<String>,
    ) -> Progress<'a> {
        let (running, last, is_held, blocked) = (None, None, false, None);
        let sent = Sent::default();
        Progress { prompt_id, events, signals, last_nodes, running, last, is_held, blocked, sent }
    }

    /// Reads a socket until it is closed.
    pub(super) async fn follow(&mut self, mut socket: Socket) {
        loop {
            let message = match self.is_held {
                true => timeout(PREVIEW_WAIT_MAX, socket.next()).await,
                false => Ok(socket.next().await),
            };
            match message {
                Ok(Some(Ok(Message::Text(text)))) => self.take_text(text.as_bytes()),
                Ok(Some(Ok(Message::Binary(frame)))) => self.take_binary(frame).await,
                Ok(Some(Ok(_))) => {}
                Ok(Some(Err(_)) | None) => return self.release(),
                Err(_) => self.release(),
            }
        }
    }

    /// Ignores what is sent to every socket: monitors do that even beside a dead executor.
    pub(super) fn take_text(&mut self, text: &[u8]) {
        if text.len() > EVENT_BYTES_MAX {
            return self.signals.alive.notify_one();
        }
        let event = serde_json::from_slice::<Event>(&without_non_finite(text)).ok();
        let Some(Event { kind, data }) = event else { return };
        match data.prompt_id {
            Some(id) if id == self.prompt_id => {}
            None if kind == "progress" => return self.sent.marker = data.value.map(|it| it as u32),
            _ => return,
        }

        self.signals.alive.notify_one();
        self.release();
        match (kind.as_str(), data.node) {
            ("executing", None) => {
                self.signals.ended.notify_one();
                self.signals.drained.notify_one();
            }
            ("executing", Some(node)) => {
                let shown = data.display_node.unwrap_or_else(|| node.clone());
                self.hold(step(&shown, 0.0, 0.0));
                self.release();
                self.running = Some((node, shown));
            }
            ("progress", Some(node)) => {
                let running = self.running.as_ref().filter(|(own, _)| *own == node);
                let shown = running.map_or(&node, |(_, shown)| shown);
                self.hold(step(shown, data.value.unwrap_or(0.0), data.max.unwrap_or(0.0)));
            }
            // It matters only if the prompt succeeds all the same.
            ("execution_error", _) => {
                let [node, why] =
                    [data.node_id, data.exception_message].map(Option::unwrap_or_default);
                self.blocked = Some(excerpt(&format!("node {node}: {why}")));
            }
            _ => {}
        }
    }

    /// Takes a frame that begins with its type. Type 1 continues with a format and an image.
    pub(super) async fn take_binary(&mut self, frame: Bytes) {
        self.signals.alive.notify_one();
        let is_file = self.sent.marker.is_some() || frame.starts_with(&[0, 0, 0, 1]);
        let sender = self.running.as_ref().filter(|(_, shown)| self.last_nodes.contains(shown));
        if let Some((_, node)) = sender.filter(|_| is_file) {
            // Not as a preview too, because its client would save that as well.
            return self.sent.add(node, frame);
        }

        self.sent.marker = None;
        let [0, 0, 0, 1, 0, 0, 0, 1 | 2, ..] = frame[..] else { return };
        let image = frame.slice(8..);
        let preview = match image.len() {
            ..=PREVIEW_BYTES_MAX => Preview::new(image),
            bytes => compute(bytes, move || shrink(&image)).await,
        };
        if let Some(last) = self.last.clone() {
            self.is_held = false;
            let _ = self.events.try_send(EngineEvent::Step(EngineStep { preview, ..last }));
        }
    }

    fn hold(&mut self, step: EngineStep) {
        (self.last, self.is_held) = (Some(step), true);
    }

    fn release(&mut self) {
        if std::mem::take(&mut self.is_held)
            && let Some(last) = self.last.clone()
        {
            let _ = self.events.try_send(EngineEvent::Step(last));
        }
    }
}

fn step(node: &str, value: f64, max: f64) -> EngineStep {
    let stage = format!("{NODE_STAGE_PREFIX}{}", &node[..node.floor_char_boundary(NODE_BYTES_MAX)]);
    let (step, steps) = (value.min(max) as u32, max as u32);
    EngineStep { stage, image: 0, step, steps, spent: StageTimes::default(), preview: None }
}

/// The server's previews have up to 512 pixels a side at quality 95, and often exceed our limit.
fn shrink(image: &[u8]) -> Option<Preview> {
    let mut reader = ImageReader::new(Cursor::new(image)).with_guessed_format().ok()?;
    let mut limits = Limits::default();
    limits.max_alloc = Some(PREVIEW_PIXEL_BYTES_MAX);
    reader.limits(limits);
    let small = reader.decode().ok()?.thumbnail(PREVIEW_EDGE, PREVIEW_EDGE).into_rgb8();
    let mut jpeg = Vec::new();
    JpegEncoder::new_with_quality(&mut jpeg, 75).encode_image(&small).ok()?;
    Preview::new(jpeg.into())
}
