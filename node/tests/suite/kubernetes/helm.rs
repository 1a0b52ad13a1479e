//! Runs `helm` on the chart, apart from the user's own configuration and clusters.

use std::path::Path;
use std::process::Command;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/helm/atelier");

/// Values that enable every option but KEDA. The storage endpoint is never contacted.
pub(super) const OPTIONS: &str = "voters.engine=true,voters.volume.storageClass=fast,\
    model.claim=atelier-model,workers.gpus=2,workers.region=north,\
    workers.volume.kind=ephemeral,workers.volume.storageClass=fast,\
    imagePullSecrets[0].name=registry,storage.url=s3://bucket/studio,\
    storage.endpoint=http://127.0.0.1:9,storage.secret=bucket";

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
