//! The part of the self-test that asks whether the images can be right, and not only the same.
//!
//! No real weights have set its thresholds, so it only warns.

use std::time::Instant;

use atelier_diffusion::AnyPipeline;
use atelier_engine::port::SelfTestWarning;
use atelier_state::Warning;

/// Returns the report for the node, and the warning for each job, if the model looks wrong.
pub(super) fn check(
    pipeline: &AnyPipeline,
    progress: &mut dyn FnMut(&'static str),
) -> Option<(SelfTestWarning, Warning)> {
    let begun = Instant::now();
    let check = pipeline.sanity_check(progress);
    let check =
        check.inspect_err(|error| tracing::warn!(%error, "cannot check the weights")).ok()?;
    let (direction, round_trip_db) = (check.direction, check.round_trip_db);
    let elapsed_ms = begun.elapsed().as_millis() as u64;
    tracing::info!(direction, round_trip_db, elapsed_ms, "weights checked");

    let (cause, likely) = match (check.suspects_transformer(), check.suspects_vae()) {
        (false, false) => return None,
        (true, false) => (
            "transformer",
            "the transformer's file is damaged or wrongly converted, or the VAE belongs to another \
             model",
        ),
        (false, true) => ("vae", "the VAE's file is damaged or wrongly converted"),
        (true, true) => (
            "transformer_and_vae",
            "the weights are untrained or wrongly converted, or the device computes wrongly",
        ),
    };
    tracing::warn!("the self-test suggests that images are wrong or noise; probably {likely}");

    let report = SelfTestWarning {
        cause: cause.to_owned(),
        direction_percent: (100.0 * direction).round() as i32,
        round_trip_db: round_trip_db.round() as u32,
    };
    let warning = Warning {
        code: "self_test_suspect".to_owned(),
        field: String::new(),
        message: format!(
            "the worker's self-test suggests that this image is wrong or noise: probably {likely}; \
             `atelier doctor` shows the operator what to do"
        ),
    };
    Some((report, warning))
}
