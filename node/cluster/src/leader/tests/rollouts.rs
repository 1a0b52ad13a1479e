//! A rollout's pauses, deadlines and minimum of jobs, and its pace in a fleet.

use super::workers::Fleet;
use super::*;
use atelier_state::registry::{
    Blob, Manifest, NodeModels, PROBE_PROMPTS, ProbeRun, RegistryChange, RollbackCause, Rollout,
    RolloutPhase, RolloutPlan, RolloutStep, StorageFault, StorageFaultKind,
};
use atelier_state::{
    RaiseFeatures, RemoveNode, SetSettings, SettingChange, SettingValue, features,
};

fn manifest(version: u8) -> Manifest {
    let blob = Blob { digest: Digest([version; 32]), bytes: 1 };
    Manifest::new("toy", [("weights".to_owned(), blob)]).expect("a valid path")
}

impl World {
    /// Two workers that store both versions, and a rollout of the second that has just started.
    fn rolling_out() -> World {
        let mut world = World::new();
        world.apply(&[Command::RaiseFeatures(RaiseFeatures { level: features::CLUSTER_ID })]);
        for version in [1, 2] {
            let (name, activates) = (format!("v{version}"), version == 1);
            world.change(RegistryChange::Add { name, manifest: manifest(version), activates });
        }
        for node in [1, 2] {
            world.load(node, 1);
            let stored = [1, 2].map(|version| manifest(version).id()).into();
            let models = NodeModels { stored, ..NodeModels::default() };
            world.change(RegistryChange::Report(NodeId(node), Some(models)));
        }
        let to = manifest(2).id();
        let plan = RolloutPlan {
            to,
            share_percent: 100,
            soak_s: 1,
            manual: false,
            reverts: false,
            request_id: 1,
        };
        world.change(RegistryChange::Start(plan));
        world
    }

    fn change(&mut self, change: RegistryChange) {
        assert_eq!(self.apply(&[Command::registry(change, self.at().wall_ms)]), [Reply::Done]);
    }

    fn load(&mut self, node: u64, version: u8) {
        let Command::RegisterNode(register) = register(node, 1, 1) else { unreachable!() };
        let model = manifest(version).label().to_string();
        self.apply(&[Command::RegisterNode(RegisterNode { model, ..register })]);
    }

    fn set_number(&mut self, key: &str, value: u64) {
        let changes =
            vec![SettingChange { key: key.to_owned(), value: Some(SettingValue::Number(value)) }];
        let set = SetSettings {
            expected_version: self.state.settings_version(),
            changes,
            author: Default::default(),
        };
        assert_eq!(self.apply(&[Command::SetSettings(set)]), [Reply::Done]);
    }

    /// Lets the leader decide for some seconds, in which these nodes are alive.
    fn lead_for(&mut self, seconds: u64, alive: &[u64]) -> &Rollout {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            alive.iter().for_each(|node| self.beat(NodeId(*node), 1, true));
            let view = View { state: self.state.clone(), applied: self.state.applied() };
            let members = [1, 2].map(NodeId).into();
            let commands = self.deciders.decide(self.at(), &view, &self.liveness, &members);
            self.apply(&commands);
        }
        self.state.registry().rollout.as_ref().expect("one was started")
    }

    /// Lets node 2 become the canary and pass its probes.
    fn probe(&mut self) {
        let number = self.lead_for(2, &[1, 2]).number;
        for version in [1, 2] {
            self.load(2, version);
            let (media_type, holders) = ("image/png".to_owned(), vec![NodeId(2)]);
            let image =
                ArtifactRef { digest: Digest([version; 32]), bytes: 9, media_type, holders };
            let run = ProbeRun { work: 1, images: vec![(image, 1); PROBE_PROMPTS.len()] };
            let step = RolloutStep::Probed(NodeId(2), manifest(version).id(), run);
            self.change(RegistryChange::Advance(number, step));
        }
    }
}

#[test]
fn the_last_stable_worker_is_not_made_the_canary_and_the_rollout_times_out() {
    let mut world = World::rolling_out();
    world.set_number("models.phase_timeout_s", 60);
    let rollout = world.lead_for(59, &[1]);
    assert_eq!((rollout.phase, rollout.canary), (RolloutPhase::Fetching, None));
    let rollback = world.lead_for(2, &[1]).rollback.clone().expect("it has timed out");
    assert_eq!(rollback.cause, RollbackCause::TimedOut);
}

#[test]
fn a_rollout_is_aborted_at_the_deadline_of_its_probes_its_canary_and_its_switch() {
    for (phase, deadline_s, awaited) in [
        (RolloutPhase::Probing, 60, "the probes"),
        // The soak time is added.
        (RolloutPhase::Canary, 61, "enough jobs; 0 succeeded"),
        // Each of the two switched nodes has the whole timeout.
        (RolloutPhase::Switching, 120, "the nodes to switch"),
    ] {
        let mut world = World::rolling_out();
        world.set_number("models.phase_timeout_s", 60);
        world.set_number("models.canary_jobs_min", 1);
        let number = world.lead_for(1, &[1, 2]).number;
        if phase != RolloutPhase::Probing {
            world.probe();
        }
        if phase == RolloutPhase::Switching {
            world.change(RegistryChange::Advance(number, RolloutStep::Promote));
        }

        assert_eq!(world.lead_for(deadline_s - 1, &[1, 2]).phase, phase);
        let rollback = world.lead_for(1, &[1, 2]).rollback.clone().expect("it has timed out");
        let detail = format!("timed out after {deadline_s} s while waiting for {awaited}");
        assert_eq!((rollback.cause, rollback.detail), (RollbackCause::TimedOut, detail));
        assert_eq!(world.state.registry().active, Some(manifest(1).id()));
    }
}

#[test]
fn a_waiting_job_is_cancelled_when_its_version_goes_out_of_service() {
    let mut world = World::rolling_out();
    world.probe();
    // The first job takes the only slot on the stable version.
    let pinned = |job| Submit { model: Some(manifest(1).label().clone()), ..submit(job) };
    world.apply(&[1, 2].map(|job| Command::Submit(pinned(job))));
    let phase = |world: &World| world.state.job(JobId(2)).expect("it was accepted").phase.clone();
    let number = world.lead_for(1, &[1, 2]).number;
    assert_eq!(phase(&world), Phase::Queued);

    for step in [RolloutStep::Promote, RolloutStep::Finish] {
        world.change(RegistryChange::Advance(number, step));
    }
    world.lead_for(1, &[]);
    assert_eq!(phase(&world), Phase::Cancelled);
}

#[test]
fn a_canary_that_is_left_alone_is_released() {
    let mut world = World::rolling_out();
    world.set_number("models.canary_jobs_min", 1);
    world.probe();
    let rollout = world.lead_for(30, &[2]);
    assert_eq!(
        (rollout.phase, rollout.canary, rollout.switched.len()),
        (RolloutPhase::Canary, None, 0)
    );
}

#[test]
fn an_automatic_promotion_waits_for_its_jobs_and_records_them() {
    let mut world = World::rolling_out();
    world.set_number("models.canary_jobs_min", 1);
    world.probe();
    assert_eq!(world.lead_for(10, &[1, 2]).phase, RolloutPhase::Canary);
    world.apply(&[Command::Submit(submit(1))]);
    world.lead_for(1, &[1, 2]);
    world.complete(JobId(1));
    assert_eq!(world.lead_for(1, &[1, 2]).phase, RolloutPhase::Switching);
    assert!(world.state.trail().any(|record| record.act.ends_with("succeeded on it: 1)")));
}

#[test]
fn a_rollout_whose_canary_is_released_again_and_again_times_out() {
    let mut world = World::rolling_out();
    world.set_number("models.phase_timeout_s", 60);
    let mut seconds = 0;
    while world.state.registry().rollout_in_progress().is_some() {
        assert!(seconds < 600, "it never ends");
        world.lead_for(5, &[1, 2]);
        world.lead_for(25, &[2]);
        seconds += 30;
    }
    let rollout = world.lead_for(0, &[]);
    assert_eq!(rollout.rollback.as_ref().map(|it| it.cause), Some(RollbackCause::TimedOut));
    assert_eq!((rollout.phase_ms - rollout.started_ms) / 1_000, 60 + 3 * (2 * 60 + 1));
}

impl Fleet {
    /// Members 2 and 3 and some workers on the first version, which have fetched the second.
    fn with_two_versions(workers: usize) -> (Fleet, Vec<NodeId>) {
        let mut fleet = Fleet::new();
        for version in [1, 2] {
            let (name, activates) = (format!("v{version}"), version == 1);
            fleet.world.change(RegistryChange::Add {
                name,
                manifest: manifest(version),
                activates,
            });
        }
        let workers = Vec::from_iter((0..workers).map(|_| fleet.enroll()));
        for node in [NodeId(2), NodeId(3)].iter().chain(&workers) {
            fleet.world.load(node.0, 1);
            fleet.store(*node, &[1, 2]);
        }
        (fleet, workers)
    }

    fn store(&mut self, node: NodeId, versions: &[u8]) {
        let stored = versions.iter().map(|version| manifest(*version).id()).collect();
        let models = NodeModels { stored, ..NodeModels::default() };
        self.world.change(RegistryChange::Report(node, Some(models)));
        self.live.insert(node);
    }

    /// Starts a rollout that needs no canary.
    fn revert(&mut self) {
        let (to, share_percent, soak_s, request_id) = (manifest(2).id(), 0, 0, 1);
        let plan =
            RolloutPlan { to, share_percent, soak_s, manual: false, reverts: true, request_id };
        self.world.change(RegistryChange::Start(plan));
    }

    fn rollout(&self) -> &Rollout {
        self.world.state.registry().rollout.as_ref().expect("one was started")
    }

    /// Lets the leader do all that it can in one second, and returns the nodes that must load.
    fn turn(&mut self) -> Vec<NodeId> {
        self.round_after(1_000);
        while !self.round_after(0).is_empty() {}
        let switched = self.rollout().switched.iter().copied();
        let state = &self.world.state;
        switched
            .filter(|id| state.node(*id).is_some() && !state.has_eligible_version(*id))
            .collect()
    }
}

#[test]
fn a_tenth_of_the_workers_switch_at_a_time_and_at_most_one_member() {
    for (workers, at_a_time, turns) in [(3, 1, 5), (200, 20, 11)] {
        let (mut fleet, _) = Fleet::with_two_versions(workers);
        fleet.revert();
        for turn in 1..=turns {
            let loading = fleet.turn();
            assert!(loading.len() == at_a_time || turn == turns, "{loading:?}");
            assert!(!(loading.contains(&NodeId(2)) && loading.contains(&NodeId(3))));
            let (_, deadline_s) = fleet.world.state.rollout_phase_limits_s().expect("in progress");
            assert!(deadline_s <= 22 * fleet.world.state.settings().models_phase_timeout_s());
            loading.iter().for_each(|node| fleet.world.load(node.0, 2));
        }
        fleet.turn();
        assert_eq!(fleet.rollout().phase, RolloutPhase::Succeeded);
    }
}

#[test]
fn a_rollout_ends_although_workers_come_faster_than_they_switch() {
    let (mut fleet, mut workers) = Fleet::with_two_versions(4);
    fleet.store(NodeId(2), &[1]);
    fleet.revert();
    fleet.turn();
    fleet.store(NodeId(2), &[1, 2]);
    for _ in 0..10 {
        for _ in 0..2 {
            let new = fleet.enroll();
            fleet.world.load(new.0, 1);
            fleet.store(new, &[1]);
            workers.push(new);
        }
        let node = workers.remove(0);
        fleet.live.remove(&node);
        fleet.world.apply(&[Command::RemoveNode(RemoveNode { node, author: Default::default() })]);
        // The two newest have not got the files yet.
        workers.iter().rev().skip(2).for_each(|node| fleet.store(*node, &[1, 2]));
        let loading = fleet.turn();
        let stored = loading.iter().filter(|node| !workers[workers.len() - 2..].contains(node));
        stored.for_each(|node| fleet.world.load(node.0, 2));
    }
    assert_eq!(fleet.rollout().phase, RolloutPhase::Succeeded);
}

#[test]
fn a_rollout_does_not_end_by_stopping_many_workers_that_lack_the_files() {
    let (mut fleet, workers) = Fleet::with_two_versions(3);
    workers.iter().for_each(|node| fleet.store(*node, &[1]));
    fleet.revert();
    let phase_after = |fleet: &mut Fleet, turns| {
        for _ in 0..turns {
            fleet.turn().iter().for_each(|node| fleet.world.load(node.0, 2));
        }
        fleet.rollout().phase
    };
    assert_eq!(phase_after(&mut fleet, 200), RolloutPhase::Switching);
    workers[1..].iter().for_each(|node| fleet.store(*node, &[1, 2]));
    assert_eq!(phase_after(&mut fleet, 3), RolloutPhase::Succeeded, "one may be late");
}

#[test]
fn a_node_whose_disk_is_full_does_not_stop_a_rollback() {
    let (mut fleet, workers) = Fleet::with_two_versions(2);
    for node in [NodeId(3), workers[0]] {
        let (version, detail) = (manifest(2).id(), "no space".to_owned());
        let fault = Some(StorageFault { version, kind: StorageFaultKind::Disk, detail });
        let stored = [manifest(1).id()].into();
        let models = NodeModels { stored, fault, ..NodeModels::default() };
        fleet.world.change(RegistryChange::Report(node, Some(models)));
    }

    fleet.revert();
    for _ in 0..5 {
        fleet.turn().iter().for_each(|node| fleet.world.load(node.0, 2));
    }
    assert_eq!(fleet.rollout().phase, RolloutPhase::Succeeded);
}
