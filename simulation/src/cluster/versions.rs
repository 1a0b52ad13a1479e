//! Simulated model versions, and the part of a plan that rolls them out.
//!
//! A version's defect is encoded in the length of its weights, so an engine or a store that gets
//! only a manifest knows how to behave.

use super::files::blob_of;
use super::plan::{Act, ActKind, Plan, Shape};
use crate::world::Rng;
use atelier_state::registry::{Blob, Manifest};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The version that nodes are configured with.
const USUAL: u64 = 0;
/// The version that [`Shape::odd_node`] is configured with.
const ODD: u64 = u64::MAX;
/// The length of weights without a defect.
const WEIGHTS_BYTES: u64 = 1_000;

/// What is wrong with a model version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Defect {
    /// Only the first machine can store it.
    TooLarge = 1,
    /// No engine can load it.
    DoesNotLoad,
    /// It loads, but generates no probe image.
    FailsProbes,
    /// Each step takes four times as long, until the faults are healed.
    Slow,
    /// It passes the probes and fails every job, until the faults are healed.
    FailsJobs,
}

impl Defect {
    const ALL: [Defect; 5] = [
        Defect::TooLarge,
        Defect::DoesNotLoad,
        Defect::FailsProbes,
        Defect::Slow,
        Defect::FailsJobs,
    ];

    /// Returns the defect of the version that has these files.
    pub(crate) fn of(files: impl IntoIterator<Item = Blob>) -> Option<Defect> {
        let encoded = |file: Blob| {
            Defect::ALL.into_iter().find(|defect| file.bytes == WEIGHTS_BYTES + *defect as u64)
        };
        files.into_iter().find_map(encoded)
    }
}

/// Returns the files of a version: its own weights, and a file that all versions share.
pub(super) fn files(version: u64, defect: Option<Defect>) -> [(&'static str, Bytes); 2] {
    let length = (WEIGHTS_BYTES + defect.map_or(0, |defect| defect as u64)) as usize;
    let weights = format!("{version:length$}").into();
    [("transformer/turbo.safetensors", weights), ("vae/model.safetensors", "vae".into())]
}

pub(crate) fn manifest(version: u64, defect: Option<Defect>) -> Manifest {
    let files = files(version, defect).map(|(path, content)| (path.to_owned(), blob_of(&content)));
    let manifest = Manifest::new("z-image-turbo", files).expect("the paths are valid");
    manifest.with_variant_origin(Some(atelier_state::registry::VariantOrigin::FileName))
}

/// Returns the version in a machine's configuration. The second spare has none, and of the
/// ephemeral workers only the first has one.
pub(crate) fn configured(machine: u64, shape: &Shape) -> Option<u64> {
    let has_one = match shape.workers() {
        workers if workers.contains(&machine) => machine == *workers.start(),
        _ => machine != shape.peers + 2,
    };
    has_one.then_some(if machine == shape.odd_node { ODD } else { USUAL })
}

impl Plan {
    /// Lists the versions that the operator adds.
    pub(super) fn versions(&self) -> impl Iterator<Item = (u64, Option<Defect>)> {
        self.acts.iter().filter_map(|act| match act.kind {
            ActKind::AddModel { version, defect } => Some((version, defect)),
            _ => None,
        })
    }
}

/// Gives half of the plans model versions, and an operator who rolls some out.
pub(super) fn draw(rng: &mut Rng, plan: &mut Plan) {
    if !rng.chance(50) {
        return;
    }
    let Shape { peers, heal_ms, .. } = plan.shape;
    plan.shape.versioned = true;
    plan.shape.odd_node = if rng.chance(40) { rng.between(1..=peers) } else { 0 };
    // Below the registry's feature level, rollouts would only be refused until the upgrade.
    let waits = plan.shape.level < atelier_state::features::MODEL_REGISTRY;
    let upgrades =
        plan.acts.iter().filter(|act| waits && matches!(act.kind, ActKind::Upgrade { .. }));
    let first_ms = upgrades.map(|act| act.at_ms).max().unwrap_or(0) + 2_000;
    let rollouts = rng.between(1..=heal_ms.div_ceil(60_000));
    let span_ms = heal_ms.saturating_sub(first_ms) / rollouts;
    for version in 1..=rollouts {
        let start_ms = first_ms + (version - 1) * span_ms + rng.between(0..=span_ms / 4);
        let acts = rollout(rng, version, (start_ms, span_ms * 3 / 4));
        plan.acts.extend(acts.into_iter().filter(|act| act.at_ms < heal_ms));
    }
    plan.acts.sort_by_key(|act| act.at_ms);
}

/// Draws the acts of one rollout. A promotion or a rollback may come in any phase.
fn rollout(rng: &mut Rng, version: u64, (start_ms, span_ms): (u64, u64)) -> Vec<Act> {
    let defect = match rng.below(100) {
        0..40 => None,
        40..55 => Some(Defect::FailsJobs),
        _ => Some(*rng.pick(&Defect::ALL)),
    };
    let share_percent = *rng.pick(&[0, 0, 10, 50, 50, 100, 100]);
    let (soak_s, manual) = (*rng.pick(&[0, 5, 15, 30]), rng.chance(30));
    let start = ActKind::StartRollout { version, share_percent, soak_s, manual };
    let mut acts = vec![
        Act { at_ms: start_ms, kind: ActKind::AddModel { version, defect } },
        Act { at_ms: start_ms, kind: start },
    ];
    let promotes = if manual { 80 } else { 15 };
    for (percent, kind) in [(promotes, ActKind::PromoteRollout), (30, ActKind::RollBack)] {
        if rng.chance(percent) {
            acts.push(Act { at_ms: start_ms + rng.between(span_ms / 8..=span_ms), kind });
        }
    }
    acts
}
