//! Sends this node's heartbeats to the leader, with those of the workers that are attached to it.
//!
//! Owns the rhythm, eight beats a lease time, and its own task, so that a slow leader delays
//! nothing. A beat that takes longer than a quarter of the lease time is given up: the next one
//! says more. Who takes the lead over knows by the beats since when nobody had it.

use super::{Signs, SupervisorParts, SupervisorSettings};
use crate::liveness::{Beat, EngineWarnings};
use crate::peer_service::vitals_to_wire;
use atelier_engine::port::{CpuFallback, SelfTestWarning};
use atelier_ports::Purpose;
use atelier_proto::peer::v1::{BeatRequest, RelayedHeartbeat, RunningLease};
use atelier_state::{LogIndex, NodeId};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// What became of a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Lost,
    /// The leader is not ready or has no quorum, so it may not have recorded the heartbeat.
    Heard,
    Confirmed,
}

pub(super) async fn run(
    parts: SupervisorParts,
    settings: SupervisorSettings,
    signs: watch::Receiver<Signs>,
    end: CancellationToken,
) {
    let mut status = parts.log.status();
    let mut led = false;
    // The last leader that heard a beat, and when.
    let mut heard: Option<(NodeId, Duration)> = None;
    // The leadership that has been sent a heartbeat of every attached worker.
    let mut informed = None;
    loop {
        let (leader, leads, term) = {
            let status = status.borrow_and_update();
            (status.leader, status.is_leader, status.term)
        };
        if let Some((before, at)) = heard.filter(|_| leads && !led) {
            (parts.taken_over)(before, parts.clock.now().saturating_sub(at));
        }
        led = leads;
        let said = signs.borrow().clone();
        let reported = engine_warnings(&parts);
        let is_new = leader.is_some() && informed != Some((leader, term));
        let workers = parts.liveness.take_relayed(parts.clock.now(), is_new);
        let outcome = tokio::select! {
            biased;
            () = end.cancelled() => return,
            outcome = beat(&parts, &settings, said, workers) => outcome,
            // The old leader may never respond, and the new one is waiting for a heartbeat.
            Ok(_) = status.wait_for(|it| it.leader.is_some() && it.leader != leader) => {
                Outcome::Lost
            }
            () = parts.clock.sleep(settings.lease / 4) => Outcome::Lost,
        };
        if outcome == Outcome::Confirmed {
            informed = Some((leader, term));
        }
        let is_heard = outcome != Outcome::Lost;
        if let Some(leader) =
            leader.filter(|leader| is_heard && (leads || *leader != settings.node))
        {
            heard = Some((leader, parts.clock.now()));
        }
        // The pause makes one request of a burst of workers that come or go.
        let urgent = async {
            parts.liveness.relay_is_urgent().await;
            parts.clock.sleep(settings.lease / 128).await;
        };
        tokio::select! {
            biased;
            () = end.cancelled() => return,
            // A new leader hears of everybody at once. An engine that has loaded a model is
            // registered through the log, and its warnings must not arrive later than that.
            Ok(_) = status.wait_for(|it| {
                (it.leader, it.is_leader) != (leader, leads) || engine_warnings(&parts) != reported
            }) => {}
            () = parts.clock.sleep(settings.lease / 8) => {}
            () = urgent => {}
        }
    }
}

fn engine_warnings(parts: &SupervisorParts) -> (Option<CpuFallback>, Option<SelfTestWarning>) {
    let Some(engine) = &parts.engine else { return (None, None) };
    (engine.cpu_fallback(), engine.self_test_warning())
}

async fn beat(
    parts: &SupervisorParts,
    settings: &SupervisorSettings,
    signs: Signs,
    workers: Vec<RelayedHeartbeat>,
) -> Outcome {
    let leader = {
        let status = parts.log.status();
        let status = status.borrow();
        let Some(leader) = status.leader else { return Outcome::Lost };
        (leader != settings.node).then(|| status.addresses.get(&leader).cloned())
    };
    let Signs { incarnation, running } = signs;
    let vitals = parts.engine.as_ref().map(|engine| engine.vitals()).unwrap_or_default();
    let (cpu_fallback, self_test_warning) = engine_warnings(parts);
    let Some(address) = leader else {
        let (node, wall_ms) = (settings.node, parts.clock.own_wall_ms());
        let features = parts.liveness.own_features();
        let beat = Beat { node, incarnation, running, features, wall_ms, vitals };
        let (now, status) = (parts.clock.now(), parts.log.status().borrow().clone());
        let applied = parts.liveness.applied_as_leader(&status);
        parts.liveness.beat_with(now, beat, EngineWarnings::new(cpu_fallback, self_test_warning));
        parts.liveness.hear_workers(now, node, workers);
        report_unresponsive(parts, &parts.liveness.unresponsive(now, &status));
        return confirm(parts, now, applied);
    };
    let Some(Ok(mut peer)) = address.map(|address| parts.lines.peer(&address, Purpose::Control))
    else {
        return Outcome::Lost;
    };
    let running = running
        .into_iter()
        .map(|(job, token)| RunningLease { job: job.to_bytes().to_vec().into(), token: token.0 });
    let request = BeatRequest {
        features: parts.liveness.own_features(),
        cluster: settings.cluster.clone(),
        node: settings.node.0,
        incarnation,
        running: running.collect(),
        wall_ms: parts.clock.own_wall_ms(),
        vitals: vitals_to_wire(vitals),
        cpu_fallback,
        self_test_warning,
        workers,
    };
    let asked = parts.clock.now();
    match peer.beat(request).await {
        Ok(reply) => {
            let reply = reply.into_inner();
            learn_time(parts, asked, reply.wall_ms);
            report_unresponsive(parts, &reply.unresponsive.into_iter().map(NodeId).collect());
            let applied = match reply.applied {
                Some(applied) => (applied > 0).then_some(LogIndex(applied)),
                // An older leader does not say whether it has a quorum.
                None => Some(parts.log.status().borrow().committed),
            };
            confirm(parts, asked, applied)
        }
        Err(error) => {
            tracing::debug!(node = %settings.node, code = ?error.code(), "heartbeat failed");
            Outcome::Lost
        }
    }
}

/// `applied` is the leader's index, if a quorum follows it.
fn confirm(parts: &SupervisorParts, asked: Duration, applied: Option<LogIndex>) -> Outcome {
    let Some(applied) = applied else { return Outcome::Heard };
    let own = parts.log.view_handle().applied();
    parts.liveness.confirm(asked, applied, own);
    Outcome::Confirmed
}

fn report_unresponsive(parts: &SupervisorParts, nodes: &BTreeSet<NodeId>) {
    parts.artifacts.set_unresponsive(nodes);
    parts.checkpoints.set_unresponsive(nodes);
}

/// Takes the time from the leader's answer, which is half a round trip old.
fn learn_time(parts: &SupervisorParts, asked: Duration, told_ms: u64) {
    // A leader that does not know, or is of the version before.
    if told_ms == 0 {
        parts.liveness.time().ask_in_vain(asked);
        return;
    }
    let under_way = parts.clock.now().saturating_sub(asked) / 2;
    let told_ms = i128::from(told_ms) + under_way.as_millis() as i128;
    let apart_ms = told_ms - i128::from(parts.clock.own_wall_ms());
    let apart_ms = i64::try_from(apart_ms).unwrap_or(0);
    parts.liveness.time().learn(parts.clock.as_ref(), apart_ms);
}
