//! Sentences about versions, nodes and rollouts that several commands print.

use atelier_client::{Models, NodeModel, Rollback, RollbackCause, Rollout, RolloutPhase};

use crate::cli::output::text::{named, size};

/// Digits of an id or a digest in text output.
pub(crate) const DIGITS: usize = 12;
/// Differing files that are named in a sentence; the others are counted.
const FILES_NAMED_MAX: usize = 8;
/// Nodes that get a sentence each; the others are counted.
const NODES_DESCRIBED_MAX: usize = 16;

/// A version's name, or the start of its id if it has none or was removed.
pub(crate) fn name(models: &Models, id: &str) -> String {
    match models.version(id) {
        Some(version) if !version.name.is_empty() => version.name.clone(),
        _ => format!("{id:.DIGITS$}"),
    }
}

/// A version's name, with the model that jobs and members show.
pub(crate) fn version(models: &Models, id: &str) -> String {
    match models.version(id) {
        Some(version) if version.name.is_empty() => version.model.clone(),
        Some(version) => format!("{} ({})", version.name, version.model),
        None => name(models, id),
    }
}

/// The warning about a version whose variant is only a guess.
pub(crate) fn guessed_variant(models: &Models, id: &str) -> Option<String> {
    let guessed = models.version(id).filter(|it| it.variant_origin.as_deref() == Some("guess"))?;
    let finding = atelier_health::variant::guessed(&version(models, id), guessed.variant.as_ref()?);
    Some(format!("{}; {}", finding.found, finding.fix))
}

/// One sentence for each node that gets no jobs because it has the wrong version. A node that a
/// rollout is switching is left out.
pub(crate) fn excluded_nodes(models: &Models) -> Vec<String> {
    let switched = models.rollout_in_progress().map_or(&[][..], |rollout| &rollout.switched);
    let sentence = |node: &NodeModel| {
        let (loaded, target) = (node.loaded.as_ref()?, node.target.as_ref()?);
        let files = match node.differing_files.len() {
            0 => String::new(),
            _ => format!("; differing files: {}", differing_files(node)),
        };
        let why = format!("it has {loaded}, but the active model is {target}{files}");
        (loaded != target).then(|| format!("node {} gets no jobs: {why}", node.node))
    };
    let is_excluded = |it: &&NodeModel| it.alive && !it.eligible && !switched.contains(&it.node);
    first_few(models.nodes.iter().filter(is_excluded).filter_map(sentence).collect(), "get no jobs")
}

fn first_few(mut sentences: Vec<String>, others: &str) -> Vec<String> {
    let more = sentences.len().saturating_sub(NODES_DESCRIBED_MAX);
    if more > 1 {
        sentences.truncate(NODES_DESCRIBED_MAX);
        sentences.push(format!("{more} more nodes {others}"));
    }
    sentences
}

/// The paths in which a node's model differs from the active version.
pub(crate) fn differing_files(node: &NodeModel) -> String {
    let files = &node.differing_files;
    match files.split_at(files.len().min(FILES_NAMED_MAX)) {
        (all, []) => all.join(", "),
        (first, rest) => format!("{} and {} more", first.join(", "), rest.len()),
    }
}

/// One sentence for each node that cannot get a version.
pub(super) fn faults(models: &Models) -> Vec<String> {
    let sentence = |node: &NodeModel| {
        let fault = node.fault.as_ref()?;
        let version = name(models, &fault.version);
        Some(format!("node {} cannot store {version}: {}", node.node, fault.detail))
    };
    first_few(models.nodes.iter().filter_map(sentence).collect(), "cannot store a version")
}

/// A node's transfer in progress.
pub(super) fn transfer(node: &NodeModel) -> Option<String> {
    let (done, total) = (node.fetched_bytes, node.fetch_total_bytes);
    (total > 0).then(|| format!("fetched {} of {}", size(done), size(total)))
}

/// A rollout and its phase, on one line.
pub(crate) fn rollout(models: &Models, rollout: &Rollout) -> String {
    format!("{}: {}", title(models, rollout), phase(models, rollout))
}

pub(super) fn title(models: &Models, rollout: &Rollout) -> String {
    let (from, to) = (name(models, &rollout.from), name(models, &rollout.to));
    let back = if rollout.reverts { "back " } else { "" };
    format!("rollout {} from {from} {back}to {to}", rollout.number)
}

/// A rollout's phase. The text changes only when the rollout takes a step.
pub(super) fn phase(models: &Models, rollout: &Rollout) -> String {
    let canary = rollout.canary.map_or_else(|| "the canary".to_owned(), |node| named(&[node]));
    let to = name(models, &rollout.to);
    match rollout.phase {
        RolloutPhase::Fetching => format!("fetching {to} on every node"),
        RolloutPhase::Probing => format!("probing both versions on {canary}"),
        RolloutPhase::Canary if rollout.canary.is_none() && rollout.share_percent > 0 => {
            "canary phase paused until a second worker serves the stable version".to_owned()
        }
        RolloutPhase::Canary if rollout.canary.is_none() => {
            format!("canary phase, {}", canary_terms(rollout))
        }
        RolloutPhase::Canary => format!("canary on {canary}, {}", canary_terms(rollout)),
        RolloutPhase::Switching if rollout.switched.is_empty() => "switching".to_owned(),
        RolloutPhase::Switching => format!("switching, {} so far", named(&rollout.switched)),
        RolloutPhase::Succeeded => "succeeded".to_owned(),
        RolloutPhase::RolledBack => match &rollout.rollback {
            Some(rollback) => format!("rolled back, {}", cause(rollback)),
            None => "rolled back".to_owned(),
        },
        other => other.word().to_owned(),
    }
}

/// The share and the length of the canary phase.
pub(super) fn canary_terms(rollout: &Rollout) -> String {
    let share = rollout.share_percent;
    match rollout.manual {
        true => format!("{share} % of the jobs until `atelier model promote`"),
        false => format!("{share} % of the jobs for {} s", rollout.soak_s),
    }
}

/// Says on how many jobs an automatic promotion rests.
pub(super) fn promotion(rollout: &Rollout) -> Option<String> {
    let is_promoted = matches!(rollout.phase, RolloutPhase::Switching | RolloutPhase::Succeeded);
    let jobs = rollout.candidate_succeeded;
    (is_promoted && !rollout.manual && !rollout.reverts)
        .then(|| format!("promoted after the probes and {jobs} successful jobs on the canary"))
}

pub(super) fn job_counts(rollout: &Rollout) -> String {
    let Rollout { candidate_succeeded, candidate_failed, strikes, .. } = rollout;
    format!(
        "jobs on the candidate: {candidate_succeeded} succeeded, {candidate_failed} failed and are \
         being retried, {strikes} failed and then succeeded on the stable version"
    )
}

fn cause(rollback: &Rollback) -> String {
    let cause = match rollback.cause {
        RollbackCause::Requested => "as an operator requested",
        RollbackCause::DiskFull => "because the candidate could not be stored",
        RollbackCause::LoadFailed => "because the candidate failed to load or failed its self-test",
        RollbackCause::ProbeFailed => "because a probe failed",
        RollbackCause::Slower => "because the candidate is too slow",
        RollbackCause::JobsFailed => "because jobs failed on the candidate",
        RollbackCause::CanariesLost => "because the canaries stopped responding",
        _ => "automatically",
    };
    let node = rollback.node.map(|node| format!(" on node {node}")).unwrap_or_default();
    let separator = if rollback.detail.is_empty() { "" } else { ": " };
    format!("{cause}{node}{separator}{}", rollback.detail)
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{V1, V2, cluster, rolling_out};
    use super::*;

    #[test]
    fn a_node_with_another_version_is_named_with_its_files_unless_it_is_the_canary() {
        let mut models = cluster(3);
        assert!(excluded_nodes(&models).is_empty());
        let odd = &mut models.nodes[2];
        (odd.loaded, odd.eligible) = (Some("toy@odd".to_owned()), false);
        odd.differing_files = vec!["vae/model.safetensors".to_owned()];
        let expected = "node 3 gets no jobs: it has toy@odd, but the active model is toy@111; \
             differing files: vae/model.safetensors";
        assert_eq!(excluded_nodes(&models), [expected]);

        let mut models = rolling_out(RolloutPhase::Probing);
        let canary = &mut models.nodes[1];
        (canary.loaded, canary.target) = (Some(V1.to_owned()), Some(V2.to_owned()));
        canary.eligible = false;
        assert!(excluded_nodes(&models).is_empty());
    }
}
