//! I61: a tenant is erased amid the faults. It stays erased, and another tenant loses nothing.
//!
//! The tenant has an unused upload, and jobs that are finished, kept, purged and still queued. One of its images is also
//! the other tenant's. The checks look at the disks and the bucket, and never ask the product.

use super::clients::Reach;
use super::clients::{job_id, submission};
use super::context::{Context, persist, retry};
use super::features::{Feature, Task};
use super::files::blob_of;
use super::plan::{Act, ActKind, Fault, FaultKind, Plan};
use super::rest::{Broken, Machine, id_in_state};
use crate::world::Rng;
use atelier_client::{Author, BatchOutcome, Client, Error, JobRequest};
use atelier_ports::Log;
use atelier_proto::client::v1::InputChunk;
use atelier_proto::client::v1::pools_client::PoolsClient;
use atelier_state::{Archive, Command, Digest, JobId, Phase, features};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;
use tokio::time::timeout;

/// The tenant that is erased.
pub(crate) const LEAVER: &str = "leaver";
/// Only its prompts have this word.
const SECRET: &str = "confidential";
/// No job names it, so only its owner leads to it.
const UPLOAD: &[u8] = b"an unused upload";

/// Its job with the other tenant's prompt and seed, and that tenant's job.
const SHARED: u64 = 800_000;
const TWIN: u64 = 800_001;
/// Its jobs that get time to finish, and those that are submitted just before the erasure.
const EARLY: Range<u64> = 800_002..800_006;
const LATE: Range<u64> = 800_006..800_012;

/// Adds an erasure to half of the plans that have a bucket and can keep its jobs.
pub(super) fn draw(rng: &mut Rng, mut plan: Plan) -> Plan {
    let (features, heal_ms) = (plan.features(), plan.shape.heal_ms);
    let is_suitable = features.contains(&Feature::Bucket)
        && !features.contains(&Feature::TightRetention)
        && !plan.has_old_disk();
    if is_suitable && rng.chance(50) {
        let kind = ActKind::Run { task: Task::EraseTenant };
        let at_ms = rng.between(heal_ms / 10..=heal_ms / 2);
        plan.acts.push(Act { at_ms, kind });
        plan.acts.sort_by_key(|act| act.at_ms);

        // Every node restarts before or during the erasure.
        let (at_ms, for_ms) = (at_ms + rng.between(500..=8_000), rng.between(100..=2_000));
        plan.faults.extend(rng.chance(50).then_some(Fault {
            at_ms,
            for_ms,
            kind: FaultKind::PowerCut,
        }));
        plan.faults.sort_by_key(|fault| fault.at_ms);
    }
    plan
}

/// Gives the tenant its jobs, erases it, and waits until the cluster reports that as complete.
pub(super) async fn run(context: &Context, client: &Client) -> Option<()> {
    let upgraded =
        |_| async { context.newest().filter(|it| it.state.features() >= features::RESILIENCE) };
    retry(upgraded).await?;
    let has_upload = upload(context).await.is_some();

    let shared = |number, tenant| submission(number).prompt("logo").seed(1).tenant(tenant);
    let mut early = vec![shared(SHARED, LEAVER).keep(true), shared(TWIN, "stayer")];
    early.extend(EARLY.map(private_job));
    submit(context, client, &early).await?;
    let is_archived = |_| async {
        let view = context.newest()?;
        view.state
            .job(id_in_state(EARLY.start))
            .filter(|it| it.archive == Archive::Archived)
            .map(drop)
    };
    if retry(is_archived).await.is_some() {
        let purged = client.purge(&[job_id(EARLY.start)], &Author::default()).await;
        purged.is_ok().then(|| context.count("a purged result is erased"));
    }
    submit(context, client, &Vec::from_iter(LATE.map(private_job))).await?;

    let scope = persist(|_| async { client.plan_erasure(Some(LEAVER), None).await.ok() }).await;
    persist(|_| async { client.erase(&scope, &Author::default()).await.ok() }).await;
    let begun_ms = context.now_ms();
    persist(|_| async { client.erasure_progress(&scope).await.ok()?.is_none().then_some(()) })
        .await;

    context.ledger().is_erased = true;
    if context.has_faults(begun_ms, context.now_ms()) {
        context.count("an erasure outlasts a fault");
    }
    if let Err(detail) = check_bucket(context) {
        context.onlooker.accuse("erased", detail);
    }
    if has_upload {
        check_upload(context);
    }
    Some(())
}

/// Uploads once. A request that has failed could still arrive after the erasure.
async fn upload(context: &Context) -> Option<()> {
    let (caller, tenant) = (&context.operator, LEAVER.to_owned());
    let chunk = InputChunk { data: UPLOAD.into(), file_name: "photo.png".to_owned(), tenant };
    let mut pools = PoolsClient::new(caller.line("operator", &caller.address(1)).ok()?);
    let stored = pools.put_input(futures_util::stream::iter([chunk]));
    timeout(Duration::from_secs(5), stored).await.ok()?.ok().map(drop)
}

/// Checks the members' disks, before the ordinary collection would delete the upload.
fn check_upload(context: &Context) {
    let Some(view) = context.newest() else { return };
    let machines = view.state.nodes().filter(|(node, _)| !view.state.is_ephemeral(*node));
    let mut hosts = machines.map(|(node, _)| context.onlooker.machine_of(node.0));
    let is_member = |machine: u64| {
        let status = context.host(machine).peer().map(|peer| peer.raft().status().borrow().clone());
        status.is_some_and(|it| it.is_led() && it.addresses.contains_key(&it.node))
    };

    let upload = blob_of(UPLOAD).digest;
    match hosts.find(|it| {
        (1..=context.hosts.len() as u64).contains(it)
            && is_member(*it)
            && context.host(*it).holds(upload)
    }) {
        Some(it) => context.onlooker.accuse("erased", format!("machine {it} still has the upload")),
        None => context.count("an unused upload is erased"),
    }
}

/// Every other one is kept.
fn private_job(number: u64) -> JobRequest {
    let job = submission(number).prompt(format!("{SECRET} {number}"));
    job.tenant(LEAVER).keep(number.is_multiple_of(2))
}

/// Returns `None` if the cluster does not accept every job of the batch within a minute.
async fn submit(context: &Context, client: &Client, batch: &[JobRequest]) -> Option<()> {
    let attempt = |_| async {
        let outcomes = client.submit_requests(batch).await.ok()?;
        let is_accepted = outcomes.iter().all(|it| matches!(it, BatchOutcome::Accepted(_)));
        if !is_accepted {
            context.count("a job of a batch is refused");
        }
        is_accepted.then_some(())
    };
    retry(attempt).await
}

/// After healing, checks that nothing has returned, and that the other tenant has its image.
pub(super) async fn judge(context: &Context, members: &[u64]) -> Result<(), Broken> {
    if !context.ledger().is_erased {
        return Ok(());
    }
    let broken = |detail| ("erased", detail);
    check_bucket(context).map_err(broken)?;
    check_disks(context, members).map_err(broken)?;

    for (number, machine) in own_jobs().zip(members.iter().cycle()) {
        let client = context.client_of(&context.operator, *machine);
        let read = |_| async {
            match client.job_info(job_id(number)).await {
                Ok(_) => Some(true),
                Err(Error::NotFound { .. }) => Some(false),
                Err(_) => None,
            }
        };
        if retry(read).await == Some(true) {
            return Err(broken(format!("machine {machine} still serves job {number}")));
        }
    }
    check_twin(context, members).map_err(broken)
}

/// Lists the numbers of the erased tenant's jobs.
pub(super) fn own_jobs() -> impl Iterator<Item = u64> {
    EARLY.chain(LATE).chain([SHARED])
}

/// A restored copy of the cluster may run and keep the jobs again; its names have a lineage.
fn check_bucket(context: &Context) -> Result<(), String> {
    let names = context.bucket().map(|bucket| bucket.names()).unwrap_or_default();
    match names.iter().find(|name| name.contains(LEAVER) && !name.contains('@')) {
        Some(name) => Err(format!("the bucket still has {name}")),
        None => Ok(()),
    }
}

fn check_disks(context: &Context, members: &[u64]) -> Result<(), String> {
    let private = BTreeSet::from_iter(EARLY.chain(LATE).map(id_in_state));
    let (images, is_resent) = read_log(context, &private);
    for host in members.iter().map(|machine| context.host(*machine)) {
        if !is_resent && host.hardware.disk.image().contains(SECRET.as_bytes()) {
            return Err(format!("the disk of machine {} still has a prompt", host.id));
        }
        if let Some(image) = images.iter().find(|image| host.holds(**image)) {
            return Err(format!("machine {} still has the image {image}", host.id));
        }
    }
    Ok(())
}

/// Returns the results of some jobs, and whether a delayed copy of a request for one of them has
/// entered the log after the tenant's last job was deleted.
fn read_log(context: &Context, jobs: &BTreeSet<JobId>) -> (Vec<Digest>, bool) {
    let last = context.newest().map(|view| view.applied).unwrap_or_default();
    let (mut state, mut images, mut is_resent) = (atelier_state::State::new(), Vec::new(), false);
    for (index, entry) in (1..).map(atelier_state::LogIndex).zip(context.onlooker.log(last)) {
        for command in &entry.commands {
            state.apply(index, command);
            match command.action() {
                Command::Complete(it) if jobs.contains(&it.job) => {
                    let results = state.job(it.job).into_iter().flat_map(|job| &job.artifacts);
                    images.extend(results.map(|result| result.digest));
                }
                Command::Submit(it) if jobs.contains(&it.job) => {
                    is_resent |= state.forgotten_keys().any(|key| key.job == it.job);
                }
                _ => {}
            }
        }
        state.mark_applied(index);
    }
    (images, is_resent)
}

fn check_twin(context: &Context, members: &[u64]) -> Result<(), String> {
    let view = context.newest().ok_or("no node runs")?;
    let job = view.state.job(id_in_state(TWIN)).ok_or("the other tenant's job is gone")?;
    let is_held = |image: Digest| members.iter().any(|it| context.host(*it).holds(image));
    match &job.phase {
        Phase::Cancelled => Err("the other tenant's job was cancelled".to_owned()),
        _ if job.artifacts.iter().all(|image| is_held(image.digest)) => Ok(()),
        _ => Err("no member has the other tenant's image".to_owned()),
    }
}
