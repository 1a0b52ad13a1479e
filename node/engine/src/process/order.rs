//! A job with the files that it names, on both sides of the pipe.

use super::{DrawFailure, OrderError, released_draw};
use crate::port::{Inputs, Point, Work, WorkError};
use crate::text_to_image::{JobSpec, input_images};
use atelier_proto::engine::v1 as wire;
use atelier_state::Digest;
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// What an engine is to generate.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Order {
    /// The node's name for it.
    pub work: u64,
    /// The parameters. Width, height, steps and images are never 0.
    pub job: JobSpec,
    /// Steps between checkpoints; 0: after each step that costs more than a quarter of a second.
    pub checkpoint_steps: u32,
    /// Where to continue; earlier images are neither generated nor reported.
    pub resume: Option<Point>,
    pub(crate) inputs: Inputs,
    pub(crate) paths: BTreeMap<Digest, PathBuf>,
}

impl Order {
    /// Creates the order of a job that names no files.
    pub fn new(work: u64, job: JobSpec) -> Order {
        let (inputs, paths) = Default::default();
        Order { work, job, checkpoint_steps: 0, resume: None, inputs, paths }
    }

    /// Returns the PNG of an input image, a mask or a control image.
    ///
    /// # Errors
    /// If the node did not send it.
    pub fn input(&self, digest: &str) -> Result<&Bytes, OrderError> {
        let png = digest.parse::<Digest>().ok().and_then(|digest| self.inputs.0.get(&digest));
        png.ok_or_else(|| OrderError::storage(missing_input(digest)))
    }

    /// Returns where a file of a LoRA or a ControlNet is. The caller verifies its digest.
    ///
    /// # Errors
    /// If the node did not send a path.
    pub fn path(&self, digest: &str) -> Result<&Path, OrderError> {
        let path = digest.parse::<Digest>().ok().and_then(|digest| self.paths.get(&digest));
        path.map(PathBuf::as_path).ok_or_else(|| OrderError::storage(missing_file(digest)))
    }

    pub(super) fn from_wire(mut draw: wire::Draw) -> Result<Order, OrderError> {
        let (checkpoint_steps, resume) = (draw.checkpoint_steps, draw.resume.take());
        let resume =
            resume.map(|wire::Point { image, step, latents }| Point { image, step, latents });
        let order = match draw.job.take() {
            Some(job) => read(draw.work, job)?,
            None => released_draw::read(draw),
        };
        Ok(Order { checkpoint_steps, resume, ..order })
    }
}

fn read(work: u64, sent: wire::Job) -> Result<Order, DrawFailure> {
    // Decoding drops unknown fields, and the images would then not be the requested ones.
    let is_whole = |job: &JobSpec| job.0.encoded_len() == sent.parameters.len();
    let Some(job) = JobSpec::decode(&sent.kind, &sent.parameters).ok().filter(is_whole) else {
        let cause = "the engine's program is older than its node, and does not know a parameter \
                     of this job; restart the node so that both have the same version";
        return Err(DrawFailure::Failed(cause.to_owned()));
    };
    let (inputs, paths) = (Inputs(by_digest(sent.inputs)), by_digest(sent.paths));
    Ok(Order { inputs, paths, ..Order::new(work, job) })
}

pub(super) fn by_digest<T, U: From<T>>(sent: BTreeMap<String, T>) -> BTreeMap<Digest, U> {
    sent.into_iter().filter_map(|(key, value)| Some((key.parse().ok()?, value.into()))).collect()
}

/// Returns a message with the images and paths that a job names, but without its parameters.
///
/// # Errors
/// If the work lacks one of them.
pub(super) fn files_of(job: &JobSpec, work: &Work) -> Result<wire::Job, WorkError> {
    let mut sent = wire::Job::default();
    for digest in input_images(job) {
        let (png, digest) = (work.inputs.0.get(&digest), digest.to_string());
        let png = png.ok_or_else(|| WorkError::storage(missing_input(&digest)))?;
        sent.inputs.insert(digest, png.clone());
    }
    for blob in job.files().iter().flat_map(|files| files.blobs()) {
        let (path, digest) = (work.lora_paths.get(&blob.digest), blob.digest.to_string());
        let path = path.ok_or_else(|| WorkError::storage(missing_file(&digest)))?;
        sent.paths.insert(digest, path.to_string_lossy().into_owned());
    }
    Ok(sent)
}

fn missing_input(digest: &str) -> String {
    format!("the input image {digest} is missing")
}

fn missing_file(digest: &str) -> String {
    format!("the file {digest} of a LoRA or a ControlNet is not on this node")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text_to_image::TEXT_TO_IMAGE_KIND;

    #[test]
    fn a_job_of_a_newer_node_fails_so_that_another_worker_gets_it() {
        let prompt = |kind: &str, tail: &[u8]| {
            let parameters = [b"\x0a\x05a cat".as_slice(), tail].concat().into();
            let job = wire::Job { kind: kind.to_owned(), parameters, ..Default::default() };
            read(1, job).map(|order| order.job.prompt.clone())
        };
        assert_eq!(prompt(TEXT_TO_IMAGE_KIND, b""), Ok("a cat".to_owned()));
        let field_1000 = b"\xc0\x3e\x01";
        assert!(matches!(prompt(TEXT_TO_IMAGE_KIND, field_1000), Err(DrawFailure::Failed(_))));
        assert!(matches!(prompt("text_to_image/v99", b""), Err(DrawFailure::Failed(_))));
    }
}
