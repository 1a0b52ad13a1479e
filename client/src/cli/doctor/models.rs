//! Compares the models that the members have loaded.

use std::collections::{BTreeMap, BTreeSet};

use atelier_client::{FindingLevel, Member, Models};

use super::agreement;
use super::check::check;
use crate::cli::model::describe;
use crate::cli::output::json::cluster::CheckView;

/// Different models are expected during a rollout and with `models.allow_mixed`. Otherwise several
/// families may be a choice, but one family with different files is a mistake. `registry` is `None`
/// on an older cluster.
pub(super) fn compare(members: &[Member], registry: Option<&Models>) -> CheckView {
    let mut nodes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    // A node that is cut off loads the pinned version when it returns.
    let counts = |member: &&Member| member.alive || !registry.is_some_and(|it| it.pinned);
    let generates = |member: &&Member| member.slots > 0 && member.served_model().is_none();
    for member in members.iter().filter(generates).filter(counts) {
        nodes.entry(&member.model).or_default().push(member.node.to_string());
    }
    let each = nodes.iter().map(|(model, nodes)| format!("{model} on {}", nodes.join(", ")));
    let each = each.collect::<Vec<_>>().join("; ");
    let families: BTreeSet<_> = nodes.keys().map(|model| model.split('@').next()).collect();
    let has_duplicates = families.len() < nodes.len();
    let level = if has_duplicates { FindingLevel::Fail } else { FindingLevel::Warn };
    if let Some(found) = registry.and_then(|it| against_registry(it, &each, nodes.len(), level)) {
        return found;
    }
    if !has_duplicates {
        let fix = "configure the same model on every node, unless the difference is intended";
        return agreement("model", &nodes.into_keys().collect(), fix);
    }
    let found = format!(
        "nodes have different files under one model name (NAME@DIGEST of the files): {each}"
    );
    let fix = "compare the model files on these nodes (for example with `sha256sum`), make them \
               identical, then restart the nodes whose files changed";
    check(None, "model", FindingLevel::Fail, found, fix)
}

/// Returns one finding for each served model.
pub(super) fn served(members: &[Member]) -> Vec<CheckView> {
    let has_standby = regions_of(members.iter().filter(|it| !it.witness)).len() > 1;
    let finding = |model: &str| {
        let is_ready = |it: &&Member| it.served_model() == Some(model) && it.alive && !it.draining;
        let slots: u32 = members.iter().filter(is_ready).map(|member| member.slots).sum();
        let own = regions_of(members.iter().filter(is_ready).filter(|it| it.slots > 0));
        if let Some(region) = own.first().filter(|_| own.len() == 1 && has_standby) {
            let found = format!("{model} is lost with region {region}; slots: {slots}");
            let fix = "run a worker for it in another region";
            return check(None, "served model", FindingLevel::Warn, found, fix);
        }
        if slots > 0 {
            let found = format!("{model} is served; slots: {slots}");
            return check(None, "served model", FindingLevel::Ok, found, "");
        }
        let fix = "start or resume a node that serves it, and check its `engine.upstream`";
        check(None, "served model", FindingLevel::Warn, format!("{model} has no ready node"), fix)
    };
    let models: BTreeSet<&str> = members.iter().filter_map(Member::served_model).collect();
    models.into_iter().map(finding).collect()
}

fn regions_of<'a>(members: impl Iterator<Item = &'a Member>) -> BTreeSet<&'a String> {
    members.filter_map(|member| member.labels.get("region")).collect()
}

/// Returns the finding if the registry explains the difference or names the files.
fn against_registry(
    registry: &Models,
    each: &str,
    distinct: usize,
    level: FindingLevel,
) -> Option<CheckView> {
    let excluded = describe::excluded_nodes(registry);
    let fix = "give these nodes the active version's files and restart them; or run `atelier \
               model adopt NAME`, after which they fetch it; or set models.allow_mixed";
    let fix = if registry.pinned { "`atelier model status` shows their progress" } else { fix };
    if let Some(rollout) = registry.rollout_in_progress() {
        let found = [&[describe::rollout(registry, rollout)], &excluded[..]].concat().join("; ");
        return Some(match excluded.is_empty() {
            true => check(None, "model", FindingLevel::Ok, found, ""),
            false => check(None, "model", FindingLevel::Warn, found, fix),
        });
    }
    if registry.mixed && distinct > 1 {
        let differing = registry.nodes.iter().filter(|node| !node.differing_files.is_empty());
        let files: String = differing
            .map(|node| {
                format!("; node {} differs in {}", node.node, describe::differing_files(node))
            })
            .collect();
        let found = format!("models.allow_mixed permits {each}{files}");
        return Some(check(None, "model", FindingLevel::Ok, found, ""));
    }
    (!excluded.is_empty()).then(|| check(None, "model", level, excluded.join("; "), fix))
}

#[cfg(test)]
mod tests {
    use atelier_client::RolloutPhase;

    use super::*;
    use crate::cli::fixtures::member;
    use crate::cli::model::fixtures::{V1, V2, cluster, rolling_out};

    fn finding(all: &[&str], registry: Option<&Models>) -> (&'static str, String) {
        let members: Vec<_> = (1..).zip(all).map(|(node, model)| member(node, model)).collect();
        let CheckView { level, found, .. } = compare(&members, registry);
        (level, found)
    }

    #[test]
    fn a_served_model_should_be_in_two_regions_if_the_cluster_is() {
        let level = |model: &str, region: &str| {
            let placed = |node, model: &str, region: &str| Member {
                labels: [("region".to_owned(), region.to_owned())].into(),
                ..member(node, model)
            };
            served(&[placed(1, "upstream:chat", "north"), placed(2, model, region)])[0].level
        };
        assert_eq!(level("toy@a", "south"), "warn");
        assert_eq!([level("upstream:chat", "south"), level("toy@a", "north")], ["ok", "ok"]);
    }

    #[test]
    fn one_name_for_several_models_is_a_failure_and_says_where() {
        let check = |all: &[&str]| finding(all, None);
        assert_eq!(check(&["toy@a", "toy@a"]), ("ok", "toy@a on all nodes".to_owned()));
        assert_eq!(
            check(&["toy@a", "real@a"]),
            ("warn", "2 different ones: real@a, toy@a".to_owned())
        );
        let found = "nodes have different files under one model name (NAME@DIGEST of the files): \
             toy@a on 1, 3; toy@b on 2"
            .to_owned();
        assert_eq!(check(&["toy@a", "toy@b", "toy@a"]), ("fail", found));
        let idle = Member { slots: 0, ..member(3, "") };
        assert_eq!(compare(&[member(1, "toy@a"), idle], None).level, "ok");
    }

    #[test]
    fn the_registry_names_the_files_and_excuses_a_rollout_or_mixed_versions() {
        let (loaded, mut registry) = ([V1, V2, V1], cluster(3));
        let odd = &mut registry.nodes[1];
        (odd.loaded, odd.eligible) = (Some(V2.to_owned()), false);
        odd.differing_files = vec!["vae/model.safetensors".to_owned()];
        for (mixed, expected) in [(false, "fail"), (true, "ok")] {
            registry.mixed = mixed;
            let (level, found) = finding(&loaded, Some(&registry));
            assert_eq!(level, expected);
            assert!(found.contains("node 2") && found.contains("vae/model.safetensors"), "{found}");
        }
        assert_eq!(finding(&loaded, Some(&rolling_out(RolloutPhase::Canary))).0, "ok");
    }
}
