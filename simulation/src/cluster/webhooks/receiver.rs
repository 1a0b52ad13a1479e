//! The application that receives webhooks. It fails about half of them until the faults end.

use crate::checkers::webhooks::{Received, verify};
use crate::cluster::context::Context;
use crate::cluster::diary::number_in_state;
use crate::world::Rng;
use atelier_ports::{Line, LineError};
use atelier_state::{JobId, LogIndex};
use http_body_util::BodyExt;
use serde_json::Value;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::sleep;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response, StatusCode};
use tower::{BoxError, ServiceExt, service_fn};

/// The requests of one job that may fail. Their backoffs add up to more than the minute for which
/// retention spares a job, and the last one ends well within a generated plan's `settle_ms`.
const FAILURES_MAX: usize = 4;
/// One job in this many has all those failures.
const UNLUCKY_EVERY: u64 = 5;

/// Replaces the network for webhooks. It is unreachable until it is started.
#[derive(Clone, Default)]
pub(in crate::cluster) struct Receiver(Arc<OnceLock<Weak<Context>>>);

impl Receiver {
    pub(in crate::cluster) fn start(&self, context: &Arc<Context>) {
        self.0.get_or_init(|| Arc::downgrade(context));
    }

    pub(in crate::cluster) fn line(&self) -> Line {
        let context = self.0.clone();
        let serve = move |request| serve(context.get().and_then(Weak::upgrade), request);
        Line::new(service_fn(serve).map_err(LineError::new))
    }
}

async fn serve(
    context: Option<Arc<Context>>,
    request: Request<Body>,
) -> Result<Response<Body>, BoxError> {
    let Some(context) = context else { return Err("connection refused".into()) };
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let job = verify(&context.ledger().webhooks.secret, &head.headers, &body);
    let Some(job) = job.filter(|job| head.uri == *super::url(number_in_state(*job))) else {
        let detail = format!("a request to {} has a wrong signature or id", head.uri);
        context.onlooker.accuse("webhooks", detail.clone());
        return Err(detail.into());
    };
    let event: Value = serde_json::from_slice(&body).unwrap_or_default();
    let (place, earlier) = record(&context, job, event["type"].as_str().unwrap_or_default());
    let mut rng = Rng::of(context.plan.shape.seed, &format!("webhook {job} {earlier}"));
    sleep(Duration::from_millis(rng.between(1..=400))).await;
    let fails = context.now_ms() < context.plan.shape.heal_ms
        && earlier < FAILURES_MAX
        && (number_in_state(job).is_multiple_of(UNLUCKY_EVERY) || rng.chance(40));
    let status = match fails.then(|| rng.below(6)) {
        None => {
            let now = applied(&context);
            context.ledger().webhooks.received[place].acknowledged = Some(now);
            StatusCode::NO_CONTENT
        }
        Some(0) => {
            context.count("a webhook's receiver hangs");
            std::future::pending().await
        }
        Some(1) => {
            context.count("a webhook's response is lost");
            return Err("connection reset".into());
        }
        Some(2) => StatusCode::FOUND,
        Some(3) => StatusCode::NOT_FOUND,
        Some(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    Ok(Response::builder().status(status).body(Body::empty())?)
}

/// Records a request. Returns the number of earlier ones, in all and for its job.
fn record(context: &Context, job: JobId, kind: &str) -> (usize, usize) {
    let sent = applied(context);
    let received = &mut context.ledger().webhooks.received;
    let earlier = (received.len(), received.iter().filter(|it| it.job == job).count());
    received.push(Received { job, kind: kind.to_owned(), sent, acknowledged: None });
    earlier
}

fn applied(context: &Context) -> LogIndex {
    context.newest().map_or(LogIndex(0), |view| view.applied)
}
