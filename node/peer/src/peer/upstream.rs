//! Composes the engine of a node that forwards requests to an upstream.

use super::{Outside, Shared, StartError, Task};
use crate::config::Config;
use atelier_ports::Line;
use atelier_state::NodeId;
use atelier_upstream::{Origins, RelayService, Upstream, UpstreamEngine};
use std::sync::Arc;

/// Creates the upstream's client; `None` on a node without one.
pub(super) fn open(
    config: &Config,
    line: Option<Line>,
) -> Result<Option<Arc<Upstream>>, StartError> {
    let settings = Some(&config.engine.upstream).filter(|settings| settings.is_set());
    Ok(settings.cloned().map(|settings| Upstream::open_over(settings, line)).transpose()?)
}

impl Shared {
    /// Makes the upstream the node's engine, and starts its health checks and its command.
    pub(super) fn start_upstream(
        &self,
        config: &Config,
        outside: &mut Outside,
        upstream: Arc<Upstream>,
    ) -> Task {
        let status = self.log.status();
        let origins = Origins {
            cluster: config.cluster.clone(),
            node: NodeId(config.node),
            relays: self.relays.clone(),
            lines: self.lines.clone(),
            address_of: Box::new(move |node| status.borrow().addresses.get(&node).cloned()),
        };
        outside.engine = Some(Arc::new(UpstreamEngine { upstream: upstream.clone(), origins }));
        Task::spawn("upstream", |stop| upstream.run(stop))
    }

    pub(super) fn relay_service(&self, config: &Config) -> RelayService {
        RelayService { cluster: config.cluster.clone(), relays: self.relays.clone() }
    }
}
