//! Checks a change of the model registry against the limits. A manifest is valid by construction.

use super::{check_artifact, check_node, count, invalid, length};
use crate::limits::{
    ERROR_BYTES_MAX, NAME_BYTES_MAX, SOAK_S_MAX, VERSION_NAME_BYTES_MAX, VERSIONS_MAX,
};
use crate::registry::{
    CONTROLNET_PREFIX, PROBE_MEDIA_TYPE, PROBE_PROMPTS, RegistryChange, RolloutStep,
};
use crate::reply::Refusal;

pub(super) fn check(change: &RegistryChange) -> Result<(), Refusal> {
    match change {
        RegistryChange::Report(node, models) => {
            let Some(models) = models else { return check_node("node", *node) };
            count("stored", models.stored.len(), 0..=VERSIONS_MAX + 1)?;
            let detail = models.fault.as_ref().map_or(0, |fault| fault.detail.len());
            length("fault", detail, 0..=ERROR_BYTES_MAX)
        }
        RegistryChange::Follow(_) => Ok(()),
        RegistryChange::Add { name, .. } | RegistryChange::Remove(name) => check_version_name(name),
        RegistryChange::Start(plan) if plan.share_percent > 100 => {
            Err(invalid("share", "0 to 100 percent", plan.share_percent))
        }
        RegistryChange::Start(plan) if plan.soak_s > SOAK_S_MAX => {
            Err(invalid("soak", &format!("at most {SOAK_S_MAX} seconds"), plan.soak_s))
        }
        RegistryChange::Start(_) => Ok(()),
        RegistryChange::Advance(_, step) => check_step(step),
        RegistryChange::SetLora(key, _) => {
            let name = key.strip_prefix(CONTROLNET_PREFIX).unwrap_or(key);
            length("name", name.len(), 1..=NAME_BYTES_MAX)?;
            // A prompt names a LoRA as `<lora:NAME:WEIGHT>`.
            match name.contains(|c: char| c.is_control() || "<>:".contains(c)) {
                true => Err(invalid(
                    "name",
                    "no `<`, `>`, `:` or control character",
                    name.escape_debug(),
                )),
                false => Ok(()),
            }
        }
    }
}

fn check_version_name(name: &str) -> Result<(), Refusal> {
    length("name", name.len(), 1..=VERSION_NAME_BYTES_MAX)?;
    let is_plain = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    let expected = "letters, digits, `.`, `_` and `-`, beginning with a letter or digit";
    if is_plain { Ok(()) } else { Err(invalid("name", expected, name.escape_debug())) }
}

fn check_step(step: &RolloutStep) -> Result<(), Refusal> {
    match step {
        RolloutStep::ChooseCanary(node) | RolloutStep::Switch(node) => check_node("node", *node),
        RolloutStep::Probed(_, _, run) => {
            count("probes", run.images.len(), PROBE_PROMPTS.len()..=PROBE_PROMPTS.len())?;
            run.images.iter().try_for_each(|(image, _)| match image.media_type.as_str() {
                PROBE_MEDIA_TYPE => check_artifact(image),
                _ => Err(invalid("media_type", PROBE_MEDIA_TYPE, "another")),
            })
        }
        RolloutStep::Promote
        | RolloutStep::Finish
        | RolloutStep::ReleaseCanary
        | RolloutStep::DropCanary => Ok(()),
        RolloutStep::Abort(rollback) => {
            rollback.node.map_or(Ok(()), |node| check_node("node", node))?;
            length("detail", rollback.detail.len(), 0..=ERROR_BYTES_MAX)
        }
    }
}
