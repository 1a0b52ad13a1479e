//! The service `Pools` on a running node, with the largest requests.

use super::*;
use atelier_artifacts::ARTIFACT_BYTES_MAX;
use atelier_proto::client::v1::pools_client::PoolsClient;
use bytes::Bytes;
use tonic::Code;

/// Bytes of the largest workflow.
const WORKFLOW_BYTES_MAX: usize = 8 * 1024 * 1024;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_input_and_workflow_are_accepted_and_larger_ones_refused() {
    let data = TempDir::new().expect("a directory");
    let mut config = config(1, data.path(), Vec::new());
    config.engine.enabled = false;
    let node = start(config, listeners().await).await;
    ready(&node).await;
    let address = format!("http://{}", node.peer.grpc_address().expect("it listens"));
    let mut pools = PoolsClient::new(Channel::from_shared(address).expect("a URI").connect_lazy());
    let (name, protocol) = ("studio".to_owned(), "comfyui".to_owned());
    pools.add_pool(wire::AddPoolRequest { name, protocol, author: None }).await.expect("added");

    let chunks = |more: usize| {
        let chunk = |data: Bytes| wire::InputChunk { data, ..Default::default() };
        let first = wire::InputChunk { file_name: "a.mp4".into(), ..chunk(vec![7; more].into()) };
        let rest = vec![chunk(vec![7; 1 << 20].into()); ARTIFACT_BYTES_MAX >> 20];
        tokio_stream::iter([first].into_iter().chain(rest))
    };
    let input = pools.put_input(chunks(0)).await.expect("stored").into_inner();
    assert!(input.name.ends_with(".mp4") && input.bytes == ARTIFACT_BYTES_MAX as u64, "{input:?}");
    assert_eq!(
        pools.put_input(chunks(1)).await.expect_err("too large").code(),
        Code::InvalidArgument
    );

    let request = |bytes: usize| {
        let graph = format!(r#"{{"1":{{"class_type":"Load","inputs":{{"a":"{}"}}}}}}"#, input.name);
        let mut workflow = graph.into_bytes();
        workflow.resize(bytes, b' ');
        wire::SubmitWorkflowRequest { workflow: workflow.into(), ..Default::default() }
    };
    pools.submit_workflow(request(WORKFLOW_BYTES_MAX)).await.expect("accepted");
    let refused = pools.submit_workflow(request(WORKFLOW_BYTES_MAX + 1)).await;
    assert_eq!(refused.expect_err("too large").code(), Code::InvalidArgument);
    let listed = pools.list_pools(wire::ListPoolsRequest {}).await.expect("listed").into_inner();
    assert_eq!(listed.pools[0].queued, 1);
    stop(node).await;
}
