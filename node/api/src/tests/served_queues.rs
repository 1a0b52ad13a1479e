//! What the API shows of the queues, the requests and the nodes of served models.

use super::*;
use atelier_proto::peer::v1::RelayTicket;
use atelier_state::{Cancel, RegisterNode, features};
use prost::Message;

pub(super) fn register(node: u64, model: &str) -> Command {
    Command::RegisterNode(RegisterNode {
        node: NodeId(node),
        address: "http://127.0.0.1:7".to_owned(),
        incarnation: u64::MAX,
        slots: 4,
        class: String::new(),
        model: model.to_owned(),
        witness: false,
        serves: Some("chat".into()),
    })
}

/// Node 7 serves `chat`. Request 1 is cancelled, and request 2 waits.
fn with_requests() -> World {
    let world = world();
    let ticket = RelayTicket { origin: 1, relay: 1, path: "/v1/embeddings".to_owned() };
    let request = |job| {
        let submit = Submit::new(JobId(job), "openai/v1", ticket.encode_to_vec().into());
        Command::Submit(Submit { queue: Some("chat".into()), ..submit })
    };
    world.log.apply(&[
        Command::RaiseFeatures(RaiseFeatures { level: features::SERVED_MODELS }),
        register(7, "smol"),
        request(1),
        request(2),
        Command::Cancel(Cancel { job: JobId(1), reason: String::new(), finished_ms: 1 }),
    ]);
    world
}

#[tokio::test(start_paused = true)]
async fn requests_are_listed_and_counted_apart_from_image_jobs() {
    let world = with_requests();
    let cancelled = vec![wire::Phase::Cancelled.into()];
    for (model, phases, total) in
        [("", vec![], 0), ("", cancelled.clone(), 0), ("chat", vec![], 2), ("chat", cancelled, 1)]
    {
        let served_model = model.to_owned();
        let request = wire::ListJobsRequest { phases, served_model, ..Default::default() };
        let list =
            world.gateway.list_jobs(Request::new(request)).await.expect("a list").into_inner();
        assert_eq!((list.total, list.jobs.len() as u64), (total, total));
        assert!(list.jobs.iter().all(|it| it.served_model == model && it.path == "/v1/embeddings"));
    }
    let stats = world.gateway.queue_stats(Request::new(wire::QueueStatsRequest {})).await;
    let stats = stats.expect("the statistics").into_inner();
    assert_eq!((stats.queued, stats.served[0].queued, stats.served[0].slots), (0, 1, 4));
    assert_ne!(world.gateway.models.newest_model(), "smol");
}

#[tokio::test(start_paused = true)]
async fn a_request_cannot_be_retried() {
    let retry = Request::new(wire::RetryJobRequest { job_id: JobId(1).to_string() });
    let refused = with_requests().gateway.retry_job(retry).await.expect_err("it has no body");
    assert!(refused.message().contains("send the request again"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn the_memory_limit_of_image_jobs_refuses_no_request() {
    let mut world = with_requests();
    world.gateway.set_unfinished_bytes_max(0);
    let order =
        crate::RelayOrder { model: "chat".to_owned(), path: "", priority: None, deadline_s: 0 };
    let context = crate::RequestContext::new(crate::Principal::default());
    assert!(world.gateway.served.open_relay(context, order).await.is_ok());
}
