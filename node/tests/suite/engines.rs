//! Several engines of one peer, each a process of its own.

use crate::support::{
    Cluster, PATIENCE, Setup, denoising, ends, picture, risen, slow, today, until,
};
use atelier_client::{Client, FindingLevel, JobRequest, Phase};
use rustix::process::Signal;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::{Duration, Instant};

const PROMPT: &str = "a cat on a blue background";

/// Waits until the cluster counts so many slots of its only peer.
async fn slots(client: &Client, wanted: u32) {
    let begun = Instant::now();
    loop {
        let told = client.members().await.unwrap()[0].slots;
        if told == wanted {
            return;
        }
        assert!(begun.elapsed() < PATIENCE, "{told} slots, not {wanted}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_peer_draws_two_jobs_at_a_time_and_goes_on_with_one_engine() {
    let engines = "devices = \"cpu,cpu\"";
    let cluster = Cluster::start(Setup { peers: 1, engines, ..Setup::default() });
    let client = cluster.client();
    slots(&client, 2).await;
    assert_eq!(cluster.engines(1).len(), 2);

    let wanted = [7, 8].map(|seed| slow(picture(PROMPT, seed, 0)));
    for wanted in &wanted {
        client.submit_request(wanted).await.unwrap();
    }
    let [first, second] = wanted.map(|wanted| wanted.get_job_id());
    let seen = tokio::join!(
        until(&client, first, |event| denoising(event, 2)),
        until(&client, second, |event| denoising(event, 2)),
    );
    // Neither waited for the other's end.
    let phases =
        [client.job_info(first).await.unwrap().phase, client.job_info(second).await.unwrap().phase];
    assert_eq!(phases, [Phase::Leased, Phase::Leased], "{seen:?}");

    cluster.signal_engine(1, Signal::KILL);
    slots(&client, 1).await;
    let jobs = ends(&client, &[first, second]).await;
    assert_eq!(jobs.iter().map(|job| job.leases).sum::<u32>(), 3, "one of two is disturbed");
    slots(&client, 2).await;
}

/// Nobody is sent to a peer that cannot draw, though no job has found that out yet.
#[tokio::test(flavor = "multi_thread")]
async fn a_peer_whose_idle_engine_dies_or_hangs_is_not_ready_until_it_has_another_one() {
    let cluster = Cluster::start(Setup { peers: 1, ..Setup::default() });
    for blow in [Signal::KILL, Signal::STOP] {
        cluster.ready(1).await;
        let lost = cluster.signal_engine(1, blow);
        // That it hangs is known after a question of five seconds' pause and twenty of silence.
        cluster.unready(1, "the engine is ").await;
        cluster.ready(1).await;
        let engines = cluster.engines(1);
        assert!(engines.len() == 1 && !engines.contains(&lost), "{lost} is replaced: {engines:?}");
    }
    cluster.client().run(&picture(PROMPT, 7, 2), |_, _| ()).await.expect("it draws");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_that_draws_otherwise_than_before_is_not_drawn_on() {
    let engines = "start_retries = 1";
    let mut cluster = Cluster::start(Setup { peers: 1, engines, ..Setup::default() });
    cluster.ready(1).await;
    cluster.terminate(1);
    let records = fs::read_dir(cluster.data_of(1).join("self-test")).unwrap();
    let [record] = &records.map(|entry| entry.unwrap().path()).collect::<Vec<_>>()[..] else {
        panic!("one model and one class have one record");
    };
    // What it would say if the machine had drawn another picture then.
    let text = fs::read_to_string(record).unwrap();
    fs::write(record, text.replace(&text[..64], &"0".repeat(64))).unwrap();
    cluster.start_one(1);
    cluster.unready(1, "this machine's output has changed").await;
    let findings = cluster.client_of(1).examine().await.unwrap().findings;
    let engine = findings.into_iter().find(|finding| finding.check == "engine").unwrap();
    assert!(engine.level == FindingLevel::Fail && engine.found.contains("self-test"), "{engine:?}");
    let (_, metrics) = cluster.get(1, "/metrics").await;
    assert!(metrics.contains("atelier_engine_state{state=\"unfit\"} 1"), "{metrics}");

    fs::remove_file(record).unwrap();
    cluster.ready(1).await;
    cluster.client().run(&picture(PROMPT, 7, 2), |_, _| ()).await.expect("it draws again");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_that_restarts_repeats_its_self_test() {
    let cluster = Cluster::start(Setup { peers: 1, ..Setup::default() });
    cluster.ready(1).await;
    let mut records = fs::read_dir(cluster.data_of(1).join("self-test")).unwrap();
    let record = records.next().expect("the first self-test is recorded").unwrap().path();
    fs::remove_file(&record).unwrap();

    cluster.signal_engine(1, Signal::KILL);

    cluster.client().run(&picture(PROMPT, 7, 2), |_, _| ()).await.unwrap();
    assert!(record.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_base_model_gets_default_guidance_also_through_a_node_without_an_engine() {
    let directory = tempfile::tempdir().unwrap();
    let model = directory.path().join("base");
    let copied = Command::new("cp").arg("-r").arg(Setup::default().model).arg(&model).status();
    assert!(copied.unwrap().success());
    let scheduler = model.join("scheduler/scheduler_config.json");
    let base = fs::read_to_string(&scheduler).unwrap().replace("3.0", "6.0");
    fs::write(scheduler, base).unwrap();
    let mut cluster = Cluster::start(Setup { model, ..Setup::default() });
    cluster.kill(2);
    cluster.configure(2, "", "enabled = false");
    cluster.start_all();
    let client = cluster.client_of(2);
    risen(&client, 4).await;
    slots(&client, 1).await;
    let generate = async |scale: Option<f32>| {
        let wanted = scale.into_iter().fold(picture(PROMPT, 7, 2), JobRequest::guidance);
        let (job, mut images) = client.run(&wanted, |_, _| ()).await.unwrap();
        (job.into_summary().parameters.unwrap().guidance, images.remove(0).bytes)
    };
    let (default, none) = (generate(None).await, generate(Some(0.0)).await);
    assert!(default == generate(Some(5.0)).await, "got {:?}", default.0);
    assert!(none.0.is_none() && none.1 != default.1, "got {:?}", none.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_that_restarts_uses_the_replaced_program() {
    let folder = tempfile::tempdir().unwrap();
    let [program, new, mark] = ["atelierd", "new", "mark"].map(|name| folder.path().join(name));
    // In another process, since a file that any thread has open for writing cannot be run.
    assert!(Command::new("cp").arg(today()).arg(&program).status().unwrap().success());
    let cluster = Cluster::start(Setup { peers: 1, program: program.clone(), ..Setup::default() });

    fs::write(&new, format!("#!/bin/sh\n: > {mark:?}\nexec {:?} \"$@\"\n", today())).unwrap();
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755)).unwrap();
    fs::rename(&new, &program).unwrap();
    cluster.signal_engine(1, Signal::KILL);

    cluster.client().run(&picture(PROMPT, 7, 2), |_, _| ()).await.unwrap();
    assert!(mark.exists());
}
