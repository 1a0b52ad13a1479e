//! The state of feature level 26: golden bytes and round trips.

use super::level::{check_format, state_after};
use super::*;
use atelier_state::RaiseFeatures;
use atelier_state::blame::Cause;
use atelier_state::cluster::ClusterChange;
use atelier_state::pools::{PoolChange, Protocol};
use atelier_state::space::Space;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry26.txt");
const GOLDEN_DIGEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry26-digest.txt");

fn worker(number: u64, queue: Option<&str>) -> RegisterNode {
    RegisterNode {
        node: NodeId(number),
        address: format!("http://a:{number}"),
        incarnation: 1,
        slots: 1,
        class: "cpu".to_owned(),
        model: "toy".to_owned(),
        witness: false,
        serves: queue.map(Into::into),
    }
}

/// In the image queue and in a named one, a job overtakes another of priority 0.
fn commands() -> Vec<(&'static str, Command)> {
    let mut commands = vec![("raise to 26", Command::RaiseFeatures(RaiseFeatures { level: 26 }))];
    for (number, queue) in [(1, None), (3, Some("chat"))] {
        let node = NodeId(number);
        let register = worker(number, queue);
        let queued = |job, priority| {
            let queue = queue.map(Into::into);
            Command::Submit(Submit { priority, queue, idempotency_key: None, ..submit(job) })
        };

        let job = JobId(number.into());
        commands.extend([
            ("register", Command::RegisterNode(register)),
            ("submit low", queued(job.0 + 1, 0)),
            ("submit urgent", queued(job.0, 9)),
            ("assign", Command::Assign(Assign { job, node, incarnation: 1 })),
        ]);
    }
    commands.extend(faults());
    commands.extend(erasures());
    commands
}

/// Job 1 is deferred, a disk is nearly full, and a pool waits for one of its two workers.
fn faults() -> Vec<(&'static str, Command)> {
    let (token, error) = (FencingToken(5), "no space".to_owned());
    let fail = Fail { job: JobId(1), token, error, permanent: false, finished_ms: 9 };
    let space = ClusterChange::ReportSpace(NodeId(1), Space::new(Some(0), Some(7)));
    let join = |node| PoolChange::Register(worker(node, Some("studio")), Protocol::ComfyUi);
    let contents = |node: u8| PoolChange::ReportContents(NodeId(node.into()), Digest([node; 32]));
    let remove = RemoveNode { node: NodeId(6), author: Author::default() };
    let mut name = atelier_state::file_names::NameFile::new(
        "shop".into(),
        "input/a.png".into(),
        "new".into(),
        3,
    );
    (name.replaces, name.tenant_bytes_max) = ("old".into(), 9);
    vec![
        ("defer", Command::Defer(fail, Cause::Storage)),
        ("report space", Command::ChangeCluster(space)),
        ("restore", Command::ChangeCluster(ClusterChange::Restore(8))),
        ("join", Command::pools(join(5))),
        ("report contents", Command::pools(contents(5))),
        ("join", Command::pools(join(6))),
        ("report contents", Command::pools(contents(6))),
        ("leave", Command::RemoveNode(remove)),
        ("stop awaiting", Command::pools(PoolChange::StopAwaiting(NodeId(7)))),
        ("name a file", Command::pools(PoolChange::NameFile(name))),
        (
            "add a pool",
            Command::pools(PoolChange::Add("second".into(), Protocol::ComfyUi, Author::default())),
        ),
    ]
}

/// The erasure of one job, which stays in progress.
fn erasures() -> [(&'static str, Command); 4] {
    use atelier_state::erasure::{ErasureStep, Scope};

    let step = |step| Command::erase(&Scope::new("gone", Some(JobId(99))), step);
    [
        ("begin an erasure", step(ErasureStep::Begin(2, Author::default()))),
        ("add erased files", step(ErasureStep::AddFiles(vec![Digest([3; 32])]))),
        ("clear an erasure", step(ErasureStep::Cleared(NodeId(1), atelier_state::LogIndex(4)))),
        ("finish an erasure", step(ErasureStep::Finish(atelier_state::LogIndex(4)))),
    ]
}

#[test]
fn bytes_of_format_26_are_those_of_the_golden_file() {
    let state = check_format(GOLDEN, &[], &commands());
    let ages = [1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    assert_eq!(state.to_snapshot().ages, [(None, ages), (Some("chat".into()), ages)].into());

    assert_eq!(state.setbacks(JobId(1)).map(|it| it.deferrals), Some(1));
    assert_eq!((state.space_of(NodeId(1)).free_bytes, state.cluster().restored_ms), (Some(0), 8));
    assert!(state.pool("studio").is_some_and(|it| it.awaited.contains_key(&NodeId(6))));
}

#[test]
fn the_digest_of_level_26_is_that_of_the_golden_file() {
    check_golden(GOLDEN_DIGEST, &format!("digest: {}\n", state_after(&commands()).1.digest()));
}
