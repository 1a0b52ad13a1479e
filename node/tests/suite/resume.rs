//! Workers that are killed at random steps: the picture is the same to the byte, and little is drawn
//! twice. `make resume KILLS=50` runs many rounds.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::support::{Cluster, Dice, Setup, denoising, number, risen, until};
use atelier_client::{Client, JOB_OPTIONS_LEVEL, JobId, JobRequest, Phase};
use rustix::process::Signal;

const STEPS: u32 = 30;
/// Larger than the model's own, so that a step takes long enough to be met in the middle.
const SIDE: u32 = 384;
const CHECKPOINT_STEPS: u32 = 1;
/// The steps of an upscale's first pass, at half the size. The second has the rest of `STEPS`.
const FIRST_PASS_STEPS: u32 = 10;
/// The supervisor's trace tells every step that came from an engine.
const LOG: &str = "info,atelier_cluster::worker=trace";

/// What a round does to the worker of a running job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Blow {
    /// kill -9 of the peer; its engine ends with it.
    Peer,
    /// kill -9 of the engine alone.
    Engine,
    /// SIGSTOP of both, for longer than the lease.
    Freeze,
}

const BLOWS: [Blow; 4] = [Blow::Peer, Blow::Engine, Blow::Freeze, Blow::Peer];

fn wanted(seed: u64) -> JobRequest {
    JobRequest::new("a cat on a blue background").seed(seed).steps(STEPS).width(SIDE).height(SIDE)
}

/// Returns a job of each kind of state that a checkpoint holds. Each has `STEPS` steps in all.
async fn kinds(cluster: &Cluster, client: &Client) -> [(&'static str, JobRequest); 5] {
    cluster.await_registry().await;
    risen(client, JOB_OPTIONS_LEVEL).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("union.safetensors");
    atelier_testing::write_controlnet("lite", &file);
    cluster.cli(&["controlnet", "add", "union", file.to_str().unwrap()]);
    let (_, mut images) = client.run(&wanted(9).steps(2), |_, _| ()).await.unwrap();
    let image = client.put_artifact(images.remove(0).bytes).await.unwrap();
    let controlled = wanted(2).control("union", 0.8).control_image(&image).sampler("dpmpp_2m");
    let upscaled = wanted(3).width(SIDE / 2).height(SIDE / 2).steps(FIRST_PASS_STEPS).upscale(2.0);
    let upscaled = upscaled.option("upscale_steps", STEPS - FIRST_PASS_STEPS).unwrap();
    [
        ("multistep", wanted(1).sampler("res_multistep").scheduler("simple").noise("torch")),
        ("controlled", controlled.option("control_preprocess", "canny").unwrap()),
        ("upscaled", upscaled.option("upscale_control", "union:0.5").unwrap()),
        ("plain", wanted(0)),
        ("stochastic", wanted(4).sampler("euler_ancestral")),
    ]
}

/// What the logs tell of one lease.
#[derive(Clone, Copy, Debug, Default)]
struct Attempt {
    /// The last denoise step that its engine told.
    reached: u32,
    /// The step of the checkpoint from which it went on; 0 for none.
    resumed: u32,
}

#[tokio::test(flavor = "multi_thread")]
async fn pictures_survive_kills_at_random_steps() {
    let kills = number("KILLS", 5);
    let mut dice = Dice::seeded();
    let setup = Setup { log: LOG, jobs: "checkpoint_steps = 1", ..Setup::default() };
    let mut cluster = Cluster::start(setup);
    let client = cluster.client();
    let (kinds, mut undisturbed) = (kinds(&cluster, &client).await, Vec::new());
    for (_, job) in &kinds {
        let (_, mut images) = client.run(job, |_, _| ()).await.expect("nobody disturbs it");
        undisturbed.push(images.remove(0).bytes);
    }
    let (mut redone, mut without) = (Vec::new(), 0);
    let begun = Instant::now();
    for round in 0..kills {
        let (kind, blow) = (round as usize % kinds.len(), BLOWS[round as usize % BLOWS.len()]);
        let at = 2 + dice.below(u64::from(STEPS) - 6) as u32;
        let (name, request) = &kinds[kind];
        let request = request.clone().job_id(JobId::generate());
        let job = client.submit_request(&request).await.unwrap();
        let seen = until(&client, job.job, |event| denoising(event, at)).await;
        let worker = seen.job.node.expect("somebody draws it");
        match blow {
            Blow::Peer => cluster.kill(worker),
            Blow::Engine => drop(cluster.signal_engine(worker, Signal::KILL)),
            Blow::Freeze => cluster.freeze(worker),
        }
        let struck = Instant::now();
        let (_, images) = client.run(&request, |_, _| ()).await.expect("the job goes on");
        let same = images[0].bytes == undisturbed[kind];
        assert!(
            same,
            "round {round} ({name}, {blow:?} at step {at}): other bytes than undisturbed"
        );
        let attempts = attempts(&cluster, job.job);
        let (lost, again) = last_two(&attempts);
        println!(
            "round {round}: {name}, {blow:?} at step {}, went on from {}, done {:.1} s later",
            lost.reached,
            again.resumed,
            struck.elapsed().as_secs_f64()
        );
        match again.resumed {
            0 => without += 1,
            resumed => redone.push(lost.reached.saturating_sub(resumed)),
        }
        check_history(&client, job.job, (worker, blow), again.resumed).await;
        if blow == Blow::Freeze {
            cluster.thaw(worker);
        }
        cluster.start_all();
    }
    judge(&mut redone, without, kills, begun.elapsed());

    let events = client.cluster_events().await.unwrap();
    let has = |kinds: &[&str]| events.iter().any(|event| kinds.contains(&&*event.kind));
    assert!(has(&["leader_elected"]) && has(&["node_down", "node_restarted"]), "{events:?}");
}

/// Checks that the job's leases show what has happened to it.
async fn check_history(client: &Client, job: JobId, (worker, blow): (u64, Blow), resumed: u32) {
    let info = client.job_info(job).await.unwrap();
    let leases = info.lease_history();
    let cause = if blow == Blow::Engine { "engine_lost" } else { "worker_silent" };
    let lost = leases.iter().find(|it| it.node == worker && it.cause.as_deref() == Some(cause));
    let (lost, last) = (lost.unwrap_or_else(|| panic!("{leases:?}")), leases.last().unwrap());

    assert_eq!((last.cause.as_deref(), last.resumed_step), (Some("succeeded"), resumed));
    let times = [lost.started_ms, lost.ended_ms, last.ended_ms].map(Option::unwrap);
    assert!(times.is_sorted(), "{leases:?}");
    assert_eq!(info.attempts, 0, "it has lost no attempt");
}

fn judge(redone: &mut [u32], without: usize, kills: u64, took: Duration) {
    redone.sort_unstable();
    let (sum, most) = (redone.iter().sum::<u32>(), redone.last().copied().unwrap_or(0));
    println!(
        "{kills} kills in {:.0} s: all pictures the same; {} went on from a checkpoint and drew {sum} \
         steps again, at most {most} each; {without} had none",
        took.as_secs_f64(),
        redone.len(),
    );
    assert!(most <= CHECKPOINT_STEPS + 1, "steps drawn again: {redone:?}");
    assert!(without * 10 <= redone.len(), "{without} of {kills} found no checkpoint");
}

/// The attempts at a job by their token, as all peers' logs tell.
fn attempts(cluster: &Cluster, job: JobId) -> BTreeMap<u64, Attempt> {
    let mut attempts: BTreeMap<u64, Attempt> = BTreeMap::new();
    let name = format!("job={job} ");
    for log in cluster.ids().into_iter().map(|id| cluster.log_of(id)) {
        for line in log.lines().filter(|line| line.contains(&name)) {
            let Some(token) = value(line, " token=") else { continue };
            let attempt = attempts.entry(token.into()).or_default();
            if line.contains("stage=\"denoise\"") {
                attempt.reached = attempt.reached.max(value(line, " step=").expect("a step"));
            } else if line.contains("resuming from a checkpoint") {
                attempt.resumed = value(line, " step=").expect("a step");
            }
        }
    }
    attempts
}

fn last_two(attempts: &BTreeMap<u64, Attempt>) -> (Attempt, Attempt) {
    let mut newest = attempts.values().rev().copied();
    let again = newest.next().expect("somebody drew it");
    let lost = newest.find(|attempt| attempt.reached > 0).expect("somebody had begun it");
    (lost, again)
}

fn value(line: &str, key: &str) -> Option<u32> {
    let rest = &line[line.find(key)? + key.len()..];
    let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    rest[..digits].parse().ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_that_hangs_is_killed_and_its_job_goes_on() {
    let (jobs, engines) = ("checkpoint_steps = 1", "silence_ms = 3000");
    let cluster = Cluster::start(Setup { peers: 1, log: LOG, jobs, engines, ..Setup::default() });
    let client = cluster.client();
    let (_, undisturbed) = client.run(&wanted(7), |_, _| ()).await.unwrap();
    let job = wanted(7);
    client.submit_request(&job).await.unwrap();
    until(&client, job.get_job_id(), |event| denoising(event, 5)).await;
    let hung = cluster.signal_engine(1, Signal::STOP);
    let begun = Instant::now();
    let (drawn, images) = client.run(&job, |_, _| ()).await.expect("another engine goes on");
    assert!(begun.elapsed() > Duration::from_millis(2_900), "{:?}", begun.elapsed());
    assert_eq!((drawn.attempts, drawn.leases), (1, 2), "a hang is a failed attempt");
    assert!(images[0].bytes == undisturbed[0].bytes);
    assert!(!cluster.engines(1).contains(&hung), "its memory is free");
    let (lost, again) = last_two(&attempts(&cluster, job.get_job_id()));
    assert!(again.resumed > 0 && lost.reached <= again.resumed + 1, "{lost:?} {again:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_leaves_hands_its_job_over() {
    // Only leaving makes a checkpoint: none is due before the last step.
    let mut cluster =
        Cluster::start(Setup { log: LOG, jobs: "checkpoint_steps = 100", ..Setup::default() });
    let client = cluster.client();
    let (_, undisturbed) = client.run(&wanted(7), |_, _| ()).await.unwrap();
    let job = wanted(7);
    client.submit_request(&job).await.unwrap();
    let seen = until(&client, job.get_job_id(), |event| denoising(event, 5)).await;
    let leaving = seen.job.node.expect("somebody draws it");
    cluster.terminate(leaving);
    let (drawn, images) = client.run(&job, |_, _| ()).await.expect("another peer goes on");
    assert_eq!((drawn.attempts, drawn.leases), (0, 2), "leaving is no failed attempt");
    assert!(images[0].bytes == undisturbed[0].bytes);
    let (lost, again) = last_two(&attempts(&cluster, job.get_job_id()));
    assert_eq!(again.resumed, lost.reached, "no step is drawn again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_waits_with_its_checkpoint_for_the_only_engine() {
    let setup = Setup { log: LOG, jobs: "checkpoint_steps = 1", ..Setup::default() };
    let mut cluster = Cluster::prepare(setup);
    [2, 3].into_iter().for_each(|id| cluster.configure(id, "", "enabled = false"));
    cluster.start_all();
    let client = cluster.client();
    let (_, undisturbed) = client.run(&wanted(7), |_, _| ()).await.unwrap();
    let job = wanted(7);
    client.submit_request(&job).await.unwrap();
    until(&client, job.get_job_id(), |event| denoising(event, 5)).await;
    cluster.kill(1);
    until(&client, job.get_job_id(), |event| event.job.phase == Phase::Queued).await;
    // Longer than the lease and the collection of checkpoints; OUTAGE_S=180 is a full-size reload.
    tokio::time::sleep(Duration::from_secs(number("OUTAGE_S", 3))).await;
    cluster.start_all();
    let (drawn, images) = client.run(&job, |_, _| ()).await.expect("the restarted node resumes it");
    assert_eq!(drawn.attempts, 0, "waiting is no failed attempt");
    assert!(images[0].bytes == undisturbed[0].bytes);
    let (lost, again) = last_two(&attempts(&cluster, job.get_job_id()));
    assert!(again.resumed > 0 && lost.reached <= again.resumed + 2, "{lost:?} {again:?}");
}
