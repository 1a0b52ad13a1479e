//! Calls every released function, with its argument and result types spelled out.
//!
//! NEVER EDIT THIS FILE TO MAKE IT COMPILE. It is a user's program, written against the release at
//! commit d53dda1. If it stops compiling, the library has broken its users: change the library, by
//! adding methods and types instead of fields and variants. Test new API elsewhere.

use atelier_client::{
    Accepted, Artifact, ArtifactError, BATCH_JOBS_MAX, Backup, BatchOutcome, Client, ConnectError,
    Error, Event, Examination, GenerateError, Generated, Image, Job, JobId, JobPage, Line,
    LineError, Lora, MarkDigest, Member, NodeId, Options, ParseJobIdError, Phase, Purged,
    QueueStats, Replacement, Role, Settings, SettingsVersion, Snapshot, Status, Submission, Survey,
    TextToImage, TrailRecord, Watch,
};
use futures_util::StreamExt;
use tokio::net::TcpStream;

use super::structs::{
    ID, author, member_change, member_update, options, setting_change, submission,
};

/// Runs against a healthy cluster of nodes 1 to 3. `address` is node 1, the leader.
pub(super) async fn run(address: &str) {
    let client: Result<Client, ConnectError> = Client::connect([address], options());
    let client = client.unwrap();
    let endpoints: Vec<String> = client.endpoints();
    assert_eq!(endpoints, [address]);
    jobs(&client).await.unwrap();
    generation(&client).await.unwrap();
    artifacts(&client).await.unwrap();
    settings(&client).await.unwrap();
    operations(&client).await.unwrap();
    members(&client).await.unwrap();

    let dial = |address: &str| -> Result<Line, ConnectError> {
        Options::default().line_over(address, TcpStream::connect::<String>)
    };
    let dialled: Result<Client, ConnectError> = Client::with_dialer([address], options(), dial);
    let survey: Survey = dialled.unwrap().survey().await;
    assert_eq!(survey.leader(), Some(1));
}

async fn jobs(client: &Client) -> Result<(), Error> {
    let accepted: Accepted = client.submit(&submission(ID)).await?;
    let finished: Job = client.wait(&accepted).await?;
    let read: Job = client.job(ID).await?;
    assert_eq!((finished.job, read.parameters), (ID, Some(submission(ID).parameters)));

    let mut watch: Watch = client.watch(ID);
    let first: Option<Result<Event, Error>> = watch.next().await;
    let rest: Vec<Result<Event, Error>> = watch.into_stream().collect().await;
    assert!(first.is_some() && !rest.is_empty());

    let page: JobPage = client.jobs(&Phase::ALL, 10_u32).await?;
    let same: JobPage = client.jobs_after(&Phase::ALL, 10_u32, "").await?;
    assert_eq!((page.total, &page), (1, &same));
    let cancelled: Job = client.cancel(ID).await?;
    let retried: Accepted = client.retry(ID).await?;
    assert!(cancelled.phase == Phase::Cancelled && retried.job != ID);

    let batch: Vec<BatchOutcome> = client.submit_batch(&[submission(JobId::generate())]).await?;
    assert_eq!((batch.len(), BATCH_JOBS_MAX), (1, 1_000_usize));
    let stats: QueueStats = client.queue_stats().await?;
    assert!(!stats.paused);
    let one: Purged = client.purge(&[ID], &author()).await?;
    let others: Purged = client.purge_phases(&[Phase::Succeeded], 10_u32, &author()).await?;
    assert_eq!((one.purged, others.left), (1, 0));
    Ok(())
}

async fn generation(client: &Client) -> Result<(), GenerateError> {
    let submission = Submission::new(TextToImage::new("a cat"));
    let mut events = 0;
    let generated: Generated = client.generate(&submission, |_: &Event| events += 1).await?;
    let job: Job = client.finish(submission.job, |_: &Event| ()).await?;
    let images: Vec<Image> = client.fetch(&job).await?;
    assert!(events > 0 && !images.is_empty() && images == generated.images);
    Ok(())
}

async fn artifacts(client: &Client) -> Result<(), ArtifactError> {
    let stored: Result<Artifact, Error> = client.put_artifact(vec![1_u8, 2, 3]).await;
    let bytes: Vec<u8> = client.artifact(&stored?).await?;
    assert_eq!(bytes, [1, 2, 3]);
    Ok(())
}

async fn settings(client: &Client) -> Result<(), Error> {
    let before: Settings = client.settings().await?;
    let after: Settings =
        client.set_settings(Some(before.version), &[setting_change()], &author()).await?;
    let history: Vec<SettingsVersion> = client.settings_history().await?;
    let trail: Vec<TrailRecord> = client.trail(10_u32).await?;
    assert_eq!((history[0].version, trail.len()), (after.version, 1));
    Ok(())
}

async fn operations(client: &Client) -> Result<(), Error> {
    let status: Status = client.status().await?;
    let examination: Examination = client.examine().await?;
    let mark: u64 = client.place_mark().await?;
    let digest: MarkDigest = client.digest_at(mark).await?;
    assert_eq!([status.node, examination.node, digest.node], [1, 1, 1]);
    let snapshot: Snapshot = client.take_snapshot().await?;
    let backup: Option<Backup> = client.back_up().await?;
    assert!(snapshot.bytes > 0 && backup.is_some());
    let leader: NodeId = client.transfer_leader(Some(2_u64)).await?;
    assert_eq!(leader, 2);
    Ok(())
}

async fn members(client: &Client) -> Result<(), Error> {
    let all: Vec<Member> = client.members().await?;
    let added: Member = client.add_member("http://127.0.0.1:9", "text").await?;
    let promoted: Member = client.promote_member(added.node, "text").await?;
    let demoted: Member = client.demote_member(added.node, member_change()).await?;
    assert_eq!((all.len(), promoted.role, demoted.role), (3, Role::Voter, Role::Learner));
    let by = Replacement::Learner(added.node);
    let replacement: Member = client.replace_member(3_u64, &by, member_change()).await?;
    let drained: Member = client.set_member(2_u64, &member_update()).await?;
    assert!(replacement.node == added.node && drained.draining);
    client.remove_member(2_u64, member_change()).await
}

#[test]
fn values_can_be_parsed() {
    let id: Result<JobId, ParseJobIdError> = ID.to_string().parse();
    assert_eq!(id, Ok(ID));
    let lora: Result<Lora, String> = "ink:0.5".parse();
    assert_eq!(lora, Ok(Lora { name: "ink".to_owned(), weight: 0.5 }));
    assert_eq!(LineError::new("text").to_string(), "text");
}
