//! Converts an engine's description to and from engine.v1.

use crate::model_files::{FileStamp, ModelFile, ModelFiles};
use crate::port::{EngineInfo, ImageDefaults};
use atelier_proto::engine::v1 as wire;
use atelier_state::Digest;
use atelier_state::registry::{Blob, Manifest, ManifestError, VariantOrigin};
use std::sync::Arc;
use std::time::Duration;

pub(super) fn ready_to_wire(info: &EngineInfo, self_test: Duration) -> wire::Ready {
    let manifest = info.files.manifest.as_ref();
    let entries = manifest.into_iter().flat_map(Manifest::files).map(|(path, blob)| {
        let digest = blob.digest.0.to_vec().into();
        wire::ManifestFile { path: path.clone(), bytes: blob.bytes, digest }
    });
    let variant_origin = manifest.and_then(Manifest::variant_origin);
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
        cpu_fallback: None,
        self_test_warning: None,
        variant_origin: variant_origin.map_or("", VariantOrigin::code).to_owned(),
        reads_job: true,
    }
}

pub(super) fn ready_from_wire(
    ready: wire::Ready,
    is_stored: bool,
) -> Result<EngineInfo, ManifestError> {
    let wire::Ready { class, model, default_width, default_height, default_steps, .. } = ready;
    let wire::Ready { guided, directory, files, family, manifest, variant_origin, .. } = ready;
    let entry = |file: wire::ManifestFile| Some((file.path, blob(&file.digest, file.bytes)?));
    let entries = manifest.into_iter().filter_map(entry);
    let manifest = (!family.is_empty()).then(|| Manifest::new(&family, entries)).transpose()?;
    let variant_origin = VariantOrigin::from_code(&variant_origin);
    let manifest = manifest.map(|manifest| manifest.with_variant_origin(variant_origin));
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

pub(super) fn blob(digest: &[u8], bytes: u64) -> Option<Blob> {
    Some(Blob { digest: Digest(digest.try_into().ok()?), bytes })
}
