//! Bounds the texts and figures that a worker reports, which reach terminals, metrics and clients.

use super::invalid;
use atelier_engine::pool::NODE_STAGE_PREFIX;
use atelier_engine::port::{EngineStep, Preview, StageTimes};
use atelier_engine::text_to_image::{IMAGES_MAX, STEPS_MAX};
use atelier_proto::peer::v1 as pb;
use atelier_state::limits::SLOTS_MAX;
use bytes::Bytes;
use tonic::Status;

/// Bytes of each text of a worker's status.
const STATUS_BYTES_MAX: usize = 256;
/// Bytes of the message of a CPU fallback, whose remedy may be a long command.
const FALLBACK_BYTES_MAX: usize = 1_024;
/// Bytes of the name of a stage.
const STAGE_BYTES_MAX: usize = 32;
/// The same for a workflow, whose stages are the ids of its nodes.
const NODE_STAGE_BYTES_MAX: usize = NODE_STAGE_PREFIX.len() + 128;
/// Entries of each list in a heartbeat.
const LIST_MAX: usize = SLOTS_MAX as usize;
/// The longest time of one stage: a day.
const STAGE_US_MAX: u64 = 86_400_000_000;
/// The engine state `unfit`, which also stands for unknown ones.
const UNFIT: u32 = 3;
const PNG_SIGNATURE: &[u8] = b"\x89PNG\r\n\x1a\n";
const JPEG_SIGNATURE: &[u8] = b"\xff\xd8\xff";

/// Replaces control characters with spaces, and cuts the text.
pub(super) fn text(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].replace(char::is_control, " ")
}

/// Refuses control characters in a text that the worker compares with the state, and so would
/// report again for ever if it were changed.
pub(super) fn check_name(field: &str, name: &str) -> Result<(), String> {
    match name.contains(char::is_control) {
        true => Err(format!("{field}: expected no control character, got one")),
        false => Ok(()),
    }
}

pub(super) fn heartbeat(heartbeat: &mut pb::WorkerHeartbeat) -> Result<(), Status> {
    let pb::WorkerHeartbeat { running, followed, finished, status, .. } = heartbeat;
    let lists =
        [("running", running.len()), ("followed", followed.len()), ("finished", finished.len())];
    if let Some((list, got)) = lists.into_iter().find(|(_, length)| *length > LIST_MAX) {
        return Err(invalid(format!("{list}: expected at most {LIST_MAX} entries, got {got}")));
    }
    for times in finished {
        times.images = times.images.min(IMAGES_MAX);
        // An upscale is a second pass.
        times.steps = times.steps.min(2 * STEPS_MAX * IMAGES_MAX);
        for spent_us in [&mut times.encode_us, &mut times.denoise_us, &mut times.decode_us] {
            *spent_us = STAGE_US_MAX.min(*spent_us);
        }
    }
    if let Some(status) = status {
        for field in [&mut status.detail, &mut status.gpu, &mut status.version] {
            *field = text(field, STATUS_BYTES_MAX);
        }
        if let Some(fallback) = &mut status.cpu_fallback {
            fallback.cause = text(&fallback.cause, STATUS_BYTES_MAX);
            fallback.message = text(&fallback.message, FALLBACK_BYTES_MAX);
        }
        if let Some(warning) = &mut status.self_test_warning {
            warning.cause = text(&warning.cause, STATUS_BYTES_MAX);
        }
        status.engine = status.engine.min(UNFIT);
        status.unfit_engines = status.unfit_engines.min(SLOTS_MAX);
    }
    Ok(())
}

pub(super) fn step(step: &pb::ProgressReply, is_workflow: bool) -> EngineStep {
    let [encode_us, denoise_us, decode_us] =
        [step.encode_us, step.denoise_us, step.decode_us].map(|us| us.min(STAGE_US_MAX));
    // A workflow's node may count anything, such as frames or tiles.
    let (steps, stage_bytes_max) = match is_workflow {
        true => (step.steps, NODE_STAGE_BYTES_MAX),
        false => (step.steps.min(2 * STEPS_MAX), STAGE_BYTES_MAX),
    };
    // A copy, because a slice would keep the stream's whole buffer.
    let preview = Some(&step.preview).filter(|it| {
        it.starts_with(PNG_SIGNATURE) || (is_workflow && it.starts_with(JPEG_SIGNATURE))
    });
    EngineStep {
        stage: text(&step.stage, stage_bytes_max),
        image: step.image.min(IMAGES_MAX - 1),
        step: step.step.min(steps),
        steps,
        spent: StageTimes { encode_us, denoise_us, decode_us },
        preview: preview.and_then(|it| Preview::new(Bytes::copy_from_slice(it))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_proto::client::v1::CpuFallback;

    #[test]
    fn a_heartbeat_is_bounded() {
        let gpu = format!("\x1b[2J{}", "é".repeat(500));
        let cpu_fallback =
            Some(CpuFallback { cause: gpu.clone(), message: "\n".repeat(2_000), gpus: 1 });
        let status = Some(pb::WorkerStatus { gpu, cpu_fallback, engine: 99, ..Default::default() });
        let finished = vec![pb::AttemptTimes { images: u32::MAX, ..Default::default() }];
        let mut sent = pb::WorkerHeartbeat { status, finished, ..Default::default() };
        heartbeat(&mut sent).expect("it is corrected");
        let status = sent.status.clone().expect("a status");
        let fallback = status.cpu_fallback.expect("it is kept");
        assert_eq!((&fallback.cause, fallback.message), (&status.gpu, " ".repeat(1_024)));
        assert_eq!((status.gpu, status.engine), (format!(" [2J{}", "é".repeat(126)), UNFIT));
        assert_eq!(sent.finished[0].images, IMAGES_MAX);
        sent.running = vec![pb::RunningLease::default(); LIST_MAX + 1];
        assert!(heartbeat(&mut sent).is_err());
    }

    #[test]
    fn only_a_small_png_or_a_workflows_jpeg_is_a_preview() {
        let has_preview = |preview: Vec<u8>| {
            let sent = pb::ProgressReply { preview: preview.into(), ..Default::default() };
            [false, true].map(|is_workflow| step(&sent, is_workflow).preview.is_some())
        };
        let sent = [PNG_SIGNATURE.to_vec(), b"<svg/>".to_vec(), PNG_SIGNATURE.repeat(10_000)];
        assert_eq!(sent.map(has_preview), [[true; 2], [false; 2], [false; 2]]);
        assert_eq!(has_preview(JPEG_SIGNATURE.to_vec()), [false, true]);
    }
}
