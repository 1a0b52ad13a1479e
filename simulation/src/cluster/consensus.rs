//! Plans of lasting faults that leave a healthy majority, of operators who interfere with each other,
//! and of callers whose replies are lost.

use super::deeds::{Deed, DeedKind};
use super::features::{Feature, Task};
use super::plan::{Act, ActKind, Fault, FaultKind, Plan, Shape, Wish};
use crate::world::Rng;

/// The time of one episode, with the calm after it.
const EPISODE_MS: u64 = 24_000;
/// How long its faults last.
const FAULT_MS: u64 = 20_000;
/// When operators act in an episode: a node that is down is known to be by then.
const OPERATORS_MS: u64 = 7_000;

impl Plan {
    /// Replaces the operator's acts and most faults with a sequence of episodes, at the default timers.
    pub(super) fn for_consensus(mut self) -> Plan {
        let rng = &mut Rng::of(self.shape.seed, "cluster consensus");
        let peers = rng.between(self.shape.peers..=5);
        self.shape = Shape { peers, spares: 1, heartbeat_ms: 0, level: 0, ..self.shape };
        self.acts = vec![Act { at_ms: 0, kind: ActKind::Enable { feature: Feature::Progress } }];
        let percent = *rng.pick(&[0, 0, 15]);
        self.faults
            .retain(|it| !matches!(it.kind, FaultKind::OldDisk { .. }) && rng.chance(percent));

        let last = self.shape.heal_ms / EPISODE_MS - 1;
        self.add_interrupted_swap(rng, last * EPISODE_MS + 4_000);
        for episode in 0..last {
            let at_ms = episode * EPISODE_MS + 4_000;
            match rng.below(9) {
                0 | 1 => self.add_slow_line(rng, at_ms),
                2 | 3 => self.add_partial_partition(rng, at_ms),
                4..=6 => self.add_operators(rng, at_ms),
                7 => self.add_lost_replies(rng, at_ms),
                _ => self.add_clone(rng, at_ms),
            }
        }

        self.wishes.sort_by_key(|wish| wish.at_ms);
        self.deeds.sort_by_key(|deed| deed.at_ms);
        self.faults.sort_by_key(|fault| fault.at_ms);
        self.acts.sort_by_key(|act| act.at_ms);
        self
    }

    fn add_slow_line(&mut self, rng: &mut Rng, at_ms: u64) {
        let peer = self.shuffled(rng)[0];
        self.add_lasting(at_ms, FaultKind::SlowLine { peer, by_ms: rng.between(120..=800) });
    }

    fn add_partial_partition(&mut self, rng: &mut Rng, at_ms: u64) {
        let mut others = self.shuffled(rng);
        let first = others.remove(0);
        let kind = match rng.below(3) {
            // Its heartbeats succeed, but it cannot count itself.
            0 => FaultKind::SlowDisk { peer: first, by_ms: FAULT_MS - 2_000 },
            _ => FaultKind::Crash { peer: others.remove(0) },
        };
        if rng.chance(80) {
            self.add_lasting(at_ms, kind);
        }
        for second in others.into_iter().take(rng.between(1..=2) as usize) {
            self.add_lasting(at_ms, FaultKind::Unlink { first, second });
        }
    }

    /// Two operators take votes at once and give them back, and each may give up midway.
    fn add_operators(&mut self, rng: &mut Rng, at_ms: u64) {
        let peers = self.shuffled(rng);
        if rng.chance(60) {
            self.add_lasting(at_ms, FaultKind::Crash { peer: peers[2] });
        }

        let rounds = [(OPERATORS_MS, false), (FAULT_MS - 6_000, true)];
        for (after_ms, votes) in rounds {
            let is_impatient = rng.chance(50);
            for peer in peers[..2].iter().copied() {
                let timeout_ms = if is_impatient { rng.between(2..=40) } else { 5_000 };
                let task = Task::ChangeVote { peer, votes, timeout_ms };
                self.acts.push(Act { at_ms: at_ms + after_ms, kind: ActKind::Run { task } });
            }
        }
        for peer in peers[..2].iter().copied() {
            self.acts.push(Act { at_ms: at_ms + FAULT_MS, kind: ActKind::Promote { peer } });
        }
    }

    /// An operator gives up in the middle of a replacement, which slow disks make longer.
    fn add_interrupted_swap(&mut self, rng: &mut Rng, at_ms: u64) {
        let (leaves, comes) = (self.shuffled(rng)[0], self.shape.peers + 1);
        self.acts.push(Act { at_ms, kind: ActKind::Join { comes } });

        let (at_ms, task) = (at_ms + OPERATORS_MS, Task::ReplaceOnce { leaves, comes });
        self.acts.push(Act { at_ms, kind: ActKind::Run { task } });
        for peer in 1..=self.shape.peers {
            let fault =
                Fault { at_ms, for_ms: 3_000, kind: FaultKind::SlowDisk { peer, by_ms: 50 } };
            self.faults.retain(|other| !other.ends_with(&fault));
            self.faults.push(fault);
        }
    }

    /// Callers cancel jobs and race for one version of the settings, while calls break.
    fn add_lost_replies(&mut self, rng: &mut Rng, at_ms: u64) {
        self.add_lasting(at_ms, FaultKind::Resets { percent: rng.between(5..=40) });
        for second in 0..FAULT_MS / 1_000 {
            let at_ms = at_ms + 1_000 * second;
            let job = self.wishes.len() as u64 + 1;
            self.wishes.push(Wish { at_ms, client: 0, job, cancel_ms: 1 });

            let kind = DeedKind::Set { register: 0, value: 2 + second };
            let racing = (1..=self.shape.peers).map(|peer| Deed { at_ms, client: 0, peer, kind });
            self.deeds.extend(racing);
        }
    }

    fn add_clone(&mut self, rng: &mut Rng, at_ms: u64) {
        self.faults
            .retain(|it| it.at_ms + it.for_ms < at_ms - 3_000 || it.at_ms > at_ms + FAULT_MS);
        self.add_lasting(at_ms, FaultKind::Clone { peer: self.shuffled(rng)[0] });
    }

    fn add_lasting(&mut self, at_ms: u64, kind: FaultKind) {
        let fault = Fault { at_ms, for_ms: FAULT_MS, kind };
        self.faults.retain(|other| !other.ends_with(&fault));
        self.faults.push(fault);
    }

    fn shuffled(&self, rng: &mut Rng) -> Vec<u64> {
        let mut peers = Vec::from_iter(1..=self.shape.peers);
        peers.sort_by_cached_key(|_| rng.below(u64::MAX));
        peers
    }
}
