//! `--metadata`: writes the generation parameters into saved images.

use atelier_client::{Image, JobInfo};

#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Metadata {
    /// Write the prompt and parameters into each saved PNG; its bytes then differ from its digest
    #[arg(long, env = "ATELIER_METADATA", hide_env_values = true, value_parser = switch)]
    metadata: bool,
}

impl Metadata {
    /// Returns a job's images as they are to be saved. Their digests have been checked by then.
    pub(crate) fn apply(self, job: &JobInfo, mut images: Vec<Image>) -> Vec<Image> {
        if self.metadata {
            for (index, image) in (0..).zip(&mut images) {
                image.bytes = job.with_metadata(index, std::mem::take(&mut image.bytes));
            }
        }
        images
    }
}

fn switch(text: &str) -> Result<bool, String> {
    match text.trim().to_lowercase().as_str() {
        "1" | "true" | "yes" => Ok(true),
        "0" | "false" | "no" | "" => Ok(false),
        _ => Err("expected ATELIER_METADATA to be 1, true, yes, 0, false, no or empty".to_owned()),
    }
}
