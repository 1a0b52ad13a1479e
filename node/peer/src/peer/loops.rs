//! Starts a node's worker, its leader's loop and its housekeeping.

use super::succession::Succession;
use super::watchdog::LEADER_TASK;
use super::{Shared, Stage, certificates, upstream};
use atelier_cluster::leader::Leader;
use atelier_cluster::worker::{Supervisor, SupervisorParts, SupervisorSettings};
use atelier_engine::port::Engine;
use atelier_metrics::metered::MeteredEngine;
use atelier_ports::Log;
use atelier_state::NodeId;
use std::sync::Arc;
use std::time::Duration;

impl Shared {
    pub(super) fn start_worker(&self) {
        let config = &self.config;
        let serves = config.engine.upstream.serves.as_str();
        let settings = SupervisorSettings {
            slots: config.engine.slots,
            checkpoint_steps: config.jobs.checkpoint_steps,
            witness: config.witness,
            serves: if serves.is_empty() { None } else { Some(serves.into()) },
            lease: self.liveness.lease(),
            ..SupervisorSettings::new(&config.cluster, NodeId(config.node), config.advertised())
        };

        let has_checkpoints = upstream::image_engine(config, &self.outside).is_some();
        let grace_ms = if has_checkpoints { 0 } else { config.shutdown.hold_ms };
        let supervisor = Supervisor::new(self.worker_parts(), settings)
            .with_models(self.model_store())
            .with_grace(Duration::from_millis(grace_ms));
        self.tasks.spawn(Stage::Worker, "supervisor", |stop| supervisor.run(stop));
    }

    fn worker_parts(&self) -> SupervisorParts {
        let outside = &self.outside;
        let metered = |inner| -> Arc<dyn Engine> {
            Arc::new(MeteredEngine {
                inner,
                metrics: self.metrics.clone(),
                clock: outside.clock.clone(),
            })
        };

        let metrics = self.metrics.clone();
        let clock = outside.clock.clone();
        let census = Arc::new(move |begun: &_| metrics.began(begun, clock.wall_ms()));

        let metrics = self.metrics.clone();
        let succession = Succession {
            node: NodeId(self.config.node),
            log: self.log.clone(),
            proposer: self.proposer.clone(),
            clock: outside.clock.clone(),
        };
        let taken_over = Arc::new(move |from, without| {
            metrics.took_over(from, without);
            succession.note(from, without);
        });

        SupervisorParts {
            log: self.log.clone(),
            proposer: self.proposer.clone(),
            engine: outside.engine.clone().map(metered),
            artifacts: self.artifacts.clone(),
            checkpoints: self.checkpoints.clone(),
            board: self.board.clone(),
            liveness: self.liveness.clone(),
            lines: self.lines.clone(),
            clock: outside.clock.clone(),
            tracer: self.tracer.clone(),
            census,
            taken_over,
        }
    }

    pub(super) fn start_leader(&self) {
        let mut cluster_id = [0; 8];
        self.outside.entropy.fill(&mut cluster_id);
        let leader =
            Leader::new(self.log.clone(), self.outside.clock.clone(), self.liveness.clone())
                .tracing(self.tracer.clone())
                .with_cluster_id(u64::from_be_bytes(cluster_id));

        self.start_watchdog(&leader);
        self.tasks.spawn(Stage::Loops, LEADER_TASK, |stop| leader.run(stop));
    }

    pub(super) fn start_housekeeping(&self) {
        let Shared { config, outside, tasks, artifacts, checkpoints, .. } = self;
        tasks
            .spawn(Stage::Loops, "lookout", |stop| self.lookout.clone().run(self.log.view(), stop));
        tasks.spawn(Stage::Loops, "artifact collector", |stop| {
            artifacts.clone().run_collector(stop)
        });
        tasks.spawn(Stage::Loops, "checkpoint collector", |stop| {
            checkpoints.clone().run_collector(stop)
        });

        if let Some(tls) = outside.tls.clone() {
            let address = Some(config.advertised());
            let renew =
                certificates::run(address, tls, self.metrics.clone(), outside.clock.clone());
            tasks.spawn_loop(Stage::Loops, "certificates", renew);
        }

        self.start_marking();
        if let Some(backups) = self.backups.directory.clone() {
            tasks.spawn(Stage::Loops, "backups", |stop| backups.run(stop));
        }
        if let Some(backups) = self.backups.bucket.clone() {
            tasks.spawn(Stage::Loops, "bucket backups", |stop| backups.run(stop));
        }
    }
}
