//! Decides when to look for missing copies. Surveys go on while earlier copies are being made.
//!
//! | Event | The next survey |
//! |---|---|
//! | The members change | At once: the next one to leave may have the last copy |
//! | The node starts, a label changes, or a member returns | At the next check |
//! | An image lacks a copy that a peer could take | At the next check; later if a lane is busy |
//! | A model file lacked a copy | After a backoff |
//! | None | After the collection interval |

use super::lanes::Lane;
use super::{CHECK_EVERY, Short};
use crate::copies::Goal;
use crate::{Artifacts, until};
use atelier_ports::RaftStatus;
use atelier_state::NodeId;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::mpsc;

/// The first backoff, and the pause between surveys while a lane is busy.
const REPEAT_MIN: Duration = Duration::from_secs(10);
/// The images that a check examines. Their digests make them a random sample.
const SAMPLE_IMAGES: usize = 256;

/// The lanes that are copying.
struct Lanes {
    busy: Mutex<BTreeSet<Lane>>,
    /// Holds at most one entry for each busy lane.
    start: mpsc::UnboundedSender<(Lane, Vec<Short>)>,
}

/// The conditions when a survey began.
struct Conditions {
    goal: Goal,
    unresponsive: BTreeSet<NodeId>,
    at: Duration,
}

impl Artifacts {
    /// Replaces missing copies. Never returns.
    pub(crate) async fn run_repairs(&self) {
        let (start, mut started) = mpsc::unbounded_channel();
        let lanes = &Lanes { busy: Mutex::default(), start };

        let mut surveys = pin!(self.run_surveys(lanes));
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some((lane, blobs)) = started.recv() => running.push(self.run_lane(lane, blobs)),
                Some(lane) = running.next() => {
                    lanes.busy.lock().remove(&lane);
                }
                () = &mut surveys => return,
            }
        }
    }

    async fn run_lane(&self, lane: Lane, blobs: Vec<Short>) -> Lane {
        let sent = self.repair_lane(blobs).await;
        if sent > 0 {
            tracing::info!(sent, "lost copies were replaced");
        }
        lane
    }

    async fn run_surveys(&self, lanes: &Lanes) {
        let clock = &self.parts.clock;
        let mut status = self.parts.status.clone();
        let mut known = status.borrow().clone();
        // A node has forgotten what it owed before its start, so any higher goal needs a survey.
        let goal = Goal { copies: 1, ..Goal::default() };
        let mut last = Conditions { goal, unresponsive: BTreeSet::new(), at: clock.now() };
        let mut backoff: Option<Duration> = None;

        loop {
            let interval = self.settings.collect_every.min(backoff.unwrap_or(Duration::MAX));
            let has_changed =
                |now: &RaftStatus| now.addresses != known.addresses || now.voters != known.voters;
            let mut next_backoff = REPEAT_MIN;
            tokio::select! {
                biased;
                () = until(&mut status, has_changed) => self.verified.lock().clear(),
                () = self.until_promising(last, lanes) => {}
                () = clock.sleep(interval) => next_backoff = interval.saturating_mul(2),
            }

            until(&mut status, RaftStatus::follows_closely).await;
            known = status.borrow().clone();
            last = Conditions {
                goal: self.goal(&known),
                unresponsive: self.unresponsive(),
                at: clock.now(),
            };
            let lacks_files = self.start_lanes(&known, &last.goal, lanes).await;
            backoff = lacks_files.then_some(next_backoff);
        }
    }

    /// Surveys, and starts the idle lanes. Returns whether a model file lacks a copy.
    async fn start_lanes(&self, status: &RaftStatus, goal: &Goal, lanes: &Lanes) -> bool {
        // Read first: a lane that ends during the survey makes its findings outdated.
        let busy = lanes.busy.lock().clone();
        let found = match self.find_short(status, goal).await {
            Ok(short) => self.sort_into_lanes(short).await,
            Err(error) => {
                tracing::warn!(%error, "lost copies of artifacts were not replaced");
                return false;
            }
        };

        let lacks_files = found.keys().any(|lane| lane.has_model_files);
        for (lane, blobs) in found.into_iter().filter(|(lane, _)| !busy.contains(lane)) {
            lanes.busy.lock().insert(lane);
            lanes.start.send((lane, blobs)).expect("the receiver lives as long as the surveys");
        }
        lacks_files
    }

    /// Returns when a survey may achieve more than the one that has just ended.
    async fn until_promising(&self, mut last: Conditions, lanes: &Lanes) {
        let clock = &self.parts.clock;
        // During a long copy, surveys take a tenth of the time at most.
        let repeat_at = last.at + REPEAT_MIN.max(clock.now().saturating_sub(last.at) * 10);

        loop {
            clock.sleep(CHECK_EVERY).await;
            let status = self.parts.status.borrow().clone();
            let goal = self.goal(&status);
            if goal.copies != last.goal.copies || goal.regions != last.goal.regions {
                return;
            }

            // With regions, a loss counts too: the next holder takes over counting the exposed images.
            let unresponsive = self.unresponsive();
            let has_returned = !last.unresponsive.is_subset(&unresponsive);
            if has_returned || !goal.regions.is_empty() && unresponsive != last.unresponsive {
                return;
            }
            last.unresponsive = unresponsive;

            let may_repeat = lanes.busy.lock().is_empty() || clock.now() >= repeat_at;
            if may_repeat && self.has_target(&status, &goal) {
                return;
            }
        }
    }

    /// Whether a healthy peer could take a copy that an image lacks.
    fn has_target(&self, status: &RaftStatus, goal: &Goal) -> bool {
        let mut candidates = self.candidates_for_copies(status, 0);
        candidates.retain(|it| !it.is_unresponsive && !it.has_failed);

        let exposed = self.exposed();
        exposed
            .values()
            .take(SAMPLE_IMAGES)
            .any(|holders| goal.next(holders, &candidates).is_some())
    }
}
