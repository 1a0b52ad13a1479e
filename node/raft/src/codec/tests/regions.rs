//! The regions of feature level 9: golden bytes, round trips, and snapshots.

use super::level::{author, check_format};
use super::*;
use atelier_state::regions::{Drill, RegionsChange, SwitchCause, WorkerHealth};
use atelier_state::{ChangeRegions, RaiseFeatures};

/// The bytes of format 9, and a snapshot in which every field of the regions is set.
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry9.txt");

const NODE: NodeId = NodeId(6);

/// In an order in which each is accepted.
fn changes() -> Vec<(&'static str, Command)> {
    let change = |change| Command::ChangeRegions(ChangeRegions { change, author: author() });
    let switch = |to: &str, cause| change(RegionsChange::Switch(to.to_owned(), cause));
    let register = RegisterNode {
        node: NODE,
        address: "http://10.0.0.6:7861".to_owned(),
        incarnation: 3,
        slots: 2,
        class: String::new(),
        model: String::new(),
        witness: false,
        serves: None,
    };
    let (target, at_ms) = ("region north".to_owned(), 1_763_755_200_000);
    let drill = Drill { target, passed: true, rto_ms: 1_200, at_ms };
    let slow = WorkerHealth { cost_ns: 90, breaker_open: false, responds_slowly: true };
    let broken = WorkerHealth { cost_ns: 250, breaker_open: true, responds_slowly: false };
    vec![
        ("raise to 9", Command::RaiseFeatures(RaiseFeatures { level: 9 })),
        ("register", Command::RegisterNode(register)),
        ("init primary", change(RegionsChange::InitPrimary("south".to_owned()))),
        ("clear primary", change(RegionsChange::SetPrimary(String::new()))),
        ("set primary", change(RegionsChange::SetPrimary("north".to_owned()))),
        ("switch unhealthy", switch("south", SwitchCause::Unhealthy)),
        ("switch failback", switch("north", SwitchCause::Failback)),
        ("switch slow", switch("south", SwitchCause::Slow)),
        ("switch requested", switch("west", SwitchCause::Requested)),
        ("record drill", change(RegionsChange::RecordDrill(drill))),
        ("report slow", change(RegionsChange::Report(NODE, slow))),
        ("report broken", change(RegionsChange::Report(NODE, broken))),
        ("responsive", change(RegionsChange::SetUnresponsive(NODE, false))),
        ("unresponsive", change(RegionsChange::SetUnresponsive(NODE, true))),
    ]
}

#[test]
fn bytes_of_format_9_are_those_of_the_golden_file() {
    let state = check_format(GOLDEN, &[], &changes());
    let regions = state.regions();
    assert_eq!((&*regions.primary, &*regions.active, regions.relapses), ("north", "west", 1));
    assert!(regions.last_drill.is_some());
    assert_eq!((regions.workers.len(), regions.unresponsive.len()), (1, 1));
}

#[test]
fn commands_of_format_9_are_refused_in_an_earlier_format() {
    for (name, command) in changes().into_iter().filter(|(_, command)| command.features() == 9) {
        let early = pb::Command { format: 8, ..command_to_proto(&command) };
        assert_eq!(command_from_proto(early).expect_err(name).what, "command.format");
    }
}
