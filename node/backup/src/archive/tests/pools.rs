//! Kept results of pools.

use super::*;
use crate::tests::pools::{join_pool, lease_in_pool, workflow};
use atelier_proto::client::v1::PoolImages;
use atelier_state::pools::Protocol;
use prost::Message;
use serde_json::json;

impl World {
    /// Completes, archives and purges a pool's job. Returns its folder and its `job.json`.
    async fn keep_of_pool(
        &self,
        (protocol, parameters): (Protocol, Vec<u8>),
        files: &[(&str, &'static str)],
    ) -> (String, Value) {
        join_pool(&self.log, protocol);
        let (job, token) = lease_in_pool(&self.log, 1, protocol, parameters);
        let mut artifacts = Vec::new();
        for (media_type, text) in files {
            let (digest, media_type) = (self.store(text).await, (*media_type).to_owned());
            artifacts.push(ArtifactRef { digest, bytes: 1, media_type, holders: vec![NodeId(1)] });
        }
        let done = Complete { job, token, artifacts, finished_ms: 1, warnings: Vec::new() };
        assert_eq!(self.log.apply(&[Command::Complete(done)]).replies, [Reply::Done]);
        assert!(self.archiver.archive_due().await && self.backlog().is_empty());
        let mut kept = self.archiver.state().job(job).cloned().expect("it is retained");
        kept.artifacts.iter_mut().for_each(|artifact| artifact.holders.clear());
        self.log.apply(&[Command::Forget(Forget { jobs: vec![job] })]);
        let folder = format!("{RESULTS}/default/{job}-{}", kept.accepted.0);
        assert_eq!(self.archiver.job(job, Some("default")).await, Ok(Some(kept)));
        let document = serde_json::from_slice(&self.object(&format!("{folder}/job.json")).await);
        (folder, document.expect("it is JSON"))
    }
}

#[tokio::test(start_paused = true)]
async fn a_kept_workflow_becomes_plain_files_that_outlive_its_purge() {
    let world = world();
    let (request, input) = (world.store("request").await, world.store("input").await);
    let files = [("video/mp4", "video"), ("image/webp", "still"), ("application/json", "manifest")];
    let (folder, document) =
        world.keep_of_pool((Protocol::ComfyUi, workflow(request, input)), &files).await;
    let names = ["0.mp4", "1.webp", "manifest.json", "workflow.json", "input-0.jpg"];
    for (name, text) in names.into_iter().zip(["video", "still", "manifest", "request", "input"]) {
        assert_eq!(world.object(&format!("{folder}/{name}")).await, text);
        let digest = digest_of(&text.into()).await;
        assert_eq!(world.archiver.has_image(digest, "default").await, Ok(true), "{name}");
        let served = world.archiver.parts.artifacts.fetch_archived_of(digest, None).await;
        assert_eq!(served.expect("it is indexed").bytes, text);
    }
    let (name, digest) = (format!("{input}-0000000000000007.jpg"), input.to_string());
    assert_eq!(
        document["inputs"],
        json!([{ "file": "input-0.jpg", "digest": digest, "name": name }])
    );
    assert_eq!(document["images"].as_array().map(Vec::len), Some(2));
    assert_eq!(document["images"][0]["media_type"], "video/mp4");
    assert_eq!([&document["pool"], &document["workflow"]["summary"]], ["studio", "a cat"]);
}

#[tokio::test(start_paused = true)]
async fn a_kept_image_of_a_pool_has_its_parameters() {
    let world = world();
    let image = world.store("input").await.to_string();
    let source = Some(Source { image, ..Default::default() });
    let image = TextToImage { prompt: "a cat".into(), seed: 7, source, ..Default::default() };
    let parameters =
        PoolImages { image: Some(image), guidance_scale: Some(4.1), ..Default::default() };
    let job = (Protocol::OpenAiImages, parameters.encode_to_vec());
    let (folder, document) = world.keep_of_pool(job, &[("image/jpeg", "result")]).await;
    assert_eq!(world.object(&format!("{folder}/0.jpg")).await, "result");
    assert_eq!(world.object(&format!("{folder}/input.png")).await, "input");
    let shown = ["protocol", "prompt", "seed", "guidance_scale", "width"].map(|key| &document[key]);
    assert_eq!(json!(shown), json!(["openai-images", "a cat", 7, 4.1, null]));
}
