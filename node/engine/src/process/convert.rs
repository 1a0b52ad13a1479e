//! Converts an engine's description and a job's LoRAs and options to and from engine.v1.

use crate::model_files::{FileStamp, ModelFile, ModelFiles};
use crate::port::{EngineError, EngineInfo, ImageDefaults, Work};
use crate::text_to_image::Lora;
use atelier_prompt::options;
use atelier_proto::client::v1 as client;
use atelier_proto::engine::v1 as wire;
use atelier_state::Digest;
use atelier_state::registry::{Blob, LoraFiles, Manifest, ManifestError};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub(super) fn ready_to_wire(info: &EngineInfo, self_test: Duration) -> wire::Ready {
    let manifest = info.files.manifest.as_ref();
    let entries = manifest.into_iter().flat_map(Manifest::files).map(|(path, blob)| {
        let digest = blob.digest.0.to_vec().into();
        wire::ManifestFile { path: path.clone(), bytes: blob.bytes, digest }
    });
    wire::Ready {
        class: info.class.clone(),
        model: info.model.clone(),
        default_width: info.image_defaults().width,
        default_height: info.image_defaults().height,
        default_steps: info.image_defaults().steps,
        guided: info.image_defaults().guided,
        directory: info.files.directory.to_string_lossy().into_owned(),
        files: info.files.files.iter().map(file_to_wire).collect(),
        self_test_us: u64::try_from(self_test.as_micros()).unwrap_or(u64::MAX),
        family: manifest.map_or("", Manifest::family).to_owned(),
        manifest: entries.collect(),
        controlnet_capacity: None,
    }
}

pub(super) fn ready_from_wire(
    ready: wire::Ready,
    is_stored: bool,
) -> Result<EngineInfo, ManifestError> {
    let wire::Ready { class, model, default_width, default_height, default_steps, .. } = ready;
    let wire::Ready { guided, directory, files, family, manifest, .. } = ready;
    let entry = |file: wire::ManifestFile| Some((file.path, blob(&file.digest, file.bytes)?));
    let entries = manifest.into_iter().filter_map(entry);
    let manifest = (!family.is_empty()).then(|| Manifest::new(&family, entries)).transpose()?;
    let files = files.into_iter().filter_map(file_from_wire).collect();
    let files = Arc::new(ModelFiles { directory: directory.into(), files, manifest, is_stored });
    let (width, height, steps) = (default_width, default_height, default_steps);
    let images = Some(ImageDefaults { width, height, steps, guided });
    Ok(EngineInfo { class, model, serves: None, images, files })
}

fn file_to_wire(file: &ModelFile) -> wire::ModelFile {
    let FileStamp { bytes, inode, modified_ns, changed_ns } = file.stamp;
    let path = file.path.to_string_lossy().into_owned();
    let digest = file.digest.to_vec().into();
    wire::ModelFile { path, bytes, inode, modified_ns, changed_ns, digest }
}

fn file_from_wire(file: wire::ModelFile) -> Option<ModelFile> {
    let wire::ModelFile { path, bytes, inode, modified_ns, changed_ns, digest } = file;
    let digest = digest.as_ref().try_into().ok()?;
    let stamp = FileStamp { bytes, inode, modified_ns, changed_ns };
    Some(ModelFile { path: path.into(), stamp, digest })
}

/// Fails if a file of the LoRA has no path.
pub(super) fn lora_to_wire(
    lora: &Lora,
    paths: &BTreeMap<Digest, PathBuf>,
) -> Result<wire::Lora, EngineError> {
    let Lora { name, weight, files } = lora;
    let file = |Blob { digest, bytes }| {
        let missing = || format!("the file {digest} of LoRA {name:?} is not on this node");
        let path = paths.get(&digest).ok_or_else(|| EngineError::Failed(missing()))?;
        let path = path.to_string_lossy().into_owned();
        Ok(wire::LoraFile { path, bytes, digest: digest.0.to_vec().into() })
    };
    Ok(wire::Lora {
        name: name.clone(),
        weight: *weight,
        weights: files.map(|files| file(files.weights)).transpose()?,
        config: files.and_then(|files| files.config).map(file).transpose()?,
    })
}

pub(super) fn loras_from_wire(loras: Vec<wire::Lora>) -> (Vec<Lora>, BTreeMap<Digest, PathBuf>) {
    let mut paths = BTreeMap::new();
    let mut file = |file: Option<wire::LoraFile>| {
        let wire::LoraFile { path, bytes, digest } = file?;
        let blob = blob(&digest, bytes)?;
        paths.insert(blob.digest, path.into());
        Some(blob)
    };
    let loras = loras.into_iter().map(|wire::Lora { name, weight, weights, config }| {
        let files = file(weights).map(|weights| LoraFiles { weights, config: file(config) });
        Lora { name, weight, files }
    });
    (loras.collect(), paths)
}

/// Returns a job's options with the files that they name; fails if one is not there.
pub(super) fn options_to_wire(
    job: &client::TextToImage,
    work: &Work,
) -> Result<Option<wire::Options>, EngineError> {
    if !options::are_set(job) {
        return Ok(None);
    }
    let missing = |what: String| EngineError::Failed(format!("{what} is not on this node"));
    let path = |control: &client::Control| {
        let digest = control.file.clone().unwrap_or_default().digest;
        let path = digest.parse().ok().and_then(|digest: Digest| work.lora_paths.get(&digest));
        let path = path.ok_or_else(|| missing(format!("the ControlNet {:?}", control.name)))?;
        Ok((digest, path.to_string_lossy().into_owned()))
    };
    let image = |digest: &String| {
        let image = digest.parse().ok().and_then(|digest: Digest| work.inputs.0.get(&digest));
        image.cloned().ok_or_else(|| missing(format!("the control image {digest}")))
    };
    let control_image = job.control.as_ref().map(|it| &it.image).filter(|it| !it.is_empty());
    Ok(Some(wire::Options {
        sampling: job.sampling.clone(),
        control: job.control.clone(),
        control_image: control_image.map(image).transpose()?.unwrap_or_default(),
        upscale: job.upscale.clone(),
        skips_first_pass: options::skips_first_pass(job),
        paths: options::controls(job).map(path).collect::<Result<_, _>>()?,
    }))
}

fn blob(digest: &[u8], bytes: u64) -> Option<Blob> {
    Some(Blob { digest: Digest(digest.try_into().ok()?), bytes })
}
