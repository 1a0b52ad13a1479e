//! The gRPC front door over a log that works at once, or fails as it is told.

mod archive;
mod loras;
mod metrics;
pub(crate) mod models;
mod operate;
mod preview;
pub(crate) mod regions;
mod requests;
mod retries;
mod served_queues;
mod tenants;
mod wait;
mod webhooks;
mod workers;
mod workflows;

use super::*;
use crate::context::DEADLINE_DEFAULT;
use crate::grpc::timeout_of;
use crate::testing::{UNANSWERED, World, cat, step, world};
use atelier_cluster::liveness::Beat;
use atelier_engine::port::{EngineStep, Vitals};
use atelier_ports::maintenance::Upkeep;
use atelier_ports::testing::TokioClock;
use atelier_ports::{Clock, Log};
use atelier_ports::{ProposeError, RaftStatus};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::atelier_server::Atelier;
use atelier_proto::metadata;
use atelier_state::limits::PARAMETERS_BYTES_MAX;
use atelier_state::{
    ArtifactRef, Author, Complete, Digest, NodeId, RaiseFeatures, Revoke, RevokeReason, Submit,
};
use atelier_state::{Command, LogIndex, Reply};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request};

fn id(reply: &wire::SubmitReply) -> JobId {
    reply.job_id.parse().expect("a job id")
}

/// The next event within the time that a real client would wait.
async fn next(events: &mut <Gateway as Atelier>::WatchStream) -> Result<wire::JobEvent, Status> {
    let event = tokio::time::timeout(Duration::from_secs(60), events.next()).await;
    event.expect("an event comes in time").expect("the watch goes on")
}

#[tokio::test(start_paused = true)]
async fn a_submitted_job_is_read_back_and_a_repeat_is_the_same_job() {
    let world = world();
    let first = world.submit().await;
    assert!(!first.duplicate);
    let job_id = first.job_id.clone();
    let repeat = Request::new(wire::SubmitRequest { job_id: job_id.clone(), ..cat() });
    let repeat = world.gateway.submit(repeat).await.expect("accepted").into_inner();
    assert_eq!((&repeat.job_id, repeat.duplicate), (&job_id, true));
    assert_eq!(repeat.log_index, first.log_index);
    let job = world.gateway.get_job(Request::new(wire::GetJobRequest { job_id })).await;
    let job = job.expect("known").into_inner();
    assert_eq!((job.phase(), job.position, job.priority), (wire::Phase::Queued, 1, 5));
    let Some(wire::job::Parameters::TextToImage(asked)) = job.parameters else {
        panic!("the parameters come back")
    };
    assert_eq!((asked.prompt.as_str(), asked.images), ("a cat", 1));
}

#[tokio::test(start_paused = true)]
async fn a_watch_tells_each_phase_and_step_to_the_end() {
    let world = world();
    let job = id(&world.submit().await);
    let mut events = world.watch(&job.to_string()).await;
    let queued = next(&mut events).await.expect("an event").job.expect("a job");
    assert_eq!((queued.phase(), queued.position), (wire::Phase::Queued, 1));
    world.register(1);
    let token = world.assign(job, 1);
    let leased = next(&mut events).await.expect("an event");
    assert_eq!(leased.job.expect("a job").phase(), wire::Phase::Leased);
    let writer = world.board.begin(job, token);
    writer.publish(step(3));
    let progress = next(&mut events).await.expect("an event").progress.expect("a step");
    assert_eq!((progress.node, progress.token, progress.step), (1, token.0, 3));
    let digest = Digest([7; 32]);
    let artifact = ArtifactRef {
        digest,
        bytes: 5,
        media_type: "image/png".to_owned(),
        holders: vec![NodeId(1)],
    };
    let complete =
        Complete { job, token, artifacts: vec![artifact], finished_ms: 11, warnings: Vec::new() };
    let index = world.log.apply(&[Command::Complete(complete)]).log_index;
    let done = next(&mut events).await.expect("an event");
    assert_eq!(done.log_index, index.0);
    let done = done.job.expect("a job");
    assert_eq!((done.phase(), done.artifacts.len()), (wire::Phase::Succeeded, 1));
    assert!(events.next().await.is_none(), "nothing follows the terminal phase");
}

#[tokio::test(start_paused = true)]
async fn a_watch_follows_the_job_to_another_worker() {
    let world = world();
    let job = id(&world.submit().await);
    world.register(1);
    let old = world.assign(job, 1);
    let old_writer = world.board.begin(job, old);
    old_writer.publish(step(5));
    let mut events = world.watch(&job.to_string()).await;
    let leased = next(&mut events).await.expect("an event");
    assert_eq!(leased.progress, None);
    let progress = next(&mut events).await.expect("an event").progress.expect("a step");
    assert_eq!((progress.token, progress.step), (old.0, 5));
    let revoke = Revoke { job, token: old, reason: RevokeReason::Silent };
    world.log.apply(&[Command::Revoke(revoke)]);
    let queued = next(&mut events).await.expect("an event");
    assert_eq!((queued.progress, queued.job.expect("a job").position), (None, 1));
    let new = world.assign(job, 1);
    let leased = next(&mut events).await.expect("an event");
    assert_eq!(leased.job.expect("a job").token, new.0);
    old_writer.publish(step(6));
    let writer = world.board.begin(job, new);
    writer.publish(step(1));
    let progress = next(&mut events).await.expect("an event").progress.expect("a step");
    assert_eq!((progress.token, progress.step), (new.0, 1), "the old worker's steps are dropped");
}

#[tokio::test(start_paused = true)]
async fn an_idle_watch_gives_signs_of_life_and_ends_when_the_peer_leaves() {
    let world = world();
    let job = id(&world.submit().await);
    let mut events = world.watch(&job.to_string()).await;
    let first = next(&mut events).await.expect("an event");
    let begun = tokio::time::Instant::now();
    let second = next(&mut events).await.expect("a sign of life");
    assert_eq!(first, second);
    assert!(begun.elapsed() <= Duration::from_secs(6));
    world.leaving.send_replace(true);
    let status = next(&mut events).await.expect_err("the peer leaves");
    assert_eq!(status.code(), Code::Unavailable);
    assert!(events.next().await.is_none());
    let status = world.refused_submit(Request::new(cat())).await;
    assert_eq!(status.code(), Code::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_names_the_job() {
    let world = world();
    let failure = ProposeError::Unknown("the leader was lost".to_owned());
    *world.log.failure.lock().expect("no panic") = Some(failure);
    let mut request = Request::new(wire::SubmitRequest { job_id: JobId(77).to_string(), ..cat() });
    request.set_timeout(Duration::from_secs(2));
    let begun = tokio::time::Instant::now();
    let status = world.refused_submit(request).await;
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert!(status.message().contains(&JobId(77).to_string()), "{status}");
    assert!(begun.elapsed() < Duration::from_secs(2), "our answer comes before the server's");
}

#[tokio::test(start_paused = true)]
async fn without_a_leader_a_submit_is_held_then_unavailable_with_hints() {
    let world = world();
    let none = ProposeError::NotLeader { leader: None };
    *world.log.failure.lock().expect("no panic") = Some(none);
    world.log.status.send_modify(|status| (status.is_leader, status.leader) = (false, None));
    let begun = tokio::time::Instant::now();
    let status = world.refused_submit(Request::new(cat())).await;
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(begun.elapsed() > Duration::from_secs(25), "it was held: {:?}", begun.elapsed());
    assert!(status.metadata().contains_key(metadata::RETRY_AFTER));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_held_succeeds_when_a_leader_comes() {
    let world = world();
    let none = ProposeError::NotLeader { leader: None };
    *world.log.failure.lock().expect("no panic") = Some(none);
    world.log.status.send_modify(|status| (status.is_leader, status.leader) = (false, None));
    let submit = world.submit();
    let elect = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        *world.log.failure.lock().expect("no panic") = None;
        let leads = |status: &mut RaftStatus| {
            (status.is_leader, status.leader) = (true, Some(NodeId(1)));
        };
        world.log.status.send_modify(leads);
    };
    let (reply, ()) = tokio::join!(submit, elect);
    assert!(!reply.duplicate);
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_says_when_to_come_back() {
    let refusal = error::refused(&atelier_state::Refusal::QueueFull(100));
    assert_eq!(refusal.code(), Code::ResourceExhausted);
    assert_eq!(refusal.metadata().get("retry-after").expect("a hint"), "5");
    let conflict = atelier_state::Refusal::IdempotencyConflict(JobId(3));
    assert_eq!(error::refused(&conflict).code(), Code::AlreadyExists);
}

#[tokio::test(start_paused = true)]
async fn jobs_above_the_bytes_are_refused_and_repeats_are_not() {
    let mut world = world();
    let job_id = world.submit().await.job_id;
    let state = world.gateway.replica.view().state;
    let (_, job) = state.jobs().next().expect("one was accepted");
    let bytes = state.unfinished_bytes();
    assert_eq!((bytes, state.ended_bytes()), (job.bytes(), 0));
    world.gateway.reconfigure(|parts| parts.unfinished_bytes_max = bytes + 1);
    let jobs = vec![cat(), wire::SubmitRequest { job_id: job_id.clone(), ..cat() }, cat()];
    let batch = Request::new(wire::SubmitBatchRequest { jobs });
    let outcomes = Atelier::submit_batch(&world.gateway, batch)
        .await
        .expect("an answer")
        .into_inner()
        .outcomes;
    use wire::batch_outcome::Outcome::{Accepted, Refused};
    let outcomes: Vec<_> = outcomes.into_iter().filter_map(|it| it.outcome).collect();
    let is_right =
        matches!(&outcomes[..], [Accepted(_), Accepted(same), Refused(_)] if same.duplicate);
    assert!(is_right, "room for one, a repeat needs none: {outcomes:?}");
    world.refused_submit(Request::new(cat())).await;
    let repeat = wire::SubmitRequest { job_id, ..cat() };
    let repeat = world.gateway.submit(Request::new(repeat)).await.expect("a repeat").into_inner();
    assert!(repeat.duplicate);
    world.gateway.reconfigure(|parts| parts.unfinished_bytes_max = bytes);
    let status = world.refused_submit(Request::new(cat())).await;
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert_eq!(status.metadata().get("retry-after").expect("a hint"), "5");
    assert!(status.message().contains(&format!("the limit is {bytes}")), "{}", status.message());
}

#[tokio::test(start_paused = true)]
async fn an_unknown_job_is_told_apart_from_an_unreachable_leader() {
    let world = world();
    let request = || Request::new(wire::GetJobRequest { job_id: JobId(9).to_string() });
    let status = world.gateway.get_job(request()).await.expect_err("unknown");
    assert_eq!(status.code(), Code::NotFound);
    world.log.status.send_modify(|status| (status.is_leader, status.leader) = (false, None));
    let status = world.gateway.get_job(request()).await.expect_err("unknown");
    assert_eq!(status.code(), Code::Unavailable, "it may well exist");
}

#[tokio::test(start_paused = true)]
async fn cancelling_twice_answers_as_the_first_time_and_a_result_stays() {
    let world = world();
    let job_id = world.submit().await.job_id;
    for _ in 0..2 {
        let request = Request::new(wire::CancelJobRequest { job_id: job_id.clone() });
        let job = world.gateway.cancel_job(request).await.expect("cancelled").into_inner();
        assert_eq!(job.phase(), wire::Phase::Cancelled);
        assert_eq!(job.error, "cancelled by a client");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_stores_a_code_only_once_every_member_supports_it() {
    let world = world();
    for (level, stored) in [(6, "cancelled by a client"), (7, "cause:requested")] {
        world.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level })]);
        let job_id = world.submit().await.job_id;
        let id = job_id.parse().expect("a job id");
        let request = Request::new(wire::CancelJobRequest { job_id });
        let job = world.gateway.cancel_job(request).await.expect("cancelled").into_inner();
        assert_eq!(world.gateway.replica.view().state.job(id).expect("kept").cancel_reason, stored);
        assert_eq!(job.error, "cancelled by a client");
        assert_eq!(
            world.gateway.jobs.cancel_cause(&job),
            Some(atelier_state::CancelCause::Requested)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_artifact_comes_in_chunks_and_a_missing_one_is_not_found() {
    let world = world();
    let bytes = Bytes::from((0..200_000_u32).map(|i| i as u8).collect::<Vec<u8>>());
    let digest = world.gateway.parts.artifacts.put(bytes.clone()).await.expect("kept");
    let fetch = |digest: Digest| {
        let request = wire::GetArtifactRequest { digest: digest.to_string() };
        Atelier::get_artifact(&world.gateway, Request::new(request))
    };
    let chunks = fetch(digest).await.expect("found").into_inner();
    let chunks: Vec<Bytes> = chunks.map(|chunk| chunk.expect("a chunk").data).collect().await;
    assert!(chunks.iter().all(|chunk| chunk.len() <= 64 * 1024));
    assert_eq!(chunks.concat(), bytes);
    let status = fetch(Digest([1; 32])).await.err().expect("nobody has it");
    assert_eq!(status.code(), Code::NotFound);
}

#[tokio::test(start_paused = true)]
async fn an_artifact_waits_for_room_and_who_reads_nothing_gives_way() {
    let mut world = world();
    world
        .gateway
        .reconfigure(|parts| parts.clock = Arc::new(TokioClock(tokio::time::Instant::now())));
    let (reading, most) =
        (&world.gateway.requests.reading, limits::response_budget::ANSWERS_KIB_MAX);
    let digest =
        world.gateway.parts.artifacts.put(Bytes::from(vec![7; 200_000])).await.expect("kept");
    let fetch = || {
        let request = wire::GetArtifactRequest { digest: digest.to_string() };
        Atelier::get_artifact(&world.gateway, Request::new(request))
    };
    let clock = world.gateway.parts.clock.clone();
    // No job has it, and it lies here: 196 KiB.
    let picture = 300;
    let half = (most - picture) as u64 * 512;
    let others = ["one", "another"].map(|caller| reading.room_now(caller, half).expect("free"));
    let mut unread = fetch().await.expect("there is room for a picture").into_inner();
    assert_eq!(reading.kib_left(), picture - 196, "it takes what it needs");
    let begun = clock.now();
    let read = fetch().await.expect("the first one reads nothing of his").into_inner();
    let waited = clock.now() - begun;
    assert!((5..7).contains(&waited.as_secs()), "he had his first moments: {waited:?}");
    let told = unread.next().await.expect("told").expect_err("it is taken from him");
    assert!(told.message().contains("too slowly"), "{told}");
    assert!(unread.next().await.is_none());
    drop(read);
    assert_eq!(reading.kib_left(), picture);
    let _more = reading.room_for(clock.as_ref(), "others", 200 * 1024).await.expect("room");
    let status = fetch().await.err().expect("nobody reads, and nothing is given back");
    assert_eq!(status.code(), Code::Unavailable);
    drop(others);
    assert!(fetch().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn uploads_that_never_come_hold_up_no_other_picture() {
    let world = world();
    let context = models::context();
    let upload =
        || Box::pin(world.gateway.inputs.put_artifact(&context, futures_util::stream::pending()));
    let mut uploads: Vec<_> = (0..8).map(|_| upload()).collect();
    assert!(uploads.iter_mut().all(|upload| upload.now_or_never().is_none()));
    assert!(world.gateway.requests.turn().now_or_never().is_some_and(|turn| turn.is_ok()));
}

#[tokio::test(start_paused = true)]
async fn who_waits_long_for_a_turn_is_refused() {
    let mut world = world();
    world
        .gateway
        .reconfigure(|parts| parts.clock = Arc::new(TokioClock(tokio::time::Instant::now())));
    let mut turns = Vec::new();
    let refused = loop {
        match world.gateway.requests.turn().await {
            Ok(turn) => turns.push(turn),
            Err(refused) => break refused,
        }
    };
    assert_eq!((turns.len(), refused.code()), (3, Code::Unavailable));
    assert!(refused.metadata().contains_key("retry-after"), "{refused}");
    assert_eq!(world.gateway.parts.clock.now().as_secs(), 30);
}

#[tokio::test(start_paused = true)]
async fn a_new_member_does_not_get_the_id_of_a_founder_that_has_not_registered() {
    let world = world();
    world.submit().await;
    world.log.status.send_modify(|status| {
        status.addresses.extend([2, 3].map(|id| (NodeId(id), format!("http://founder-{id}:1"))));
    });
    let add = wire::AddMemberRequest { address: "http://127.0.0.1:9001".to_owned(), author: None };
    let added = Atelier::add_member(&world.gateway, Request::new(add)).await.expect("added");
    assert_eq!(added.into_inner().node, 4);
}

#[tokio::test(start_paused = true)]
async fn members_are_added_promoted_and_removed() {
    let world = world();
    world.submit().await;
    let address = "http://127.0.0.1:9001".to_owned();
    let request = wire::AddMemberRequest { address, author: None };
    let add = || Request::new(request.clone());
    let added = Atelier::add_member(&world.gateway, add()).await.expect("added").into_inner();
    assert_eq!((added.node, added.role()), (2, wire::MemberRole::Learner));
    let again =
        Atelier::add_member(&world.gateway, add()).await.expect("it has not come yet").into_inner();
    assert_eq!(again.node, added.node, "a repeat is no second member");
    let hasty = wire::PromoteMemberRequest { node: added.node, ..Default::default() };
    let status =
        Atelier::promote_member(&world.gateway, Request::new(hasty)).await.expect_err("a pair");
    assert!(status.message().contains("there would be two voters"), "{status}");
    let accepted = wire::PromoteMemberRequest { accept_two_voters: true, ..Default::default() };
    let promote = |node| wire::PromoteMemberRequest { node, ..accepted.clone() };
    let promoted = Request::new(promote(added.node));
    let promoted =
        Atelier::promote_member(&world.gateway, promoted).await.expect("promoted").into_inner();
    assert_eq!(promoted.role(), wire::MemberRole::Voter);
    let again = Atelier::add_member(&world.gateway, add()).await.expect_err("it is a member");
    assert_eq!(again.code(), Code::FailedPrecondition);
    let unknown = Request::new(promote(99));
    let status = Atelier::promote_member(&world.gateway, unknown).await.expect_err("no learner");
    assert_eq!(status.code(), Code::FailedPrecondition);
    let request = wire::RemoveMemberRequest { node: added.node, ..Default::default() };
    let author = Some(wire::Author { why: "x".repeat(10_000), ..Default::default() });
    let wordy = wire::RemoveMemberRequest { author, ..request.clone() };
    let status =
        Atelier::remove_member(&world.gateway, Request::new(wordy)).await.expect_err("too long");
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(world.log.status.borrow().voters.contains(&NodeId(added.node)), "nothing was changed");
    let remove = || Request::new(request.clone());
    Atelier::remove_member(&world.gateway, remove()).await.expect("removed");
    assert!(world.gateway.replica.view().state.node(NodeId(added.node)).is_none());
    let status = Atelier::remove_member(&world.gateway, remove()).await.expect_err("gone");
    assert_eq!(status.code(), Code::NotFound);
}

#[tokio::test(start_paused = true)]
async fn members_that_are_added_at_the_same_time_each_get_an_id() {
    let world = world();
    world.register(1);
    let adds = (9001..9005).map(|port| {
        let address = format!("http://127.0.0.1:{port}");
        Atelier::add_member(
            &world.gateway,
            Request::new(wire::AddMemberRequest { address, author: None }),
        )
    });
    futures_util::future::try_join_all(adds).await.expect("all are added");
    assert_eq!(world.log.status.borrow().learners.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn members_are_replaced_drained_and_given_the_lead_and_the_trail_tells_of_it() {
    let world = world();
    world.register(1);
    let raise = RaiseFeatures { level: 3 };
    world.log.apply(&[Command::RaiseFeatures(raise)]);
    let because = |why: &str| Some(wire::Author { why: why.to_owned(), ..Default::default() });
    let author = because("more load");
    let add = wire::AddMemberRequest { address: "http://127.0.0.1:9001".to_owned(), author };
    let second = Atelier::add_member(&world.gateway, Request::new(add)).await.expect("added");
    let second = second.into_inner().node;
    let author = because("it has caught up");
    let promote = wire::PromoteMemberRequest {
        node: second,
        author,
        accept_two_voters: true,
        ..wire::PromoteMemberRequest::default()
    };
    Atelier::promote_member(&world.gateway, Request::new(promote)).await.expect("promoted");

    let request = wire::ReplaceMemberRequest {
        node: second,
        address: "http://127.0.0.1:9002".to_owned(),
        ..wire::ReplaceMemberRequest::default()
    };
    let third =
        Atelier::replace_member(&world.gateway, Request::new(request)).await.expect("replaced");
    let third = third.into_inner();
    assert!(third.node > second && third.role() == wire::MemberRole::Voter);
    let members =
        Atelier::list_members(&world.gateway, Request::new(wire::ListMembersRequest {})).await;
    let members = members.expect("told").into_inner().members;
    assert_eq!(members.iter().map(|one| one.node).collect::<Vec<_>>(), [1, third.node]);

    let transfer = Request::new(wire::TransferLeaderRequest { node: third.node });
    let led = world.gateway.transfer_leader(transfer).await.expect("handed over").into_inner();
    assert_eq!(led.leader, third.node);
    let set = wire::SetMemberRequest { node: 1, draining: Some(true), ..Default::default() };
    world.gateway.set_member(Request::new(set)).await.expect("drained");
    let demote = Request::new(wire::DemoteMemberRequest { node: 1, ..Default::default() });
    Atelier::demote_member(&world.gateway, demote).await.expect("demoted");
    let trail = world.gateway.trail(Request::new(wire::TrailRequest { limit: 0 })).await;
    let trail = trail.expect("told").into_inner().records;
    let acts: Vec<_> = trail.iter().rev().map(|record| &*record.act).collect();
    let third = third.node;
    let expected = [
        "raise the feature level to 3".to_owned(),
        format!("add node {second} at http://127.0.0.1:9001"),
        format!("give node {second} a vote"),
        format!("add node {third} at http://127.0.0.1:9002"),
        format!("put node {third} into the place of node {second}"),
        format!("remove node {second}"),
        format!("hand the lead to node {third}"),
        "node 1: drain".to_owned(),
        "take the vote of node 1".to_owned(),
    ];
    assert_eq!(acts, expected);

    let author = because("it is slow");
    let demote = wire::DemoteMemberRequest { node: third, author, ..Default::default() };
    Atelier::demote_member(&world.gateway, Request::new(demote)).await.expect("demoted");
    let trail = world.gateway.trail(Request::new(wire::TrailRequest { limit: 0 })).await;
    let trail = trail.expect("told").into_inner().records;
    let reasons = trail.into_iter().rev().filter_map(|record| record.author);
    let reasons: Vec<_> = reasons.map(|author| author.why).filter(|why| !why.is_empty()).collect();
    assert_eq!(reasons, ["more load", "it has caught up", "it is slow"]);
}

#[tokio::test(start_paused = true)]
async fn a_change_whose_answer_does_not_come_is_kept_as_unknown() {
    let world = world();
    world.register(1);
    world.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level: 3 })]);
    let add = wire::AddMemberRequest { address: UNANSWERED.to_owned(), author: None };
    let status =
        Atelier::add_member(&world.gateway, Request::new(add)).await.expect_err("nobody knows");
    assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
    let trail = world.gateway.trail(Request::new(wire::TrailRequest { limit: 1 })).await;
    let act = trail.expect("told").into_inner().records.remove(0).act;
    assert!(act.ends_with("at http://127.0.0.1:1; its outcome is not known"), "{act}");
}

/// Its directory was lost, and it asks with an empty one.
#[tokio::test(start_paused = true)]
async fn a_peer_is_let_in_at_the_address_of_a_silent_member_alone() {
    let world = world();
    world.submit().await;
    let address = "http://127.0.0.1:9001";
    let let_in = || world.gateway.members.let_in(address, Author::default(), DEADLINE_DEFAULT);
    let first = let_in().await.expect("let in").node;
    assert_eq!(let_in().await.expect("it has not come yet").node, first);
    world.register(first);
    let beat = Beat {
        node: NodeId(first),
        incarnation: 1,
        running: Vec::new(),
        features: 1,
        wall_ms: 0,
        vitals: Vitals::default(),
    };
    let (liveness, now) = (&world.gateway.parts.leader.liveness, world.gateway.parts.clock.now());
    liveness.lead(now, LogIndex(0));
    liveness.beat(now, beat);
    let refused = let_in().await.expect_err("it lives");
    assert!(refused.message().contains("is still running at http://127.0.0.1:9001"), "{refused}");
    assert_eq!(refused.code(), Code::Unavailable, "it may ask again");

    liveness.follow();
    let second = let_in().await.expect("the first is silent").node;
    assert!(second > first, "ids are never used again");
    let replace = wire::ReplaceMemberRequest {
        node: first,
        address: address.to_owned(),
        ..Default::default()
    };
    let replaced =
        Atelier::replace_member(&world.gateway, Request::new(replace)).await.expect("replaced");
    assert_eq!(replaced.into_inner().node, second);
    assert!(!world.gateway.replica.raft_status().addresses.contains_key(&NodeId(first)));
}

#[tokio::test(start_paused = true)]
async fn what_needs_a_later_feature_level_is_refused_and_strangers_are_not_found() {
    let world = world();
    world.submit().await;
    let set = |node| wire::SetMemberRequest {
        node,
        draining: Some(true),
        ..wire::SetMemberRequest::default()
    };
    let status = world.gateway.set_member(Request::new(set(9))).await.expect_err("a stranger");
    assert_eq!(status.code(), Code::NotFound);
    let status = world.gateway.set_member(Request::new(set(1))).await.expect_err("level 1");
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    let mark = Atelier::place_mark(&world.gateway, Request::new(wire::PlaceMarkRequest {})).await;
    assert_eq!(mark.expect_err("level 1").code(), Code::FailedPrecondition);
    let digest = Request::new(wire::DigestAtRequest { log_index: 1 });
    let status = Atelier::digest_at(&world.gateway, digest).await.expect_err("no mark");
    assert_eq!(status.code(), Code::NotFound);
}

#[tokio::test]
async fn status_tells_where_this_peer_stands() {
    let world = world();
    world.submit().await;
    let status = world.gateway.status(Request::new(wire::StatusRequest {})).await;
    let status = status.expect("told").into_inner();
    assert_eq!((status.node, status.leader, status.queued), (1, 1, 1));
    assert_eq!((status.applied_index, status.commit_index), (1, 1));
    assert_eq!(status.state_digest.len(), 64);
    assert_eq!(status.members.len(), 1);
    assert!(status.members[0].alive);
}

#[tokio::test]
async fn a_status_does_not_wait_for_the_digest_of_a_large_state() {
    let world = world();
    let first = id(&world.submit().await);
    let submit = world.gateway.replica.view().state.job(first).expect("it waits").submit.clone();
    let parameters = Bytes::from(vec![b' '; PARAMETERS_BYTES_MAX]);
    for number in 1..=300 {
        let (job, parameters) = (JobId(number), parameters.clone());
        world.log.apply(&[Command::Submit(Submit { job, parameters, ..submit.clone() })]);
    }
    let status = world.gateway.status(Request::new(wire::StatusRequest {})).await;
    let status = status.expect("told").into_inner();
    assert_eq!((status.queued, &*status.state_digest), (301, ""));
}

#[test]
fn timeouts_are_read_as_grpc_writes_them() {
    let check = |text, expect: Option<Duration>| assert_eq!(timeout_of(text), expect, "{text}");
    check("5S", Some(Duration::from_secs(5)));
    check("250m", Some(Duration::from_millis(250)));
    check("2M", Some(Duration::from_secs(120)));
    check("1H", Some(Duration::from_secs(3_600)));
    check("99999999n", Some(Duration::from_nanos(99_999_999)));
    for unreadable in ["", "S", "5", "123456789S", "-1S", "5X", "5秒"] {
        check(unreadable, None);
    }
}
