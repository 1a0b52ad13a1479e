//! What ships in `node/deploy` names settings, ports and paths that peers have.

use crate::config::{Config, Sources};
use atelier_http::paths_of_tests;
use std::path::Path;

const MANIFEST: &str = include_str!("../../../../deploy/kubernetes.yaml");
const DOCKERFILE: &str = include_str!("../../../../deploy/Dockerfile");

/// Each value of a key in the manifest.
fn values(key: &str) -> Vec<&'static str> {
    let lines = MANIFEST.lines().map(|line| line.trim_start_matches([' ', '-']));
    lines.filter_map(|line| line.strip_prefix(key)?.strip_prefix(": ")).collect()
}

/// What the manifest gives a peer; Kubernetes adds where its services are, unless it is told not to.
fn environment() -> Vec<(String, String)> {
    let lines: Vec<&str> = MANIFEST.lines().map(str::trim).collect();
    let variable = |pair: &[&str]| {
        let (name, value) = (pair[0].strip_prefix("- name: ")?, pair[1].strip_prefix("value: ")?);
        Some((name.to_owned(), value.trim_matches('"').to_owned()))
    };
    let mut environment: Vec<_> = lines.windows(2).filter_map(variable).collect();
    if values("enableServiceLinks") != ["false"] {
        environment.push(("ATELIER_SERVICE_HOST".to_owned(), "10.0.0.1".to_owned()));
    }
    environment
}

/// As `atelier cluster init studio http://peer-1.peers:7861 …` writes it.
fn file(identity: &str, node: u64) -> String {
    format!(
        "{identity}\ncluster = \"studio\"\ncluster_token = \"0123456789abcdef\"\ndata = \"atelier-data-{node}\"\n\
         [listen]\ngrpc = \"0.0.0.0:7861\"\nhttp = \"0.0.0.0:7860\"\nadvertise = \"http://peer-{node}.peers:7861\"\n\
         [engine]\nmodel = \"\"\n"
    )
}

fn load(file: String) -> Config {
    let file = Some(("peer.toml".to_owned(), file));
    let sources = Sources { file, environment: environment(), flags: Vec::new() };
    Config::load(&sources).unwrap_or_else(|faults| panic!("{faults}"))
}

#[test]
fn three_peers_start_by_the_manifest_for_kubernetes() {
    let member = |id| format!("{{ id = {id}, address = \"http://peer-{id}.peers:7861\" }}");
    let peers = (1..=3).map(member).collect::<Vec<_>>().join(", ");
    let mounts = values("mountPath");
    for node in 1..=3 {
        let config = load(file(&format!("node = {node}\npeers = [{peers}]"), node));
        let ports = [config.listen.http.port(), config.listen.grpc.port()];
        assert_eq!(values("containerPort"), ports.map(|port| port.to_string()));
        for directory in [&config.data, &config.engine.model] {
            assert!(
                mounts.iter().any(|mount| directory == Path::new(mount)),
                "{}",
                directory.display()
            );
        }
        let grace_s: u64 = values("terminationGracePeriodSeconds")[0].parse().expect("seconds");
        let waits_ms =
            config.shutdown.pause_ms + config.shutdown_sockets_ms + config.shutdown.hold_ms;
        assert!(grace_s >= 60 + waits_ms / 1_000, "it is killed while it leaves");
    }
    // One whose volume was lost.
    load(file("join_through = \"http://peer-1.peers:7861\"\npromote = true", 2));
}

#[test]
fn the_probes_of_the_manifest_are_asked_at_paths_that_there_are() {
    let paths = values("path");
    assert_eq!(paths, ["/startupz", "/livez", "/readyz"]);
    let served = paths_of_tests();
    assert!(paths.iter().all(|path| served.contains(&("get", path))), "{served:?}");
}

#[test]
fn the_cuda_dockerfile_is_the_other_one_up_to_its_cuda_stage() {
    let cuda = include_str!("../../../../deploy/Dockerfile.cuda");
    assert!(DOCKERFILE.starts_with(cuda), "copy the changes of Dockerfile to Dockerfile.cuda");
    assert_eq!(cuda.lines().rfind(|it| it.starts_with("FROM ")), Some("FROM installed AS cuda"));
}

#[test]
fn compose_builds_the_checkout_with_the_versions_that_it_needs() {
    let compose = include_str!("../../../../deploy/compose.yaml");
    let value =
        |key: &str| compose.lines().find_map(|line| line.trim().strip_prefix(key)).expect(key);
    let context = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(value("context: "));
    let read = |name: &str| std::fs::read_to_string(context.join(name)).expect(name);
    assert_eq!(read(value("dockerfile: ")), DOCKERFILE);

    let manifest = read("Cargo.toml");
    let version = manifest.lines().find_map(|line| line.strip_prefix("rust-version = "));
    let version = version.expect("the workspace names one").trim_matches('"');
    assert!(DOCKERFILE.contains(&format!("toolchain install {version} ")));
    assert!(DOCKERFILE.contains(&format!("RUSTUP_TOOLCHAIN={version} ")));

    let package = read("node/ui/package.json");
    let node = package.lines().find_map(|line| line.trim().strip_prefix(r#""node": ">="#));
    let node = node.expect("the web UI names one").trim_matches('"');
    assert!(DOCKERFILE.contains(&format!("install-node {node};")));
}
