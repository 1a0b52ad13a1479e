//! The markers of storages, from feature level 27 on.

use crate::registry::rig::Rig;
use atelier_state::cluster::{ClusterChange, Marker, StorageReport};
use atelier_state::{Command, NodeId, State};

const OLD: &str = "file:///old";
const NEW: &str = "file:///new";

fn report(rig: &mut Rig, node: u64, location: &str) {
    let report = Some(StorageReport::new(location.to_owned(), None));
    rig.apply(&Command::ChangeCluster(ClusterChange::ReportStorage(NodeId(node), report)));
}

#[test]
fn only_a_storage_from_before_the_upgrade_awaits_its_marker() {
    let mut rig = Rig::at_level(26);
    report(&mut rig, 1, OLD);
    rig.run("raise 27");
    report(&mut rig, 1, NEW);

    assert_eq!([OLD, NEW].map(|it| rig.state.marker_of(it)), [Some(Marker::Awaited), None]);
    assert_eq!(State::from_snapshot(rig.state.to_snapshot()).as_ref(), Ok(&rig.state));
}

#[test]
fn the_first_marker_stays_also_while_no_node_uses_its_storage() {
    let mut rig = Rig::at_level(27);
    for (node, location) in [(2, OLD), (1, OLD), (1, NEW)] {
        report(&mut rig, 1, location);
        let mark = ClusterChange::MarkStorage(NodeId(node), location.to_owned());
        rig.apply(&Command::ChangeCluster(mark));
    }

    assert_eq!(rig.state.marker_of(OLD), Some(Marker::WrittenBy(NodeId(2))));
}
