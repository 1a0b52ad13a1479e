//! The decisions of the client: which node to try, which part to keep, and when to end.

use super::connection::{Connection, Dialer};
use super::engine::{Unfitness, restarts, shortened};
use super::enroll::host_label;
use super::remote::{Remote, merge};
use super::search::{Goal, Search};
use super::session::{Addresses, Window};
use super::{Credential, ModelFiles, WorkerEnd, WorkerOptions, WorkerParts, files};
use atelier_engine::port::{EngineInfo, EngineState};
use atelier_engine::testing::PaperPool;
use atelier_net::system::TonicDial;
use atelier_ports::Clock;
use atelier_ports::testing::{Counting, TokioClock};
use atelier_proto::peer::v1::PermanentNode;
use atelier_state::part::{Outcome, Part};
use atelier_state::pools::Protocol;
use atelier_state::{JobId, LogIndex};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;

const LOADING: EngineState = EngineState::Loading { bytes: 0, total: 0 };

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn unfit() -> EngineState {
    EngineState::Unfit("no CUDA".to_owned())
}

/// Searches nodes that behave as their names say. Returns the result and the seconds it took.
async fn search(goal: Goal, names: &[&str]) -> (Result<String, WorkerEnd>, u64) {
    let clock = Arc::new(TokioClock(tokio::time::Instant::now()));
    let entropy = Arc::new(Counting::default());
    let parts = WorkerParts::new(Arc::new(TonicDial), clock.clone(), entropy.clone(), None);
    let dialer = Dialer::new(&parts, &Credential::Key("key".to_owned())).expect("it is ASCII");
    let (clock, entropy) = (&*clock, &*entropy);
    let respond = |connection: Arc<Connection>| async move {
        match connection.address.as_str() {
            "good" => Ok(connection.address.clone()),
            "electing" if clock.now() >= s(30) => Ok(connection.address.clone()),
            "electing" => Err(Status::unavailable("no leader")),
            "old" => Err(Status::unimplemented("")),
            "stranger" => Err(Status::unauthenticated("unknown key")),
            "removed" => Err(Status::failed_precondition("gone")),
            "tls" => Err(Status::from_error(io::Error::from(io::ErrorKind::InvalidData).into())),
            _ => std::future::pending().await,
        }
    };
    let search = Search { goal, clock, entropy, hedge: s(1), backoff_max: s(1), timeout: s(120) };
    let found = search.run(names.iter().map(|name| dialer.connect(name)).collect(), respond).await;
    (found, clock.now().as_secs())
}

#[tokio::test(start_paused = true)]
async fn a_search_passes_black_holes_and_failures_and_outlasts_an_election() {
    let good = || Ok("good".to_owned());
    assert_eq!(search(Goal::Attach, &["hole 1", "hole 2", "good"]).await, (good(), 2));
    assert_eq!(search(Goal::Enroll, &["old", "tls", "stranger", "good"]).await, (good(), 0));
    let found = search(Goal::Enroll, &["hole", "tls", "electing"]).await;
    assert_eq!(found, (Ok("electing".to_owned()), 30));
}

#[tokio::test(start_paused = true)]
async fn a_search_ends_with_the_cause() {
    use WorkerEnd::{Refused, Removed, Unreachable};
    assert!(matches!(search(Goal::Enroll, &["stranger"]).await, (Err(Refused(_)), 0)));
    assert!(matches!(search(Goal::Enroll, &["stranger", "hole"]).await, (Err(Refused(_)), 4)));
    assert!(matches!(search(Goal::Enroll, &["removed", "good"]).await, (Err(Refused(_)), 0)));
    assert!(matches!(search(Goal::Attach, &["removed", "old"]).await, (Err(Removed(_)), 0)));
    assert!(matches!(search(Goal::Enroll, &["tls"]).await, (Err(Refused(_)), 0)));
    let (Err(Unreachable(text)), 120) = search(Goal::Enroll, &["old", "hole"]).await else {
        panic!("it retries until its time is up");
    };
    assert!(text.contains("upgrade the nodes") && text.contains("hole: no response"), "{text}");
}

#[test]
fn a_worker_prefers_configured_nodes_of_its_region_and_tries_the_one_it_left_last() {
    let node = |(address, region): (&str, &str)| PermanentNode {
        node: 1,
        address: address.to_owned(),
        region: region.to_owned(),
    };
    let nodes = [("far", "us"), ("x", "us"), ("a", "eu"), ("b", "eu"), ("y", "eu")];
    let mut addresses = Addresses {
        configured: ["far", "balancer", "a", "b"].map(str::to_owned).into(),
        enrolled_through: "balancer".to_owned(),
        region: "eu".to_owned(),
        nodes: nodes.map(node).into(),
    };
    assert_eq!(addresses.in_order(None, 0), ["a", "b", "balancer", "far", "y", "x"]);
    assert_eq!(addresses.in_order(None, 1), ["b", "a", "balancer", "far", "y", "x"]);
    assert_eq!(addresses.in_order(Some("a"), 0), ["b", "balancer", "far", "a", "y", "x"]);
    addresses.region = "asia".to_owned();
    assert_eq!(addresses.in_order(None, 7), ["balancer", "far", "a", "b", "x", "y"]);
}

#[test]
fn the_later_part_wins_and_keeps_the_outcomes_that_were_answered() {
    let part = |applied, outcomes: &[(u128, Outcome)]| {
        let mut part = Part::default();
        part.applied = LogIndex(applied);
        part.outcomes = outcomes.iter().map(|(job, outcome)| (JobId(*job), *outcome)).collect();
        part
    };
    let (done, open) = (Outcome::SucceededElsewhere, Outcome::Unfinished);
    let asked = BTreeSet::from([1, 2, 3].map(JobId));
    let earlier = part(10, &[(1, done), (2, open), (3, done), (4, done)]);
    let later = part(12, &[(3, Outcome::Unknown)]);
    let expected = part(12, &[(1, done), (3, Outcome::Unknown)]);
    assert_eq!(merge(&earlier, later.clone(), &asked), expected);
    assert_eq!(merge(&later, earlier, &asked), expected);
}

#[test]
fn previews_wait_for_the_acknowledgement_of_earlier_ones() {
    let mut window = Window::default();
    assert!(!window.add_step(1_000));
    for is_open in [true, false] {
        assert!(window.add_step(60_000), "a heartbeat asks for the acknowledgement");
        window.add_heartbeat();
        assert_eq!(window.is_open(), is_open);
    }
    window.acknowledge();
    assert!(window.is_open());
}

#[test]
fn a_worker_ends_after_twenty_seconds_in_which_every_engine_is_unfit_without_an_excuse() {
    let end_of = |state: &dyn Fn(u64) -> (Vec<EngineState>, bool)| {
        let mut unfitness = Unfitness::default();
        (0..200).find(|second| {
            let (engines, is_excused) = state(*second);
            unfitness.observe(s(*second), &engines, is_excused).is_some()
        })
    };
    assert_eq!(end_of(&|_| (vec![unfit(), unfit()], false)), Some(20));
    assert_eq!(end_of(&|_| (vec![unfit(), LOADING], false)), None);
    assert_eq!(end_of(&|_| (Vec::new(), false)), None);
    assert_eq!(end_of(&|second| (vec![unfit()], (11..100).contains(&second))), Some(110));
    assert_eq!(end_of(&|at| (vec![if at == 15 { LOADING } else { unfit() }], false)), Some(36));
}

#[tokio::test(start_paused = true)]
async fn a_pools_worker_waits_for_its_server_without_a_time_limit() {
    let (engine, key) = (PaperPool::new("studio", Protocol::ComfyUi), Credential::Key("k".into()));
    engine.state.send_replace(unfit());
    let clock = Arc::new(TokioClock(tokio::time::Instant::now()));
    let parts =
        WorkerParts::new(Arc::new(TonicDial), clock, Arc::new(Counting::default()), Some(engine));
    let connection = Dialer::new(&parts, &key).expect("it is ASCII").connect("node");
    let remote = Remote::new(&parts, &WorkerOptions::new(Vec::new(), key), &Default::default());
    remote.attached.send_replace(Some(connection));
    let ended = tokio::time::timeout(s(3_600), super::engine::watch(&remote, || false)).await;
    assert_eq!(ended.ok(), None);
}

#[test]
fn an_engine_that_was_ready_counts_as_restarted() {
    let ready = EngineState::Ready(EngineInfo {
        class: String::new(),
        model: String::new(),
        serves: None,
        images: None,
        files: Arc::default(),
    });
    let before = [ready.clone(), ready.clone(), LOADING];
    assert_eq!(restarts(&before, &[ready, LOADING, unfit()], &Part::default()), 1);
}

#[test]
fn a_long_error_keeps_its_cause_in_a_heartbeat() {
    let text = shortened(&format!("cannot load {}: no CUDA", "猫".repeat(100)));
    assert!(text.len() <= 256 && text.starts_with("cannot load") && text.ends_with(": no CUDA"));
}

#[test]
fn any_host_name_becomes_a_valid_one_and_credentials_are_hidden() {
    assert_eq!([host_label("gpu_1.é"), host_label("")], ["gpu-1.-", "worker"]);
    assert_eq!(host_label(&"a".repeat(100)).len(), 63);
    assert!(!format!("{:?}", Credential::Key("secret".to_owned())).contains("secret"));
}

#[tokio::test]
async fn the_files_of_jobs_are_deleted_and_the_model_cache_stays() {
    let store = tempfile::tempdir().expect("a directory");
    let folders = ["jobs/blobs", "blobs"].map(|folder| store.path().join(folder));
    folders.iter().for_each(|folder| std::fs::create_dir_all(folder).expect("it is created"));
    let files = ModelFiles::Directory { store: store.path().into(), configured: "".into() };
    files::delete_job_files(&files).await;
    assert_eq!(folders.map(|folder| folder.exists()), [false, true]);
}
