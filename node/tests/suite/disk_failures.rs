//! Disks that fail, fill, turn read-only, rot, or are emptied under one peer of three: that peer takes no part any
//! more and says why, nothing is deleted, and the others go on.

use std::fs;
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::operations::{TOKEN, recover};
use crate::support::disk::{Disk, PowerSwitch, with_own_mounts};
use crate::support::{Cluster, PATIENCE, Setup, patient, picture, risen};
use atelier_client::{BatchOutcome, Client, JobId, Options, Replacement, Role};

const DISK_BYTES: u64 = 64 << 20;
/// Clients that fill the log while a disk fails.
const WRITERS: u64 = 6;

#[derive(Clone, Copy, Debug)]
enum Failure {
    Full,
    ReadOnly,
    Broken,
}

#[test]
fn a_peer_whose_disk_fails_stands_aside_and_comes_back() {
    with_own_mounts("disk_failures::a_peer_whose_disk_fails_stands_aside_and_comes_back", || {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(async {
            for failure in [Failure::Full, Failure::ReadOnly, Failure::Broken] {
                stand_aside(failure).await;
            }
        });
    });
}

#[test]
fn a_batch_moves_on_when_the_leaders_disk_fails() {
    with_own_mounts("disk_failures::a_batch_moves_on_when_the_leaders_disk_fails", || {
        tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let (disks, cluster) = cluster_on_disks(directory.path());
            let client = cluster.client();
            risen(&client, atelier_raft::codec::SNAPSHOT_FORMAT).await;
            let leader = cluster.leader().await;
            let batch = Vec::from_iter((0..20).map(|seed| picture("a cat", seed, 0)));

            Disk::cut([&disks[leader as usize - 1]]);
            let outcomes = client.submit_requests(&batch).await.unwrap();

            assert_eq!(outcomes.len(), batch.len());
            for (request, outcome) in batch.iter().zip(outcomes) {
                let BatchOutcome::Accepted(accepted) = outcome else { panic!("{outcome:?}") };
                assert_eq!(accepted.job, request.get_job_id());
                client.job_info(accepted.job).await.unwrap();
            }
        });
    });
}

/// Blocks every write to a disk until it is dropped. A process of its own thaws the disk when its
/// input closes, so also if the test is killed.
struct Frozen(Child);

impl Frozen {
    fn new(disk: &Disk) -> Frozen {
        let script = r#"fsfreeze -f "$0" && echo && read _; fsfreeze -u "$0""#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(&disk.place).process_group(0);
        let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).expect("the disk is frozen");
        Frozen(child)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // Waiting closes the input.
        drop(self.0.wait());
    }
}

/// A sole voter has no successor, so only the lack of commits can make it unready.
#[test]
fn a_leader_whose_disk_hangs_is_live_but_not_ready() {
    with_own_mounts("disk_failures::a_leader_whose_disk_hangs_is_live_but_not_ready", || {
        tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let at = directory.path();
            let disk = Disk::mounted(at.join("disk-1"), at.join("data-1"), DISK_BYTES);
            let data = Some(at.to_owned());
            let cluster =
                Cluster::start(Setup { peers: 1, engine: false, data, ..Setup::default() });
            let client = cluster.client();
            submit(&client).await;

            let frozen = Frozen::new(&disk);
            let waiting = tokio::spawn(async move { submit(&client).await });
            cluster.unready(1, "this node is the leader, but").await;
            // By then a stalled control loop would have been noticed.
            tokio::time::sleep(Duration::from_secs(8)).await;
            assert_eq!(cluster.get(1, "/livez").await.0, 200);

            drop(frozen);
            waiting.await.expect("the write commits");
            cluster.ready(1).await;
        });
    });
}

/// Starts three nodes, each on a disk of its own.
fn cluster_on_disks(at: &Path) -> (Vec<Disk>, Cluster) {
    let disk = |id: u64| {
        Disk::mounted(at.join(format!("disk-{id}")), at.join(format!("data-{id}")), DISK_BYTES)
    };
    let disks = (1..=3).map(disk).collect();
    let data = Some(at.to_owned());
    (disks, Cluster::start(Setup { engine: false, data, ..Setup::default() }))
}

async fn stand_aside(failure: Failure) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (disks, mut cluster) = cluster_on_disks(directory.path());
    let victim = cluster.leader().await;
    let disk = &disks[victim as usize - 1];
    let before = cluster.client().submit_request(&picture("a cat", 0, 0)).await.unwrap().job;

    let (ballast, says) = match failure {
        Failure::Full => (Some(disk.fill()), "No space left on device"),
        Failure::ReadOnly => {
            disk.turn_read_only();
            (None, "Read-only file system")
        }
        Failure::Broken => {
            PowerSwitch::armed([disk]).cut();
            (None, "Input/output error")
        }
    };
    let acknowledged = write_until_unready(&cluster, victim, says).await;
    let log = cluster.log_of(victim);
    assert!(log.contains("this node takes no part any more") && log.contains(says), "{failure:?}");
    assert!(!log.contains("the cluster is closed"), "{failure:?}");

    // The disk works again, and the peer does not: nobody knows what its last writes came to.
    if let Some(ballast) = ballast {
        fs::remove_file(ballast).unwrap();
        submit(&survivor(&cluster, victim)).await;
        cluster.unready(victim, says).await;
    }
    cluster.kill(victim);
    disk.power_up();
    cluster.start_all();
    cluster.agree().await;
    let client = cluster.client_of(victim);
    for job in acknowledged.iter().chain([&before]) {
        client
            .job_info(*job)
            .await
            .unwrap_or_else(|error| panic!("{job} was acknowledged: {error}"));
    }
    println!("{failure:?}: peer {victim} stood aside, {} jobs went on", acknowledged.len());
    drop(cluster);
    disks.iter().for_each(Disk::unmount);
}

/// Submits through the others until the victim says why it takes no part.
async fn write_until_unready(cluster: &Cluster, victim: u64, says: &str) -> Vec<JobId> {
    let enough = Arc::new(AtomicBool::new(false));
    let write = |_| {
        let (client, enough) = (survivor(cluster, victim), enough.clone());
        tokio::spawn(async move {
            // A full disk shows only once the preallocated journal is full too.
            let prompt = "a cat ".repeat(500);
            let mut jobs = Vec::new();
            while !enough.load(Ordering::Relaxed) {
                jobs.push(submit_prompt(&client, &prompt).await);
            }
            jobs
        })
    };
    let writers: Vec<_> = (0..WRITERS).map(write).collect();
    cluster.unready(victim, says).await;
    enough.store(true, Ordering::Relaxed);
    let mut jobs = vec![submit(&survivor(cluster, victim)).await];
    for writer in writers {
        jobs.extend(writer.await.expect("a majority goes on"));
    }
    jobs
}

/// Submits and cancels again, so that the queue does not fill.
async fn submit(client: &Client) -> JobId {
    submit_prompt(client, "a cat").await
}

async fn submit_prompt(client: &Client, prompt: &str) -> JobId {
    let job = client.submit_request(&picture(prompt, 1, 0)).await.expect("a majority accepts").job;
    client.cancel(job).await.expect("a majority accepts");
    job
}

fn survivor(cluster: &Cluster, victim: u64) -> Client {
    let other = cluster.ids().into_iter().find(|id| *id != victim).unwrap();
    let options = Options { learn_members: false, ..patient() };
    Client::connect([cluster.address(other)], options).unwrap()
}

/// Every file that matters, damaged in two ways.
#[tokio::test(flavor = "multi_thread")]
async fn a_peer_with_damaged_files_refuses_to_start_and_names_them() {
    let mut cluster =
        Cluster::start(Setup { engine: false, settings: SNAPSHOTS.to_owned(), ..Setup::default() });
    for _ in 0..60 {
        submit(&cluster.client()).await;
    }
    let ids = cluster.ids();
    for (turn, file) in ["log/db", "state/db"].into_iter().cycle().take(4).enumerate() {
        let victim = ids[turn % 3];
        cluster.kill(victim);
        let path = cluster.data_of(victim).join(file);
        let whole = fs::read(&path).unwrap();
        let damaged = if turn < 2 { flipped(&whole) } else { cut(&whole) };
        fs::write(&path, &damaged).unwrap();

        cluster.start_one(victim);
        let status = cluster.ended(victim);
        let log = cluster.log_of(victim);
        let last = log.lines().last().unwrap_or_default().to_owned();
        assert_eq!(status.code(), Some(1), "{file}: {last}");
        let tree = file.split('/').next().unwrap();
        for part in ["corrupted", &format!("data-{victim}/{tree}"), "back under a new id"] {
            assert!(last.contains(part), "`{last}` says `{part}`");
        }
        println!("{last}");
        submit(&survivor(&cluster, victim)).await;
        assert!(fs::read(&path).unwrap() == damaged, "nothing is deleted or repaired");

        // With its own bytes back it is the peer that it was.
        fs::write(&path, &whole).unwrap();
        cluster.start_all();
        cluster.agree().await;
    }
}

/// The advice of the error, followed to the letter.
#[tokio::test(flavor = "multi_thread")]
async fn a_peer_with_a_damaged_log_comes_back_at_its_address_under_a_new_id() {
    let more = format!("cluster_token = \"{TOKEN}\"");
    let mut cluster = Cluster::start(Setup { engine: false, more, ..Setup::default() });
    for _ in 0..60 {
        submit(&cluster.client()).await;
    }
    let victim = 3;
    cluster.kill(victim);
    let data = cluster.data_of(victim);
    let whole = fs::read(data.join("log/db")).unwrap();
    fs::write(data.join("log/db"), flipped(&whole)).unwrap();
    let (code, log) = cluster.start_until_it_ends(victim);
    assert_eq!(code, Some(1), "{log}");
    for step in ["move the directory away", "`--join URL --token TOKEN`", "replace ID --by OWN-URL"]
    {
        assert!(log.contains(step), "`{step}` in {log}");
    }

    fs::rename(&data, cluster.data_of(victim + 10)).unwrap();
    let first = fs::read(cluster.config(victim)).unwrap();
    let join = format!("join = true\njoin_through = \"{}\"", cluster.address(1));
    cluster.configure(victim, &join, "");
    cluster.start_these(&[victim]);
    let client = cluster.client_of(1);
    let own = Replacement::Address(cluster.address(victim));
    let came = client.replace_member(victim, &own, "its log was damaged").await.expect("replaced");
    assert!(came.node > victim && came.address == cluster.address(victim), "{came:?}");
    let members = client.members().await.unwrap();
    let members: Vec<_> = members.iter().map(|member| (member.node, member.role)).collect();
    assert_eq!(members, [1, 2, came.node].map(|node| (node, Role::Voter)));

    // It goes on with its new directory and the configuration of its first day, and its vote counts.
    cluster.terminate(victim);
    fs::write(cluster.config(victim), first).unwrap();
    cluster.start_these(&[victim]);
    cluster.kill(2);
    submit(&client).await;
    cluster.start_these(&[2]);
    cluster.agree().await;
}

const SNAPSHOTS: &str = "[raft]\nsnapshot_entries = 20\nentries_kept = 10\n";

/// One flipped bit in every page.
fn flipped(whole: &[u8]) -> Vec<u8> {
    let mut damaged = whole.to_vec();
    damaged.chunks_mut(4096).for_each(|page| page[page.len() / 2] ^= 4);
    damaged
}

/// The first half of what is written. sled makes its files longer than that in advance.
fn cut(whole: &[u8]) -> Vec<u8> {
    let written = whole.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    whole[..written / 2].to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_artifact_is_set_aside_and_never_served() {
    let cluster = Cluster::start(Setup::default());
    let (drawn, images) = cluster.client().run(&picture("a cat", 7, 0), |_, _| ()).await.unwrap();
    let artifact = &drawn.artifacts[0];
    let holder = cluster.ids().into_iter().find(|id| file_of(&cluster, *id, artifact).exists());
    let holder = holder.expect("somebody holds it");
    let file = file_of(&cluster, holder, artifact);
    for damage in [flipped, |whole: &[u8]| whole[..whole.len() / 2].to_vec()] {
        let whole = fs::read(&file).unwrap();
        fs::write(&file, damage(&whole)).unwrap();
        let client = cluster.client_of(holder);
        let fetched = client.fetch(&drawn).await.expect("another peer has it whole");
        assert_eq!(fetched[0].bytes, images[0].bytes);
        assert_eq!(fs::read(&file).unwrap(), whole, "it was fetched again");
        assert!(Path::new(&file).with_extension("corrupt").exists(), "nothing is deleted");
    }
    assert!(cluster.log_of(holder).contains("artifact is corrupt on this disk"));
}

fn file_of(cluster: &Cluster, id: u64, artifact: &atelier_client::Artifact) -> std::path::PathBuf {
    cluster.data_of(id).join("artifacts").join(&artifact.digest)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_with_an_emptied_disk_takes_no_part_under_its_old_id() {
    let mut cluster = Cluster::start(Setup { engine: false, ..Setup::default() });
    submit(&cluster.client()).await;
    // Peer 1 would form the cluster; another one would only follow.
    for victim in [1, 2] {
        cluster.kill(victim);
        let (data, aside) = (cluster.data_of(victim), cluster.data_of(victim + 10));
        fs::rename(&data, &aside).unwrap();
        cluster.start_one(victim);
        listening(&cluster, victim).await;
        cluster.unready(victim, "atelier member replace").await;
        submit(&survivor(&cluster, victim)).await;
        assert!(cluster.log_of(victim).contains("its disk was emptied or replaced"));

        // The old disk is put back.
        cluster.kill(victim);
        fs::remove_dir_all(&data).unwrap();
        fs::rename(&aside, &data).unwrap();
        cluster.start_all();
        cluster.agree().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_that_lost_their_disks_are_no_majority_for_a_survivor() {
    let mut cluster = Cluster::start(Setup { engine: false, ..Setup::default() });
    submit(&cluster.client()).await;
    cluster.agree().await;
    cluster.kill_all();
    for lost in [1, 2] {
        fs::remove_dir_all(cluster.data_of(lost)).unwrap();
    }
    for id in cluster.ids() {
        cluster.start_one(id);
    }
    for lost in [1, 2] {
        cluster.unready(lost, "atelier member replace").await;
    }
    cluster.terminate(3);
    let (code, text) = recover(&cluster, 3, &["--majority-is-lost"]);
    assert_eq!(code, Some(0), "{text}");
}

async fn listening(cluster: &Cluster, id: u64) {
    let start = Instant::now();
    let address = ("127.0.0.1", cluster.peers[&id].http);
    while tokio::net::TcpStream::connect(address).await.is_err() {
        assert!(start.elapsed() < PATIENCE, "peer {id} does not listen");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
