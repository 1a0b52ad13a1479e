//! Jobs that are cancelled at random moments: the engine is free again, nothing piles up, and later
//! jobs are as if nothing had been. `make soak CANCELS=1000` runs many.

use crate::queue::set;
use crate::support::{
    Cluster, Dice, Setup, denoising, number, picture, resident_bytes, slow, until,
};
use atelier_client::{Client, JobId, Phase, SettingValue};

const PROMPT: &str = "a cat on a blue background";
/// Rounds before memory is measured: caches fill, and jobs up to their bound.
const WARM_UP: u64 = 25;
/// What the engine may grow by, however many jobs are cancelled.
const ENGINE_GROWTH_MAX: u64 = 16 << 20;
/// What the peer may grow by, however many jobs are cancelled.
const PEER_GROWTH_MAX: u64 = 12 << 20;
/// By default a peer keeps up to 30,000 entries of its log in memory, and remembers 20,000 jobs: it would grow for the first
/// thousands of cancels. With these bounds it has all of it soon.
const LOG_KEPT: &str = "[raft]\nsnapshot_entries = 100\nentries_kept = 100\n";
const JOBS_KEPT: u64 = 50;

/// When a job is cancelled.
#[derive(Clone, Copy, Debug)]
enum Moment {
    /// As soon as it is accepted.
    Accepted,
    /// While another one is drawn.
    Queued,
    /// As soon as somebody holds its lease.
    Leased,
    /// After so many steps.
    Step(u32),
}

impl Moment {
    fn drawn(dice: &mut Dice) -> Moment {
        match dice.below(6) {
            0 => Moment::Accepted,
            1 => Moment::Queued,
            2 => Moment::Leased,
            _ => Moment::Step(1 + dice.below(12) as u32),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_jobs_leave_nothing_behind() {
    let cancels = number("CANCELS", 50);
    let mut dice = Dice::seeded();
    let (jobs, settings) = ("checkpoint_steps = 1", LOG_KEPT.to_owned());
    let cluster = Cluster::start(Setup { peers: 1, jobs, settings, ..Setup::default() });
    let client = cluster.client();
    set(&client, &[("retention.jobs", SettingValue::Number(JOBS_KEPT))]).await;
    let (_, undisturbed) = client.run(&picture(PROMPT, 7, 1), |_, _| ()).await.unwrap();
    let undisturbed = undisturbed[0].bytes.to_vec();
    let (peer, engines) = (cluster.pid(1), cluster.engines(1));
    let memory = || [peer, engines[0]].map(resident_bytes);
    let mut before = memory();
    for round in 0..cancels + WARM_UP {
        if round == WARM_UP {
            before = memory();
        }
        let moment = Moment::drawn(&mut dice);
        cancel_at(&client, moment).await;
        next_picture(&client, &undisturbed).await;
        if round > 0 && round.is_multiple_of(100) {
            println!("round {round}: {}", megabytes(memory()));
        }
    }
    let after = memory();
    println!(
        "{cancels} cancels: resident {} before, {} after",
        megabytes(before),
        megabytes(after)
    );
    assert_eq!(cluster.engines(1), engines, "no cancel ended the engine");
    let growth = [0, 1].map(|at| after[at].saturating_sub(before[at]));
    assert!(growth[0] < PEER_GROWTH_MAX, "{growth:?}");
    assert!(growth[1] < ENGINE_GROWTH_MAX, "{growth:?}");
}

/// Generates an image of one step, which must be the same as ever.
async fn next_picture(client: &Client, undisturbed: &[u8]) {
    let (next, images) = client.run(&picture(PROMPT, 7, 1), |_, _| ()).await.unwrap();
    assert_eq!((next.leases, next.attempts), (1, 0));
    assert!(images[0].bytes == undisturbed, "other bytes than undisturbed");
}

async fn cancel_at(client: &Client, moment: Moment) {
    let unwanted = slow(picture(PROMPT, 4, 0));
    client.submit_request(&unwanted).await.unwrap();
    match moment {
        Moment::Accepted => {}
        Moment::Queued => {
            until(client, unwanted.get_job_id(), |event| event.job.phase == Phase::Leased).await;
            let behind = slow(picture(PROMPT, 5, 0));
            client.submit_request(&behind).await.unwrap();
            cancel(client, behind.get_job_id()).await;
        }
        Moment::Leased => {
            drop(
                until(client, unwanted.get_job_id(), |event| event.job.phase == Phase::Leased)
                    .await,
            );
        }
        Moment::Step(step) => {
            until(client, unwanted.get_job_id(), |event| denoising(event, step)).await;
        }
    }
    cancel(client, unwanted.get_job_id()).await;
}

async fn cancel(client: &Client, job: JobId) {
    assert_eq!(client.cancel(job).await.unwrap().phase, Phase::Cancelled);
}

fn megabytes([peer, engine]: [u64; 2]) -> String {
    let megabytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    format!("peer {:.1} MiB, engine {:.1} MiB", megabytes(peer), megabytes(engine))
}
