//! Third-party programs against a closed cluster with TLS.

use std::fs;
use std::path::Path;
use std::process::Command;

use atelier_client::ApiKey;
use serde_json::json;

use super::access::succeeds;
use crate::monitoring::{finds, missing, start};
use crate::support::{Cluster, free_ports};

/// Runs `clients.py` against node 2.
pub(super) fn python_generates(cluster: &Cluster, ca: &Path, generate: &ApiKey, view: &ApiKey) {
    let environment = Path::new(env!("CARGO_TARGET_TMPDIR")).join("python/tools");
    if !environment.join("installed").exists() {
        return atelier_testing::skip("the packages of tools.txt are missing", "run `make setup`");
    }
    let mut python = Command::new(environment.join("bin/python3"));
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/suite/keys/clients.py"));
    python.args([cluster.http(2), format!("127.0.0.1:{}", cluster.peers[&2].grpc)]).arg(ca);
    python.env("GENERATE_KEY", generate.expose_secret()).env("VIEW_KEY", view.expose_secret());
    succeeds(python.env("WRONG_KEY", ApiKey::generate().unwrap().expose_secret()));
}

/// Checks that Prometheus scrapes nodes 1 to 3 with a key, and none of them without.
pub(super) async fn prometheus_scrapes(cluster: &Cluster, ca: &Path, view: &ApiKey) {
    if let Some(name) = missing() {
        let remedy = "apt-get install prometheus prometheus-alertmanager";
        return atelier_testing::skip(&format!("{name} is missing"), remedy);
    }
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let targets = [1, 2, 3].map(|id| cluster.http(id));
    let anonymous = json!({
        "job_name": "anonymous",
        "scheme": "https",
        "tls_config": { "ca_file": ca },
        "static_configs": [{ "targets": targets }],
    });
    let mut keyed = anonymous.clone();
    keyed["job_name"] = json!("keyed");
    keyed["authorization"] = json!({ "credentials_file": path("view.key") });
    let config =
        json!({ "global": { "scrape_interval": "1s" }, "scrape_configs": [anonymous, keyed] });
    fs::write(path("view.key"), format!("{}\n", view.expose_secret())).unwrap();
    fs::write(path("prometheus.yml"), config.to_string()).unwrap();

    let port = free_ports(1)[0];
    let arguments = [
        format!("--config.file={}", path("prometheus.yml")),
        format!("--storage.tsdb.path={}", path("series")),
        format!("--web.listen-address=127.0.0.1:{port}"),
    ];
    let _prometheus = start("prometheus", &arguments);
    finds(port, "sum(atelier_ready%7Bjob=%22keyed%22%7D)", "3").await;
    finds(port, "count(up%7Bjob=%22anonymous%22%7D==0)", "3").await;
}
