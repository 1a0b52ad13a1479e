//! Sends a job's end as a signed POST in the format of Standard Webhooks.

use crate::job::{phase_name, picture_of};
use crate::native::responses::jobs::Job;
use crate::{HttpState, forwarded};
use atelier_api::webhooks::{Event, Rejection, Sender};
use atelier_health::rfc3339;
use atelier_ports::{Line, tasks};
use atelier_state::webhooks::Failure;
use axum::http::response::Parts;
use axum::http::{HeaderValue, Request, Response, header};
use futures_util::future::BoxFuture;
use reqwest::{Client, redirect};
use serde_json::json;
use std::error::Error;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::OnceCell;
use tokio_rustls::rustls;
use tower::ServiceExt;

/// Delivers webhooks whenever this node leads. In a simulation, `line` replaces the network.
///
/// # Cancel safety
/// Safe. The next leader repeats the attempts that were not recorded.
pub async fn deliver_webhooks(http: HttpState, line: Option<Line>) {
    let sender = HttpSender { http, line, client: OnceCell::new() };
    sender.http.gateway.webhooks.deliver_webhooks(&sender).await;
}

struct HttpSender {
    http: HttpState,
    line: Option<Line>,
    /// Made for the first delivery, because that reads the system's certificates.
    client: OnceCell<Client>,
}

impl Sender for HttpSender {
    fn send(&self, event: Event) -> BoxFuture<'_, Result<(), Rejection>> {
        Box::pin(async move {
            let Parts { status, headers, .. } = self.post(self.request(&event)?).await?;
            if status.is_success() {
                return Ok(());
            }
            let mut rejection = Rejection::from(Failure::Status(status.as_u16()));
            let now_ms = self.http.gateway.clock().own_wall_ms();
            let wait = headers.get(header::RETRY_AFTER).and_then(|it| retry_after(it, now_ms));
            rejection.retry_after = wait.unwrap_or_default();
            Err(rejection)
        })
    }
}

impl HttpSender {
    fn request(&self, event: &Event) -> Result<Request<String>, Failure> {
        let (gateway, job) = (&self.http.gateway, &event.job);
        let signer = gateway.authenticator().webhook_signer().ok_or(Failure::NoClusterToken)?;
        let signer = signer.with_versions(&event.secret_versions);
        let links = self.http.links(&event.submitter);
        let data = || Job::new(job, &picture_of(job), &links);
        let body = json!({
            "type": format!("job.{}", phase_name(job.phase())),
            "timestamp": rfc3339(job.finished_ms),
            "data": forwarded::with_base(&event.public_url, data),
        })
        .to_string();
        let (id, now_s) = (&event.id, gateway.clock().own_wall_ms() / 1_000);
        Request::post(&*event.url)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::USER_AGENT, concat!("atelier/", env!("CARGO_PKG_VERSION")))
            .header("webhook-signature", signer.sign(&job.tenant, id, now_s, body.as_bytes()))
            .header("webhook-timestamp", now_s)
            .header("webhook-id", id)
            .body(body)
            .map_err(|_| Failure::Unreachable)
    }

    /// Returns the head of the response, whose size hyper bounds. The body is never read.
    async fn post(&self, request: Request<String>) -> Result<Parts, Failure> {
        if let Some(line) = self.line.clone() {
            let response = line.oneshot(request.map(tonic::body::Body::new)).await;
            return Ok(response.map_err(|_| Failure::Unreachable)?.into_parts().0);
        }
        let open = || async { tasks::blocking(client).await.ok().flatten().ok_or(Failure::Tls) };
        let client = self.client.get_or_try_init(open).await?;
        let response = async { client.execute(request.try_into()?).await }.await;
        Ok(Response::from(response.map_err(|error| cause_of(&error))?).into_parts().0)
    }
}

fn client() -> Option<Client> {
    atelier_net::tls::install_crypto_provider();
    // A receiver may close an idle connection just as it is reused, which would cost an attempt.
    let builder = || {
        Client::builder().redirect(redirect::Policy::none()).no_proxy().pool_max_idle_per_host(0)
    };
    // A machine without certificates can still reach a receiver over plain HTTP.
    builder().build().or_else(|_| builder().tls_certs_only([]).build()).ok()
}

fn cause_of(error: &(dyn Error + 'static)) -> Failure {
    // The `source` of an I/O error skips the error that it wraps.
    match error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        _ if error.is::<rustls::Error>() => Failure::Tls,
        Some(wrapped) => cause_of(wrapped),
        None => error.source().map_or(Failure::Unreachable, cause_of),
    }
}

/// Reads seconds or a date.
fn retry_after(value: &HeaderValue, now_ms: u64) -> Option<Duration> {
    let (text, now) = (value.to_str().ok()?, UNIX_EPOCH + Duration::from_millis(now_ms));
    let until_date = || httpdate::parse_http_date(text).ok()?.duration_since(now).ok();
    text.parse().ok().map(Duration::from_secs).or_else(until_date)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_future_date() {
        let read = |text| retry_after(&HeaderValue::from_static(text), 60_000);
        assert_eq!(read("120"), Some(Duration::from_secs(120)));
        assert_eq!(read("Thu, 01 Jan 1970 00:01:30 GMT"), Some(Duration::from_secs(30)));
        assert_eq!(["Thu, 01 Jan 1970 00:00:30 GMT", "-1", "soon"].map(read), [None; 3]);
    }
}
