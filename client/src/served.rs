//! Served models: language and speech models behind nodes that have an upstream.

use atelier_proto::client::v1 as wire;

use crate::budget::Kind;
use crate::client::Client;
use crate::error::Error;
use crate::service::{ATELIER, AtelierClient};
use crate::types::{Job, Member, NodeId};

/// Precedes a served model's name in [`Member::model`] and [`Job::model`].
const PREFIX: &str = "upstream:";

/// The queue of a served model.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServedQueue {
    /// The model's name.
    pub model: String,
    /// Requests that wait, including those in back-off.
    pub queued: u64,
    /// Requests in back-off.
    pub delayed: u64,
    /// Requests that run.
    pub leased: u64,
    /// When the oldest waiting request was submitted.
    pub oldest_ms: Option<u64>,
    /// How many requests may wait.
    pub jobs_max: u64,
    /// The slots that its undrained nodes have registered.
    pub slots: u32,
    /// The nodes that serve it.
    pub nodes: Vec<NodeId>,
}

impl Member {
    /// Returns the model or pool of its upstream. Such a node's slots are not for image jobs.
    pub fn served_model(&self) -> Option<&str> {
        self.model.strip_prefix(PREFIX)
    }
}

impl Job {
    /// Returns the served model that the request is for; `None` for an image job.
    pub fn served_model(&self) -> Option<&str> {
        self.model.strip_prefix(PREFIX)
    }
}

impl Client {
    /// Lists the queues of served models by name. [`Client::queue_stats`] covers image jobs.
    ///
    /// # Errors
    /// As [`Client::queue_stats`].
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn served_queues(&self) -> Result<Vec<ServedQueue>, Error> {
        let request = wire::QueueStatsRequest {};
        let reply = self.call(Kind::Read, &ATELIER, AtelierClient::queue_stats, request).await?;
        Ok(reply.served.into_iter().map(queue).collect())
    }
}

/// Returns the `model` of a member or a job.
pub(crate) fn model_label(image_model: String, served: &str) -> String {
    if served.is_empty() { image_model } else { format!("{PREFIX}{served}") }
}

fn queue(queue: wire::ServedQueue) -> ServedQueue {
    let wire::ServedQueue { model, queued, delayed, leased, oldest_ms, jobs_max, slots, nodes } =
        queue;
    let oldest_ms = (oldest_ms > 0).then_some(oldest_ms);
    ServedQueue { model, queued, delayed, leased, oldest_ms, jobs_max, slots, nodes }
}
