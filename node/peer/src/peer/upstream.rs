//! Composes the engine of a node that forwards requests to an upstream.

use super::{Outside, Shared, Stage, StartError};
use crate::config::Config;
use atelier_engine::port::Engine;
use atelier_ports::{Line, Log};
use atelier_state::NodeId;
use atelier_upstream::{Origins, PoolEngine, PoolSettings, RelayService, Upstream, UpstreamEngine};
use std::sync::Arc;

/// The client of an upstream.
pub(super) enum Client {
    Relay(Arc<Upstream>),
    Pool(Arc<PoolEngine>),
}

/// Creates the upstream's client; `None` on a node without one.
pub(super) fn open(config: &Config, line: Option<Line>) -> Result<Option<Client>, StartError> {
    if let Some(engine) = open_pool(config, line.clone())? {
        return Ok(Some(Client::Pool(engine)));
    }
    let settings = Some(&config.engine.upstream).filter(|settings| settings.is_set());
    let upstream = settings.cloned().map(|settings| Upstream::open_over(settings, line));
    Ok(upstream.transpose()?.map(Client::Relay))
}

/// Creates the engine of a pool's worker; `None` for any other node.
pub(super) fn open_pool(
    config: &Config,
    line: Option<Line>,
) -> Result<Option<Arc<PoolEngine>>, StartError> {
    let upstream = &config.engine.upstream;
    let Some(protocol) = config.pool.protocol.filter(|_| upstream.is_set()) else {
        return Ok(None);
    };
    let mut settings = PoolSettings::new(upstream.clone(), protocol);
    settings.directory.clone_from(&config.pool.directory);
    settings.comfy_org_key_file.clone_from(&config.pool.comfy_org_key_file);
    Ok(Some(PoolEngine::open(settings, line)?))
}

/// Returns the engine if it is the built-in one, which has model versions and checkpoints.
pub(super) fn image_engine(config: &Config, outside: &Outside) -> Option<Arc<dyn Engine>> {
    outside.engine.clone().filter(|it| !config.engine.upstream.is_set() && it.pool().is_none())
}

impl Shared {
    /// Makes the upstream the node's engine, and starts its health checks and its command.
    pub(super) fn start_upstream(&mut self, client: Client) {
        let Shared { config, outside, .. } = self;
        let upstream = match client {
            Client::Relay(upstream) => upstream,
            Client::Pool(engine) => {
                outside.engine = Some(engine.clone());
                return self.tasks.spawn(Stage::Loops, "upstream", |stop| engine.supervise(stop));
            }
        };
        let status = self.log.status();
        let origins = Origins {
            cluster: config.cluster.clone(),
            node: NodeId(config.node),
            relays: self.relays.clone(),
            lines: self.lines.clone(),
            address_of: Box::new(move |node| status.borrow().addresses.get(&node).cloned()),
        };
        outside.engine = Some(Arc::new(UpstreamEngine { upstream: upstream.clone(), origins }));
        self.tasks.spawn(Stage::Loops, "upstream", |stop| upstream.run(stop));
    }

    pub(super) fn relay_service(&self) -> RelayService {
        RelayService { cluster: self.config.cluster.clone(), relays: self.relays.clone() }
    }
}
