//! An ephemeral worker's process. It dials out, and nothing answers at its machine's address.

use super::Host;
use crate::cluster::chronicle::Event;
use atelier_fleet::client::{RemoteWorker, WorkerEnd};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// A worker that has enrolled.
pub(super) struct Running {
    /// Its task owns it.
    worker: Weak<RemoteWorker>,
    stop: CancellationToken,
    /// Returns whether the worker stopped on request.
    task: JoinHandle<bool>,
}

impl Host {
    pub(super) async fn start_worker(&self) {
        let starting = |life| {
            let (parts, options) = self.hardware.worker(life, self.dial());
            let (onlooker, machine) = (self.onlooker.clone(), self.id);
            async move {
                let started = RemoteWorker::start(parts, options).await;
                started.inspect(|worker| onlooker.name(machine, worker.node().0))
            }
        };
        let Some((started, group, _)) = self.launch(starting).await else { return };
        let mut process = self.process();
        let Some(running) = process.as_mut() else { return };
        match started {
            Ok(worker) => {
                self.note_start();
                let (worker, stop) = (Arc::new(worker), CancellationToken::new());
                let weak = Arc::downgrade(&worker);
                let task = group.spawn(self.keep(worker, stop.clone()));
                running.worker = Some(Running { worker: weak, stop, task });
            }
            Err(end) => {
                self.network.note(&format!("{} does not start: {end}", self.id));
                self.onlooker.see_refusal(self.id, &end);
                *process = None;
                group.kill();
            }
        }
    }

    /// Runs a worker until it is stopped or ends by itself, as the daemon does.
    fn keep(
        &self,
        worker: Arc<RemoteWorker>,
        stop: CancellationToken,
    ) -> impl Future<Output = bool> + use<> {
        let (network, onlooker) = (self.network.clone(), self.onlooker.clone());
        let (machine, enabled) = (self.id, self.enabled.clone());
        async move {
            let end = tokio::select! {
                biased;
                () = stop.cancelled() => None,
                end = worker.ended() => Some(end),
            };
            let worker = Arc::into_inner(worker).expect("nothing else keeps it across an await");
            let Some(end) = end else {
                worker.stop().await;
                return true;
            };
            let (node, why) = (worker.node(), format!("worker {} exits: {end}", worker.node()));
            network.note(&why);
            network.tell(Event::DoesNotStart { machine, why: why.clone() });
            let is_dismissed = matches!(end, WorkerEnd::Refused(_) | WorkerEnd::Removed(_));
            if is_dismissed && onlooker.has_node(node) {
                onlooker.accuse("dismissal", format!("{why}; the cluster has not removed it"));
            }
            worker.abandon().await;
            enabled.store(false, Ordering::SeqCst);
            false
        }
    }

    /// Returns the worker that runs here. Do not keep it across an await.
    pub(in crate::cluster) fn worker(&self) -> Option<Arc<RemoteWorker>> {
        self.process().as_ref()?.worker.as_ref()?.worker.upgrade()
    }

    /// As [`Host::hold`], after a graceful shutdown that may take until a deadline. Returns whether
    /// there was one and it ended in time.
    pub(in crate::cluster) async fn hold_stopped(&self, until: Instant) -> bool {
        self.down.fetch_add(1, Ordering::SeqCst);
        let running = self.process().as_mut().and_then(|process| process.worker.take());
        let stop = async {
            let Running { stop, task, .. } = running?;
            stop.cancel();
            task.await.ok()
        };
        let stopped = timeout_at(until, stop).await;
        self.crash();
        stopped == Ok(Some(true))
    }
}
