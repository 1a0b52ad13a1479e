//! Labels a job's outputs as generated before they are stored, if the cluster's settings say so.
//!
//! Probes and self-tests take other paths, so their digests do not depend on the settings.

use super::Link;
use atelier_artifacts::ARTIFACT_BYTES_MAX;
use atelier_engine::port::Output;
use atelier_imaging::label;
use atelier_ports::tasks;
use atelier_state::Warning;

/// Labels an output, or else adds a warning to it. JSON, such as a manifest, needs no label.
pub(super) async fn apply(link: &dyn Link, output: &mut Output) {
    let part = link.part(&[]);
    if !part.labels_generated || output.media_type == "application/json" {
        return;
    }
    let data = output.data.clone();
    let labelled = tasks::blocking(move || label::add(&data, part.labels_producer.as_deref()));
    match labelled.await {
        Ok(Some(data)) if data.len() <= ARTIFACT_BYTES_MAX => output.data = data,
        _ => output.warnings.push(Warning {
            code: "output_not_labelled".to_owned(),
            field: String::new(),
            message: format!(
                "an output of type {} is not labelled as generated; only a valid PNG, JPEG or \
                 WebP below {} MiB can be",
                output.media_type,
                ARTIFACT_BYTES_MAX >> 20
            ),
        }),
    }
}
