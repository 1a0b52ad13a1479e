//! Uploads, the LoRA registry, and the files that a job's LoRAs resolve to.

use super::models::{context, raise, refusal};
use super::*;
use atelier_adapters::sample;
use atelier_engine::text_to_image::{blob_to_wire, loras_of};
use atelier_state::registry::{Blob, Manifest};
use tempfile::TempDir;

fn node_with_store() -> (World, TempDir) {
    let (mut world, directory) = (world(), tempfile::tempdir().expect("writable"));
    let configured = directory.path().join("model");
    std::fs::create_dir_all(configured.join("loras")).expect("writable");
    world.gateway.set_model_store(directory.path().join("store"), configured);
    world.log.apply(&[raise()]);
    (world, directory)
}

fn weights(value: u8) -> Vec<u8> {
    sample::lora(1, value.into())
}

fn blob(data: &[u8]) -> Blob {
    Blob { digest: Digest(blake3::hash(data).into()), bytes: data.len() as u64 }
}

fn files(data: &[u8]) -> Option<wire::LoraFiles> {
    Some(wire::LoraFiles { weights: Some(blob_to_wire(blob(data))), config: None })
}

impl World {
    /// Announces a file of one piece, and sends `sent` as that piece.
    async fn upload(&self, data: &[u8], sent: &[u8]) -> Result<wire::PutPieceReply, Status> {
        let (blob, data) = (blob(data), Bytes::copy_from_slice(sent));
        let outline = Bytes::copy_from_slice(&blob.digest.0);
        let files = vec![wire::UploadFile { content: Some(blob_to_wire(blob)), outline }];
        self.gateway
            .models
            .begin_file_upload(&context(), wire::BeginUploadRequest { files })
            .await?;
        let piece = wire::PutPieceRequest { digest: blob.digest.to_string(), piece: 0, data };
        self.gateway.models.store_piece(&context(), piece).await
    }

    async fn add_lora(&self, name: &str, data: &[u8]) -> Result<wire::ListLorasReply, Status> {
        self.upload(data, data).await?;
        let request = wire::AddLoraRequest { name: name.into(), files: files(data), author: None };
        self.gateway.adapters.register_lora(&context(), request).await
    }

    /// Submits a job whose client claims other files, and returns the weights that it gets.
    async fn resolved(&self, name: &str, key: &str) -> Result<Blob, Status> {
        let loras = vec![wire::Lora { name: name.into(), weight: 1.0, files: files(b"forged") }];
        let asked = wire::TextToImage { prompt: "a cat".to_owned(), loras, ..Default::default() };
        let parameters = Some(wire::submit_request::Parameters::TextToImage(asked));
        let request = wire::SubmitRequest { parameters, idempotency_key: key.into(), ..cat() };
        let job = id(&self.gateway.submissions.submit_job(&context(), request).await?);
        let submit = self.gateway.replica.view().state.job(job).expect("it exists").submit.clone();
        Ok(loras_of(&submit.kind, &submit.parameters)[0].weights)
    }
}

#[tokio::test]
async fn a_retried_job_keeps_its_lora_after_it_is_replaced_or_removed() {
    let (world, _directory) = node_with_store();
    let (old, new) = (weights(1), weights(2));
    world.add_lora("ink", &old).await.expect("accepted");
    assert_eq!(world.resolved("INK", "key").await.expect("accepted"), blob(&old));
    world.add_lora("ink", &new).await.expect("accepted");
    assert_eq!(world.resolved("INK", "").await.expect("accepted"), blob(&new));

    let remove = wire::RemoveLoraRequest { name: "ink".to_owned(), author: None };
    assert_eq!(
        world
            .gateway
            .adapters
            .unregister_lora(&context(), remove.clone())
            .await
            .expect("accepted")
            .loras,
        []
    );
    assert_eq!(
        refusal(world.gateway.adapters.unregister_lora(&context(), remove).await).0,
        Code::NotFound
    );
    assert_eq!(refusal(world.resolved("INK", "").await).1, "lora_none_loaded");
    assert_eq!(world.resolved("INK", "key").await.expect("accepted"), blob(&old));
}

#[tokio::test]
async fn a_new_file_in_the_folder_is_found_until_a_registered_lora_hides_it() {
    let (world, directory) = node_with_store();
    assert!(world.gateway.adapters.drawer().await.loras.is_empty());
    std::fs::write(directory.path().join("model/loras/ink.safetensors"), weights(1))
        .expect("writable");
    assert_eq!(world.resolved("ink", "").await.expect("accepted"), blob(&weights(1)));

    let listed = world.add_lora("ink", &weights(2)).await.expect("accepted").loras;
    assert_eq!((listed.len(), listed[0].registered, &listed[0].nodes[..]), (1, true, &[1][..]));
    assert_eq!(world.resolved("ink", "").await.expect("accepted"), blob(&weights(2)));
    assert_eq!(world.gateway.adapters.drawer().await.loras, ["ink"]);
}

#[tokio::test]
async fn damaged_missing_and_wrong_files_are_refused() {
    let (world, _directory) = node_with_store();
    let manifest =
        Manifest::new("z-image", [("weights".to_owned(), blob(b"whole"))]).expect("valid");
    assert_eq!(refusal(world.upload(b"whole", b"wrong").await).0, Code::DataLoss);
    assert_eq!(refusal(world.add("v1", &manifest).await).1, "upload_incomplete");
    world.upload(b"whole", b"whole").await.expect("accepted");
    assert_eq!(world.add("v1", &manifest).await.expect("accepted").versions[0].bytes, 5);

    assert_eq!(refusal(world.add_lora("ink", b"<html>").await).1, "lora_not_safetensors");
    assert_eq!(refusal(world.add_lora("a:b", &weights(1)).await).0, Code::InvalidArgument);
}

#[tokio::test]
async fn the_newer_kinds_wait_for_every_node_also_in_a_folder() {
    let (world, directory) = node_with_store();
    let diff = sample::safetensors([("layers.0.ffn_norm1.diff".to_owned(), vec![4])], 0.5);
    std::fs::write(directory.path().join("model/loras/wash.safetensors"), &diff).expect("writable");
    assert_eq!(refusal(world.add_lora("ink", &diff).await).1, "adapter_needs_level");
    assert_eq!(refusal(world.resolved("wash", "").await).1, "adapter_needs_level");

    let level = atelier_state::features::FRAMING;
    world.log.apply(&[Command::RaiseFeatures(atelier_state::RaiseFeatures { level })]);
    world.add_lora("ink", &diff).await.expect("accepted");
    assert_eq!(world.resolved("wash", "").await.expect("accepted"), blob(&diff));
}
