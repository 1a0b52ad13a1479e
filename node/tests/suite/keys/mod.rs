//! API keys on clusters of real processes: revocation, closing under load, and [`secure`] clusters.

mod clients;
mod secure;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use atelier_client::ApiKey;
use atelier_proto::client::v1::atelier_client::AtelierClient;
use atelier_proto::client::v1::submit_request::Parameters;
use atelier_proto::client::v1::{SubmitRequest, TextToImage};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::support::Cluster;
pub(crate) use crate::support::keys as access;
use access::{JOB, JOBS, Uses, cli, close, connection, create, open_cluster, request, revoke};
use atelier_testing::polling::until;

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_key_fails_on_every_node_and_its_streams_end() {
    let cluster = open_cluster().await;
    let admin = create(cli(&cluster, None), "root", "admin");
    close(&cluster, &admin).await;
    let leaked = create(cli(&cluster, Some(&admin)), "leaked", "generate");
    let kept = create(cli(&cluster, Some(&admin)), "kept", "generate");
    let mut of_leaked = Uses::start(&cluster, &leaked).await;
    let mut of_kept = Uses::start(&cluster, &kept).await;
    let signed = of_leaked.signed.clone();
    assert!(of_leaked.all_continue());

    revoke(connection(&cluster, 2, &admin), "leaked").await;

    of_leaked.ended().await;
    for id in cluster.ids() {
        assert_eq!(request(&cluster.http(id), None, &signed, "").await.0, 401);
    }
    assert!(of_kept.all_continue(), "other keys are unaffected");
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_a_cluster_under_load_fails_no_request_with_a_key() {
    let cluster = open_cluster().await;
    let admin = create(cli(&cluster, None), "root", "admin");
    let key = create(cli(&cluster, None), "app", "generate");
    let mut uses = Uses::start(&cluster, &key).await;
    let mut load = Load::start(&cluster, &key);
    load.advances().await;

    close(&cluster, &admin).await;

    load.advances().await;
    let accepted = load.stop().await;
    assert!(uses.all_continue(), "streams with a key stay open");
    let jobs = access::client(&cluster, &admin).job_infos("", &[], 1, "").await.unwrap();
    assert_eq!(jobs.total, accepted + 1, "one job is that of the streams");
}

/// Submits to every node over HTTP and gRPC, without retries. A failed request fails the test.
struct Load {
    accepted: Vec<Arc<AtomicU64>>,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

impl Load {
    fn start(cluster: &Cluster, key: &ApiKey) -> Load {
        let (stop, tasks) = (CancellationToken::new(), JoinSet::new());
        let mut load = Load { accepted: Vec::new(), stop, tasks };
        for id in cluster.ids() {
            let grpc = AtelierClient::new(connection(cluster, id, key));
            load.repeat(move || {
                let image = TextToImage { prompt: "a cat".to_owned(), ..TextToImage::default() };
                let parameters = Some(Parameters::TextToImage(image));
                let (mut grpc, job) =
                    (grpc.clone(), SubmitRequest { parameters, ..SubmitRequest::default() });
                async move { drop(grpc.submit(job).await.unwrap()) }
            });
            let (address, key) = (cluster.http(id), key.clone());
            load.repeat(move || {
                let (address, key) = (address.clone(), key.clone());
                async move {
                    let (status, body) = request(&address, Some(&key), JOBS, JOB).await;
                    assert!((200..300).contains(&status), "{status}: {body}");
                }
            });
        }
        load
    }

    fn repeat<F: Future<Output = ()> + Send>(&mut self, submit: impl Fn() -> F + Send + 'static) {
        let (accepted, stop) = (Arc::new(AtomicU64::new(0)), self.stop.clone());
        self.accepted.push(accepted.clone());
        self.tasks.spawn(async move {
            while !stop.is_cancelled() {
                submit().await;
                accepted.fetch_add(1, Ordering::SeqCst);
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
    }

    /// Waits until each client has had 20 more jobs accepted.
    async fn advances(&mut self) {
        for accepted in &self.accepted {
            let wanted = accepted.load(Ordering::SeqCst) + 20;
            // A client that has panicked no longer holds its counter.
            let is_over =
                || accepted.load(Ordering::SeqCst) >= wanted || Arc::strong_count(accepted) == 1;
            until("jobs are accepted", || async { is_over().then_some(()) }).await;
        }
        assert!(self.tasks.try_join_next().is_none(), "a request failed");
    }

    /// Returns the number of accepted jobs.
    async fn stop(self) -> u64 {
        self.stop.cancel();
        self.tasks.join_all().await;
        self.accepted.iter().map(|accepted| accepted.load(Ordering::SeqCst)).sum()
    }
}
