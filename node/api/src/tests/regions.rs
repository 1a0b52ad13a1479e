//! The primary and the active region, and the record of drills.

use super::models::{context, refusal};
use super::*;
use atelier_metrics::metrics::Observed;
use atelier_state::regions::{RegionsChange, WorkerHealth};
use atelier_state::{Author, RegisterNode, SetNode, features};

/// The commands that put a worker into a region.
fn worker(node: u64, region: &str, slots: u32, model: &str) -> [Command; 2] {
    let register = RegisterNode {
        node: NodeId(node),
        address: format!("http://127.0.0.1:{node}"),
        incarnation: 1,
        slots,
        class: "flex".to_owned(),
        model: model.to_owned(),
        witness: false,
        serves: None,
    };
    let label = SetNode {
        node: NodeId(node),
        draining: None,
        labels_set: [("region".to_owned(), region.to_owned())].into(),
        labels_removed: Vec::new(),
        author: Author::default(),
    };
    [Command::RegisterNode(register), Command::SetNode(label)]
}

fn raise() -> Command {
    Command::RaiseFeatures(RaiseFeatures { level: features::REGIONS })
}

/// Node 1 in `north` is alive. Node 2 in `south` is not, and has another model.
fn two_regions() -> World {
    let world = world();
    world.log.apply(&[raise()]);
    world.log.apply(&worker(1, "north", 4, "toy@a"));
    world.log.apply(&worker(2, "south", 1, "toy@b"));
    world
}

/// Makes node 1's region the primary, so that every metric of the regions has a sample.
pub(crate) fn make_primary(state: &mut atelier_state::State) {
    let [_, label] = worker(1, "north", 1, "");
    let primary = Command::regions(RegionsChange::SetPrimary("north".to_owned()), 0);
    for command in [raise(), label, primary] {
        assert!(!matches!(state.apply(LogIndex(1), &command), Reply::Refused(_)));
    }
}

impl World {
    async fn set_primary(&self, region: &str) -> Result<wire::RegionsReply, Status> {
        let request = wire::SetPrimaryRegionRequest { region: region.to_owned(), author: None };
        self.gateway.regions.set_primary(&context(), request).await
    }

    async fn switch_to(&self, region: &str, force: bool) -> Result<wire::RegionsReply, Status> {
        let request = wire::SwitchRegionRequest { region: region.to_owned(), force, author: None };
        self.gateway.regions.switch_active_region(&context(), request).await
    }
}

#[tokio::test]
async fn unknown_and_unhealthy_regions_are_refused() {
    let world = two_regions();
    let conflict = |code: &str| (Code::FailedPrecondition, code.to_owned());
    let unknown = (Code::NotFound, "region_unknown".to_owned());
    assert_eq!(refusal(world.switch_to("north", false).await), conflict("region_no_primary"));
    assert_eq!(refusal(world.set_primary("east").await), unknown);
    assert_eq!(refusal(world.set_primary("south").await), conflict("region_unhealthy"));
    world.set_primary("north").await.expect("accepted");
    assert_eq!(refusal(world.switch_to("south", false).await), conflict("region_unhealthy"));
    assert_eq!(refusal(world.switch_to("east", true).await), unknown);
}

#[tokio::test]
async fn a_switch_holds_until_the_failback() {
    let world = two_regions();
    world.set_primary("north").await.expect("accepted");
    let away = world.switch_to("south", true).await.expect("accepted");
    assert_eq!((&*away.primary, &*away.active, away.held), ("north", "south", true));
    let back = world.switch_to("", false).await.expect("accepted");
    assert_eq!((&*back.active, back.held), ("north", false));
    assert_eq!((back.regions[0].ready_slots, back.regions[0].healthy), (4, true));
    assert_eq!(back.standby_capacity_percent, Some(0));
    assert_eq!(world.set_primary("").await.expect("accepted").active, "");
}

#[tokio::test]
async fn a_drill_is_recorded_at_the_time_of_the_node() {
    let world = two_regions();
    let record = async |target: &str| {
        let drill =
            wire::Drill { target: target.to_owned(), passed: true, rto_ms: 9, at_ms: u64::MAX };
        let request = wire::RecordDrillRequest { drill: Some(drill), author: None };
        world.gateway.regions.record_drill_result(&context(), request).await
    };
    assert_eq!(refusal(record("").await).0, Code::InvalidArgument);
    let drill = record("leader").await.expect("accepted").last_drill.expect("recorded");
    assert_eq!((&*drill.target, drill.rto_ms), ("leader", 9));
    assert!(drill.at_ms < u64::MAX);
}

#[tokio::test]
async fn metrics_compare_the_standby_with_the_primary() {
    let world = two_regions();
    world.set_primary("north").await.expect("accepted");
    let check = |samples: &[&str]| {
        let (state, raft) =
            (&world.gateway.replica.view().state, &world.gateway.replica.raft_status());
        let text =
            world.gateway.metrics().render(&Observed { state, raft, ready: true, now_ms: 0 });
        for sample in samples {
            assert!(text.lines().any(|line| line == *sample), "{sample} in\n{text}");
        }
    };
    check(&[
        "atelier_region_active{region=\"north\",role=\"primary\"} 1",
        "atelier_standby_capacity_ratio{primary=\"north\"} 0.25",
        "atelier_standby_model_mismatch 1",
        "atelier_worker_in_rotation 1",
    ]);
    let open = WorkerHealth { breaker_open: true, ..WorkerHealth::default() };
    world.log.apply(&[Command::regions(RegionsChange::Report(NodeId(1), open), 0)]);
    check(&["atelier_worker_in_rotation 0", "atelier_worker_breaker_open 1"]);
}
