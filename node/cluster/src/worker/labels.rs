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
    if output.media_type == "application/json" {
        return;
    }
    let part = link.part(&[]);
    if part.hides_prompts
        && let Err(message) = edit(output, "stripped of its prompt", label::strip).await
    {
        let field = String::new();
        output.warnings.push(Warning { code: "output_not_stripped".to_owned(), field, message });
    }

    let producer = part.labels_producer.clone();
    let add = move |data: &Bytes| label::add(data, producer.as_deref());
    if part.labels_generated
        && let Err(message) = edit(output, "labelled as generated", add).await
    {
        let field = String::new();
        output.warnings.push(Warning { code: "output_not_labelled".to_owned(), field, message });
    }
}

async fn edit(
    output: &mut Output,
    aim: &str,
    change: impl FnOnce(&Bytes) -> Option<Bytes> + Send + 'static,
) -> Result<(), String> {
    let data = output.data.clone();
    let changed = tasks::blocking(move || change(&data)).await.ok().flatten();
    output.data = changed.filter(|data| data.len() <= ARTIFACT_BYTES_MAX).ok_or_else(|| {
        format!(
            "an output of type {} is not {aim}; only a valid PNG, JPEG or WebP below {} MiB can be",
            output.media_type,
            ARTIFACT_BYTES_MAX >> 20
        )
    })?;
    Ok(())
}
