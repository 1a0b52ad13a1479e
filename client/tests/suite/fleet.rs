//! Ephemeral workers, scaling, usage and the limits of API keys.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use atelier_client::{Client, Error, OnRepeat, Options};
use atelier_proto::client::v1 as wire;
use atelier_proto::metadata::EPHEMERAL_LABEL;
use serde_json::{Value, json};
use tonic::Code;

use super::auth::{failed, json, run_with, secured, succeeded};
use super::commands::{JOB, code, golden, run, stderr, stdout, submit};
use super::support::fleet::Fleet;
use super::support::{Act, Peer, World, cluster, lock, quick, wanted};

const LIMITED: &str = "the API key has reached its limit";

/// Three voters without engines, and two ephemeral workers, of which node 5 has vanished.
pub(crate) fn fleet() -> (Arc<Mutex<World>>, Vec<Peer>) {
    let (shared, peers) = cluster(5);
    let mut world = lock(&shared);
    world.members[..3].iter_mut().for_each(|voter| voter.slots = 0);
    for worker in &mut world.members[3..] {
        (worker.role, worker.alive) = (wire::MemberRole::Learner.into(), worker.node == 4);
        worker.labels.insert(EPHEMERAL_LABEL.to_owned(), "true".to_owned());
    }
    world.fleet = Some(Fleet::default());
    drop(world);
    (shared, peers)
}

pub(crate) fn change(world: &Mutex<World>, change: impl FnOnce(&mut Fleet)) {
    change(lock(world).fleet.get_or_insert_default());
}

fn key_limit(seconds: u32) -> Act {
    let metadata = vec![("retry-after", seconds.to_string()), ("atelier-bound", "key".to_owned())];
    Act::Refuse(Code::ResourceExhausted, LIMITED, metadata)
}

fn check_of(report: &Value, name: &str) -> Value {
    report["checks"].as_array().unwrap().iter().find(|it| it["check"] == name).unwrap().clone()
}

#[tokio::test]
async fn the_library_neither_learns_nor_surveys_ephemeral_workers() {
    let (_world, peers) = fleet();
    let options = Options { learn_members: true, ..quick() };
    let client = Client::connect([&peers[0].address], options).unwrap();
    client.run(&wanted(), |_, _| ()).await.unwrap();
    let survey = client.survey().await;
    assert_eq!(survey.members.iter().filter(|member| member.is_ephemeral()).count(), 2);
    assert_eq!((survey.answers.len(), client.endpoints().len()), (3, 3));
    let asked = Vec::from_iter(peers.iter().flat_map(|peer| peer.calls("list_members")));
    assert!(!asked.is_empty() && asked.iter().all(|it| it == "permanent"), "{asked:?}");
}

#[test]
fn no_command_contacts_an_ephemeral_worker_or_misses_one() {
    let (_world, peers) = fleet();
    for command in ["status", "top", "member list"] {
        let output = run(&peers[0], &command.split(' ').collect::<Vec<_>>());
        assert!(succeeded(&output).contains("ephemeral"), "{command}");
        assert!(!(stdout(&output) + &stderr(&output)).contains("unreachable"), "{command}");
    }
    let status = json(&run(&peers[0], &["status", "-o", "json"]));
    assert_eq!(status["peers"][4]["ephemeral"], true);
    for command in [["cluster", "verify"], ["cluster", "snapshot"]] {
        succeeded(&run(&peers[0], &command));
    }
    run(&peers[0], &["cluster", "backup"]);
    let haproxy = succeeded(&run(&peers[0], &["deploy", "haproxy"]));
    assert!(haproxy.contains("# node 3") && !haproxy.contains("# node 4"), "{haproxy}");

    let report = json(&run(&peers[0], &["doctor", "-o", "json"]));
    let found = check_of(&report, "fleet")["found"].to_string();
    assert!(found.contains("1 up, 1 leaving or unresponsive"), "{found}");
    // Every mock node warns about its disk.
    let is_false = |it: &&Value| it["level"] != "ok" && it["check"] != "disk";
    let warnings = report["checks"].as_array().unwrap().iter().filter(is_false);
    assert_eq!(warnings.filter(|it| it["check"] != "round trip").count(), 0, "{report:#}");
    for method in ["status", "digest_at", "take_snapshot", "back_up", "examine"] {
        assert!(peers[3..].iter().all(|worker| worker.calls(method).is_empty()), "{method}");
    }
}

#[test]
fn an_ephemeral_worker_is_not_promoted_or_drilled() {
    let (_world, peers) = fleet();
    for command in [
        "member promote 4",
        "member demote 4",
        "member replace 3 --by 4",
        "cluster transfer-leader --to 4",
        "cluster snapshot --node 4",
        "drill node 4",
    ] {
        let words: Vec<_> = command.split(' ').chain(["--dry-run"]).collect();
        failed(&run(&peers[0], &words), 4, "ephemeral worker");
    }
}

#[test]
fn doctor_warns_if_jobs_wait_without_a_worker() {
    let (world, peers) = fleet();
    lock(&world).members.truncate(3);
    let level =
        || check_of(&json(&run(&peers[0], &["doctor", "-o", "json"])), "fleet")["level"].take();
    assert_eq!(level(), "ok");
    change(&world, |fleet| fleet.scaling.jobs_waiting = 2);
    assert_eq!(level(), "warn");
}

#[test]
fn doctor_names_an_unfit_worker_with_its_fault_as_plain_text() {
    let (world, peers) = fleet();
    change(&world, |fleet| fleet.scaling.jobs_waiting = 5);
    let (engine, detail) = ("unfit".to_owned(), "no CUDA\x1b[2J\ndriver".to_owned());
    let report = wire::WorkerReport { engine, detail, attached_to: 1, ..Default::default() };
    lock(&world).members[3].worker = Some(report);
    lock(&world).members[3].address = "worker://gpu-4".to_owned();
    let output = stdout(&run(&peers[0], &["doctor"]));
    let line = "fail\tcluster\tworkers\tworkers with an unfit engine: 1; node 4 (gpu-4): no CUDA [2J driver";
    assert!(output.contains(line), "{output}");
}

#[test]
fn scaling_and_usage_need_a_recent_node() {
    let (world, peers) = cluster(1);
    failed(&run(&peers[0], &["usage"]), 4, "feature level 17");
    failed(&run(&peers[0], &["cluster", "scaling"]), 4, "feature level 17");
    change(&world, |fleet| (fleet.scaling.slots_needed, fleet.scaling.drain_s) = (7, 120));
    assert!(succeeded(&run(&peers[0], &["cluster", "scaling"])).contains("slots needed\t7\n"));
    golden("scaling.json", &succeeded(&run(&peers[0], &["cluster", "scaling", "-o", "json"])));
}

#[test]
fn a_stale_signal_is_shown_only_if_no_node_has_a_current_one() {
    let (world, peers) = fleet();
    let signal = || run(&peers[0], &["cluster", "scaling", "-o", "json"]);
    change(&world, |fleet| (fleet.scaling.slots_needed, fleet.stale) = (7, vec![1, 2]));
    let current = signal();
    assert_eq!(
        (json(&current)["slots_needed"].take(), stderr(&current)),
        (json!(7), String::new())
    );
    change(&world, |fleet| fleet.stale.push(3));
    let stale = signal();
    assert!(json(&stale)["stale"] == true && stderr(&stale).contains("do not scale on it"));
}

#[test]
fn usage_prints_tenants_as_harmless_text_in_every_format() {
    let (world, peers) = cluster(1);
    let row = |tenant: &str| wire::UsageRow {
        tenant: tenant.to_owned(),
        jobs: 2,
        images: 3,
        megapixel_steps: 0.098_304,
        engine_seconds: 1.5,
        ..Default::default()
    };
    change(&world, |fleet| fleet.usage = ["", "\t=1+1", "a,\"b\"\x1b[2J"].map(row).to_vec());
    let usage = |flags: &[&str]| succeeded(&run(&peers[0], &[&["usage"], flags].concat()));
    let daily =
        ["--csv", "--daily", "--since", "2026-12-01", "--until", "2026-12-30", "--tenant=a"];
    golden("usage.txt", &[usage(&[]), usage(&["--csv"]), usage(&daily)].join("\n"));
    assert_eq!(peers[0].calls("get_usage")[1..], ["|||false", "2026-12-01|2026-12-30|a|true"]);
    golden("usage.json", &usage(&["-o", "json"]));
    assert_eq!(usage(&["-o", "name"]), " =1+1\na,\"b\" [2J\n");
    failed(&run(&peers[0], &["usage", "--csv", "-o", "json"]), 2, "only one");
}

#[test]
fn only_the_usage_for_excel_has_a_byte_order_mark_and_escapes_numbers() {
    let (world, peers) = cluster(1);
    let row = |tenant: &str| wire::UsageRow { tenant: tenant.to_owned(), ..Default::default() };
    change(&world, |fleet| fleet.usage = ["730918274655102976", "=1"].map(row).to_vec());
    let usage = |flags: &[&str]| succeeded(&run(&peers[0], &[&["usage"], flags].concat()));
    let header = "tenant,jobs,images,megapixel_steps,engine_seconds,tokens";
    let rows = "730918274655102976,0,0,0,0,0\n'=1,0,0,0,0,0\n";
    assert_eq!(usage(&["--csv"]), format!("{header}\n{rows}"));
    assert_eq!(usage(&["--excel"]), format!("\u{feff}{header}\n'{rows}"));
    assert_eq!(usage(&["--csv", "--excel"]), usage(&["--excel"]));
    failed(&run(&peers[0], &["usage", "--excel", "-o", "json"]), 2, "--excel and --format");
}

#[test]
fn a_job_that_has_no_worker_says_so_also_when_the_wait_ends() {
    let (world, peers) = cluster(1);
    change(&world, |fleet| fleet.waiting_reason = "no_worker");
    submit(&peers[0], JOB);
    assert!(succeeded(&run(&peers[0], &["job", "show", JOB])).contains("no worker is ready"));
    let shown = json(&run(&peers[0], &["job", "show", JOB, "-o", "json"]));
    assert_eq!(shown["job"]["waiting_reason"], "no_worker");
    peers[0].script("watch", Act::StallAfter(1));
    let output = run(&peers[0], &["job", "watch", JOB, "--timeout", "4s"]);
    assert_eq!(failed(&output, 6, "timed out").matches("no worker is ready").count(), 2);
}

#[test]
fn limits_are_set_with_a_key_changed_and_listed() {
    let (_world, peers, root) = secured("none");
    let admin = |line: &str| {
        run_with(root.expose_secret(), &peers[0], &line.split(' ').collect::<Vec<_>>())
    };
    let limits = |key: &Value| json!([key["jobs_per_minute"], key["images_per_day"]]);
    let created = json(&admin("key create app --role generate --jobs-per-minute 5 -o json"));
    assert_eq!(limits(&created), json!([5, null]));
    let changed = succeeded(&admin("key limit app --images-per-day 100"));
    assert_eq!(changed, "key app is limited to 5 jobs a minute and 100 images a day\n");
    succeeded(&admin("key limit app --jobs-per-minute 0"));
    assert_eq!(limits(&json(&admin("key list -o json"))["keys"][1]), json!([null, 100]));
    assert!(succeeded(&admin("key list")).ends_with("\t-\t100\n"));
    failed(&admin("key limit app"), 2, "--jobs-per-minute");

    succeeded(&admin("key create shop --role generate --tenant shop --jobs-per-minute 9"));
    let rotated = stderr(&admin("key create shop-2 --role generate --tenant shop"));
    assert!(rotated.contains("key shop of this tenant is limited to 9 jobs"), "{rotated}");

    succeeded(&admin("key revoke app"));
    assert!(stderr(&admin("key create app --role generate")).contains("100 images a day"));
    let set = succeeded(&admin("config set limits.jobs_per_minute.app=600"));
    assert!(set.contains("app\t0\t600"), "{set}");
}

#[test]
fn a_key_whose_limit_cannot_be_set_is_revoked_unseen() {
    let (world, peers, root) = secured("none");
    peers[0].script("set_settings", Act::Refuse(Code::FailedPrecondition, "too old", Vec::new()));
    let create = ["key", "create", "app", "--role", "generate", "--images-per-day", "9"];
    let output = run_with(root.expose_secret(), &peers[0], &create);
    assert!(!failed(&output, 4, "too old").contains("atk_") && output.stdout.is_empty());
    assert_eq!(lock(&world).access.as_ref().unwrap().keys.len(), 1);
}

#[tokio::test]
async fn a_limit_that_outlasts_the_deadline_is_not_waited_for() {
    let (_world, peers) = cluster(1);
    peers[0].script("submit", key_limit(86_400));
    let on_repeat = OnRepeat::from_fn(|repeat| panic!("it waits: {repeat:?}"));
    let client = Client::connect([&peers[0].address], Options { on_repeat, ..quick() }).unwrap();
    let error = client.submit_request(&wanted()).await.unwrap_err();
    let day = Some(Duration::from_secs(86_400));
    assert!(matches!(&error, Error::Full { retry_after, .. } if *retry_after == day), "{error}");
    assert_eq!(error.to_string(), LIMITED);
}

#[test]
fn a_batch_waits_for_a_short_limit_and_stops_at_a_long_one() {
    let (world, peers) = cluster(1);
    lock(&world).room = Some(2);
    peers[0].script("submit", key_limit(2));
    peers[0].script("submit", key_limit(86_400));
    let file = tempfile::Builder::new().suffix(".txt").tempfile().unwrap();
    std::fs::write(file.path(), "a cat\na dog\na fox\nan owl\n").unwrap();
    let output = run(&peers[0], &["job", "submit", "--file", file.path().to_str().unwrap()]);
    let told = stderr(&output);
    assert_eq!((code(&output), stdout(&output).lines().count()), (7, 2), "{told}");
    for text in ["waiting 2 s", &format!("error: {LIMITED}"), "not submitted: line 3", "86400 s"] {
        assert!(told.contains(text), "{text}: {told}");
    }
    assert_eq!(peers[0].calls("submit").len(), 2);
}
