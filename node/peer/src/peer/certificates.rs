//! Reloads renewed certificates, logs when the one in use cannot work, and reports their expiry.

use atelier_metrics::metrics::Metrics;
use atelier_net::tls::Tls;
use atelier_ports::Clock;
use atelier_ports::tasks;
use std::sync::Arc;
use std::time::Duration;

/// Between two looks at the files, which are small: soon enough for whoever renews them and wants to see it.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// `address` is the one that the node advertises; a worker has none.
pub(super) async fn run(
    address: Option<String>,
    tls: Arc<Tls>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
) {
    let mut logged = Vec::new();
    loop {
        metrics.certificates_end(&tls.endings());
        let defects = address.as_deref().map(|it| tls.defects_at(it)).unwrap_or_default();
        for error in defects.iter().filter(|defect| !logged.contains(*defect)) {
            tracing::warn!(%error, "other nodes or clients will reject this node's certificate");
        }
        logged = defects;

        clock.sleep(LOOK_EVERY).await;
        let (tls, address) = (tls.clone(), address.clone());
        if let Err(error) = tasks::blocking(move || tls.renew_at(address.as_deref())).await {
            tracing::error!(%error, "certificates cannot be looked at");
        }
    }
}
