//! Decides whether the server can take a workflow. Its routes respond even if its executor is dead.

use super::client::{Client, Queued, check_status, malformed};
use super::prompt::{CLIENT_PREFIX, client_prefix};
use super::run::{Failure, Run};
use super::{Comfy, InMemory, Memory, files};
use crate::health::CHECK_TIMEOUT;
use crate::server::Checks;
use crate::transport::Unavailable;
use atelier_engine::port::{EngineError, Inputs};
use atelier_state::pools::Protocol;
use atelier_workflow::json::without_non_finite;
use bytes::Bytes;
use reqwest::StatusCode;
use serde_json::Value;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The oldest version that was tested. Much older ones ignore a prompt's id when they interrupt.
const VERSION_MIN: [u32; 3] = [0, 3, 64];
/// How long a cancelled prompt may stay in the queue, and how long the probe may be silent.
const STUCK_AFTER: Duration = Duration::from_secs(60);
/// Needs no model.
const PROBE: &str = r#"{
    "1": {"class_type": "EmptyImage",
          "inputs": {"width": 8, "height": 8, "batch_size": 1, "color": 0}},
    "2": {"class_type": "PreviewImage", "inputs": {"images": ["1", 0]}}
}"#;
/// Also tests the output folder, where it leaves a file as any workflow does.
const SAVING_PROBE: &str = r#"{
    "1": {"class_type": "EmptyImage",
          "inputs": {"width": 8, "height": 8, "batch_size": 1, "color": 0}},
    "2": {"class_type": "SaveImage", "inputs": {"images": ["1", 0], "filename_prefix": "atelier/probe"}},
    "3": {"class_type": "PreviewImage", "inputs": {"images": ["1", 0]}}
}"#;

impl Checks for Comfy {
    /// The worker's class.
    type Health = String;

    async fn check(&self) -> Result<String, Unavailable> {
        self.paid_key().await?;
        let client = Client::new(&self.server).await?;
        match client.get("/system_stats", CHECK_TIMEOUT).await? {
            (StatusCode::NOT_FOUND, _) => Err(malformed("/system_stats")),
            (status, body) => check_status("/system_stats", status).and_then(|()| class_of(&body)),
        }
    }

    async fn admit(&self, class: String) -> Result<(), Unavailable> {
        self.unresponsive_since.send_replace(None);
        let turn = self.turn.try_lock().ok();
        match turn {
            Some(mut memory) => {
                self.prepare(&mut memory).await?;
                memory.was_ever_admitted = true;
                self.is_admitted.store(true, Ordering::SeqCst);
            }
            // An attempt runs, and watches the queue itself.
            None if self.is_admitted.load(Ordering::SeqCst) => {}
            None => return Err(Unavailable::Draining),
        }
        self.server.set_ready(class, Protocol::ComfyUi.name().to_owned());
        Ok(())
    }

    fn withdraw(&self, cause: &Unavailable) {
        match cause {
            Unavailable::Draining => self.server.set_loading(),
            _ => self.server.set_unfit(cause),
        }
        match cause {
            // One busy node can cause that, and nothing is lost when it ends.
            Unavailable::Unresponsive => return self.restart_if_frozen(),
            Unavailable::Down(_) => {
                self.unresponsive_since.send_replace(None);
                self.needs_probe.store(true, Ordering::SeqCst);
            }
            _ => {}
        }
        self.is_admitted.store(false, Ordering::SeqCst);
    }
}

impl Comfy {
    /// Probes a server that has failed a workflow. If that fails too, the server gets no more work
    /// until a health check has probed it again.
    pub(crate) async fn probe_after_failure(&self) -> Result<(), EngineError> {
        let mut memory = self.turn.lock().await;
        if !self.is_admitted.load(Ordering::SeqCst) {
            return Err(EngineError::Unfit("ComfyUI is busy or unavailable".to_owned()));
        }

        let probed = async {
            self.probe(SAVING_PROBE, &Client::new(&self.server).await?, &mut memory).await
        };
        if let Err(cause) = probed.await {
            self.needs_probe.store(true, Ordering::SeqCst);
            self.withdraw(&cause);
            return Err(EngineError::Failed(cause.to_string()));
        }

        self.forget(&mut memory).await;
        Ok(())
    }

    /// Empties the queue, and probes the executor if it is in doubt.
    async fn prepare(&self, memory: &mut Memory) -> Result<(), Unavailable> {
        let client = Client::new(&self.server).await?;
        self.clear_queue(&client, memory).await?;
        if self.needs_probe.load(Ordering::SeqCst) {
            files::check(&self.directory).await.map_err(Unavailable::Misconfigured)?;
            self.probe(PROBE, &client, memory).await?;
            self.needs_probe.store(false, Ordering::SeqCst);
            self.forget(memory).await;
            self.refresh_catalog().await;
        }
        Ok(())
    }

    /// Cancels what this worker, or the process before it, has left in the queue.
    async fn clear_queue(
        &self,
        client: &Client<'_>,
        memory: &mut Memory,
    ) -> Result<(), Unavailable> {
        let own = match memory.was_ever_admitted {
            true => client_prefix(&self.id),
            false => CLIENT_PREFIX.to_owned(),
        };
        let is_leftover = |it: &Queued| it.client_id.starts_with(&own) && !it.id.is_empty();
        let (leftovers, foreign): (Vec<_>, Vec<_>) =
            client.queue().await?.into_iter().partition(is_leftover);
        if !leftovers.is_empty() {
            // The running one is last, so that no other starts in its place.
            for leftover in leftovers.into_iter().rev() {
                client.cancel(&leftover.id).await?;
                memory.prompts.insert(leftover.id);
            }
            return Err(self.wait_or_restart(memory));
        }
        (memory.stuck_since, memory.has_restarted) = (None, false);
        self.forget(memory).await;
        if foreign.is_empty() {
            return Ok(());
        }
        Err(Unavailable::Misconfigured(
            "ComfyUI has another client's prompts in its queue; wait for them, and send all \
             workflows through the cluster"
                .to_owned(),
        ))
    }

    /// A node that reports no progress ignores interrupts, and so does a dead executor.
    fn wait_or_restart(&self, memory: &mut Memory) -> Unavailable {
        let limit = STUCK_AFTER.min(Duration::from_millis(self.server.settings.timeout_ms));
        if memory.stuck_since.get_or_insert_with(Instant::now).elapsed() < limit {
            return Unavailable::Draining;
        }
        if !std::mem::replace(&mut memory.has_restarted, true) {
            self.needs_probe.store(true, Ordering::SeqCst);
            self.server.process.restart();
        }
        dead_executor("a cancelled prompt does not leave its queue")
    }

    fn restart_if_frozen(&self) {
        let since = self.unresponsive_since.send_replace(None).unwrap_or_else(Instant::now);
        match since.elapsed() < Duration::from_millis(self.server.settings.timeout_ms) {
            true => _ = self.unresponsive_since.send_replace(Some(since)),
            false => self.server.process.restart(),
        }
    }

    async fn probe(
        &self,
        workflow: &'static str,
        client: &Client<'_>,
        memory: &mut Memory,
    ) -> Result<(), Unavailable> {
        let (events, inputs) = (mpsc::channel(1).0, Inputs::default());
        let (worker, offers) = (&*self.id, &self.offers);
        let (events, delivery) = (&events, &InMemory::default());
        let run = Run {
            client,
            worker,
            offers,
            events,
            silence_max: STUCK_AFTER,
            delivery,
            paid_key: None,
        };
        let ended = run.workflow(Bytes::from_static(workflow.as_bytes()), &inputs, memory).await;
        // The next check cancels it.
        memory.queued = None;
        match ended {
            Ok(_) => Ok(()),
            Err(Failure::NotBegun(cause)) => Err(cause),
            Err(Failure::Silent(_)) => {
                self.server.process.restart();
                Err(dead_executor("it does not run a test workflow"))
            }
            Err(failure) => Err(Unavailable::Misconfigured(format!(
                "ComfyUI failed a test workflow that needs no model: {failure}"
            ))),
        }
    }
}

fn dead_executor(sign: &str) -> Unavailable {
    Unavailable::Misconfigured(format!(
        "ComfyUI seems stuck: {sign}; restart it, or set engine.command so that the worker does"
    ))
}

/// Returns the class of a server that is new enough, from its `/system_stats`.
pub(super) fn class_of(body: &[u8]) -> Result<String, Unavailable> {
    let stats: Value = serde_json::from_slice(&without_non_finite(body)).unwrap_or_default();
    if !stats["system"].is_object() {
        return Err(malformed("/system_stats"));
    }
    let version = stats["system"]["comfyui_version"].as_str().unwrap_or("unknown");
    let version = &version[..version.floor_char_boundary(64)];
    let numbers = version.split(|c: char| !c.is_ascii_digit()).flat_map(str::parse::<u32>);
    if numbers.take(3).lt(VERSION_MIN) {
        let [major, minor, patch] = VERSION_MIN;
        return Err(Unavailable::Misconfigured(format!(
            "ComfyUI's version is {version}; upgrade it to {major}.{minor}.{patch} or later"
        )));
    }
    let device = stats["devices"][0]["name"].as_str().unwrap_or("unknown");
    Ok(format!("comfyui/{version}/{}", &device[..device.floor_char_boundary(128)]))
}
