//! The events and results of the mock's jobs.

use atelier_proto::client::v1 as wire;

/// The bytes of a job's image.
pub(crate) fn picture(image: u32) -> Vec<u8> {
    let mut bytes = b"\x89PNG\r\n\x1a\n".to_vec();
    bytes.extend(std::iter::repeat_n(image as u8, 100_000));
    bytes
}

/// What a peer shows after a step.
pub(crate) fn preview(step: u32) -> Vec<u8> {
    format!("a PNG of step {step}").into_bytes()
}

/// The life of a job, as a peer tells it, with previews.
pub(crate) fn story(job: &wire::Job, end: wire::Phase) -> Vec<wire::JobEvent> {
    let mut events = Vec::new();
    let mut tell = |phase: wire::Phase, log_index, change: &dyn Fn(&mut wire::Job), stage, step| {
        let mut job = job.clone();
        job.phase = phase.into();
        job.artifacts.clear();
        change(&mut job);
        let at = |stage: &str| wire::Progress {
            node: 2,
            token: 7,
            stage: stage.to_owned(),
            step,
            steps: 3,
            image: 0,
            encode_us: 250,
            denoise_us: 1_000,
            decode_us: 500,
        };
        let progress = Option::<&str>::map(stage, at);
        let preview = match stage {
            Some("denoise") => preview(step).into(),
            _ => bytes::Bytes::new(),
        };
        events.push(wire::JobEvent { job: Some(job), log_index, progress, preview });
    };
    tell(wire::Phase::Queued, 6, &|job| job.position = 1, None, 0);
    let leased = |job: &mut wire::Job| (job.node, job.token, job.leases) = (2, 7, 1);
    tell(wire::Phase::Leased, 7, &leased, None, 0);
    // A workflow's ids have no order.
    let [first, second, last] = match job.workflow {
        Some(_) => ["node:6", "node:3", "node:10"],
        None => ["encode", "denoise", "decode"],
    };
    tell(wire::Phase::Leased, 7, &leased, Some(first), 0);
    for step in 1..=3 {
        tell(wire::Phase::Leased, 7, &leased, Some(second), step);
    }
    tell(wire::Phase::Leased, 7, &leased, Some(last), 0);
    let finished = finished(job, end);
    tell(end, 8, &move |job| job.clone_from(&finished), None, 0);
    events
}

pub(super) fn finished(job: &wire::Job, end: wire::Phase) -> wire::Job {
    let mut job = job.clone();
    job.phase = end.into();
    (job.node, job.token, job.leases, job.finished_ms) = (2, 7, 1, 1_795_290_566_000);
    if end != wire::Phase::Succeeded {
        job.artifacts.clear();
    }
    if end == wire::Phase::Failed {
        (job.attempts, job.error) = (3, "the engine ran out of memory".into());
    }
    job
}
