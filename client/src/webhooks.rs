//! Webhooks: the state of a job's delivery, the signing secret, and redelivery.

use std::fmt;

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::jobs_client::JobsClient;
use atelier_proto::line::Line;

use crate::budget::Kind;
use crate::client::Client;
use crate::error::Error;
use crate::job_info::JobInfo;
use crate::jobs::JOBS;
use crate::service::{Service, TooOld};
use crate::types::JobId;

/// The feature level from which a cluster delivers webhooks.
pub const WEBHOOKS_LEVEL: u32 = 25;

const WEBHOOKS: Service<JobsClient<Line>> =
    JOBS.if_missing(TooOld::Level("support webhooks", WEBHOOKS_LEVEL));

/// A job's webhook and its delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WebhookInfo {
    /// The normalised URL.
    pub url: String,
    /// The state of the delivery.
    pub state: WebhookState,
    /// Why the latest attempt failed: `http_` and a status, `timeout`, `unreachable`, `tls`,
    /// `not_allowed` or `no_cluster_token`.
    pub error: Option<String>,
}

impl WebhookInfo {
    pub(crate) fn of(job: &wire::Job) -> Option<Self> {
        let state = match job.webhook_state.as_str() {
            "" => return None,
            "waiting" => WebhookState::Waiting,
            "pending" => WebhookState::Pending,
            "delivered" => WebhookState::Delivered,
            "failed" => WebhookState::Failed,
            _ => WebhookState::Unknown,
        };
        let error = Some(job.webhook_error.clone()).filter(|error| !error.is_empty());
        Some(Self { url: job.webhook.clone(), state, error })
    }
}

/// The state of a webhook's delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WebhookState {
    /// The job has not ended.
    Waiting,
    /// The cluster is attempting the delivery.
    Pending,
    /// The receiver has accepted it.
    Delivered,
    /// The cluster has stopped trying.
    Failed,
    /// A state that is newer than this library.
    Unknown,
}

impl fmt::Display for WebhookState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Waiting => "waiting",
            Self::Pending => "pending",
            Self::Delivered => "delivered",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        })
    }
}

/// The secret that signs a tenant's webhooks. `Debug` shows only the tenant.
#[derive(Clone)]
#[non_exhaustive]
pub struct WebhookSecret {
    /// The tenant whose deliveries it signs.
    pub tenant: String,
    /// `whsec_` and the key in base64, as the libraries of Standard Webhooks take it.
    pub secret: String,
}

impl fmt::Debug for WebhookSecret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("WebhookSecret").field("tenant", &self.tenant).finish_non_exhaustive()
    }
}

impl Client {
    /// Reads the secret that signs a tenant's webhooks. An empty `tenant` means the caller's.
    ///
    /// # Errors
    /// - [`Error::denial`]: only an admin may read another tenant's.
    /// - [`Error::Conflict`]: the node is too old, or has no cluster token.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn webhook_secret(&self, tenant: &str) -> Result<WebhookSecret, Error> {
        let request = wire::GetWebhookSecretRequest { tenant: tenant.to_owned() };
        let reply =
            self.call(Kind::Read, &WEBHOOKS, JobsClient::get_webhook_secret, request).await?;
        Ok(WebhookSecret { tenant: reply.tenant, secret: reply.secret })
    }

    /// Schedules another delivery of a finished job's webhook, and returns the job without waiting.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no such job.
    /// - [`Error::Conflict`]: the job is unfinished or has no webhook, or the node is too old.
    /// - [`Error::Full`]: too many webhooks await delivery.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: call it again.
    pub async fn redeliver_webhook(&self, job: JobId) -> Result<JobInfo, Error> {
        let request = wire::RedeliverWebhookRequest { job_id: job.to_string() };
        let kind = Kind::Repeatable("redeliver the webhook");
        JobInfo::new(self.call(kind, &WEBHOOKS, JobsClient::redeliver_webhook, request).await?)
    }

    /// Refuses a webhook that an older node would ignore.
    pub(crate) async fn check_webhook_level(&self, job: &wire::SubmitRequest) -> Result<(), Error> {
        if job.webhook.is_empty() {
            return Ok(());
        }
        self.require_level("webhooks", WEBHOOKS_LEVEL).await
    }
}
