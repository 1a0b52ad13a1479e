//! LoRAs of the model's directory, on real processes: for their own job alone, and the same bytes whoever draws.

use crate::support::{Cluster, Setup, denoising, picture, risen, slow, until};
use atelier_client::{Client, Error, JobId, Lora, Submission};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use tempfile::TempDir;

const CAT: &str = "a cat on a blue background";
const STEPS: u32 = 8;
/// Width of the bundled model.
const DIM: usize = 192;
/// Its main layers.
const LAYERS: usize = 4;

/// A LoRA of rank 1 for the values of every layer of a stack, as a safetensors file.
fn lora(stack: &str, value: f32) -> Vec<u8> {
    let (mut head, mut data) = (Vec::new(), Vec::<u8>::new());
    for layer in 0..LAYERS {
        for (part, shape) in [("lora_A", [1, DIM]), ("lora_B", [DIM, 1])] {
            let begin = data.len();
            // Not all the same: a norm stands before each layer.
            let sign = |at: usize| if at.is_multiple_of(3) { -value } else { value };
            data.extend((0..DIM).flat_map(|at| sign(at).to_le_bytes()));
            let name = format!("transformer.{stack}.{layer}.attention.to_v.{part}.weight");
            let offsets = [begin, data.len()];
            head.push(format!(
                r#""{name}":{{"dtype":"F32","shape":{shape:?},"data_offsets":{offsets:?}}}"#
            ));
        }
    }
    let head = format!("{{{}}}", head.join(","));
    [&(head.len() as u64).to_le_bytes()[..], head.as_bytes(), &data].concat()
}

/// The bundled model with a LoRA, and with one that was made for another model.
fn model() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let model = folder.path().join("toy");
    fs::create_dir_all(model.join("loras")).unwrap();
    for entry in fs::read_dir(Setup::default().model).unwrap() {
        let entry = entry.unwrap();
        symlink(entry.path(), model.join(entry.file_name())).unwrap();
    }
    fs::write(model.join("loras/ink.safetensors"), lora("layers", 0.1)).unwrap();
    fs::write(model.join("loras/other.safetensors"), lora("blocks", 0.1)).unwrap();
    fs::create_dir(model.join("loras/styles")).unwrap();
    fs::write(model.join("loras/styles/Wash.SFT"), lora("layers", 0.1)).unwrap();
    symlink("nowhere", model.join("loras/dead.safetensors")).unwrap();
    (folder, model)
}

fn cat(loras: &[(&str, f64)], steps: u32) -> Submission {
    let mut wanted = picture(CAT, 7, steps);
    let lora = |(name, weight): &(&str, f64)| Lora { name: (*name).to_owned(), weight: *weight };
    wanted.parameters.loras = loras.iter().map(lora).collect();
    wanted
}

async fn draw(client: &Client, wanted: Submission) -> Vec<u8> {
    let wanted = Submission { job: JobId::generate(), ..wanted };
    let mut drawn = client.generate(&wanted, |_| ()).await.unwrap();
    drawn.images.remove(0).bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lora_changes_the_pictures_of_its_own_job_whoever_draws_them() {
    let (_folder, model) = model();
    let mut cluster = Cluster::start(Setup { model, ..Setup::default() });
    let client = cluster.client();
    risen(&client, 5).await;
    let plain = draw(&client, cat(&[], STEPS)).await;
    let inked = draw(&client, cat(&[("ink", 0.8)], STEPS)).await;
    assert_ne!(inked, plain);
    assert!(draw(&client, cat(&[("wash", 0.8)], STEPS)).await == inked, "a copy in a subfolder");
    // Side by side, so that each peer draws of both.
    let again = futures_util::future::join_all((0..12).map(|number| {
        let loras: &[(&str, f64)] = if number % 2 == 0 { &[("ink", 0.8)] } else { &[] };
        draw(&client, cat(loras, STEPS))
    }));
    for (number, drawn) in again.await.into_iter().enumerate() {
        assert!(drawn == if number % 2 == 0 { &inked[..] } else { &plain }, "picture {number}");
    }

    let refused = client.submit(&cat(&[("pixel", 1.0)], STEPS)).await.expect_err("refused");
    assert!(matches!(refused, Error::Invalid { .. }), "{refused}");
    assert!(refused.to_string().contains("this model has ink, other"), "{refused}");
    let unfit = client.generate(&cat(&[("other", 1.0)], STEPS), |_| ()).await.expect_err("failed");
    assert!(unfit.to_string().contains("other: the LoRA changes none"), "{unfit}");

    // Whoever goes on from another peer's checkpoint draws with the same LoRA.
    let long = slow(cat(&[("ink", 0.8)], 0));
    let undisturbed = draw(&client, long.clone()).await;
    let again = Submission { job: JobId::generate(), ..long };
    let accepted = client.submit(&again).await.unwrap();
    let event = until(&client, accepted.job, |event| denoising(event, 25)).await;
    cluster.kill(event.job.node.expect("somebody draws it"));
    let finished = client.finish(accepted.job, |_| ()).await.unwrap();
    assert_eq!(client.fetch(&finished).await.unwrap().remove(0).bytes, undisturbed);
}
