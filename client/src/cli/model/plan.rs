//! What a rollout will do, and what to know before it starts.

use std::collections::BTreeMap;

use atelier_client::{Models, NodeModel, Rollout};

use super::describe;
use crate::cli::output::text::{dash, joined, size};

/// The output of a dry run.
pub(super) fn lines(models: &Models, rollout: &Rollout) -> Vec<String> {
    let [from, to] = [&rollout.from, &rollout.to].map(|id| describe::version(models, id));
    let mut lines = vec![format!("rollout from {from} to {to}")];
    lines.extend(models.nodes.iter().map(|node| {
        let work = match bytes_to_fetch(models, node, &rollout.to) {
            0 => "has every file".to_owned(),
            bytes => format!("fetches {}", size(bytes)),
        };
        let late =
            if node.alive { "" } else { "; it is unresponsive, and switches when it returns" };
        format!("node {} {work}{late}", node.node)
    }));
    lines.push(match rollout.canary {
        Some(node) => format!("canary: node {node}, {}", describe::canary_terms(rollout)),
        None => "canary: none yet; the rollout waits for a worker that can be spared".to_owned(),
    });
    let live = models.nodes.iter().filter(|node| node.alive).map(|node| node.node);
    let order = rollout.canary.into_iter().chain(live.filter(|id| Some(*id) != rollout.canary));
    lines.push(format!("order of the nodes: {}", dash(joined(order))));
    lines
}

/// The size of a version's files that are in no version which the node stores.
fn bytes_to_fetch(models: &Models, node: &NodeModel, id: &str) -> u64 {
    let files = |id: &str| models.version(id).into_iter().flat_map(|version| &version.files);
    let mut lacking: BTreeMap<_, _> = files(id).map(|file| (&file.digest, file.bytes)).collect();
    for file in node.stored.iter().flat_map(|id| files(id)) {
        lacking.remove(&file.digest);
    }
    lacking.values().sum()
}

pub(super) fn warnings(models: &Models, rollout: &Rollout) -> Vec<String> {
    let mut warnings = Vec::new();
    if models.nodes.iter().filter(|node| node.alive && node.eligible).count() == 1 {
        warnings.push(
            match (models.nodes.len(), rollout.share_percent) {
                (1, 0) => "only one node generates, so jobs wait while it loads the model",
                (1, _) => {
                    "only one node generates, so jobs wait while it loads the model, and then \
                       all of them go to the candidate"
                }
                _ => "only one worker serves, so the rollout pauses until a second one does",
            }
            .to_owned(),
        );
    }
    let family = |id: &str| models.version(id)?.model.split('@').next();
    if let (Some(from), Some(to)) = (family(&rollout.from), family(&rollout.to))
        && from != to
    {
        warnings.push(format!(
            "the model family changes from {from} to {to}; their default steps and guidance \
             differ, so check the values that clients send; queued jobs keep theirs"
        ));
    }
    warnings.extend(describe::guessed_variant(models, &rollout.to));
    warnings
}

#[cfg(test)]
mod tests {
    use atelier_client::RolloutPhase;

    use super::super::fixtures::rolling_out;
    use super::*;

    #[test]
    fn the_plan_counts_only_missing_files_and_starts_with_the_canary() {
        let mut models = rolling_out(RolloutPhase::Fetching);
        let rollout = models.rollout.take().expect("the fixture has one");
        models.nodes[1].stored.push("222".to_owned());
        models.nodes[2].stored.clear();
        let expected = [
            "rollout from v1 (toy@111) to v2 (toy@222)",
            "node 1 fetches 6.0 GB",
            "node 2 has every file",
            "node 3 fetches 6.3 GB",
            "canary: node 2, 10 % of the jobs for 300 s",
            "order of the nodes: 2, 1, 3",
        ];
        assert_eq!(lines(&models, &rollout), expected);
        assert!(warnings(&models, &rollout).is_empty());

        models.nodes.truncate(1);
        models.versions[1].model = "z-image@222".to_owned();
        let warnings = warnings(&models, &rollout);
        assert!(warnings[0].contains("jobs wait"), "{warnings:?}");
        assert!(warnings[1].contains("from toy to z-image"), "{warnings:?}");
    }
}
