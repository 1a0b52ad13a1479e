//! Revokes the leases of workers that are unresponsive or no longer run the job.
//!
//! Owns, for each lease, the last moment at which its holder was known to work on it: when this
//! leadership first saw the lease, and then each beat of the holder that lists it. A lease whose
//! moment is older than the lease time is revoked, and sooner where nobody listens on the holder's
//! machine. One rule covers three faults: the holder is silent, the holder never started the job, the
//! holder forgot it. The revoked holder may still be
//! drawing; its token is old and its answer is refused.
//!
//! When a leader is lost with its region, the election has already used up part of the lease time.
//! So a holder gets a third of it if the new leader has heard from nobody in the holder's region.
//!
//! An ephemeral worker may be moving to another node, in any region. It gets three lease times, and
//! one once its stream is known to have ended.
//!
//! A holder that speaks and yet does not list its lease is shunned for a while: it would be given
//! the same job again at once, and again, for it has the most free slots of all.
//!
//! A job that takes its machine down each time would go round all of them for ever. So a lease beyond
//! a bound is no chance more: its job fails.

use super::Moment;
use crate::liveness::Liveness;
use atelier_ports::view::View;
use atelier_state::blame::Cause;
use atelier_state::command::{Command, Fail, Revoke};
use atelier_state::ending::Ending;
use atelier_state::features;
use atelier_state::job::{Job, JobId};
use atelier_state::lease::{FencingToken, RevokeReason};
use atelier_state::roster::NodeId;
use atelier_state::setbacks::LOST_LEASES_MAX;
use atelier_state::state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The reaper of one leadership.
#[derive(Debug, Default)]
pub struct Reaper {
    // Exactly the leases of the view that was last decided upon, so bounded by nodes and slots.
    confirmed: BTreeMap<(JobId, FencingToken), Duration>,
    // Which process, until when. Nodes of the roster alone, so bounded as that is.
    shunned: BTreeMap<NodeId, (u64, Duration)>,
}

/// How many lease times a node is shunned.
const SHUN_LEASES: u32 = 4;
/// A job fails beyond so many leases, even if its worker is not silent. This covers workers that
/// restart before they are missed. Drains alone never cause so many leases.
const LEASES_MAX: u32 = 1_000;

impl Reaper {
    /// Returns a Revoke for each lease that was not confirmed for longer than its holder may be silent, and a Fail for each
    /// whose job was leased too often.
    pub fn decide(&mut self, at: Moment, view: &View, liveness: &Liveness) -> Vec<Command> {
        let now = at.now;
        let mut confirmed = BTreeMap::new();
        let mut ends = Vec::new();
        for (job, lease) in view.state.leases() {
            let key = (job, lease.token);
            let before = self.confirmed.get(&key).copied().unwrap_or(now);
            let listed = liveness.confirmed(lease.node, lease.incarnation, key);
            let last = listed.map_or(before, |at| at.max(before));
            confirmed.insert(key, last);
            let leases = view.state.job(job).map_or(0, |job| suspect_leases(&view.state, job));
            let is_silent = now.saturating_sub(last) > timeout(&view.state, liveness, lease.node)
                || liveness.has_left(now, lease.node);
            if leases > LEASES_MAX || (is_silent && leases > LOST_LEASES_MAX) {
                let fail = fail(job, lease.token, leases, at.wall_ms);
                ends.push(Ending::Failed(fail, Cause::PresumedRequest).command_in(&view.state));
            } else if is_silent {
                if liveness.is_alive(now, lease.node) {
                    let until = now + SHUN_LEASES * liveness.lease();
                    self.shunned.insert(lease.node, (lease.incarnation, until));
                }
                let revoke = Revoke { job, token: lease.token, reason: RevokeReason::Silent };
                ends.push(Ending::Revoked(revoke).command_in(&view.state));
            }
        }
        self.confirmed = confirmed;
        assert_eq!(self.confirmed.len(), view.state.leased_count());
        ends
    }

    /// Names the nodes that shall be given nothing for now. Ask after `decide`.
    pub fn shunned(&mut self, now: Duration, view: &View) -> BTreeSet<NodeId> {
        let process = |node: NodeId| view.state.node(node).map(|node| node.incarnation);
        self.shunned.retain(|node, (incarnation, until)| {
            now < *until && process(*node) == Some(*incarnation)
        });
        self.shunned.keys().copied().collect()
    }
}

/// Counts the leases in which a job may have taken its worker down, the current one included.
fn suspect_leases(state: &State, job: &Job) -> u32 {
    if state.features() >= features::RESILIENCE && !job.submit.is_transient() {
        return state.setbacks(job.id()).map_or(0, |it| it.lost_leases).saturating_add(1);
    }

    // Every worker of a pool may decline a job once, and none of them has been harmed by it.
    let declines = job.submit.pool().map_or(0, |_| state.declined_count(job.id()));
    job.leases.saturating_sub(u32::try_from(declines).unwrap_or(u32::MAX))
}

/// Returns how long a node's lease may go unconfirmed.
pub(super) fn timeout(state: &State, liveness: &Liveness, node: NodeId) -> Duration {
    if state.admission(node).is_some() {
        liveness.worker_patience()
    } else if liveness.is_region_silent(state, node) {
        liveness.patience(node).min(liveness.lease() / 3)
    } else {
        liveness.patience(node)
    }
}

fn fail(job: JobId, token: FencingToken, leases: u32, finished_ms: u64) -> Fail {
    let error = format!(
        "leased {leases} times without an end; see the logs whether it takes its workers down"
    );
    Fail { job, token, error, permanent: true, finished_ms }
}
