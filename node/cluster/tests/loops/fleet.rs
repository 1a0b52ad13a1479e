//! Several engines of one peer: what draws side by side, and what goes on when one is lost. Time is paused.

use crate::support::*;
use atelier_engine::port::{
    Engine, EngineError, EngineInfo, EngineState, Inputs, Output, Point, Resume, Work,
};
use atelier_engine::process::Fleet;
use atelier_engine::text_to_image::TEXT_TO_IMAGE_KIND;
use atelier_state::{Command, JobId, NodeId};
use futures_util::future::join_all;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const LOADING: EngineState = EngineState::Loading { bytes: 0, total: 0 };
const STEPS: u32 = 10;

/// Engines that draw a picture in a second, and what a peer sees of them.
fn fleet<const N: usize>() -> ([Arc<FakeEngine>; N], Arc<Fleet>) {
    let engines = std::array::from_fn(|_| FakeEngine::new(STEPS, ms(100)));
    let drawing = engines.iter().map(|engine| engine.clone() as Arc<dyn Engine>).collect();
    let (fleet, _task) = Fleet::spawn(drawing, None);
    (engines, fleet)
}

fn request(work: u64) -> Work {
    Work {
        work,
        token: None,
        kind: TEXT_TO_IMAGE_KIND.to_owned(),
        parameters: submit(u128::from(work)).parameters,
        inputs: Inputs::default(),
        lora_paths: Default::default(),
        checkpoint_steps: 0,
        resume: None,
    }
}

async fn draw(fleet: &Fleet, request: Work) -> Result<Vec<Output>, EngineError> {
    let (events, _told) = mpsc::channel(64);
    fleet.run(request, events, CancellationToken::new()).await
}

fn begun<const N: usize>(engines: &[Arc<FakeEngine>; N]) -> [usize; N] {
    engines.each_ref().map(|engine| engine.begun())
}

fn unfit() -> EngineState {
    EngineState::Unfit("no memory".to_owned())
}

#[tokio::test(start_paused = true)]
async fn a_job_that_waits_for_an_engine_that_is_started_again_goes_back() {
    let cluster = PerfectCluster::new(Leads::Everyone);
    let peer = TestPeer::new(cluster.log(1));
    peer.lead();
    let engine = FakeEngine::new(100, ms(100));
    let (fleet, _task) = Fleet::spawn(vec![engine.clone()], None);
    let _worker = peer.work_as(Some(fleet), |settings| settings.slots = 2);
    for job in 1..=2 {
        cluster.apply(Command::Submit(submit(job)));
    }
    cluster.phase(JobId(2), "leased").await;
    eventually("the first is begun", || (engine.begun() == 1).then_some(())).await;
    engine.state.send_replace(EngineState::Loading { bytes: 0, total: 0 });
    let back = cluster.phase(JobId(2), "queued").await;
    assert_eq!((back.leases, back.attempts.len()), (1, 0), "that is no failed attempt");
    assert!(is_leased_to(&cluster.job(JobId(1)), 1), "what is begun goes on");
    engine.state.send_replace(EngineState::Ready(info()));
    assert_eq!(cluster.phase(JobId(2), "succeeded").await.leases, 2);
}

#[tokio::test(start_paused = true)]
async fn as_many_jobs_are_drawn_at_a_time_as_there_are_engines() {
    let cluster = PerfectCluster::new(Leads::Everyone);
    let peer = TestPeer::new(cluster.log(1));
    peer.lead();
    let (engines, fleet) = fleet::<2>();
    let _worker = peer.work(Some(fleet));
    let slots = || cluster.state().node(NodeId(1)).map(|node| node.slots);
    eventually("two slots", || (slots() == Some(2)).then_some(())).await;
    for job in 1..=3 {
        cluster.apply(Command::Submit(submit(job)));
    }
    let asked = Instant::now();
    for job in 1..=2 {
        cluster.phase(JobId(job), "succeeded").await;
    }
    assert!(asked.elapsed() < ms(1500), "side by side: {:?}", asked.elapsed());
    cluster.phase(JobId(3), "succeeded").await;
    assert_eq!(begun(&engines).iter().sum::<usize>(), 3);
    assert!(begun(&engines).iter().all(|begun| *begun > 0), "{:?}", begun(&engines));
}

#[tokio::test(start_paused = true)]
async fn an_engine_that_crashes_takes_its_own_job_and_its_own_slot_alone() {
    let cluster = PerfectCluster::new(Leads::Everyone);
    let peer = TestPeer::new(cluster.log(1));
    peer.lead();
    let (engines, fleet) = fleet::<2>();
    let _worker = peer.work(Some(fleet));
    let slots = async |wanted: u32| {
        let slots = || cluster.state().node(NodeId(1)).map(|node| node.slots);
        eventually("the slots", || (slots() == Some(wanted)).then_some(())).await;
    };
    slots(2).await;
    for job in 1..=2 {
        cluster.apply(Command::Submit(submit(job)));
    }
    eventually("both draw", || (begun(&engines) == [1, 1]).then_some(())).await;

    let info = engines[1].state.send_replace(LOADING);
    engines[1].failures.lock().unwrap().push(EngineError::Crashed("SIGKILL".to_owned()));
    slots(1).await;
    let jobs = [1, 2].map(|job| cluster.phase(JobId(job), "succeeded"));
    let jobs = join_all(jobs).await;
    let attempts: Vec<_> = jobs.iter().flat_map(|job| &job.attempts).collect();
    let [attempt] = &attempts[..] else { panic!("one of two is disturbed: {attempts:?}") };
    assert!(attempt.error.contains("SIGKILL"), "{attempt:?}");
    assert_eq!(begun(&engines), [2, 1], "the other engine drew it again");

    engines[1].state.send_replace(info);
    slots(2).await;
    engines.iter().for_each(|engine| drop(engine.state.send_replace(unfit())));
    slots(0).await;
}

#[tokio::test(start_paused = true)]
async fn a_fleet_is_ready_with_one_engine_and_unfit_without_any() {
    let (engines, fleet) = fleet::<2>();
    let mut state = fleet.ready();
    let mut becomes = async |first: EngineState, second: EngineState, all: EngineState| {
        engines[0].state.send_replace(first.clone());
        engines[1].state.send_replace(second.clone());
        let seen = tokio::time::timeout(ms(1000), state.wait_for(|state| *state == all)).await;
        assert!(seen.is_ok(), "{first:?} and {second:?} are not {all:?}");
        assert_eq!(fleet.engines(), [first, second]);
    };
    let ready = EngineState::Ready(info());
    let half = EngineState::Loading { bytes: 5, total: 10 };
    becomes(LOADING, half.clone(), half.clone()).await;
    becomes(half.clone(), ready.clone(), ready.clone()).await;
    becomes(unfit(), half.clone(), half).await;
    becomes(unfit(), ready.clone(), ready).await;
    becomes(unfit(), unfit(), unfit()).await;
    assert_eq!(draw(&fleet, request(1)).await, Err(EngineError::Unfit("no memory".to_owned())));
}

#[tokio::test(start_paused = true)]
async fn work_waits_in_order_for_whichever_engine_is_free_first() {
    let (engines, fleet) = fleet::<2>();
    engines[1].state.send_replace(LOADING);
    let begun_at = Instant::now();
    let drawn = async |work: u64| {
        sleep(ms(work)).await;
        draw(&fleet, request(work)).await.expect("a picture");
        begun_at.elapsed().as_secs()
    };
    let comes_back = async {
        sleep(ms(1500)).await;
        engines[1].state.send_replace(EngineState::Ready(info()));
    };
    // One waits and changes its mind.
    let stop = CancellationToken::new();
    let stopped = async {
        sleep(ms(2)).await;
        let (events, _told) = mpsc::channel(64);
        let (result, ()) = tokio::join!(fleet.run(request(9), events, stop.clone()), async {
            sleep(ms(100)).await;
            stop.cancel();
        });
        assert_eq!(result, Err(EngineError::Stopped));
        assert!(begun_at.elapsed() < ms(200), "{:?}", begun_at.elapsed());
    };
    let works = join_all((1..=4).map(&drawn));
    let (seconds, (), ()) = tokio::join!(works, comes_back, stopped);
    assert_eq!(seconds, [1, 2, 2, 3]);
    assert_eq!(begun(&engines), [3, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_goes_to_an_engine_of_its_own_class() {
    let (engines, fleet) = fleet::<2>();
    let other = EngineInfo { class: "another card".to_owned(), ..info() };
    engines[1].state.send_replace(EngineState::Ready(other));
    let check = async |class: &str, expected: [usize; 2]| {
        let latents = latents_of(&request(1).parameters, 0, 1);
        let point = Point { image: 0, step: 1, latents };
        let resume = Resume { class: class.to_owned(), model: "none".to_owned(), point };
        let resume = (!class.is_empty()).then_some(resume);
        draw(&fleet, Work { resume, ..request(1) }).await.expect("a picture");
        assert_eq!(begun(&engines), expected, "{class}");
    };
    check("", [1, 0]).await;
    check("fake", [2, 0]).await;
    check("another card", [2, 1]).await;
    check("a card that is gone", [3, 1]).await;
}
