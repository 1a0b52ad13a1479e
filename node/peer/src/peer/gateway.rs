//! Composes the gateway, which serves clients and admits new members.

use super::Shared;
use super::consensus::raft_options;
use crate::config::Config;
use atelier_api::{Examined, Gateway, GatewayParts, JoinAuth};
use atelier_auth::{Authenticator, AuthenticatorParts};
use atelier_cluster::progress::ProgressFollower;
use atelier_ports::Log;
use atelier_state::limits::UNFINISHED_BYTES_MAX;
use std::sync::Arc;
use std::time::Duration;

impl Shared {
    pub(super) fn gateway(
        &self,
        archiver: Option<Arc<atelier_backup::archive::Archiver>>,
    ) -> Gateway {
        let Shared { config, outside, .. } = self;
        let progress = ProgressFollower {
            cluster: config.cluster.clone(),
            board: self.board.clone(),
            lines: self.lines.clone(),
            status: self.log.status(),
            view: self.log.view(),
            clock: outside.clock.clone(),
        };
        let parts = AuthenticatorParts {
            view: self.log.view(),
            clock: outside.clock.clone(),
            cluster_token: &config.cluster_token,
            admin_key: config.auth.admin_key,
        };
        let authenticator =
            Authenticator::with_secondary_token(parts, &config.cluster_token_secondary);
        Gateway::new(GatewayParts {
            authenticator,
            log: self.log.clone(),
            proposer: self.proposer.clone(),
            lookout: self.lookout.clone(),
            progress,
            artifacts: self.artifacts.clone(),
            checkpoints: self.checkpoints.clone(),
            models: self.models.clone(),
            awaited: self.awaited.clone(),
            relays: self.relays.clone(),
            leader: self.way_to_leader(),
            clock: outside.clock.clone(),
            entropy: outside.entropy.clone(),
            metrics: self.metrics.clone(),
            tracer: self.tracer.clone(),
            upkeep: self.log.clone(),
            archive: archiver.map(|archiver| archiver as _),
            examined: Examined {
                data: outside.files.clone(),
                tls: outside.tls.clone(),
                engine: outside.engine.clone(),
                model: Arc::default(),
                shared_config: shared_config(config),
                is_exposed: config.is_exposed(),
            },
            backups: self.backups.directory.clone().map(|backups| backups as _),
            bucket_backups: self.backups.bucket.clone().map(|backups| backups as _),
            leaving: self.phases.leaving.subscribe(),
            closing: self.phases.closing.subscribe(),
            attempts_max: config.jobs.attempts_max,
            unfinished_bytes_max: UNFINISHED_BYTES_MAX,
            hosts: config.listen.hosts.clone(),
        })
        .with_configured_primary(&config.primary_region)
        .with_configured_learners(&config.learners)
    }
}

pub(super) fn door(config: &Config, gateway: &Arc<Gateway>) -> Option<JoinAuth> {
    let has_token = !config.cluster_token.is_empty();
    has_token.then(|| {
        let auth = JoinAuth::new(&config.cluster_token, gateway.clone());
        auth.with_secondary_token(&config.cluster_token_secondary)
    })
}

fn shared_config(config: &Config) -> atelier_api::SharedConfig {
    let heartbeat_timeout = Duration::from_millis(raft_options(config).heartbeat_timeout_ms());
    atelier_api::SharedConfig { values: config.shared_values(), heartbeat_timeout }
}
