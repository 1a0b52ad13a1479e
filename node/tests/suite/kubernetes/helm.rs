//! Runs `helm` on the chart, apart from the user's own configuration and clusters.

use std::path::Path;
use std::process::Command;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/helm/atelier");

/// Values that enable the options that need no further kind of object. The storage endpoint is never contacted.
pub(super) const OPTIONS: &str = "voters.engine=true,voters.volume.storageClass=fast,\
    model.claim=atelier-model,workers.gpus=2,workers.region=north,\
    workers.volume.kind=ephemeral,workers.volume.storageClass=fast,\
    imagePullSecrets[0].name=registry,storage.url=s3://bucket/studio,\
    storage.endpoint=http://127.0.0.1:9,storage.secret=bucket,\
    backup.recipients[0]=age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p,\
    userId=auto,service.ipFamilyPolicy=PreferDualStack,workers.podLabels.team=art,\
    voters.env[0].name=ATELIER_LISTEN_HTTP,voters.env[0].value=0.0.0.0:7860,\
    voters.priorityClassName=system-cluster-critical,\
    voters.topologySpreadConstraints[0].topologyKey=topology.kubernetes.io/zone,\
    voters.topologySpreadConstraints[0].maxSkew=1,\
    voters.topologySpreadConstraints[0].whenUnsatisfiable=DoNotSchedule,\
    workers.extraVolumes[0].name=loras,workers.extraVolumes[0].emptyDir.medium=Memory,\
    workers.extraVolumeMounts[0].name=loras,workers.extraVolumeMounts[0].mountPath=/loras";

/// Returns `helm WORDS CHART --set VALUES`. Helm keeps its files beside the kubeconfig, which need
/// not exist.
pub(super) fn helm(kubeconfig: impl AsRef<Path>, words: &str, values: &str) -> Command {
    let kubeconfig = kubeconfig.as_ref();
    let mut command = Command::new("helm");
    for variable in ["HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME", "KUBECACHEDIR"] {
        command.env(variable, kubeconfig.with_file_name("helm"));
    }
    command.arg("--kubeconfig").arg(kubeconfig).args(["--namespace", "default"]);
    command.args(words.split(' ')).arg(CHART).arg(format!("--set={values}"));
    command
}
