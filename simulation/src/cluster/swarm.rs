//! Adds a random subset of the features to a plan, with their tasks, orders and faults.
//!
//! Each feature is in or out independently. A run with few features explores them deeply, and one
//! with many finds what breaks where they meet (Groce et al., "Swarm Testing", 2012).

use super::bucket::BucketFault;
use super::deeds::{Deed, DeedKind};
use super::features::{Feature, Key, Order, Task};
use super::plan::{Act, ActKind, Fault, FaultKind, Plan, Shape};
use super::sites::Site;
use crate::world::Rng;
use atelier_state::features::{API_KEYS, REGIONS};

/// How much longer a plan with features may take to converge: an order has several steps.
const SETTLE_MS: u64 = 180_000;

impl Plan {
    /// Adds a random subset of the features.
    #[must_use]
    pub fn with_features(self) -> Plan {
        let rng = Rng::of(self.shape.seed, "cluster features");
        let mut swarm = Swarm { plan: self, rng };
        // A replacement can inherit only a region that the cluster has recorded.
        let Shape { sites, level, .. } = swarm.plan.shape;
        let minimal = if sites.is_some() && (1..REGIONS).contains(&level) { 0 } else { 60 };
        for (feature, percent) in
            [(Feature::Http, 50), (Feature::Chat, 40), (Feature::MinimalSpare, minimal)]
        {
            swarm.enable(feature, percent);
        }
        swarm.add_keys();
        swarm.add_bucket();
        swarm.add_regions();
        swarm.add_model_files();
        swarm.interrupt_rollouts();
        swarm.add_orders();
        swarm.add_chats();
        let mut plan = swarm.plan;
        plan.shape.settle_ms += SETTLE_MS;
        // A fault may prevent the end of a drain, and the node may be the only worker of its kind.
        let at_ms = plan.shape.heal_ms;
        let resumes =
            plan.acts.iter().find(|act| matches!(act.kind, ActKind::Drain { draining: false, .. }));
        plan.acts.extend(resumes.map(|act| Act { at_ms, kind: act.kind }));
        plan.acts.sort_by_key(|act| act.at_ms);
        plan.deeds.sort_by_key(|deed| deed.at_ms);
        plan.faults.sort_by_key(|fault| fault.at_ms);
        plan
    }
}

struct Swarm {
    plan: Plan,
    rng: Rng,
}

impl Swarm {
    fn add_keys(&mut self) {
        if self.plan.has_old_disk() || !self.enable(Feature::Keys, 55) {
            return;
        }
        let level = self.plan.shape.level;
        let is_secure = (level == 0 || level >= API_KEYS) && self.enable(Feature::Secure, 35);
        let all = [Key::Root, Key::TenantA, Key::TenantB, Key::FormerAdmin, Key::FormerTenant];
        for key in all.into_iter().skip(is_secure.into()) {
            self.run(1_000, Task::CreateKey(key));
        }
        let changes =
            [Task::Close, Task::RevokeKey(Key::FormerAdmin), Task::RevokeKey(Key::FormerTenant)];
        for task in changes.into_iter().skip(is_secure.into()) {
            let at_ms = self.time();
            self.run(at_ms, task);
            self.aim_fault(at_ms, task);
        }
    }

    /// Adds a fault at the moment of a change of access, which random times would rarely hit.
    fn aim_fault(&mut self, at_ms: u64, task: Task) {
        let peer = self.peer();
        let (at_ms, for_ms, kind) = match self.rng.below(4) {
            0 => return,
            // Closing needs every member.
            1 if task != Task::Close => (at_ms - 3_000, 8_000, FaultKind::Crash { peer }),
            2 if task != Task::Close => (
                at_ms - 3_000,
                *self.rng.pick(&[6_000, 12_000, 75_000]),
                FaultKind::Isolate { peer },
            ),
            _ => (
                at_ms + self.rng.between(50..=400),
                self.rng.between(100..=2_000),
                FaultKind::PowerCut,
            ),
        };
        self.add_fault(Fault { at_ms, for_ms, kind });
    }

    fn add_bucket(&mut self) {
        if !self.enable(Feature::Bucket, 65) {
            return;
        }
        self.enable(Feature::SmallStore, 45);
        for _ in 0..self.rng.below(5) {
            let task = Task::BackUp { peer: self.peer(), full: self.rng.chance(70) };
            self.run_sometimes(100, task);
        }
        for task in [Task::Rehearse, Task::StartNamesake, Task::WipeAll] {
            self.run_sometimes(35, task);
        }
        for how in BucketFault::ALL {
            self.add_faults(40, 30_000, FaultKind::Bucket { how });
        }
        self.add_faults(40, 1, FaultKind::LostImage);
    }

    fn add_regions(&mut self) {
        if self.plan.shape.sites.is_none() {
            return;
        }
        let for_s = self.rng.between(2..=30);
        self.run_sometimes(60, Task::SwitchRegion(for_s));
        for _ in 0..self.rng.below(4) {
            let (site, for_s) = (*self.rng.pick(&Site::ALL), self.rng.between(2..=20));
            self.run_sometimes(100, Task::Drill { site, for_s });
        }
    }

    fn add_model_files(&mut self) {
        if !self.plan.shape.versioned {
            return;
        }
        for lora in 1..=2 {
            let at_ms = self.time() / 3;
            self.run(at_ms, Task::AddLora(lora));
            if lora == 1 {
                self.run(at_ms, Task::AddControlNet);
            }
            self.run_sometimes(30, Task::RemoveLora(lora));
        }
        for (version, _) in Vec::from_iter(self.plan.versions()) {
            self.run_sometimes(30, Task::RemoveModel(version));
        }
        let peer = self.peer();
        self.add_faults(40, 1, FaultKind::DamagedFiles { peer });
    }

    /// Takes a worker away during some rollouts, and restores a backup that was made during others.
    fn interrupt_rollouts(&mut self) {
        for start_ms in self.rollout_starts() {
            let at_ms = start_ms + self.rng.between(4_000..=12_000);
            if self.rng.chance(40) && !self.plan.has_old_disk() {
                let kind = FaultKind::Crash { peer: self.rng.between(1..=2) };
                self.add_fault(Fault { at_ms, for_ms: 10_000, kind });
            }
            let fits = at_ms + 3_000 < self.plan.shape.heal_ms;
            if self.rng.chance(15) && fits && self.plan.features().contains(&Feature::Bucket) {
                self.run(at_ms, Task::BackUp { peer: 1, full: false });
                self.run(at_ms + 3_000, Task::Rehearse);
            }
        }
    }

    fn add_orders(&mut self) {
        // The orders take the place of half of the plain jobs.
        let jobs = self.plan.wishes.len() as u64;
        self.plan.wishes.retain(|wish| 2 * wish.job <= jobs + 1);
        let features = self.plan.features();
        let [has_bucket, has_http, is_small] =
            [Feature::Bucket, Feature::Http, Feature::SmallStore].map(|it| features.contains(&it));
        let Shape { versioned, heal_ms, .. } = self.plan.shape;
        let mut share = |is_possible: bool, percent| {
            if is_possible && self.rng.chance(70) { percent } else { 0 }
        };
        let (loras, inputs, limits) = (share(versioned, 40), share(true, 30), share(true, 20));
        let (named, kept) = (share(versioned, 20), share(has_bucket, 50));
        let versions = self.plan.versions().count() as u64;
        for number in 1..=self.rng.between(heal_ms / 15_000..=heal_ms / 6_000) {
            let rng = &mut self.rng;
            let large = is_small && rng.chance(50);
            let (keep, purge) = (large || rng.chance(kept), !large && rng.chance(50));
            let order = Order {
                number,
                lora: rng.chance(loras).then(|| rng.below(3)),
                input: rng.chance(inputs),
                control: loras > 0 && number % 3 == 0,
                max_runtime_s: rng.chance(limits).then(|| *rng.pick(&[1, 1, 5])),
                version: rng.chance(named).then(|| rng.between(0..=versions) * rng.below(2)),
                http: has_http && rng.chance(50),
                keep,
                large,
                purge,
                reuse: purge && rng.chance(40),
            };
            self.add_deed(DeedKind::Order { order });
        }
    }

    fn add_chats(&mut self) {
        if self.plan.features().contains(&Feature::Chat) {
            for topic in 0..self.plan.shape.heal_ms / 15_000 {
                self.add_deed(DeedKind::Chat { topic });
            }
        }
    }

    fn enable(&mut self, feature: Feature, percent: u64) -> bool {
        let shape = &self.plan.shape;
        let is_in = self.rng.chance(match feature {
            // A tenant deletes its jobs over HTTP.
            Feature::Bucket | Feature::Http | Feature::Keys if shape.busy.is_some() => 100,
            // No node would be left with the storage or the language model.
            Feature::MinimalSpare | Feature::Chat if shape.may_replace_all() => 0,
            _ => percent,
        });
        self.plan.acts.extend(is_in.then_some(Act { at_ms: 0, kind: ActKind::Enable { feature } }));
        is_in
    }

    fn run(&mut self, at_ms: u64, task: Task) {
        self.plan.acts.push(Act { at_ms, kind: ActKind::Run { task } });
    }

    fn run_sometimes(&mut self, percent: u64, task: Task) {
        if self.rng.chance(percent) {
            let at_ms = self.time();
            self.run(at_ms, task);
        }
    }

    fn add_deed(&mut self, kind: DeedKind) {
        let deed = Deed { at_ms: self.time(), client: 0, peer: self.peer(), kind };
        self.plan.deeds.push(deed);
    }

    fn add_faults(&mut self, percent: u64, longest_ms: u64, kind: FaultKind) {
        let count = if self.rng.chance(percent) { self.rng.between(1..=3) } else { 0 };
        for _ in 0..count {
            let fault =
                Fault { at_ms: self.time(), for_ms: self.rng.between(1..=longest_ms), kind };
            self.add_fault(fault);
        }
    }

    fn add_fault(&mut self, fault: Fault) {
        let fits = fault.at_ms + fault.for_ms < self.plan.shape.heal_ms;
        if fits && !self.plan.faults.iter().any(|other| other.ends_with(&fault)) {
            self.plan.faults.push(fault);
        }
    }

    /// Returns a time, which is often early in a rollout: most rollouts are short.
    fn time(&mut self) -> u64 {
        let (starts, latest_ms) = (self.rollout_starts(), self.plan.shape.heal_ms * 9 / 10);
        let at_ms = match !starts.is_empty() && self.rng.chance(35) {
            true => self.rng.pick(&starts) + self.rng.between(3_000..=20_000),
            false => self.rng.between(8_000..=latest_ms),
        };
        at_ms.clamp(8_000, latest_ms)
    }

    fn rollout_starts(&self) -> Vec<u64> {
        let starts =
            self.plan.acts.iter().filter(|act| matches!(act.kind, ActKind::StartRollout { .. }));
        starts.map(|act| act.at_ms).collect()
    }

    fn peer(&mut self) -> u64 {
        self.rng.between(1..=self.plan.shape.peers)
    }
}
