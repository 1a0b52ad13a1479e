//! Compares the models that the members have loaded.

use crate::facts::Roles;
use crate::finding::{finding, joined};
use crate::visits::agreement;
use crate::{Message, failure, passed, text, warning};
use atelier_proto::client::v1::rollout::Phase;
use atelier_proto::client::v1::{Finding, FindingLevel, Member, ModelsReply, NodeModel, Rollout};
use std::collections::{BTreeMap, BTreeSet};

/// The differing files of a node that a finding names. It counts the others.
const FILES_NAMED_MAX: usize = 8;
/// The nodes, and the models, that a finding names. There may be a thousand workers.
const NODES_NAMED_MAX: usize = 8;

/// Different models are expected during a rollout and with `models.allow_mixed`. Otherwise several
/// families may be a choice, but one family with different files is a mistake. `registry` is `None`
/// on an older cluster.
pub(crate) fn compare(members: &[Member], registry: Option<&ModelsReply>) -> Finding {
    let mut nodes: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    // A node that is cut off loads the pinned version when it returns.
    let counts = |member: &&Member| member.alive || !registry.is_some_and(|it| it.pinned);
    for member in members.iter().filter(|member| member.generates()).filter(counts) {
        nodes.entry(&member.model).or_default().push(member.node);
    }
    let each = first_few(nodes.iter(), |(model, on)| {
        let (named, rest) = on.split_at(on.len().min(NODES_NAMED_MAX));
        let more = (!rest.is_empty()).then(|| text::more_omitted(rest.len()));
        [text::model_on_nodes(model, joined(named))].into_iter().chain(more).collect()
    });
    let families: BTreeSet<_> = nodes.keys().map(|model| model.split('@').next()).collect();
    let has_duplicates = families.len() < nodes.len();
    let level = if has_duplicates { FindingLevel::Fail } else { FindingLevel::Warn };
    if let Some(found) = registry.and_then(|it| against_registry(it, nodes.len(), &each, level)) {
        return found;
    }
    if !has_duplicates {
        return agreement(
            text::check_model(),
            &nodes.into_keys().collect(),
            text::fix_same_model(),
        );
    }
    let found = [vec![text::model_files_differ()], each].concat();
    failure(text::check_model(), found, text::fix_same_files())
}

/// Returns one finding for each served model.
pub(crate) fn served(members: &[Member]) -> Vec<Finding> {
    let regions = members.iter().filter(|it| !it.witness).filter_map(Member::region);
    let has_standby = BTreeSet::from_iter(regions).len() > 1;
    let of_model = |model: &str| {
        let ready = members.iter().filter(|it| it.serves == model && it.alive && !it.draining);
        let slots: u64 = ready.clone().map(|member| u64::from(member.slots)).sum();
        let own = BTreeSet::from_iter(ready.filter(|it| it.slots > 0).filter_map(Member::region));
        let check = text::check_served_model();
        if let Some(region) = own.first().filter(|_| own.len() == 1 && has_standby) {
            let found = text::served_in_one_region(model, region, slots);
            warning(check, found, text::fix_serve_elsewhere())
        } else if slots > 0 {
            passed(check, text::served_model_ready(model, slots))
        } else {
            warning(check, text::served_by_no_node(model), text::fix_serve_model())
        }
    };
    let models = members.iter().map(|it| it.serves.as_str()).filter(|it| !it.is_empty());
    BTreeSet::from_iter(models).into_iter().map(of_model).collect()
}

pub(crate) fn rollout_in_progress(registry: &ModelsReply) -> Option<&Rollout> {
    registry
        .rollout
        .as_ref()
        .filter(|it| !matches!(it.phase(), Phase::Succeeded | Phase::RolledBack))
}

/// Returns the finding if the registry explains the difference or names the files.
fn against_registry(
    registry: &ModelsReply,
    models: usize,
    each: &[Message],
    level: FindingLevel,
) -> Option<Finding> {
    let (check, excluded) = (text::check_model(), excluded_nodes(registry));
    let fix = if registry.pinned { text::fix_await_fetch() } else { text::fix_excluded_nodes() };
    if let Some(Rollout { number, from, to, .. }) = rollout_in_progress(registry) {
        let found = text::rollout_under_way(number, name(registry, from), name(registry, to));
        return Some(match excluded.is_empty() {
            true => passed(check, found),
            false => warning(check, [vec![found], excluded].concat(), fix),
        });
    }
    if registry.mixed && models > 1 {
        let mut found = [&[text::mixed_models_permitted()][..], each].concat();
        let differing = registry.nodes.iter().filter(|it| !it.differing_files.is_empty());
        found.extend(first_few(differing, differing_files));
        return Some(passed(check, found));
    }
    (!excluded.is_empty()).then(|| finding(check, level, excluded, fix))
}

/// Describes the nodes that get no jobs because of their version, unless a rollout switches them.
fn excluded_nodes(registry: &ModelsReply) -> Vec<Message> {
    let switched = rollout_in_progress(registry).map_or(&[][..], |rollout| &rollout.switched);
    let switched = BTreeSet::from_iter(switched);
    let excluded = registry.nodes.iter().filter(|it| {
        let is_known = !it.loaded.is_empty() && !it.target.is_empty();
        let differs = is_known && it.loaded != it.target;
        it.alive && !it.eligible && differs && !switched.contains(&it.node)
    });
    first_few(excluded, |it| {
        let found = text::node_gets_no_jobs(it.node, &it.loaded, &it.target);
        [vec![found], differing_files(it)].concat()
    })
}

/// Describes the first few items, and counts the others.
fn first_few<T>(
    mut items: impl Iterator<Item = T>,
    describe: impl Fn(T) -> Vec<Message>,
) -> Vec<Message> {
    let mut found = Vec::from_iter(items.by_ref().take(NODES_NAMED_MAX).flat_map(describe));
    found.extend(Some(items.count()).filter(|rest| *rest > 0).map(text::more_omitted));
    found
}

fn differing_files(node: &NodeModel) -> Vec<Message> {
    let files = &node.differing_files;
    let (named, rest) = files.split_at(files.len().min(FILES_NAMED_MAX));
    let named = (!named.is_empty()).then(|| text::node_differs_in(node.node, joined(named)));
    named.into_iter().chain((!rest.is_empty()).then(|| text::more_files(rest.len()))).collect()
}

/// Returns a version's name, or the start of its id if it has none.
fn name(registry: &ModelsReply, id: &str) -> String {
    let version = registry.versions.iter().find(|it| it.id == id && !it.name.is_empty());
    version.map_or_else(|| format!("{id:.12}"), |version| version.name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{self, labelled, member};

    fn compared(all: &[&str], registry: Option<&ModelsReply>) -> (&'static str, String) {
        let members: Vec<_> = (1..).zip(all).map(|(node, model)| member(node, model)).collect();
        let finding = compare(&members, registry);
        (fixtures::level(&finding), finding.found)
    }

    #[test]
    fn a_served_model_should_be_in_two_regions_if_the_cluster_is() {
        let level = |serves: &str, region: &str| {
            let placed = |node, serves: &str, region: &str| {
                labelled(Member { serves: serves.to_owned(), ..member(node, "") }, "region", region)
            };
            fixtures::level(&served(&[placed(1, "chat", "north"), placed(2, serves, region)])[0])
        };
        assert_eq!(level("", "south"), "warn");
        assert_eq!([level("chat", "south"), level("", "north")], ["ok", "ok"]);
    }

    #[test]
    fn one_name_for_several_models_is_a_failure_and_says_where() {
        let check = |all: &[&str]| compared(all, None);
        assert_eq!(check(&["toy@a", "toy@a"]), ("ok", "toy@a on all nodes".to_owned()));
        assert_eq!(
            check(&["toy@a", "real@a"]),
            ("warn", "2 different ones: real@a, toy@a".to_owned())
        );
        let found = "nodes have different files under one model name (NAME@DIGEST of the files); \
             toy@a on 1, 3; toy@b on 2"
            .to_owned();
        assert_eq!(check(&["toy@a", "toy@b", "toy@a"]), ("fail", found));
        let idle = Member { slots: 0, ..member(3, "") };
        assert_eq!(fixtures::level(&compare(&[member(1, "toy@a"), idle], None)), "ok");
    }

    #[test]
    fn of_many_excluded_workers_only_the_first_are_named() {
        let (loaded, target) = ("toy@b".to_owned(), "toy@a".to_owned());
        let odd = NodeModel { alive: true, loaded, target, ..NodeModel::default() };
        let nodes = (1..=1_000).map(|node| NodeModel { node, ..odd.clone() }).collect();
        let (_, found) = compared(&["toy@b"], Some(&ModelsReply { nodes, ..Default::default() }));
        assert!(found.len() < 1_000 && found.ends_with("; and 992 more"), "{found}");
    }

    #[test]
    fn the_registry_names_the_files_and_excuses_a_rollout_or_mixed_versions() {
        let loaded = ["toy@a", "toy@b", "toy@a"];
        let odd = NodeModel {
            node: 2,
            alive: true,
            loaded: "toy@b".to_owned(),
            target: "toy@a".to_owned(),
            differing_files: vec!["vae/model.safetensors".to_owned()],
            ..NodeModel::default()
        };
        let mut registry = ModelsReply { nodes: vec![odd], ..ModelsReply::default() };
        for (mixed, expected) in [(true, "ok"), (false, "fail")] {
            registry.mixed = mixed;
            let (level, found) = compared(&loaded, Some(&registry));
            assert_eq!(level, expected);
            assert!(found.contains("node 2 differs in vae/model.safetensors"), "{found}");
        }
        let phase = Phase::Canary.into();
        registry.rollout = Some(Rollout { phase, switched: vec![2], ..Rollout::default() });
        assert_eq!(compared(&loaded, Some(&registry)).0, "ok");
    }
}
