//! A rollout's pauses, deadlines and minimum of jobs.

use super::*;
use atelier_state::registry::{
    Blob, Manifest, NodeModels, PROBE_PROMPTS, ProbeRun, RegistryChange, RollbackCause, Rollout,
    RolloutPhase, RolloutPlan, RolloutStep,
};
use atelier_state::{RaiseFeatures, SetSettings, SettingChange, SettingValue, features};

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
