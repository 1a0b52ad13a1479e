//! The manifest and the Helm chart of `node/deploy`, with the real API server and controllers of
//! Kubernetes.
//!
//! There is no container engine here, so [`kubelet`] starts the pods' commands in its place.

mod chart;
mod chart_values;
mod control_plane;
mod helm;
mod kubelet;
mod manifest;

use std::fs;
use std::process::Command;

use crate::support::command_line;
use crate::support::network::{self, Network};
use atelier_client::{Client, Options, Tls};

const PROGRAMS: [&str; 6] =
    ["etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "curl", "openssl"];

/// Runs the body of the test `kubernetes::{name}` in a network namespace of its own.
fn in_namespace(name: &str, more_programs: &[&str], body: impl Future<Output = ()>) {
    if !are_installed(&PROGRAMS) || !are_installed(more_programs) {
        return;
    }
    match network::enter(Some(&format!("kubernetes::{name}"))) {
        Ok(None) => tokio::runtime::Runtime::new().unwrap().block_on(body),
        Ok(Some(success)) => assert!(success, "see above"),
        Err(why) => {
            atelier_testing::skip(&why, "apt-get install iproute2 nftables, and run as root");
        }
    }
}

/// Reports the test as skipped if a program is missing.
fn are_installed(programs: &[&str]) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let exists = |name: &str| std::env::split_paths(&path).any(|it| it.join(name).is_file());
    let Some(name) = programs.iter().find(|name| !exists(name)) else { return true };
    atelier_testing::skip(&format!("{name} is missing"), "run `.ci/setup full` with micromamba");
    false
}

/// Returns a command's standard output, or everything that it printed if it fails.
fn try_run(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    match output.status.success() {
        true => Ok(text),
        false => Err(format!("{text}{}", String::from_utf8_lossy(&output.stderr))),
    }
}

fn run(command: &mut Command) -> String {
    try_run(command).unwrap_or_else(|error| panic!("{command:?}: {error}"))
}

/// Writes the files of a secure cluster to a directory.
fn init(directory: &str, hosts: &[String], options: &[&str]) {
    let mut command = Command::new(command_line());
    command.args(["cluster", "init", "studio", "--secure", "--directory", directory]).args(options);
    run(command.args(hosts.iter().map(|host| format!("http://{host}:7861"))));
}

fn admin_client(directory: &str) -> Client {
    let read = |name| fs::read_to_string(format!("{directory}/{name}")).unwrap();
    let tls = Tls { ca: read("ca.pem").into(), identity: None, domain: Some("localhost".into()) };
    let options = Options { learn_members: false, tls: Some(tls), ..Options::default() };
    let address = format!("https://{}:7861", Network::host(2));
    Client::connect_with_key([address], options, &read("admin.key").parse().unwrap()).unwrap()
}
