//! The reaper and the jobs of a pool.

use super::*;
use atelier_state::command::{Fail, RaiseFeatures, RemoveNode};
use atelier_state::pools::{PoolChange, Protocol};

fn join(node: u64) -> Command {
    let mut record = register(node, 1, 1).registration().expect("it registers").clone();
    record.serves = Some("studio".into());
    Command::pools(PoolChange::Register(record, Protocol::ComfyUi))
}

#[test]
fn declines_do_not_count_as_leases_that_took_a_worker_down() {
    let (mut world, job) = (World::new(), JobId(1));
    let (kind, queue) = (Protocol::ComfyUi.kind().into(), Some("studio".into()));
    let raise = Command::RaiseFeatures(RaiseFeatures { level: 21 });
    world.apply(&[
        raise,
        join(1),
        Command::Submit(Submit { kind, queue, tenant: "default".into(), ..submit(job.0) }),
    ]);
    let assign = |node| Command::Assign(Assign { job, node: NodeId(node), incarnation: 1 });
    // Half of the workers that lack the model leave again.
    for node in 2..=81 {
        let token = FencingToken(world.state.applied().0 + 1);
        let fail = Fail { job, token, error: "no model".into(), permanent: false, finished_ms: 1 };
        let remove = RemoveNode { node: NodeId(node), author: Default::default() };
        world.apply(&[join(node), assign(node), Command::TooLarge(fail, 0)]);
        world.apply(&Vec::from_iter((node % 2 == 0).then_some(Command::RemoveNode(remove))));
    }
    world.apply(&[assign(1)]);
    for pause in [Duration::ZERO, 2 * LEASE] {
        world.now += pause;
        let view = View { state: world.state.clone(), applied: world.state.applied() };
        let commands = world.deciders.decide(world.at(), &view, &world.liveness, &BTreeSet::new());
        world.apply(&commands);
    }
    let job = world.state.job(job).expect("it was accepted");
    assert_eq!((&job.phase, job.leases), (&Phase::Queued, 81));
}

#[test]
fn the_wait_for_a_worker_that_has_left_ends_after_an_hour() {
    let mut world = World::new();
    let contents = PoolChange::ReportContents(NodeId(2), Digest([1; 32]));
    world.apply(&[
        Command::RaiseFeatures(RaiseFeatures { level: 26 }),
        join(2),
        Command::pools(contents),
        Command::RemoveNode(RemoveNode { node: NodeId(2), author: Default::default() }),
    ]);

    for (minutes, awaited) in [(0, 1), (59, 1), (2, 0)] {
        world.now += Duration::from_secs(60 * minutes);
        let view = View { state: world.state.clone(), applied: world.state.applied() };
        let commands = world.deciders.decide(world.at(), &view, &world.liveness, &BTreeSet::new());
        world.apply(&commands);
        assert_eq!(world.state.pool("studio").expect("it stays").awaited.len(), awaited);
    }
}
