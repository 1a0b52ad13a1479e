//! Takes renewed certificates while the peer runs, and tells the metrics when those in use end.

use super::Task;
use atelier_api::metrics::Metrics;
use atelier_net::tls::Tls;
use atelier_ports::Clock;
use atelier_ports::tasks;
use std::sync::Arc;
use std::time::Duration;

/// Between two looks at the files, which are small: soon enough for whoever renews them and wants to see it.
const LOOK_EVERY: Duration = Duration::from_secs(10);

pub(super) fn start(tls: Arc<Tls>, metrics: Arc<Metrics>, clock: Arc<dyn Clock>) -> Task {
    Task::spawn("certificates", |stop| async move {
        loop {
            metrics.certificates_end(&tls.endings());
            tokio::select! {
                () = stop.cancelled() => return,
                () = clock.sleep(LOOK_EVERY) => {}
            }
            let tls = tls.clone();
            if let Err(error) = tasks::blocking(move || tls.renew()).await {
                tracing::error!(%error, "certificates cannot be looked at");
            }
        }
    })
}
