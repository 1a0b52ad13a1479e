//! Sends heartbeats to the leader.
//!
//! Owns the rhythm, eight beats a lease time, and its own task, so that a slow leader delays
//! nothing. A beat that takes longer than a quarter of the lease time is given up: the next one
//! says more. Who takes the lead over knows by the beats since when nobody had it.

use super::{LeaseKey, SupervisorParts, SupervisorSettings};
use crate::liveness::Beat;
use crate::peer_service::vitals_to_wire;
use atelier_ports::Purpose;
use atelier_proto::peer::v1::{BeatRequest, RunningLease};
use atelier_state::roster::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// What a beat says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Signs {
    pub(super) incarnation: u64,
    pub(super) running: Vec<LeaseKey>,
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
    loop {
        let (leader, leads) = {
            let status = status.borrow_and_update();
            (status.leader, status.is_leader)
        };
        if let Some((before, at)) = heard.filter(|_| leads && !led) {
            (parts.taken_over)(before, parts.clock.now().saturating_sub(at));
        }
        led = leads;
        let said = signs.borrow().clone();
        let is_heard = tokio::select! {
            biased;
            () = end.cancelled() => return,
            is_heard = beat(&parts, &settings, said) => is_heard,
            // The old leader may never respond, and the new one is waiting for a heartbeat.
            Ok(_) = status.wait_for(|it| it.leader.is_some() && it.leader != leader) => false,
            () = parts.clock.sleep(settings.lease / 4) => false,
        };
        if let Some(leader) =
            leader.filter(|leader| is_heard && (leads || *leader != settings.node))
        {
            heard = Some((leader, parts.clock.now()));
        }
        tokio::select! {
            biased;
            () = end.cancelled() => return,
            // A new leader hears of everybody at once.
            Ok(_) = status.wait_for(|it| (it.leader, it.is_leader) != (leader, leads)) => {}
            () = parts.clock.sleep(settings.lease / 8) => {}
        }
    }
}

/// Says whether a leader has heard it.
async fn beat(parts: &SupervisorParts, settings: &SupervisorSettings, signs: Signs) -> bool {
    let leader = {
        let status = parts.log.status();
        let status = status.borrow();
        let Some(leader) = status.leader else { return false };
        (leader != settings.node).then(|| status.addresses.get(&leader).cloned())
    };
    let Signs { incarnation, running } = signs;
    let vitals = parts.engine.as_ref().map(|engine| engine.vitals()).unwrap_or_default();
    let Some(address) = leader else {
        let (node, wall_ms) = (settings.node, parts.clock.own_wall_ms());
        let features = parts.liveness.own_features();
        let beat = Beat { node, incarnation, running, features, wall_ms, vitals };
        parts.liveness.beat(parts.clock.now(), beat);
        let status = parts.log.status().borrow().clone();
        report_unresponsive(parts, &parts.liveness.unresponsive(parts.clock.now(), &status));
        return true;
    };
    let Some(Ok(mut peer)) = address.map(|address| parts.lines.peer(&address, Purpose::Control))
    else {
        return false;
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
    };
    let asked = parts.clock.now();
    match peer.beat(request).await {
        Ok(reply) => {
            let reply = reply.into_inner();
            learn_time(parts, asked, reply.wall_ms);
            report_unresponsive(parts, &reply.unresponsive.into_iter().map(NodeId).collect());
            true
        }
        Err(error) => {
            tracing::debug!(node = %settings.node, code = ?error.code(), "heartbeat failed");
            false
        }
    }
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
