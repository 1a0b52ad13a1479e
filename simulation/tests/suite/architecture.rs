//! The tree's one-way edges, read from `cargo metadata`. A new edge is a change of architecture:
//! it needs a reason in the commit that adds it here.

use cargo_metadata::{DependencyKind, MetadataCommand, Package};
use std::collections::BTreeSet;
use std::process::Command;

/// Each package, the packages that it uses, and the further ones that its tests use, without the
/// prefix `atelier-`. Source: node/README.md.
const EDGES: &[(&str, &str, &str)] = &[
    ("proto", "", ""),
    ("state", "", ""),
    ("adapters", "", ""),
    ("diffusion", "adapters", ""),
    ("files", "", ""),
    ("imaging", "", ""),
    ("json", "", ""),
    ("openai", "", ""),
    ("suggest", "", ""),
    ("workflow", "files", ""),
    ("prompt", "proto", ""),
    ("health", "proto", ""),
    ("ports", "proto state", ""),
    ("auth", "ports proto state", ""),
    ("blobs", "files ports", "testing"),
    ("limits", "ports", ""),
    ("codec", "proto state", ""),
    ("engine", "prompt proto state", ""),
    ("net", "files ports proto state", ""),
    ("storage", "ports state", ""),
    ("raft", "codec ports proto state storage", "net testing"),
    ("upstream", "engine files net openai ports proto state workflow", "testing"),
    ("artifacts", "engine files net ports proto state", "testing"),
    ("backup", "artifacts blobs engine files ports proto raft state storage workflow", "net"),
    ("cluster", "artifacts codec engine imaging net ports proto state workflow", ""),
    ("fleet", "artifacts cluster codec engine net ports proto state workflow", ""),
    ("metrics", "artifacts cluster engine net ports prompt proto state", ""),
    (
        "api",
        "adapters artifacts auth cluster engine files health imaging limits metrics net ports \
         prompt proto state workflow",
        "backup",
    ),
    ("http-core", "api auth engine files imaging metrics ports prompt proto state", ""),
    ("http-compat", "api engine http-core imaging openai ports prompt proto state workflow", ""),
    (
        "http",
        "api auth health http-compat http-core json metrics net ports prompt proto state workflow",
        "artifacts cluster engine imaging",
    ),
    (
        "peer",
        "api artifacts auth backup blobs cluster engine files fleet health http metrics net \
         ports proto raft state storage suggest upstream",
        "adapters codec testing",
    ),
    (
        "node",
        "adapters artifacts backup blobs diffusion engine files imaging net peer ports prompt \
         proto raft state storage suggest",
        "client testing",
    ),
    ("client", "adapters files health json prompt proto suggest workflow", ""),
    // `clock` has unsafe code, which the simulation forbids: libraries read the system's clock without a port.
    // `proto`: the operator registers model versions that have no files to upload.
    (
        "simulation",
        "adapters backup client clock cluster engine fleet net peer ports proto raft state storage \
         testing workflow",
        "",
    ),
    ("clock", "", ""),
    ("card", "", ""),
    (
        "bench",
        "engine imaging peer prompt",
        "client diffusion fleet net ports proto raft state storage testing",
    ),
    // Only with its feature `support`, which the tests of lower crates leave off.
    ("testing", "client proto", ""),
];

fn metadata() -> cargo_metadata::Metadata {
    MetadataCommand::new()
        .manifest_path(concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml"))
        .no_deps()
        .exec()
        .expect("cargo metadata reads the workspace")
}

fn short(name: &str) -> Option<&str> {
    name.strip_prefix("atelier-")
}

/// The workspace's packages that a package names in its ordinary or its development dependencies.
fn edges_of(package: &Package, for_tests: bool) -> BTreeSet<&str> {
    let all = package.dependencies.iter();
    let chosen = all.filter(|it| (it.kind == DependencyKind::Development) == for_tests);
    chosen.filter_map(|dependency| short(&dependency.name)).collect()
}

#[test]
fn the_workspace_has_the_allowed_edges_and_no_other() {
    let metadata = metadata();
    let mut checked = 0;
    for package in metadata.workspace_packages() {
        let Some(name) = short(&package.name) else { continue };
        let row = EDGES.iter().find(|row| row.0 == name);
        let (_, uses, tests_use) = row.unwrap_or_else(|| panic!("{name} has no row in EDGES"));
        let ordinary = edges_of(package, false);
        assert_eq!(ordinary, uses.split_whitespace().collect(), "what {name} uses");
        let further = &edges_of(package, true) - &ordinary;
        assert_eq!(further, tests_use.split_whitespace().collect(), "what the tests of {name} use");
        checked += 1;
    }
    assert_eq!(checked, EDGES.len(), "a row of EDGES names no package");
}

#[test]
fn only_raft_uses_openraft_and_only_storage_uses_sled() {
    let metadata = metadata();
    for (library, owner) in [("openraft", "atelier-raft"), ("sled", "atelier-storage")] {
        let mut users = metadata.workspace_packages();
        users.retain(|user| user.dependencies.iter().any(|it| it.name == library));
        assert_eq!(users.iter().map(|user| user.name.as_str()).collect::<Vec<_>>(), [owner]);
    }
}

/// Every third-party package that a selection builds, with its features.
fn features_of(selection: &[&str]) -> BTreeSet<String> {
    let tree = Command::new(env!("CARGO"))
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .args(["tree", "--locked", "--prefix", "none", "--format", "{p} {f}"])
        .args(selection)
        .output()
        .expect("cargo runs");
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let lines = String::from_utf8(tree.stdout).expect("package names are UTF-8");
    let third_party = lines.lines().filter(|line| !line.is_empty() && !line.contains("(/"));
    third_party.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn the_workspace_hack_selects_the_features_of_the_whole_workspace() {
    let (all, hack) = (features_of(&["--workspace"]), features_of(&["-p", "workspace-hack"]));
    assert!(all.len() > 300, "the tree was read");
    let missing: Vec<_> = all.difference(&hack).collect();
    assert!(missing.is_empty(), "add to node/workspace-hack/Cargo.toml: {missing:#?}");
}

/// Names of all packages that `root` reaches by ordinary and build dependencies, built by itself.
///
/// `cargo tree` and not the metadata: there the features that other members ask for are mixed in.
fn reach(root: &str) -> BTreeSet<String> {
    let tree = Command::new(env!("CARGO"))
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .args(["tree", "--locked", "--package", root, "--edges", "normal,build"])
        .args(["--prefix", "none", "--format", "{p}"])
        .output()
        .expect("cargo runs");
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let lines = String::from_utf8(tree.stdout).expect("package names are UTF-8");
    lines.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect()
}

#[test]
fn the_cluster_and_its_simulation_cannot_reach_burn() {
    for root in ["atelier-simulation", "atelier-peer", "atelier-client", "atelier-state"] {
        let reached = reach(root);
        let burnt: Vec<_> = reached
            .iter()
            .filter(|name| name.starts_with("burn") || name.starts_with("cubecl"))
            .collect();
        assert!(burnt.is_empty(), "{root} reaches {burnt:?}");
    }
}

#[test]
fn the_model_has_no_word_of_the_cluster() {
    let reached = reach("atelier-diffusion");
    for cluster in ["atelier-state", "atelier-peer", "atelier-proto", "tokio", "tonic", "openraft"]
    {
        assert!(!reached.contains(cluster), "atelier-diffusion reaches {cluster}");
    }
    assert!(
        reached.contains("burn-tensor"),
        "the walk finds burn where it is, so it can find it elsewhere"
    );
}

#[test]
fn the_state_reaches_nothing_that_does_io() {
    let reached = reach("atelier-state");
    for effect in ["tokio", "sled", "tonic", "prost", "getrandom"] {
        assert!(!reached.contains(effect), "atelier-state reaches {effect}");
    }
}
