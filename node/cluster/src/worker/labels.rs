//! Strips and labels a job's outputs before they are stored, if the cluster's settings say so.
//!
//! Probes and self-tests take other paths, so their digests do not depend on the settings.

use super::Link;
use atelier_artifacts::ARTIFACT_BYTES_MAX;
use atelier_engine::port::Output;
use atelier_imaging::label;
use atelier_ports::tasks;
use atelier_state::Warning;
use bytes::Bytes;

/// Edits an output's metadata, or else adds a warning to it. JSON, such as a manifest, has none.
pub(super) async fn apply(link: &dyn Link, output: &mut Output) {
    let part = link.part(&[]);
    if part.hides_prompts {
        edit(output, label::strip, "output_not_stripped", "stripped of its prompt").await;
    }
    if part.labels_generated {
        let add = move |data: &Bytes| label::add(data, part.labels_producer.as_deref());
        edit(output, add, "output_not_labelled", "labelled as generated").await;
    }
}

async fn edit(
    output: &mut Output,
    change: impl FnOnce(&Bytes) -> Option<Bytes> + Send + 'static,
    code: &str,
    aim: &str,
) {
    if output.media_type == "application/json" {
        return;
    }
    let data = output.data.clone();
    match tasks::blocking(move || change(&data)).await {
        Ok(Some(data)) if data.len() <= ARTIFACT_BYTES_MAX => output.data = data,
        _ => output.warnings.push(Warning {
            code: code.to_owned(),
            field: String::new(),
            message: format!(
                "an output of type {} is not {aim}; only a valid PNG, JPEG or WebP below {} MiB \
                 can be",
                output.media_type,
                ARTIFACT_BYTES_MAX >> 20
            ),
        }),
    }
}
