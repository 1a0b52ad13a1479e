//! The text of `atelier model list` and `atelier model status`.

use atelier_client::{ModelVersion, Models, NodeModel, Probe, ProbeImage, Rollout};

use super::describe::{self, DIGITS};
use crate::cli::connection::context::Context;
use crate::cli::failure::Failure;
use crate::cli::holders::{Holders, cell};
use crate::cli::output::text::{dash, joined, note, size};
use crate::cli::worker::summary::merged;

pub(super) fn print_versions(
    context: &Context,
    models: &Models,
    holders: &Holders,
) -> Result<(), Failure> {
    let row = |version: &ModelVersion| {
        // Without the inventory, only the nodes that have an engine are known.
        let engines = models.nodes.iter().filter(|node| node.stored.contains(&version.id));
        let engines = Some(Vec::from_iter(engines.map(|it| it.node))).filter(|it| !it.is_empty());
        vec![
            dash(Some(&version.name).filter(|name| !name.is_empty())),
            version.model.clone(),
            dash(role(models, version)),
            size(version.bytes),
            cell(holders.of_version(version).or(engines)),
            dash((version.added_ms > 0).then(|| context.output.moment(version.added_ms))),
            dash(variant(version)),
        ]
    };
    let rows: Vec<_> = models.versions.iter().map(row).collect();
    let header = ["name", "model", "state", "size", "stored on", "added", "variant"];
    context.output.table(&header, &rows)?;

    for warning in models.versions.iter().filter_map(|it| describe::guessed_variant(models, &it.id))
    {
        note(&format!("warning: {warning}"));
    }
    Ok(())
}

/// A version's variant, with what decided it.
fn variant(version: &ModelVersion) -> Option<String> {
    let variant = version.variant.as_ref()?;
    Some(match &version.variant_origin {
        Some(origin) => format!("{variant} ({})", origin.replace('_', " ")),
        None => variant.clone(),
    })
}

fn role(models: &Models, version: &ModelVersion) -> Option<&'static str> {
    let candidate = models.rollout_in_progress().map(|rollout| &rollout.to);
    let (active, previous) = (models.active.as_ref(), models.previous.as_ref());
    [(active, "active"), (candidate, "candidate"), (previous, "previous")]
        .into_iter()
        .find_map(|(id, role)| (id == Some(&version.id)).then_some(role))
}

pub(super) fn print(context: &Context, models: &Models) -> Result<(), Failure> {
    let output = context.output;
    output.line(&active(models))?;
    let rows: Vec<_> = models.nodes.iter().map(|node| node_row(models, node)).collect();
    let rows = if output.is_terminal() { merged(rows) } else { rows };
    output.table(&["node", "loaded", "state", "stored"], &rows)?;
    for line in [describe::excluded_nodes(models), describe::faults(models)].concat() {
        output.line(&line)?;
    }
    let Some(rollout) = &models.rollout else { return Ok(()) };
    output.line(&format!("\n{}", describe::rollout(models, rollout)))?;
    let (started, changed) = (output.moment(rollout.started_ms), output.moment(rollout.phase_ms));
    output.line(&format!("started: {started}; last phase change: {changed}"))?;
    if !rollout.reverts {
        output.line(&describe::job_counts(rollout))?;
    }
    match probe_rows(rollout).as_slice() {
        [] => Ok(()),
        rows => output.table(&["stable", "time", "candidate", "time", "probe prompt"], rows),
    }
}

fn active(models: &Models) -> String {
    let Some(id) = &models.active else {
        return "active: none; no node has loaded a model yet".to_owned();
    };
    let choice = if models.pinned { "pinned" } else { "follows the majority of the nodes" };
    let mixed = if models.mixed { "; models.allow_mixed lets any version serve" } else { "" };
    format!("active: {}, {choice}{mixed}", describe::version(models, id))
}

fn node_row(models: &Models, node: &NodeModel) -> Vec<String> {
    let is_canary = models.rollout_in_progress().is_some_and(|it| it.canary == Some(node.node));
    let state = match (&node.loaded, &node.target) {
        _ if !node.alive => "unresponsive".to_owned(),
        (None, _) => "no engine is ready".to_owned(),
        _ if node.eligible => "serving".to_owned(),
        (Some(loaded), Some(target)) if loaded != target => format!("needs {target}"),
        _ => "probing".to_owned(),
    };
    let details = [Some(state), is_canary.then(|| "canary".to_owned()), describe::transfer(node)];
    vec![
        node.node.to_string(),
        dash(node.loaded.as_ref()),
        dash(joined(details.into_iter().flatten())),
        dash(joined(node.stored.iter().map(|id| describe::name(models, id)))),
    ]
}

/// The probes that have run on at least one version.
fn probe_rows(rollout: &Rollout) -> Vec<Vec<String>> {
    let cells = |image: Option<&ProbeImage>| {
        let digest = image.map(|image| format!("{:.DIGITS$}", image.digest));
        [dash(digest), dash(image.map(|image| format!("{} ms", image.elapsed_ms)))]
    };
    let row = |probe: &Probe| {
        let (stable, candidate) = (probe.stable.as_ref(), probe.candidate.as_ref());
        stable.or(candidate)?;
        Some([&cells(stable)[..], &cells(candidate), std::slice::from_ref(&probe.prompt)].concat())
    };
    rollout.probes.iter().filter_map(row).collect()
}

#[cfg(test)]
mod tests {
    use atelier_client::RolloutPhase;

    use super::super::fixtures::{V2, rolling_out};
    use super::*;

    #[test]
    fn each_node_has_its_state_and_its_transfer() {
        let mut models = rolling_out(RolloutPhase::Probing);
        (models.nodes[0].fetched_bytes, models.nodes[0].fetch_total_bytes) = (1_500, 6_000_000);
        (models.nodes[1].target, models.nodes[1].eligible) = (Some(V2.to_owned()), false);
        models.nodes[2].alive = false;
        let rows: Vec<_> = models.nodes.iter().map(|it| node_row(&models, it).join("|")).collect();
        let expected = [
            "1|toy@111|serving, fetched 1.5 kB of 6.0 MB|v1",
            "2|toy@111|needs toy@222, canary|v1",
            "3|toy@111|unresponsive|v1",
        ];
        assert_eq!(rows, expected);
        assert_eq!(active(&models), "active: v1 (toy@111), pinned");
        assert_eq!(role(&models, &models.versions[1]), Some("candidate"));
    }

    #[test]
    fn a_probe_is_shown_once_one_side_has_run() {
        let (mut image, mut probe) = (ProbeImage::default(), Probe::default());
        (image.digest, image.elapsed_ms) = ("ab".repeat(32), 840);
        (probe.prompt, probe.stable) = ("a cat".to_owned(), Some(image));
        let mut rollout = Rollout::default();
        rollout.probes = vec![probe, Probe::default()];
        assert_eq!(probe_rows(&rollout), [["abababababab", "840 ms", "-", "-", "a cat"]]);
    }
}
