//! etcd, the API server and the controllers of Kubernetes. There is no scheduler, so pods stay
//! pending, and are deleted at once.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::{Child, Command, ExitStatus, Stdio};

use super::{run, try_run};
use crate::support::network::Network;
use atelier_testing::polling::until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

const ETCD: &str = "http://127.0.0.1:2379";
const SERVER: &str = "https://127.0.0.1:6443";
const TOKEN: &str = "only-in-this-network";

/// Owns its own processes and those of the pods, which end with it.
pub(super) struct ControlPlane {
    directory: TempDir,
    processes: BTreeMap<String, Child>,
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        for process in self.processes.values_mut() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl ControlPlane {
    /// Returns when the API server is ready. The ports are fixed, so it needs the test's network.
    pub(super) async fn start(_: &Network) -> Self {
        let mut plane =
            Self { directory: tempfile::tempdir().unwrap(), processes: BTreeMap::new() };
        plane.write_credentials();
        let [data, public, private, certificates, tokens, config] =
            ["etcd", "pub", "key", "certificates", "tokens", "config"].map(|it| plane.file(it));
        let address = Network::host(254);
        plane.spawn_program("etcd", &format!("--data-dir {data}"));
        let arguments = format!(
            "--etcd-servers {ETCD} --cert-dir {certificates} --bind-address 127.0.0.1 \
             --advertise-address {address} --authorization-mode AlwaysAllow \
             --token-auth-file {tokens} --service-cluster-ip-range 10.96.0.0/16 \
             --service-account-issuer {SERVER} --service-account-key-file {public} \
             --service-account-signing-key-file {private}"
        );
        plane.spawn_program("kube-apiserver", &arguments);
        until("the API server is ready", async || {
            let ready = try_run(&mut plane.kubectl_command(&["get", "--raw", "/readyz"]));
            ready.map_err(|_| plane.log("kube-apiserver"))
        })
        .await;
        let arguments = format!(
            "--kubeconfig {config} --service-account-private-key-file {private} \
             --leader-elect=false"
        );
        plane.spawn_program("kube-controller-manager", &arguments);
        plane
    }

    fn write_credentials(&self) {
        let (private, public) = (self.file("key"), self.file("pub"));
        run(Command::new("openssl").args(["genrsa", "-out", &private]));
        run(Command::new("openssl").args(["rsa", "-pubout", "-in", &private, "-out", &public]));
        fs::write(self.file("tokens"), format!("{TOKEN},admin,1,system:masters\n")).unwrap();
        let config = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: test\n\
             clusters: [{{name: test, cluster: {{server: '{SERVER}', insecure-skip-tls-verify: true}}}}]\n\
             users: [{{name: admin, user: {{token: {TOKEN}}}}}]\n\
             contexts: [{{name: test, context: {{cluster: test, user: admin}}}}]\n"
        );
        fs::write(self.file("config"), config).unwrap();
    }

    /// A path in the test's directory. `config` is the kubeconfig.
    pub(super) fn file(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    pub(super) fn log(&self, process: &str) -> String {
        fs::read_to_string(self.file(process) + ".log").unwrap_or_default()
    }

    fn spawn_program(&mut self, program: &str, arguments: &str) {
        self.spawn(program, Command::new(program).args(arguments.split(' ')));
    }

    pub(super) fn spawn(&mut self, name: &str, command: &mut Command) {
        assert!(!self.processes.contains_key(name), "{name} was already started");
        let log = File::create(self.file(name) + ".log").unwrap();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let process = command.spawn().unwrap_or_else(|error| panic!("{name}: {error}"));
        self.processes.insert(name.to_owned(), process);
    }

    /// Sends SIGTERM to a process, and waits for it to exit.
    pub(super) async fn terminate(&mut self, name: &str) -> ExitStatus {
        let process = self.processes.get_mut(name).unwrap();
        kill_process(Pid::from_child(process), Signal::TERM).unwrap();
        let exited = async || process.try_wait().unwrap().ok_or(format!("{name} still runs"));
        let status = until("the program has exited", exited).await;
        self.processes.remove(name);
        status
    }

    pub(super) fn kubectl(&self, arguments: &[&str]) -> String {
        run(&mut self.kubectl_command(arguments))
    }

    fn kubectl_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command.arg("--kubeconfig").arg(self.file("config"));
        command.arg("--cache-dir").arg(self.file("cache")).args(arguments);
        command
    }

    /// Returns the object `KIND/NAME`.
    pub(super) fn get(&self, object: &str) -> Value {
        serde_json::from_str(&self.kubectl(&["get", "--output=json", object])).unwrap()
    }

    /// Creates a Secret from flags such as `--from-file=PATH`.
    pub(super) fn create_secret(&self, name: &str, sources: &[String]) {
        run(self.kubectl_command(&["create", "secret", "generic", name]).args(sources));
    }

    /// Returns the decoded values of a Secret.
    pub(super) fn secret(&self, name: &str) -> BTreeMap<String, String> {
        let template = "--output=go-template={{range $key, $value := .data}}\
                        {{$key}}={{base64decode $value}}<end>{{end}}";
        let text = self.kubectl(&["get", "secret", name, template]);
        let entries = text.split_terminator("<end>").map(|it| it.split_once('=').unwrap());
        entries.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    /// Waits until exactly `count` pods match a selector, and returns them in order of name.
    pub(super) async fn pods(&self, selector: &str, count: usize) -> Vec<Value> {
        until("the pods exist", async || {
            let list = self.kubectl(&["get", "pods", "--output=json", "--selector", selector]);
            let list: Value = serde_json::from_str(&list).unwrap();
            let pods = list["items"].as_array().cloned().unwrap_or_default();
            if pods.len() == count {
                return Ok(pods);
            }
            Err(format!("{} pods of {count}: {}", pods.len(), self.kubectl(&["get", "events"])))
        })
        .await
    }
}
