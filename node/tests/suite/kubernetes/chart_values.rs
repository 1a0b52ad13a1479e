//! The values that the Helm chart accepts and rejects. These tests need no API server.

use serde_json::{Value, json};

use super::helm::{OPTIONS, helm};
use super::{are_installed, run, try_run};

/// Values, and a part of the error.
const REJECTED: [(&str, &str); 28] = [
    ("worker.replicas=2", "worker"),
    ("workers.replica=2", "replica"),
    ("workers.replicas=-1", "replicas"),
    ("workers.replicas=2049", "replicas"),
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
    ("userId=0", "userId"),
    ("model.id=a/b/README.md", "id"),
    ("workers.volume.request=1Ti", "greater than workers.volume.size"),
    ("workers.volume.request=1Gi,workers.volume.kind=ephemeral", "kind=emptyDir"),
    (r"workers.podLabels.app\.kubernetes\.io/component=voter", "selects its pods"),
    ("workers.env[0].name=A,workers.env[1].name=A", "sets A twice"),
    ("voters.extraVolumes[0].name=data", "another name"),
    ("backup.recipients[0]=AGE-SECRET-KEY-1", "recipients"),
    ("backup.recipients[0]=age1a", "needs storage.url"),
    ("restore.from=bucket", "from"),
];

/// Values, and a part of the objects.
const RENDERED: [(&str, &str); 13] = [
    ("", "terminationGracePeriodSeconds: 420"),
    ("", "terminationGracePeriodSeconds: 120"),
    ("", r#""ephemeral-storage":"36Gi""#),
    ("workers.volume.size=20G", r#""ephemeral-storage":"20G""#),
    ("workers.volume.request=70Gi", r#""ephemeral-storage":"70Gi""#),
    ("userId=1000680000", "runAsUser: 1000680000"),
    ("workers.runtimeClassName=nvidia", r#"runtimeClassName: "nvidia""#),
    ("voters.affinity.nodeAffinity.a=b", r#"{"nodeAffinity":{"a":"b"},"podAntiAffinity":"#),
    ("model.id=a/b/q4/c.gguf@main", r#""value":"a/b/q4/c.gguf@main""#),
    ("keda.enabled=true,keda.maxReplicas=1000", "maxReplicaCount: 1000"),
    ("podMonitor.enabled=true,podMonitor.labels.release=a", r#""release":"a""#),
    ("restore.from=s3://a,restore.identitySecret=b,restore.flags={--dry-run}", r#"- "--dry-run""#),
    // As after `--reuse-values` from a chart that lacked them.
    (
        "userId=null,backup=null,restore=null,podMonitor=null,pools=null,voters.affinity=null",
        "runAsUser: 1000",
    ),
];

const POOL: &str = "pools.studio.workerToken=studio,pools.studio.server.image=comfyui";
const TEMPLATE_POOL: &str = "template atelier --kube-version 1.29.0";

/// Values besides [`POOL`], and a part of the objects.
const POOL_RENDERED: [(&str, &str); 12] = [
    ("", "name: atelier-pool-studio"),
    ("", "- --protocol=comfyui\n            - --serves=studio\n"),
    ("", r#"{"image":"comfyui","name":"server","restartPolicy":"Always""#),
    ("", r#"{"secretKeyRef":{"key":"token","name":"studio"}}"#),
    ("pools.studio.replicas=0", "replicas: 0"),
    ("pools.studio.directory=/c", "- --upstream-dir=/upstream"),
    (
        "pools.studio.directory=/c,pools.studio.server.volumeMounts[0].name=models",
        r#"[{"name":"models"},{"mountPath":"/c/input","name":"files","subPath":"input"},"#,
    ),
    ("pools.studio.runtimeClassName=nvidia", r#"runtimeClassName: "nvidia""#),
    ("keda.enabled=true", "/api/v1/scaling?pool=studio\n"),
    ("keda.enabled=true", "/api/v1/scaling\n"),
    ("keda.enabled=true,keda.slotsPerWorker=4,workers.gpus=2", r#"targetValue: "1""#),
    ("keda.enabled=true,keda.minReplicas=2,pools.studio.keda.minReplicas=0", "minReplicaCount: 0"),
];

/// Values besides [`POOL`], and a part of the error.
const POOL_REJECTED: [(&str, &str); 6] = [
    ("pools.studio.replica=2", "replica"),
    ("pools.studio.protocol=openai", "protocol"),
    ("pools.other.server.image=a", "workerToken"),
    ("pools.A_b.workerToken=a,pools.A_b.server.image=a", "A_b"),
    ("pools.studio.extraVolumes[0].name=data", "another name"),
    ("keda.enabled=true,pools.studio.keda.minReplicas=9", "pools.studio: keda.minReplicas"),
];

#[test]
fn a_pool_has_its_own_workers_and_scaling() {
    if !are_installed(&["helm"]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("config");
    let render = |words, values| try_run(&mut helm(&config, words, &format!("{POOL},{values}")));

    for (values, expected) in POOL_RENDERED {
        let objects = render(TEMPLATE_POOL, values).expect(values);
        assert!(objects.contains(expected), "{values}: no {expected} in {objects}");
    }
    for (values, expected) in POOL_REJECTED {
        let error = render(TEMPLATE_POOL, values).expect_err(values);
        assert!(error.contains(expected), "{values}: {error}");
    }

    let restoring = render(TEMPLATE_POOL, "restore.from=s3://a").unwrap();
    assert!(!restoring.contains("atelier-pool-studio"), "{restoring}");
    let error = render("template atelier --kube-version 1.28.0", "").unwrap_err();
    assert!(error.contains("Kubernetes 1.29"), "{error}");
}

#[test]
fn a_pools_server_has_the_workers_restrictions_and_no_secret() {
    if !are_installed(&["helm"]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("config");
    let words = format!("{TEMPLATE_POOL} --show-only templates/pools.yaml");
    let render = |values| run(&mut helm(&config, &words, &format!("{POOL},{values}")));
    let server = |values| -> Value {
        let objects = render(values);
        let line = objects.lines().find(|line| line.contains(r#""name":"server""#)).unwrap();
        serde_json::from_str(line.trim_start_matches([' ', '-'])).unwrap()
    };

    let mut restrictions =
        json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}});
    let expected = json!({
        "image": "comfyui",
        "name": "server",
        "restartPolicy": "Always",
        "securityContext": restrictions,
        "volumeMounts": [],
    });
    assert_eq!(server(OPTIONS), expected);
    let pod = render(OPTIONS);
    assert!(pod.contains("automountServiceAccountToken: false"), "{pod}");
    assert!(!pod.contains("secretName") && !pod.contains("shareProcessNamespace"), "{pod}");

    restrictions["runAsUser"] = json!(7);
    let adjusted = server("pools.studio.server.securityContext.runAsUser=7");
    assert_eq!(adjusted["securityContext"], restrictions);
    let privileged = server("pools.studio.server.securityContext.privileged=true");
    assert_eq!(privileged["securityContext"], json!({"privileged": true}));
}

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
fn values_reach_the_objects() {
    if !are_installed(&["helm"]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("config");
    for (values, expected) in RENDERED {
        let objects = run(&mut helm(&config, "template atelier", values));
        assert!(objects.contains(expected), "{values}: no {expected} in {objects}");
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
