//! The limit of uploads on a node whose store holds 400 kB.

use super::*;
use crate::{ArtifactParts, ArtifactSettings};
use atelier_engine::text_to_image::JobSpec;
use atelier_net::channel_pool::Lines;
use atelier_net::system::TonicDial;
use atelier_ports::RaftStatus;
use atelier_ports::blob_store::MemoryShelf;
use atelier_ports::testing::TickingClock;
use atelier_ports::view::View;
use atelier_proto::client::v1::{Source, TextToImage};
use atelier_state::erasure::{ErasureStep, Scope};
use atelier_state::{
    ArtifactRef, Assign, Author, Command, Complete, JobId, LogIndex, NodeId, RaiseFeatures,
    RegisterNode, Reply, Submit,
};
use futures_util::FutureExt;
use tokio::sync::watch;

const NODE: NodeId = NodeId(1);
const STORE_BYTES: u64 = 400_000;
const IMAGE_BYTES: u64 = 40_000;

struct Node {
    artifacts: Artifacts,
    parts: ArtifactParts,
    view: watch::Sender<View>,
}

impl Node {
    fn new() -> Node {
        let view = watch::Sender::new(View::default());
        let clock = TickingClock::new(Duration::from_secs(1));
        let parts = ArtifactParts {
            shelf: Arc::new(MemoryShelf::new(clock.clone())),
            lines: Arc::new(Lines::new(Arc::new(TonicDial))),
            status: watch::channel(RaftStatus { node: NODE, ..RaftStatus::default() }).1,
            view: view.subscribe(),
            clock,
        };
        Node { artifacts: open(&parts), parts, view }
    }

    async fn upload(&self, tenant: &str, number: u8) -> Result<Digest, UploadError> {
        // Lets the pause after the last recount pass.
        (0..1_000).for_each(|_| _ = self.parts.clock.now());
        Ok(self.artifacts.keep_upload(tenant, image(number)).await?.digest)
    }

    fn apply(&self, command: &Command) -> Reply {
        let mut view = self.view.borrow().clone();
        let reply = view.state.apply(LogIndex(view.state.applied().0 + 1), command);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        self.view.send_replace(view);
        reply
    }

    fn submit(&self, job: JobId, image: Digest) {
        let source = Some(Source { image: image.to_string(), strength: 0.5, mask: String::new() });
        let asked = TextToImage { prompt: "a cat".into(), source, ..Default::default() };
        let asked = JobSpec::new(asked).expect("valid");
        let submit = Submit::new(job, asked.kind(), asked.encode());
        self.apply(&Command::Submit(Submit { tenant: "a".into(), ..submit }));
    }

    fn succeed(&self, job: JobId) {
        self.apply(&Command::RegisterNode(RegisterNode {
            node: NODE,
            address: "http://127.0.0.1:1".to_owned(),
            incarnation: 1,
            slots: 1,
            class: String::new(),
            model: String::new(),
            witness: false,
            serves: None,
        }));
        let assigned = self.apply(&Command::Assign(Assign { job, node: NODE, incarnation: 1 }));
        let Reply::Assigned { token } = assigned else { panic!("{assigned:?}") };
        let (digest, media_type) = (Digest([9; 32]), "image/png".to_owned());
        let artifacts = vec![ArtifactRef { digest, bytes: 1, media_type, holders: vec![NODE] }];
        let complete = Complete { job, token, artifacts, warnings: Vec::new(), finished_ms: 2 };
        self.apply(&Command::Complete(complete));
    }
}

fn open(parts: &ArtifactParts) -> Artifacts {
    let bytes_max = Some(STORE_BYTES);
    Artifacts::new(parts.clone(), ArtifactSettings { bytes_max, ..ArtifactSettings::new("test") })
}

fn image(number: u8) -> Bytes {
    vec![number; IMAGE_BYTES as usize].into()
}

#[tokio::test]
async fn a_tenant_gets_a_quarter_of_the_store_until_its_uploads_are_collected() {
    let node = Node::new();
    let first = node.upload("a", 1).await.expect("stored");
    node.upload("a", 2).await.expect("stored");
    let full = UploadError::TenantFull { used: 2 * IMAGE_BYTES, limit: STORE_BYTES / 4 };
    assert_eq!(node.upload("a", 3).await, Err(full));
    assert_eq!(node.upload("a", 1).await, Ok(first), "the same image takes no more space");
    assert_eq!(node.artifacts.upload_usage(), UploadUsage { bytes: 2 * IMAGE_BYTES, refused: 1 });

    node.artifacts.parts.shelf.remove(first).await.expect("removed");
    node.upload("a", 3).await.expect("one was collected");
    node.upload("b", 4).await.expect("another tenant has its own limit");
}

#[tokio::test]
async fn an_upload_outlives_its_ten_minutes_while_a_job_uses_it() {
    let mut node = Node::new();
    let status = RaftStatus { node: NODE, leader: Some(NODE), ..RaftStatus::default() };
    node.parts.status = watch::channel(status).1;
    node.artifacts = open(&node.parts);

    // More than ten minutes pass before each upload.
    let used = node.upload("a", 1).await.expect("stored");
    node.submit(JobId(1), used);
    node.succeed(JobId(1));
    node.upload("b", 2).await.expect("stored");
    let fresh = node.upload("c", 3).await.expect("stored");
    let remaining = async || {
        node.artifacts.collect().await.expect("collected");
        let stored = node.parts.shelf.list().await.expect("listed");
        BTreeSet::from_iter(stored.into_iter().map(|(digest, _)| digest))
    };
    assert_eq!(remaining().await, [used, fresh].into());

    node.apply(&Command::Forget(atelier_state::Forget { jobs: vec![JobId(1)] }));
    assert_eq!(remaining().await, [fresh].into());
}

#[tokio::test]
async fn a_store_that_one_tenants_results_fill_takes_the_inputs_of_another() {
    let node = Node::new();
    node.submit(JobId(1), Digest([1; 32]));
    node.succeed(JobId(1));
    node.artifacts.put(vec![0; STORE_BYTES as usize].into()).await.expect("a result is stored");

    let workflow = || Bytes::from_static(b"{}");
    assert_eq!(node.artifacts.keep_upload("a", workflow()).await, Err(UploadError::NoSpace));
    node.artifacts.keep_upload("b", workflow()).await.expect("it has stored nothing");
}

#[tokio::test]
async fn transfers_that_share_a_write_all_own_the_file_but_one_without_its_bytes_does_not() {
    let node = Node::new();
    let (artifacts, digest) = (&node.artifacts, crate::digest_of(&image(1)).await);
    let transfers = ["a", "b", "c"].map(|tenant| {
        artifacts.begin_transfer(digest, vec![artifacts.uploaded_by(tenant)], None).expect("begun")
    });
    let lock = artifacts.traffic.lock(digest).await;
    let mut first = Box::pin(artifacts.write(&transfers[0], image(1)));
    let mut second = Box::pin(artifacts.write(&transfers[1], image(1)));
    assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
    drop(lock);

    first.await.expect("written");
    let owners = artifacts.owners_here(digest).await.expect("listed");
    assert_eq!(Vec::from_iter(owners.iter().map(|it| &*it.tenant)), ["a", "b"]);
    second.await.expect("written");
}

#[tokio::test]
async fn many_tenants_together_leave_half_of_the_store() {
    let node = Node::new();
    let mut last = Ok(Digest([0; 32]));
    for number in 0..20 {
        last = node.upload(&number.to_string(), number).await;
    }
    assert_eq!(last, Err(UploadError::NoSpace));
    assert!(node.artifacts.usage().expect("a limit").bytes <= STORE_BYTES / 2);
}

#[tokio::test]
async fn an_input_counts_across_a_restart_until_its_job_succeeds() {
    let mut node = Node::new();
    for number in [1, 2] {
        node.submit(JobId(number.into()), node.upload("a", number).await.expect("stored"));
    }
    node.artifacts = open(&node.parts);
    node.artifacts.evict().await.expect("it measures the store");
    assert!(matches!(node.upload("a", 3).await, Err(UploadError::TenantFull { .. })));
    node.succeed(JobId(1));
    node.upload("a", 3).await.expect("one no longer counts");
}

#[tokio::test]
async fn copies_from_other_nodes_count_and_have_a_limit() {
    let node = Node::new();
    let mut stored = Vec::new();
    for number in 0..5 {
        let digest = crate::digest_of(&image(number)).await;
        stored.push(node.artifacts.put_copy(digest, image(number), &[], Some("a")).await.is_ok());
    }
    assert_eq!(stored, [true, true, true, false, false]);
    assert!(matches!(node.upload("a", 9).await, Err(UploadError::TenantFull { .. })));
}

#[tokio::test]
async fn an_unused_upload_counts_across_a_restart() {
    let mut node = Node::new();
    for number in [1, 2] {
        node.upload("a", number).await.expect("stored");
    }

    node.artifacts = open(&node.parts);
    node.artifacts.evict().await.expect("it measures the store");

    assert!(matches!(node.upload("a", 3).await, Err(UploadError::TenantFull { .. })));
}

#[tokio::test]
async fn a_tenant_at_its_limit_is_refused_also_a_file_that_another_has() {
    let node = Node::new();
    for (tenant, number) in [("a", 1), ("a", 2), ("b", 3)] {
        node.upload(tenant, number).await.expect("stored");
    }

    assert_eq!(node.upload("a", 3).await, node.upload("a", 4).await);
}

#[tokio::test]
async fn a_copy_that_arrives_during_its_erasure_is_refused() {
    let node = Node::new();
    node.apply(&Command::RaiseFeatures(RaiseFeatures { level: features::RECORDED_FACTS }));
    let records = [node.artifacts.uploaded_by("a").encode()];
    node.apply(&Command::erase(&Scope::new("a", None), ErasureStep::Begin(0, Author::default())));

    let digest = crate::digest_of(&image(1)).await;
    assert!(node.artifacts.put_copy(digest, image(1), &records, None).await.is_err());
    assert_eq!(node.parts.shelf.list().await, Ok(Vec::new()));
}
