//! Failover and failback, with the default settings and one check a second.

use super::*;
use crate::liveness::Beat;
use atelier_engine::port::Vitals;
use atelier_state::regions::WorkerHealth;
use atelier_state::{Author, Command, LogIndex, RaiseFeatures, RegisterNode, Reply, SetNode};

const NORTH: u64 = 1;
const SOUTH: u64 = 2;
const WITNESS: u64 = 3;
const ALL: &[u64] = &[NORTH, SOUTH, WITNESS];

/// A leader of one node each in the primary `north`, the standby `south`, and a witness site.
struct Rig {
    state: State,
    liveness: Liveness,
    failover: Failover,
    now: Duration,
}

impl Rig {
    fn at_level(level: u32) -> Rig {
        let (state, liveness) = (State::new(), Liveness::new(Duration::from_millis(500)));
        let mut rig = Rig { state, liveness, failover: Failover::default(), now: Duration::ZERO };
        rig.apply(&Command::RaiseFeatures(RaiseFeatures { level }));
        for (id, region) in [(NORTH, "north"), (SOUTH, "south"), (WITNESS, "witness")] {
            rig.apply(&Command::RegisterNode(RegisterNode {
                node: NodeId(id),
                address: format!("http://{region}:7861"),
                incarnation: 1,
                slots: u32::from(id != WITNESS),
                class: String::new(),
                model: String::new(),
                witness: id == WITNESS,
                serves: None,
            }));
            rig.apply(&Command::SetNode(SetNode {
                node: NodeId(id),
                draining: None,
                labels_set: [("region".to_owned(), region.to_owned())].into(),
                labels_removed: Vec::new(),
                author: Author::default(),
            }));
        }
        rig.elect();
        rig
    }

    fn new() -> Rig {
        let mut rig = Rig::at_level(features::REGIONS);
        rig.change(RegionsChange::SetPrimary("north".to_owned()));
        rig
    }

    fn failed_over() -> Rig {
        let mut rig = Rig::new();
        assert_eq!(rig.run(3, &[SOUTH]), "south");
        rig
    }

    fn elect(&mut self) {
        self.failover = Failover::default();
        self.liveness.lead(self.now);
        assert_eq!(self.decide(), []);
    }

    fn decide(&mut self) -> Vec<RegionsChange> {
        self.failover.decide(self.now, &self.state, &self.liveness)
    }

    #[track_caller]
    fn apply(&mut self, command: &Command) {
        let reply = self.state.apply(LogIndex(self.state.applied().0 + 1), command);
        assert!(!matches!(reply, Reply::Refused(_)), "{command:?}: {reply:?}");
    }

    fn change(&mut self, change: RegionsChange) {
        self.apply(&Command::regions(change, 1_000 * self.now.as_secs()));
    }

    /// Runs checks while only these nodes send heartbeats, and returns the active region.
    fn run(&mut self, checks: u64, alive: &[u64]) -> &str {
        for _ in 0..checks {
            self.now += Duration::from_secs(1);
            for node in alive.iter().copied().map(NodeId) {
                let (running, features, vitals) =
                    (Vec::new(), features::REGIONS, Vitals::default());
                let beat = Beat { node, incarnation: 1, running, features, wall_ms: 0, vitals };
                self.liveness.beat(self.now, beat);
            }
            self.decide().into_iter().for_each(|change| self.change(change));
        }
        &self.state.regions().active
    }

    fn cause(&self) -> Option<SwitchCause> {
        self.state.regions().last_switch.as_ref().map(|switch| switch.cause)
    }
}

#[test]
fn a_node_with_an_upstream_counts_only_where_no_node_generates_images() {
    let mut rig = Rig::at_level(features::SERVED_MODELS);
    rig.change(RegionsChange::SetPrimary("north".to_owned()));
    let serve = |node| {
        Command::RegisterNode(RegisterNode {
            node: NodeId(node),
            address: format!("http://node-{node}:7861"),
            incarnation: 1,
            slots: 1,
            class: String::new(),
            model: String::new(),
            witness: false,
            serves: Some("chat".into()),
        })
    };
    rig.apply(&serve(NORTH));
    assert_eq!(rig.run(3, ALL), "south");
    rig.apply(&serve(SOUTH));
    assert_eq!(rig.run(3, &[NORTH]), "north");
}

#[test]
fn two_failed_checks_do_nothing_and_three_switch() {
    let mut rig = Rig::new();
    assert_eq!(rig.run(2, &[SOUTH]), "north");
    assert_eq!(rig.run(1, ALL), "north");
    assert_eq!(rig.run(2, &[SOUTH]), "north");
    assert_eq!(rig.decide(), [], "no check is due");
    assert_eq!(rig.run(1, &[SOUTH]), "south");
    assert_eq!(rig.cause(), Some(SwitchCause::Unhealthy));
}

#[test]
fn a_node_leaves_rotation_after_three_checks_and_returns_after_two() {
    let mut rig = Rig::new();
    let without = &[NORTH, WITNESS][..];
    for (checks, alive, is_in) in
        [(2, without, true), (1, without, false), (1, ALL, false), (1, ALL, true)]
    {
        rig.run(checks, alive);
        assert_eq!(rig.state.regions().is_in_rotation(NodeId(SOUTH)), is_in, "{:?}", rig.now);
    }
}

#[test]
fn a_failover_goes_only_to_a_healthy_region() {
    let mut rig = Rig::new();
    assert_eq!(rig.run(10, &[WITNESS]), "north");
    let broken = WorkerHealth { breaker_open: true, ..WorkerHealth::default() };
    rig.change(RegionsChange::Report(NodeId(SOUTH), broken));
    assert_eq!(rig.run(10, &[SOUTH, WITNESS]), "north");
    rig.change(RegionsChange::Report(NodeId(SOUTH), WorkerHealth::default()));
    assert_eq!(rig.run(1, &[SOUTH, WITNESS]), "south");
}

#[test]
fn a_region_that_responds_slowly_fails_over() {
    let mut rig = Rig::new();
    let slow = WorkerHealth { responds_slowly: true, ..WorkerHealth::default() };
    rig.change(RegionsChange::Report(NodeId(NORTH), slow));
    assert_eq!(rig.run(3, ALL), "south");
    assert_eq!(rig.cause(), Some(SwitchCause::Slow));
}

#[test]
fn a_failback_waits_for_the_hold_which_a_relapse_doubles() {
    let mut rig = Rig::new();
    for hold_s in [300, 600, 1_200] {
        assert_eq!(rig.run(3, &[SOUTH]), "south");
        // The hold starts at the first check that passes.
        assert_eq!(rig.run(hold_s, ALL), "south");
        assert_eq!(rig.run(1, ALL), "north");
        assert_eq!(rig.cause(), Some(SwitchCause::Failback));
    }
}

#[test]
fn a_failed_check_or_a_new_leader_restarts_the_hold() {
    let mut rig = Rig::failed_over();
    rig.run(299, ALL);
    rig.run(1, &[SOUTH]);
    assert_eq!(rig.run(299, ALL), "south");
    rig.elect();
    assert_eq!(rig.run(300, ALL), "south");
    assert_eq!(rig.run(1, ALL), "north");
}

#[test]
fn a_held_standby_stays_active_until_it_fails() {
    let mut rig = Rig::new();
    rig.change(RegionsChange::Switch("south".to_owned(), SwitchCause::Requested));
    assert_eq!(rig.run(1_000, ALL), "south");
    assert_eq!(rig.run(3, &[NORTH]), "north");
    assert_eq!(rig.cause(), Some(SwitchCause::Unhealthy));
}

#[test]
fn nothing_switches_without_a_primary_or_below_level_9() {
    for level in [features::REGIONS - 1, features::REGIONS] {
        let mut rig = Rig::at_level(level);
        assert_eq!(rig.run(5, &[SOUTH]), "");
        assert_eq!(rig.state.regions().unresponsive.is_empty(), level < features::REGIONS);
    }
}
