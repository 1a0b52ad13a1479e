//! Registries for unit tests.

use atelier_client::{ModelVersion, Models, NodeModel, Rollout, RolloutPhase, VersionFile};

/// The model of the active version `v1`, whose id is `111`.
pub(crate) const V1: &str = "toy@111";
/// The model of the version `v2`, whose id is `222`. It shares one of its two files with `v1`.
pub(crate) const V2: &str = "toy@222";

/// Live nodes that store and serve `v1`.
pub(crate) fn cluster(nodes: u64) -> Models {
    let node = |id| {
        let mut node = NodeModel::default();
        (node.node, node.alive, node.eligible) = (id, true, true);
        (node.loaded, node.target) = (Some(V1.to_owned()), Some(V1.to_owned()));
        node.stored = vec!["111".to_owned()];
        node
    };
    let mut models = Models::default();
    (models.active, models.pinned) = (Some("111".to_owned()), true);
    models.versions = vec![version("v1", "111"), version("v2", "222")];
    models.nodes = (1..=nodes).map(node).collect();
    models
}

/// Three nodes in rollout 7 from `v1` to `v2`, with node 2 as the canary.
pub(crate) fn rolling_out(phase: RolloutPhase) -> Models {
    let mut rollout = Rollout::default();
    (rollout.number, rollout.from, rollout.to) = (7, "111".to_owned(), "222".to_owned());
    (rollout.phase, rollout.share_percent, rollout.soak_s) = (phase, 10, 300);
    (rollout.canary, rollout.switched) = (Some(2), vec![2]);
    let mut models = cluster(3);
    models.rollout = Some(rollout);
    models
}

fn version(name: &str, id: &str) -> ModelVersion {
    let file = |path: &str, digest: &str, bytes| {
        let mut file = VersionFile::default();
        (file.path, file.digest, file.bytes) = (path.to_owned(), digest.to_owned(), bytes);
        file
    };
    let mut version = ModelVersion::default();
    (version.name, version.id, version.model) = (name.into(), id.into(), format!("toy@{id}"));
    version.files = vec![file("transformer", id, 6_000_000_000), file("vae", "0", 300_000_000)];
    version.bytes = 6_300_000_000;
    version
}
