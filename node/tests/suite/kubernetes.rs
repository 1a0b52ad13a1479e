//! What ships as `node/deploy/kubernetes.yaml`, with the real API server and the real controllers of Kubernetes: they take
//! the manifest and make three pods of it.
//!
//! There is no container engine here, so the test does what a kubelet does: it starts the command of each pod, with the
//! pod's environment, volumes, name and address, and asks its probes.
//!
//! Needs `etcd`, `kube-apiserver`, `kube-controller-manager`, `kubectl`, `curl` and `openssl`; without them it says so and passes.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::network::{self, Network};
use crate::support::{PATIENCE, Setup, command_line, picture, today};
use atelier_client::{Client, Options, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::sleep;

const MANIFEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/kubernetes.yaml");
const PROGRAMS: [&str; 6] =
    ["etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "curl", "openssl"];
const ETCD: &str = "http://127.0.0.1:2379";
const SERVER: &str = "https://127.0.0.1:6443";
const TOKEN: &str = "only-in-this-network";
/// Between two looks.
const LOOK: Duration = Duration::from_millis(200);

/// The control plane of Kubernetes, and the pods of its machines.
struct Cluster {
    directory: TempDir,
    programs: Vec<Child>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for program in &mut self.programs {
            let _ = program.kill();
            let _ = program.wait();
        }
    }
}

/// Names the first program that is not here.
fn missing() -> Option<&'static str> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_here =
        |name: &&str| std::env::split_paths(&path).any(|folder| folder.join(name).is_file());
    PROGRAMS.into_iter().find(|name| !is_here(name))
}

impl Cluster {
    /// Starts the control plane, and returns when it answers.
    async fn start() -> Cluster {
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = Cluster { directory, programs: Vec::new() };
        run("openssl", &["genrsa", "-out", &cluster.file("key")]);
        run(
            "openssl",
            &["rsa", "-pubout", "-in", &cluster.file("key"), "-out", &cluster.file("pub")],
        );
        fs::write(cluster.file("tokens"), format!("{TOKEN},admin,1,system:masters\n")).unwrap();
        let config = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: test\n\
             clusters: [{{name: test, cluster: {{server: '{SERVER}', insecure-skip-tls-verify: true}}}}]\n\
             users: [{{name: admin, user: {{token: {TOKEN}}}}}]\n\
             contexts: [{{name: test, context: {{cluster: test, user: admin}}}}]\n"
        );
        fs::write(cluster.file("config"), config).unwrap();
        cluster.run("etcd", &format!("--data-dir {}", cluster.file("etcd")));
        let (keys, certificates) = (cluster.file("pub"), cluster.file("certificates"));
        let (signing, tokens, hub) =
            (cluster.file("key"), cluster.file("tokens"), Network::host(254));
        cluster.run(
            "kube-apiserver",
            &format!(
                "--etcd-servers {ETCD} --cert-dir {certificates} --bind-address 127.0.0.1 --advertise-address {hub} \
                 --authorization-mode AlwaysAllow \
                 --token-auth-file {tokens} --service-cluster-ip-range 10.96.0.0/16 --service-account-issuer {SERVER} \
                 --service-account-key-file {keys} --service-account-signing-key-file {signing}"
            ),
        );
        let begun = Instant::now();
        while cluster.ask(&["get", "--raw", "/readyz"]).is_err() {
            assert!(begun.elapsed() < PATIENCE, "{}", cluster.log("kube-apiserver"));
            sleep(LOOK).await;
        }
        let config = cluster.file("config");
        cluster.run(
            "kube-controller-manager",
            &format!(
                "--kubeconfig {config} --service-account-private-key-file {signing} --leader-elect=false"
            ),
        );
        cluster
    }

    fn file(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn log(&self, program: &str) -> String {
        fs::read_to_string(self.file(program) + ".log").unwrap_or_default()
    }

    /// Starts a program that lasts as long as the test.
    fn run(&mut self, program: &str, arguments: &str) {
        let mut command = Command::new(program);
        self.keep(program, command.args(arguments.split(' ')));
    }

    fn keep(&mut self, name: &str, command: &mut Command) {
        let log = File::create(self.file(name) + ".log").unwrap();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.programs.push(command.spawn().unwrap_or_else(|error| panic!("{name}: {error}")));
    }

    /// Asks Kubernetes for something, and returns its answer or what is wrong.
    fn ask(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new("kubectl");
        command.arg("--kubeconfig").arg(self.file("config"));
        let output = command.arg("--cache-dir").arg(self.file("cache")).args(arguments).output();
        let output = output.unwrap();
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        match output.status.success() {
            true => Ok(text(&output.stdout)),
            false => Err(text(&output.stderr)),
        }
    }

    fn told(&self, arguments: &[&str]) -> String {
        self.ask(arguments).unwrap_or_else(|error| panic!("kubectl {arguments:?}: {error}"))
    }

    /// Waits until there are as many pods, and returns them.
    async fn pods(&self, count: usize) -> Vec<Value> {
        let begun = Instant::now();
        loop {
            let told = self.told(&["get", "pods", "--output=json", "--selector=app=atelier"]);
            let mut told: Value = serde_json::from_str(&told).unwrap();
            let pods = told["items"].as_array_mut().map(std::mem::take).unwrap_or_default();
            if pods.len() == count {
                return pods;
            }
            let events = || self.told(&["get", "events"]);
            assert!(begun.elapsed() < PATIENCE, "{} pods: {}", pods.len(), events());
            sleep(LOOK).await;
        }
    }

    /// Starts the container of a pod in the network of a machine, as a kubelet would.
    fn start_pod(&mut self, pod: &Value, (network, id): (&Network, u64), configurations: &str) {
        let container = &pod["spec"]["containers"][0];
        let name = pod["metadata"]["name"].as_str().unwrap();
        let data = self.file(&format!("data-{name}"));
        let place = |volume: &str| match volume {
            "data" => data.clone(),
            "config" => configurations.to_owned(),
            "model" => Setup::default().model.display().to_string(),
            other => panic!("the manifest has another volume, {other}"),
        };
        let mounts = container["volumeMounts"].as_array().unwrap().iter();
        let own = mounts
            .filter(|mount| mount["name"].as_str().is_some_and(|it| !it.starts_with("kube-")));
        let own: Vec<(&str, String)> = own
            .map(|it| (it["mountPath"].as_str().unwrap(), place(it["name"].as_str().unwrap())))
            .collect();
        let mut command = network.command(id, "sh");
        let hosts = self.file("hosts");
        let program = container["command"][0].as_str().unwrap();
        assert_eq!(program, "atelierd", "the container's program");
        command.args(["-c", "mount --bind \"$0\" /etc/hosts && exec \"$@\"", &hosts]).arg(today());
        command.args(
            container["command"].as_array().unwrap()[1..].iter().map(|it| it.as_str().unwrap()),
        );
        for variable in container["env"].as_array().unwrap() {
            let field = variable["valueFrom"]["fieldRef"]["fieldPath"].as_str();
            let value = match (variable["value"].as_str(), field) {
                (Some(value), _) => value.replace("$(POD_NAME)", name),
                (None, Some("metadata.name")) => name.to_owned(),
                other => panic!("the manifest has a variable of another kind: {other:?}"),
            };
            let mount = own.iter().find(|(path, _)| value.starts_with(path));
            let value = mount.map_or(value.clone(), |(path, place)| value.replacen(path, place, 1));
            command.env(variable["name"].as_str().unwrap(), value);
        }
        self.keep(name, &mut command);
    }
}

fn run(program: &str, arguments: &[&str]) {
    let output = Command::new(program).args(arguments).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments:?}: {error}");
}

/// Writes the nodes' files to the directory that stands in for `/etc/atelier`.
fn init(directory: &str) {
    let peers = [1, 2, 3].map(|id| format!("http://peer-{id}.peers:7861"));
    let mut init = vec!["cluster", "init", "studio", "--secure", "--directory", directory];
    init.extend(["--tls-directory", directory]);
    init.extend(peers.iter().map(String::as_str));
    run(command_line().to_str().unwrap(), &init);
}

fn admin_client(directory: &str) -> Client {
    let read = |name| fs::read_to_string(format!("{directory}/{name}")).unwrap();
    let tls = Tls { ca: read("ca.pem").into(), identity: None, domain: Some("localhost".into()) };
    let options = Options { learn_members: false, tls: Some(tls), ..Options::default() };
    let address = format!("https://{}:7861", Network::host(2));
    Client::connect_with_key([address], options, &read("admin.key").parse().unwrap()).unwrap()
}

/// Like a kubelet, it does not verify the certificate.
fn probe_once(host: &str, port: u16, path: &str) -> std::process::Output {
    let url = format!("https://{host}:{port}{path}");
    let arguments = ["-qfksS", "--noproxy", "*", "--max-time", "5", &url];
    Command::new("curl").args(arguments).output().unwrap()
}

/// The address that a probe of a container asks.
fn asked_by<'a>(container: &'a Value, probe: &str) -> (u16, &'a str) {
    let probe = &container[probe]["httpGet"];
    assert_eq!(probe["scheme"], "HTTPS");
    let ports = container["ports"].as_array().unwrap();
    let port = ports.iter().find(|port| port["name"] == probe["port"]).unwrap();
    (
        u16::try_from(port["containerPort"].as_u64().unwrap()).unwrap(),
        probe["path"].as_str().unwrap(),
    )
}

#[test]
fn kubernetes_makes_three_peers_of_the_manifest() {
    if let Some(name) = missing() {
        return atelier_testing::skip(
            &format!("{name} is missing"),
            "run `.ci/setup full` with micromamba",
        );
    }
    match network::enter(Some("kubernetes::kubernetes_makes_three_peers_of_the_manifest")) {
        Ok(None) => {}
        Ok(Some(success)) => return assert!(success, "see above"),
        Err(why) => {
            return atelier_testing::skip(
                &why,
                "apt-get install iproute2 nftables, and run as root",
            );
        }
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let network = Network::new(3);
        let mut cluster = Cluster::start().await;
        // As docs/deployment.md says.
        let studio = cluster.file("studio");
        init(&studio);
        cluster.told(&["create", "secret", "generic", "atelier", &format!("--from-file={studio}")]);
        println!("{}", cluster.told(&["apply", "--validate=strict", "--filename", MANIFEST]));

        let pods = cluster.pods(3).await;
        let line = |id: u64| format!("{} peer-{id}.peers\n", Network::host(id));
        let hosts: String = [1, 2, 3].map(line).concat();
        fs::write(cluster.file("hosts"), format!("127.0.0.1 localhost\n{hosts}")).unwrap();
        for (id, pod) in (1..).zip(&pods) {
            assert_eq!(pod["metadata"]["name"], format!("peer-{id}"));
            cluster.start_pod(pod, (&network, id), &studio);
        }
        for (id, pod) in (1..).zip(&pods) {
            for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
                let (port, path) = asked_by(&pod["spec"]["containers"][0], probe);
                let begun = Instant::now();
                loop {
                    let answer = probe_once(&Network::host(id), port, path);
                    if answer.status.success() {
                        break;
                    }
                    let log = || cluster.log(&format!("peer-{id}"));
                    assert!(begun.elapsed() < PATIENCE, "{probe}: {answer:?}\n{}", log());
                    sleep(LOOK).await;
                }
            }
        }
        let client = admin_client(&studio);
        let accepted = client.submit(&picture("a red circle", 1, 2)).await.unwrap();
        let job = client.finish(accepted.job, |_| ()).await.unwrap();
        assert_eq!(job.artifacts.len(), 1, "{job:?}");
    });
}
