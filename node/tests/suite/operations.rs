//! What operators do to a cluster of real processes under load: restart, hand over, drain, compare, replace, join, recover.

use std::fs;

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::support::{Cluster, Setup, command_line, ends, free_ports, patient, picture};
use atelier_client::{
    Client, Error, JobId, MemberChange, MemberUpdate, NodeId, Options, Phase, Replacement, Role,
};
use atelier_testing::polling::until;
use tempfile::TempDir;
use tokio::task::JoinHandle;

const PROMPT: &str = "a cat on a blue background";
pub(crate) const TOKEN: &str = "a-token-of-the-tests-0123456789";

/// Clients that submit one job after another until they are told to end.
struct Load {
    stop: Arc<AtomicBool>,
    /// The slowest accepted call since it was last looked at, in microseconds.
    slowest_us: Arc<AtomicU64>,
    clients: Vec<JoinHandle<(Vec<JobId>, Vec<Error>)>>,
}

impl Load {
    fn start(cluster: &Cluster, clients: u64, steps: u32, pause: Duration) -> Load {
        let (stop, slowest_us) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let run = |at: u64| {
            let (client, stop, slowest) = (cluster.client(), stop.clone(), slowest_us.clone());
            tokio::spawn(async move {
                let (mut jobs, mut failed) = (Vec::new(), Vec::new());
                let mut seed = at * 1_000_000;
                while !stop.load(Ordering::SeqCst) {
                    let begun = Instant::now();
                    // Small, since the whole backlog is generated before a test ends.
                    let request = picture(PROMPT, seed, steps).width(64).height(64);
                    match client.submit_request(&request).await {
                        Ok(accepted) => jobs.push(accepted.job),
                        Err(error) => failed.push(error),
                    }
                    slowest.fetch_max(begun.elapsed().as_micros() as u64, Ordering::SeqCst);
                    seed += 1;
                    tokio::time::sleep(pause).await;
                }
                (jobs, failed)
            })
        };
        Load { clients: (0..clients).map(run).collect(), stop, slowest_us }
    }

    fn slowest_ms(&self) -> f64 {
        self.slowest_us.swap(0, Ordering::SeqCst) as f64 / 1e3
    }

    /// Every accepted job, when no call has failed.
    async fn end(self) -> Vec<JobId> {
        self.stop.store(true, Ordering::SeqCst);
        let mut jobs = Vec::new();
        for client in self.clients {
            let (accepted, failed) = client.await.unwrap();
            assert!(failed.is_empty(), "{} calls failed: {:?}", failed.len(), failed[0]);
            jobs.extend(accepted);
        }
        jobs
    }
}

/// Waits until every peer understands what this build does, so that operators' commands are taken.
async fn level_two(cluster: &Cluster) {
    let client = cluster.client();
    until("feature level 2", || async {
        let status = client.status().await.ok()?;
        (status.features >= 2).then_some(())
    })
    .await;
}

async fn succeed(client: &Client, jobs: &[JobId]) {
    for job in jobs {
        let ended = client.follow(*job, |_, _| ()).await.expect("an accepted job succeeds");
        assert_eq!((ended.phase, ended.attempts), (Phase::Succeeded, 0), "{ended:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_loses_no_job_and_fails_no_call() {
    let mut cluster = Cluster::start(Setup::default());
    // Slow restarts let more jobs in, and the same machine must generate them all afterwards.
    let load = Load::start(&cluster, 4, 2, Duration::from_millis(200));
    // Somebody watches a job through all of it.
    let (client, watched) = (cluster.client(), picture(PROMPT, 77, 50));
    let watcher = tokio::spawn(async move { client.run(&watched, |_, _| ()).await });
    for id in cluster.ids() {
        let led = cluster.leader().await == id;
        let left = cluster.terminate(id);
        // Else the others would have to find out, and to elect.
        let handed_over = cluster.log_of(id).contains("transferred leadership");
        assert!(handed_over || !led, "peer {id} led, and left without an heir");
        cluster.start_all();
        let slowest = load.slowest_ms();
        println!("peer {id} left in {left:?}; the slowest call took {slowest:.0} ms");
    }
    let jobs = load.end().await;
    let (_, images) = watcher.await.unwrap().expect("the watched job succeeds");
    assert_eq!(images.len(), 1);
    println!("{} jobs were accepted", jobs.len());
    let client = cluster.client();
    succeed(&client, &jobs).await;
    assert_eq!(client.job_infos("", &[], 1, "").await.unwrap().total, jobs.len() as u64 + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_transfer_fails_no_call() {
    const TRANSFERS: usize = 11;
    let cluster = Cluster::start(Setup { engine: false, ..Setup::default() });
    level_two(&cluster).await;
    let load = Load::start(&cluster, 8, 4, Duration::from_millis(2));
    let client = cluster.client();
    let (mut done, mut missed) = (0, 0);
    while done < TRANSFERS {
        let before = cluster.leader().await;
        match client.transfer_leader(None).await {
            Ok(after) => assert_ne!(after, before),
            // The heir's vote must reach its disk in time; a disk that stalls for a second misses that.
            Err(error) => {
                missed += 1;
                assert!(missed < TRANSFERS, "the lead is not handed over: {error}");
                continue;
            }
        }
        done += 1;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let jobs = load.end().await;
    assert_eq!(client.job_infos("", &[], 1, "").await.unwrap().total, jobs.len() as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_member_gets_no_jobs_until_it_is_resumed() {
    let cluster = Cluster::start(Setup::default());
    level_two(&cluster).await;
    let client = cluster.client();
    let drain = |draining| MemberUpdate { draining: Some(draining), ..MemberUpdate::default() };
    // The first of equals draws where all are idle.
    let drained = client.set_member(1, &drain(true)).await.expect("drained");
    assert!(drained.draining);
    let mut workers = Vec::new();
    for seed in 0..9 {
        let (drawn, _) = client.run(&picture(PROMPT, seed, 0), |_, _| ()).await.unwrap();
        workers.push(drawn.node.unwrap());
    }
    assert!(!workers.contains(&1), "{workers:?}");
    // It hands the lead on by itself, should it have it.
    until("another one leads", || async { (cluster.leader().await != 1).then_some(()) }).await;

    let resumed = client.set_member(1, &drain(false)).await.expect("resumed");
    assert!(!resumed.draining);
    until("it draws again", || async {
        let (drawn, _) = client.run(&picture(PROMPT, 5, 0), |_, _| ()).await.unwrap();
        (drawn.node == Some(1)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_peer_has_the_same_state_at_a_mark_and_takes_a_snapshot() {
    let cluster = Cluster::start(Setup { engine: false, ..Setup::default() });
    level_two(&cluster).await;
    let load = Load::start(&cluster, 4, 4, Duration::from_millis(2));
    let mut digests = Vec::new();
    for _ in 0..5 {
        let mark = cluster.client().place_mark().await.expect("a mark");
        for id in cluster.ids() {
            let told = cluster.client_of(id).digest_at(mark).await.expect("a digest");
            assert_eq!(told.node, id);
            digests.push((mark, told.state_digest));
        }
    }
    load.end().await;
    digests.dedup();
    assert_eq!(digests.len(), 5, "one digest a mark: {digests:?}");
    let unknown = cluster.client_of(1).digest_at(1).await;
    assert!(matches!(unknown, Err(Error::NotFound { .. })), "{unknown:?}");
    for id in cluster.ids() {
        let taken = cluster.client_of(id).take_snapshot().await.expect("a snapshot");
        assert!(taken.log_index >= digests[4].0 && taken.bytes > 0, "{taken:?}");
    }
}

/// The followers fall silent while a survey waits for them, so what the leader said before it waited is out of date.
#[tokio::test(flavor = "multi_thread")]
async fn a_survey_tells_the_quorum_as_it_is_after_waiting_for_the_silent() {
    let cluster = Cluster::start(Setup { engine: false, ..Setup::default() });
    let leader = cluster.leader().await;
    let client = cluster.client();
    client.members().await.expect("all are known");
    let silent = cluster.ids().into_iter().filter(|id| *id != leader);
    silent.clone().for_each(|id| cluster.freeze(id));
    let survey = client.survey().await;
    silent.for_each(|id| cluster.thaw(id));
    let alive = survey.members.iter().filter(|member| member.alive).map(|member| member.node);
    assert_eq!(alive.collect::<Vec<_>>(), [leader], "{survey:?}");
}

/// A process beside the cluster's own, with its own configuration.
pub(crate) struct Newcomer {
    directory: TempDir,
    grpc: u16,
    pub(crate) http: u16,
    child: Option<Child>,
}

impl Newcomer {
    pub(crate) fn new() -> Newcomer {
        let ports = free_ports(2);
        let directory = tempfile::tempdir().unwrap();
        Newcomer { directory, grpc: ports[0], http: ports[1], child: None }
    }

    pub(crate) fn address(&self) -> String {
        format!("http://127.0.0.1:{}", self.grpc)
    }

    /// Starts it with these words besides.
    fn start(&mut self, words: &[&str]) {
        let model = Setup::default().model;
        self.start_without_model(&[&["--model", model.to_str().unwrap()], words].concat());
    }

    pub(crate) fn start_without_model(&mut self, words: &[&str]) {
        let log = fs::File::options().append(true).create(true).open(self.log()).unwrap();
        let child = Command::new(crate::support::today())
            .args(["start", "--backend", "cpu", "--set", "jobs.lease_ms=2000"])
            .args(["--grpc", &format!("127.0.0.1:{}", self.grpc)])
            .args(["--http", &format!("127.0.0.1:{}", self.http)])
            .arg("--data")
            .arg(self.data())
            .args(words)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        self.child = Some(child);
    }

    pub(crate) fn kill(&mut self) {
        let mut child = self.child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn log(&self) -> PathBuf {
        self.directory.path().join("log")
    }

    /// Waits until it has ended by itself, and returns its code and its last words.
    fn ended(&mut self) -> (Option<i32>, String) {
        let status = self.child.take().unwrap().wait().unwrap();
        (status.code(), fs::read_to_string(self.log()).unwrap())
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            let log = fs::read_to_string(self.log()).unwrap_or_default();
            eprintln!("--- log of the newcomer\n{log}");
        }
    }
}

async fn member(client: &Client, address: &str) -> Option<atelier_client::Member> {
    client.members().await.ok()?.into_iter().find(|member| member.address == address)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_joins_by_the_token_and_gets_a_vote() {
    let token = format!("cluster_token = \"{TOKEN}\"");
    let cluster = Cluster::start(Setup { more: token, ..Setup::default() });
    let client = cluster.client();
    let through = cluster.address(2);

    let mut stranger = Newcomer::new();
    stranger.start(&["--join", &through, "--token", "another-token-0123456789"]);
    let (code, log) = stranger.ended();
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains("this is not the cluster's token"), "{log}");

    let mut newcomer = Newcomer::new();
    let words = ["--join", &through, "--token", TOKEN, "--promote"];
    newcomer.start(&words);
    let came = until("it has a vote", || async {
        member(&client, &newcomer.address()).await.filter(|one| one.role == Role::Voter)
    })
    .await;
    assert!(came.node > 3, "ids are never used again");
    // It can draw, and is the same node when it comes back.
    until("it can draw", || async {
        member(&client, &newcomer.address()).await.filter(|one| one.slots > 0)
    })
    .await;
    newcomer.kill();
    newcomer.start(&words);
    until("it answers again", || async {
        let options = Options { learn_members: false, ..patient() };
        let client = Client::connect([newcomer.address()], options).unwrap();
        client.status().await.ok().filter(|status| status.node == came.node)
    })
    .await;
    assert_eq!(client.members().await.unwrap().len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_member_is_replaced_by_one_change() {
    let token = format!("cluster_token = \"{TOKEN}\"");
    let mut cluster = Cluster::start(Setup { more: token, ..Setup::default() });
    let load = Load::start(&cluster, 2, 4, Duration::from_millis(50));
    cluster.kill(3);
    let client = cluster.client();
    let mut newcomer = Newcomer::new();
    newcomer.start(&["--join", &cluster.address(1), "--token", TOKEN]);
    let comes: NodeId = until("it is let in", || async {
        member(&client, &newcomer.address()).await.map(|member| member.node)
    })
    .await;
    let swap = Replacement::Learner(comes);
    let member = client.replace_member(3, &swap, "its disk is broken").await.expect("replaced");
    assert_eq!((member.node, member.role), (comes, Role::Voter));
    let ids: Vec<NodeId> = client.members().await.unwrap().iter().map(|one| one.node).collect();
    assert_eq!(ids, [1, 2, comes]);
    let jobs = load.end().await;
    succeed(&client, &jobs).await;

    // The dead one comes back, and learns what happened; so does one that is removed while it runs.
    let (code, log) = cluster.start_until_it_ends(3);
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains("node 3 was removed from cluster"), "{log}");
    let (code, text) = recover(&cluster, 3, &["--majority-is-lost"]);
    assert_eq!(code, Some(4), "it is nobody's survivor: {text}");
    assert!(text.contains("node 3 was removed from cluster"), "{text}");
    let how =
        MemberChange { accept_two_voters: true, ..MemberChange::from("it has to go as well") };
    client.remove_member(comes, how).await.expect("removed");
    let (code, log) = newcomer.ended();
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains(&format!("node {comes} was removed from cluster")), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_that_leave_one_after_another_take_no_picture_along() {
    // Nobody but its worker has a picture.
    let cluster = Cluster::start(Setup { jobs: "artifact_copies = 1", ..Setup::default() });
    let client = cluster.client();
    let mut jobs = Vec::new();
    for seed in 0..12 {
        jobs.push(client.submit_request(&picture(PROMPT, seed, 0)).await.unwrap().job);
    }
    let drawn = ends(&client, &jobs).await;
    assert!([1, 2].iter().all(|node| drawn.iter().any(|job| job.node == Some(*node))), "{drawn:?}");
    for leaves in [1, 2] {
        let how =
            MemberChange { accept_two_voters: true, ..MemberChange::from("a smaller cluster") };
        client.remove_member(leaves, how).await.expect("it can go");
    }
    let last = cluster.client_of(3);
    for job in &drawn {
        assert_eq!(last.fetch(job).await.expect("the last one has it").len(), 1);
    }
    // Otherwise it could finish a job between its hand-over and its removal.
    let trail = last.trail(50).await.unwrap();
    assert!(trail.iter().any(|record| record.act == "node 2: drain"), "{trail:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_witness_votes_draws_nothing_and_hands_the_lead_on() {
    let mut cluster = Cluster::start(Setup::default());
    cluster.terminate(3);
    cluster.configure(3, "witness = true", "enabled = false");
    cluster.start_all();
    level_two(&cluster).await;
    let client = cluster.client();
    let known = until("it is known as a witness", || async {
        let members = client.members().await.ok()?;
        members.into_iter().find(|member| member.node == 3 && member.witness)
    })
    .await;
    assert_eq!((known.role, known.slots), (Role::Voter, 0));
    client.transfer_leader(Some(3)).await.expect("it may lead for a while");
    until("it hands the lead on", || async { (cluster.leader().await != 3).then_some(()) }).await;
    let (drawn, _) = client.run(&picture(PROMPT, 5, 0), |_, _| ()).await.unwrap();
    assert_ne!(drawn.node, Some(3));
}

/// What `cluster recover --dry-run -o json` prints, with a `#` for each number.
const RECOVERED: &str = r##"{"version": #, "kind": "recovered", "done": false, "node": #, "before": "test", "cluster": null, "lost": [#, #], "last_log_index": #, "commit_index": #, "queued": #, "leases": #, "terminal": #, "pictures_elsewhere": #}
"##;

/// Makes a peer a cluster of its own, and returns the exit code and what was said.
pub(crate) fn recover(cluster: &Cluster, id: u64, words: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(command_line())
        .args(["cluster", "recover", "--reason", "two machines burnt", "--config"])
        .arg(cluster.config(id))
        .args(words)
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.code(), text + &String::from_utf8_lossy(&output.stderr))
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_survivors_the_one_that_has_come_further_is_recovered() {
    let mut cluster = Cluster::start(Setup { peers: 5, engine: false, ..Setup::default() });
    cluster.kill(1);
    let client = cluster.client_of(5);
    for seed in 0..3 {
        client.submit_request(&picture(PROMPT, seed, 1)).await.unwrap();
    }
    until("the other survivor has them", || async {
        (client.status().await.ok()?.queued == 3).then_some(())
    })
    .await;
    for lost in [2, 3, 4] {
        cluster.kill(lost);
    }
    let (code, text) = recover(&cluster, 1, &["--majority-is-lost"]);
    assert_eq!(code, Some(4), "{text}");
    assert!(text.contains("node 5 is running and has a longer log"), "{text}");
    cluster.terminate(5);
    let (code, text) = recover(&cluster, 5, &["--majority-is-lost"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("kept: 3 queued jobs"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_that_was_recovered_by_mistake_costs_the_majority_nothing() {
    let mut cluster = Cluster::start(Setup { engine: false, ..Setup::default() });
    cluster.terminate(2);
    for living in [1, 3] {
        cluster.freeze(living);
    }
    let (code, text) = recover(&cluster, 2, &["--majority-is-lost"]);
    assert_eq!(code, Some(0), "they seem to be dead: {text}");
    for living in [1, 3] {
        cluster.thaw(living);
    }
    let client = cluster.client_of(1);
    let job = client.submit_request(&picture(PROMPT, 1, 1)).await.expect("they go on").job;
    // As that of a peer which has joined, its configuration names nobody else.
    let config = fs::read_to_string(cluster.config(2)).unwrap();
    fs::write(cluster.config(2), config.replace("\npeers = ", "\n# peers = ")).unwrap();
    let (code, log) = cluster.start_until_it_ends(2);
    assert!(code == Some(1) && log.contains("which is not lost"), "{log}");
    assert_eq!(client.job_info(job).await.expect("it is there").phase, Phase::Queued);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_is_recovered_and_the_lost_never_come_back() {
    let token = format!("cluster_token = \"{TOKEN}\"");
    let mut cluster = Cluster::start(Setup { more: token, ..Setup::default() });
    let client = cluster.client();
    let (done, _) = client.run(&picture(PROMPT, 1, 0), |_, _| ()).await.unwrap();
    let survivor = 2;
    let (code, text) = recover(&cluster, survivor, &["--majority-is-lost"]);
    assert_eq!(code, Some(4), "it runs: {text}");
    cluster.terminate(survivor);
    let (code, text) = recover(&cluster, survivor, &["--majority-is-lost"]);
    assert_eq!(code, Some(4), "the others live: {text}");
    assert!(text.contains("has a quorum with nodes 1, 3 of cluster test"), "{text}");
    cluster.start_these(&[survivor]);
    let mut jobs = Vec::new();
    for seed in 0..12 {
        // Three occupy the engines, and the others wait.
        let steps = if seed < 3 { 50 } else { 1 };
        jobs.push(client.submit_request(&picture(PROMPT, seed, steps)).await.unwrap().job);
    }
    until("the survivor has them all", || async {
        let known = cluster.client_of(survivor).status().await.ok()?;
        (known.queued + known.leased + known.terminal == 13).then_some(())
    })
    .await;
    for lost in [1, 3] {
        cluster.kill(lost);
    }
    // What it has applied may be on the disks of the other two alone, until its own has it too.
    cluster.terminate(survivor);

    let recover = |words: &[&str]| recover(&cluster, survivor, words);
    assert_eq!(recover(&[]).0, Some(4), "it must be said");
    let (code, text) = recover(&["--dry-run"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("AT RISK: jobs and changes"), "{text}");
    let (code, json) = recover(&["--dry-run", "-o", "json"]);
    let words = json.split(|c: char| c.is_ascii_digit()).filter(|word| !word.is_empty());
    let words: Vec<&str> = words.collect();
    assert_eq!((code, words), (Some(0), RECOVERED.split('#').collect()), "{json}");
    let (code, text) = recover(&["--majority-is-lost"]);
    assert_eq!(code, Some(0), "{text}");
    println!("{text}");
    let (code, text) = recover(&["--majority-is-lost"]);
    assert_eq!(code, Some(4), "a second time there is nothing to recover: {text}");

    cluster.start_these(&[survivor]);
    let alone = cluster.client_of(survivor);
    let again = alone.job_info(done.id()).await.unwrap();
    assert_eq!(again.phase, Phase::Succeeded);
    succeed(&alone, &jobs).await;
    let status = alone.status().await.unwrap();
    assert!(status.cluster.starts_with("test@1-"), "{}", status.cluster);
    assert_eq!(status.members.len(), 1);

    let (code, text) = self::recover(&cluster, 1, &["--majority-is-lost"]);
    assert_eq!(code, Some(4), "one lineage goes on: {text}");
    assert!(text.contains("was recovered as test@1-"), "{text}");
    // An old peer is told why, and ends; one that has lost its directory too.
    fs::remove_dir_all(cluster.data_of(3)).unwrap();
    for lost in [1, 3] {
        let (code, log) = cluster.start_until_it_ends(lost);
        assert_eq!(code, Some(1), "{log}");
        assert!(log.contains("was recovered as `test@1-"), "{log}");
    }
    two_newcomers_vote(&alone, &cluster.address(survivor)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_that_was_given_up_accepts_nothing_and_remembers_it() {
    let mut cluster = Cluster::start(Setup { engine: false, ..Setup::default() });
    cluster.agree().await;
    cluster.terminate_all();
    assert_eq!(recover(&cluster, 2, &["--majority-is-lost"]).0, Some(0));
    cluster.start_these(&[2]);

    // As where the survivor has joined later, only their logs name it.
    for lost in [1, 3] {
        let config = fs::read_to_string(cluster.config(lost)).unwrap();
        fs::write(cluster.config(lost), config.replace("\npeers = ", "\n# peers = ")).unwrap();
    }
    let client = cluster.client_of(1);
    let insists = tokio::spawn(async move {
        let job = picture(PROMPT, 1, 1);
        let soon = Duration::from_millis(200);
        while !matches!(tokio::time::timeout(soon, client.submit_request(&job)).await, Ok(Ok(_))) {}
    });
    cluster.start_one(3);
    let (code, log) = cluster.start_until_it_ends(1);
    assert!(code == Some(1) && log.contains("reported by node 2"), "{log}");
    assert_eq!(cluster.ended(3).code(), Some(1));
    // A client may find the survivor through them, and then its job is there.
    let accepted = insists.is_finished();
    insists.abort();
    assert!(!accepted || cluster.client_of(2).status().await.unwrap().queued > 0, "a job is lost");

    cluster.terminate(2);
    for lost in [1, 3] {
        let (code, log) = cluster.start_until_it_ends(lost);
        assert!(code == Some(1) && log.contains("recorded in its data directory"), "{log}");
    }
    assert_eq!(
        recover(&cluster, 1, &["--majority-is-lost"]).0,
        Some(0),
        "the survivor is lost too"
    );
    cluster.start_these(&[1]);
    let (code, log) = cluster.start_until_it_ends(2);
    assert!(code == Some(1) && log.contains("was recovered as `test@2-"), "{log}");
}

/// Of two voters both are needed, so the first newcomer waits for the second one, over a restart as well. One that
/// wants no vote is not waited for.
pub(crate) async fn two_newcomers_vote(alone: &Client, through: &str) {
    let mut follower = Newcomer::new();
    follower.start(&["--join", through, "--token", TOKEN, "--no-engine"]);
    until("a peer follows", || async { member(alone, &follower.address()).await }).await;
    let mut newcomers = [Newcomer::new(), Newcomer::new()];
    let log = "info,atelier_peer=debug";
    let words = ["--join", through, "--token", TOKEN, "--promote", "--log", log];
    newcomers[0].start(&words);
    let first = until("a new peer joins and can draw", || async {
        member(alone, &newcomers[0].address()).await.filter(|one| one.slots > 0)
    })
    .await;
    assert!(first.node > 3, "ids are never used again");
    until("it waits for a third voter", || async {
        let log = fs::read_to_string(newcomers[0].log()).ok()?;
        log.contains("waiting for a third node before becoming a voter").then_some(())
    })
    .await;
    let first = member(alone, &newcomers[0].address()).await.expect("it is a member");
    assert_eq!(first.role, Role::Learner);
    let mut child = newcomers[0].child.take().unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    newcomers[0].start(&words);
    newcomers[1].start(&words);
    for newcomer in &newcomers {
        until("it has a vote", || async {
            member(alone, &newcomer.address()).await.filter(|one| one.role == Role::Voter)
        })
        .await;
    }
}
