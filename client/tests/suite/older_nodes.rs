//! The library against a node that responds to every request with `UNIMPLEMENTED`.

use atelier_client::{
    ApiKey, Author, BackupDestination, Client, Error, InventoryScope, KeptQuery, NewWorkerToken,
    UsageQuery,
};
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use super::support::quick;

#[tokio::test]
async fn a_missing_service_is_reported_with_its_feature_level() {
    let client = client_of_an_empty_node();
    let key = ApiKey::generate().unwrap();
    let token = NewWorkerToken::new("spot");
    let created = client.create_worker_token(&key, &token, &Author::default()).await;

    for (message, lacking, level) in [
        (conflict(client.regions().await), "support regions", 9),
        (conflict(client.keys().await), "support API keys", 11),
        (conflict(client.scaling().await), "report scaling or usage", 17),
        (conflict(client.usage(&UsageQuery::default()).await), "report scaling or usage", 17),
        (conflict(created), "support worker tokens", 20),
        (conflict(client.list_pools().await), "support pools", 21),
        (conflict(client.pool_scaling("video").await), "support pools", 21),
        (conflict(client.webhook_secret("").await), "support webhooks", 25),
    ] {
        let cause = format!("this node does not {lacking}, which need feature level {level}");
        assert_eq!(message, format!("{cause}; upgrade every node"));
    }
    assert_eq!(
        conflict(client.models().await),
        "the node runs an older atelierd, which has no model registry; upgrade every node"
    );
}

#[tokio::test]
async fn the_http_api_is_suggested_where_it_came_first() {
    let client = client_of_an_empty_node();

    for (message, action) in [
        (conflict(client.search_jobs("cat", &[], 0, "").await), "search jobs"),
        (conflict(client.kept_jobs(&KeptQuery::default()).await), "list kept jobs"),
        (conflict(client.import_parameters("a file").await), "import parameters"),
    ] {
        let cause = format!("this node is too old to {action} over gRPC");
        assert_eq!(message, format!("{cause}; upgrade every node, or use the HTTP API"));
    }
}

#[tokio::test]
async fn only_an_optional_service_may_be_missing() {
    let client = client_of_an_empty_node();

    assert!(client.inventory(InventoryScope::Registered).await.unwrap().is_none());
    assert!(client.backups(BackupDestination::Storage).await.unwrap().is_none());
    assert!(client.back_up_to_storage(true).await.unwrap().is_none());
    assert!(matches!(client.status().await, Err(Error::Internal { .. })));
}

/// Each of these passes an async closure on, which can make a future lose `Send` unnoticed.
#[tokio::test]
async fn calls_can_run_in_a_spawned_task() {
    let client = client_of_an_empty_node();
    let calls = async move {
        assert!(client.status().await.is_err());
        assert!(client.scaling().await.is_err());
        assert!(client.import_parameters("a file").await.is_err());
    };
    tokio::spawn(calls).await.unwrap();
}

fn client_of_an_empty_node() -> Client {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = incoming.local_addr().unwrap().to_string();
    tokio::spawn(Server::builder().add_routes(Routes::default()).serve_with_incoming(incoming));
    Client::connect([address], quick()).unwrap()
}

#[track_caller]
fn conflict<T>(result: Result<T, Error>) -> String {
    match result.err() {
        Some(Error::Conflict { message, leader: None }) => message,
        other => panic!("expected a conflict, got {other:?}"),
    }
}
