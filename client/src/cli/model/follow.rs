//! Follows one rollout through successive reads of the registry. No IO.

use atelier_client::{Models, NodeModel, Rollout, RolloutPhase};

use super::describe;
use super::poll::{Activity, lacks_space};

/// What to do after a read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait(Activity),
    /// The rollout has ended and the live nodes serve its final version, or a later one has begun.
    Done,
    /// The rollout has ended, but a node has no disk space for the final version.
    Stuck,
}

pub(super) struct Follower {
    /// The newest state that was seen.
    pub(super) rollout: Rollout,
    announced: String,
}

impl Follower {
    pub(super) fn new(rollout: Rollout) -> Self {
        Self { rollout, announced: String::new() }
    }

    /// Returns a line if the rollout has taken a step, and what to do next.
    pub(super) fn observe(&mut self, models: &Models) -> (Option<String>, Step) {
        let (number, has_ended) = (self.rollout.number, self.rollout.phase.is_terminal());
        let step = match &models.rollout {
            Some(later) if later.number > number => {
                // The registry keeps one rollout, but the next starts from this one's result.
                if !has_ended {
                    let has_succeeded = later.from == self.rollout.to;
                    self.rollout.phase = match has_succeeded {
                        true => RolloutPhase::Succeeded,
                        false => RolloutPhase::RolledBack,
                    };
                }
                Step::Done
            }
            Some(same) if same.number == number && (same.phase.is_terminal() || !has_ended) => {
                self.rollout = same.clone();
                self.step(models)
            }
            // The node that responded lags behind an earlier one.
            _ => return (None, Step::Wait(Activity::waiting("catch up", &[]))),
        };
        let phase = describe::phase(models, &self.rollout);
        let is_new = phase != self.announced;
        self.announced = phase;
        (is_new.then(|| describe::rollout(models, &self.rollout)), step)
    }

    /// The id of the version that is active after the rollout has ended.
    pub(super) fn final_version(&self) -> &str {
        match self.rollout.phase {
            RolloutPhase::Succeeded => &self.rollout.to,
            _ => &self.rollout.from,
        }
    }

    fn step(&self, models: &Models) -> Step {
        let rollout = &self.rollout;
        let live = |is_late: &dyn Fn(&NodeModel) -> bool| -> Vec<&NodeModel> {
            models.nodes.iter().filter(|node| node.alive && is_late(node)).collect()
        };
        let to = describe::name(models, &rollout.to);
        let activity = match rollout.phase {
            RolloutPhase::Succeeded | RolloutPhase::RolledBack => return self.settle(models),
            RolloutPhase::Fetching => {
                let late = live(&|node| !node.stored.contains(&rollout.to));
                Activity::waiting(&format!("store {to}"), &late)
            }
            RolloutPhase::Probing => {
                let canary = live(&|node| Some(node.node) == rollout.canary);
                Activity::waiting(&format!("load {to} and generate the probe images"), &canary)
            }
            RolloutPhase::Canary => {
                Activity { text: describe::job_counts(rollout), ..Activity::default() }
            }
            _ => Activity::waiting(&format!("load {to}"), &live(&|node| !serves_target(node))),
        };
        Step::Wait(Activity { is_unbounded: true, ..activity })
    }

    fn settle(&self, models: &Models) -> Step {
        let id = self.final_version();
        let live = || models.nodes.iter().filter(|node| node.alive);
        // An engine that is down for another reason may never come back.
        let is_affected =
            |node: &&NodeModel| node.loaded.is_some() || self.rollout.switched.contains(&node.node);
        let late: Vec<&NodeModel> =
            live().filter(is_affected).filter(|node| !serves_target(node)).collect();
        // A new leader may not have heard from any node yet.
        if late.is_empty() && (live().next().is_some() || models.nodes.is_empty()) {
            return Step::Done;
        }
        if !late.is_empty() && late.iter().all(|node| lacks_space(node, id)) {
            return Step::Stuck;
        }
        Step::Wait(Activity::waiting(&format!("load {}", describe::name(models, id)), &late))
    }
}

fn serves_target(node: &NodeModel) -> bool {
    node.loaded.is_some() && (node.target.is_none() || node.loaded == node.target)
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{V1, V2, cluster, rolling_out};
    use super::*;

    fn follower() -> Follower {
        Follower::new(rolling_out(RolloutPhase::Fetching).rollout.expect("the fixture has one"))
    }

    fn waits_for(step: Step) -> String {
        match step {
            Step::Wait(activity) => activity.text,
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn each_phase_is_announced_once_and_fetching_shows_its_progress() {
        let (mut follower, mut models) = (follower(), rolling_out(RolloutPhase::Fetching));
        models.nodes[0].stored.push("222".to_owned());
        (models.nodes[1].fetched_bytes, models.nodes[1].fetch_total_bytes) = (10, 40);
        let (line, step) = follower.observe(&models);
        assert_eq!(line.as_deref(), Some("rollout 7 from v1 to v2: fetching v2 on every node"));
        let expected = "waiting for node 2 (fetched 10 B of 40 B), node 3 to store v2";
        assert_eq!(waits_for(step), expected);
        assert_eq!(follower.observe(&models).0, None);
        let line = follower.observe(&rolling_out(RolloutPhase::Canary)).0.unwrap_or_default();
        assert!(line.ends_with("canary on node 2, 10 % of the jobs for 300 s"), "{line}");
    }

    #[test]
    fn a_rollback_is_done_when_the_live_nodes_have_the_stable_version_again() {
        let (mut follower, mut models) = (follower(), rolling_out(RolloutPhase::RolledBack));
        models.nodes[1].loaded = Some(V2.to_owned());
        (models.nodes[2].loaded, models.nodes[2].alive) = (None, false);
        assert_eq!(waits_for(follower.observe(&models).1), "waiting for node 2 to load v1");
        for lagging in [cluster(3), rolling_out(RolloutPhase::Canary)] {
            assert!(matches!(follower.observe(&lagging), (None, Step::Wait(_))));
        }
        models.nodes[1].loaded = Some(V1.to_owned());
        models.nodes[0].loaded = None;
        assert_eq!(follower.observe(&models), (None, Step::Done));
        assert_eq!(follower.final_version(), "111");
    }

    #[test]
    fn a_later_rollout_reveals_how_this_one_ended() {
        for (from, phase) in [("222", RolloutPhase::Succeeded), ("111", RolloutPhase::RolledBack)] {
            let (mut follower, mut models) = (follower(), rolling_out(RolloutPhase::Fetching));
            let later = models.rollout.as_mut().expect("the fixture has one");
            (later.number, later.from) = (9, from.to_owned());
            assert_eq!(follower.observe(&models).1, Step::Done);
            assert_eq!((follower.rollout.number, follower.rollout.phase), (7, phase));
        }
    }
}
