//! The values that the Helm chart accepts and rejects. These tests need no API server.

use super::helm::{OPTIONS, helm};
use super::{are_installed, run, try_run};

/// Values, and a part of the error.
const REJECTED: [(&str, &str); 18] = [
    ("worker.replicas=2", "worker"),
    ("workers.replica=2", "replica"),
    ("workers.replicas=-1", "replicas"),
    ("workers.replicas=60", "replicas"),
    ("workers.region=a b", "region"),
    ("workers.volume.kind=hostPath", "kind"),
    ("workers.volume.storageClass=fast", "needs workers.volume.kind=ephemeral"),
    ("voters.replicas=2", "replicas"),
    ("voters.volume.size=100GB", "size"),
    ("voters.engine=true", "needs model.id or model.claim"),
    ("voters.gpus=1", "needs voters.engine"),
    ("model.id=a/b,model.claim=c", "set only one"),
    ("keda.maxReplicas=0", "maxReplicas"),
    ("keda.minReplicas=9", "greater than keda.maxReplicas"),
    ("storage.url=bucket,storage.secret=a", "url"),
    ("storage.url=s3://bucket", "needs storage.secret"),
    ("storage.url=s3://bucket,storage.secret=a,storage.credentials=instance", "set only one"),
    ("storage.secret=a", "need storage.url"),
];

#[test]
fn the_chart_passes_lint() {
    if !are_installed(&["helm"]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("config");
    for values in ["", OPTIONS, "keda.enabled=true,model.id=Tongyi-MAI/Z-Image-Turbo"] {
        run(&mut helm(&config, "lint --strict", values));
        // Lint only logs a template's `fail`.
        run(&mut helm(&config, "template atelier", values));
    }
}

#[test]
fn bad_values_are_rejected() {
    if !are_installed(&["helm"]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("config");
    for (values, expected) in REJECTED {
        let error = try_run(&mut helm(&config, "template atelier", values)).expect_err(values);
        assert!(error.contains(expected), "{values}: {error}");
    }
    let error = try_run(&mut helm(&config, "template 1st", "")).unwrap_err();
    assert!(error.contains("release name"), "{error}");
}
