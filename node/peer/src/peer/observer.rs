//! Watches the peer's health and tells of each change: to gRPC health checks, the metrics, the log.

use super::{Shared, Stage};
use atelier_api::Gateway;
use atelier_engine::port::Engine;
use atelier_metrics::health::Health;
use atelier_metrics::metrics::Metrics;
use atelier_proto::client::v1::atelier_server;
use atelier_proto::inference::v2::grpc_inference_service_server;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

/// The name under which gRPC health checks ask for the readiness; so do the services' own names.
const READY_NAME: &str = "ready";

/// The node's readiness, with the reasons that only its gateway knows.
#[derive(Clone)]
pub(super) struct Readiness {
    pub(super) health: Health,
    pub(super) gateway: Arc<Gateway>,
}

impl Readiness {
    pub(super) fn reasons(&self) -> Vec<String> {
        [self.health.reasons(), self.gateway.access.unready_reasons()].concat()
    }

    /// Returns when the reasons may have changed. Nothing announces a change of the gateway's.
    pub(super) async fn changed(&mut self) {
        let is_catching_up = !self.gateway.authenticator().has_caught_up();
        let poll = Duration::from_millis(if is_catching_up { 50 } else { 2_000 });
        self.gateway.clock().timeout(poll, self.health.changed()).await;
    }
}

struct Observer {
    readiness: Readiness,
    /// None for a peer without an engine.
    engine: Option<Arc<dyn Engine>>,
    metrics: Arc<Metrics>,
    reporter: HealthReporter,
    /// Turns true with the first readiness.
    started: Arc<AtomicBool>,
}

impl Shared {
    pub(super) fn start_observer(
        &self,
        readiness: Readiness,
        reporter: HealthReporter,
        started: Arc<AtomicBool>,
    ) {
        let engine = self.outside.engine.clone();
        let observer =
            Observer { readiness, engine, metrics: self.metrics.clone(), reporter, started };
        self.tasks.spawn_loop(Stage::Loops, "observer", observer.run());
    }
}

impl Observer {
    async fn run(mut self) {
        let mut told = None;
        loop {
            let reasons = self.readiness.reasons();
            if told.as_ref() != Some(&reasons) {
                let news = told.is_none_or(|told| kinds(&told) != kinds(&reasons));
                self.tell_readiness(&reasons, news).await;
                told = Some(reasons);
            }
            self.metrics.led_by(self.readiness.health.raft.borrow().leader);
            if let Some(engine) = &self.engine {
                self.metrics.engines_are(engine.engines());
                self.metrics.set_cpu_fallback(engine.cpu_fallback().is_some());
                self.metrics.set_self_test_warning(engine.self_test_warning().is_some());
            }
            self.readiness.changed().await;
        }
    }

    /// `news` is false where only a number in the reasons is another.
    async fn tell_readiness(&self, reasons: &[String], news: bool) {
        let ready = reasons.is_empty();
        let serving = |yes| if yes { ServingStatus::Serving } else { ServingStatus::NotServing };
        // The process itself serves until it leaves, whatever its peers do.
        let leaving = *self.readiness.health.draining.borrow();
        self.reporter.set_service_status("", serving(!leaving)).await;
        let names =
            [READY_NAME, atelier_server::SERVICE_NAME, grpc_inference_service_server::SERVICE_NAME];
        for name in names {
            self.reporter.set_service_status(name, serving(ready)).await;
        }
        if ready {
            self.started.store(true, Ordering::Relaxed);
            self.metrics.count_from(self.readiness.health.raft.borrow().applied);
            tracing::info!("ready");
        } else if news {
            tracing::info!(reasons = reasons.join("; "), "not ready");
        }
    }
}

/// The reasons without their numbers.
pub(super) fn kinds(reasons: &[String]) -> Vec<String> {
    reasons.iter().map(|reason| reason.replace(|c: char| c.is_ascii_digit(), "")).collect()
}
