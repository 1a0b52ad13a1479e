//! A job as a peer accepts it: its pictures are there at once.

use super::{Service, lock, picture};
use atelier_proto::client::v1 as wire;

impl Service {
    /// Whether there is no room for a job that is not there yet; each tenant has its own.
    pub(super) fn is_full_for(&self, request: &wire::SubmitRequest) -> bool {
        let world = lock(&self.world);
        let is_known = world.jobs.contains_key(&request.job_id);
        let tenant = if request.tenant.is_empty() { "default" } else { &request.tenant };
        let taken = || world.jobs.values().filter(|job| job.tenant == tenant).count();
        !is_known && world.room.is_some_and(|room| taken() >= room)
    }

    pub(super) fn accept(&self, request: wire::SubmitRequest) -> wire::SubmitReply {
        let mut world = lock(&self.world);
        let duplicate = world.jobs.contains_key(&request.job_id);
        let wire::submit_request::Parameters::TextToImage(mut text) =
            request.parameters.expect("a client sends parameters");
        let mut warnings = request.warnings;
        if !request.raw_prompt && text.prompt.contains("(cat:1.3)") {
            text.prompt = text.prompt.replace("(cat:1.3)", "cat");
            let message = "prompt weights are ignored".to_owned();
            warnings.push(wire::Warning { message, ..Default::default() });
        }
        let artifacts = (0..text.images.max(1)).map(|image| {
            let bytes = picture(image);
            let digest = blake3::hash(&bytes).to_hex().to_string();
            let length = bytes.len() as u64;
            world.artifacts.insert(digest.clone(), bytes);
            wire::Artifact { digest, bytes: length, media_type: "image/png".into() }
        });
        let job = wire::Job {
            job_id: request.job_id.clone(),
            phase: wire::Phase::Queued.into(),
            tenant: if request.tenant.is_empty() { "default".into() } else { request.tenant },
            priority: request.priority.checked_sub(1).unwrap_or(5),
            submitted_ms: 1_795_290_563_000,
            log_index: 6,
            artifacts: artifacts.collect(),
            warnings,
            parameters: Some(wire::job::Parameters::TextToImage(text)),
            ..Default::default()
        };
        world.jobs.entry(request.job_id.clone()).or_insert(job);
        wire::SubmitReply { job_id: request.job_id, duplicate, log_index: 6 }
    }
}
