//! Runs the production layout behind nginx, for tests that are not written in Rust.
//!
//! It prints its URLs and keys as one line of JSON. It then reads a command from each line of standard
//! input, and responds with one line: `["kill", NODE]`, or the same with `stop`, `start`, `freeze` or `thaw`, or
//! `["cli", ARGUMENT...]`. `"storage"` in place of a node kills or starts MinIO. `["pool"]` adds a pool with
//! one ComfyUI server. At the end of the input, it stops its processes and deletes its files.

use atelier_testing::comfyui::{ComfyUi, Options};
use atelier_testing::{Model, Production, eventually, free_ports, write_controlnet};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::fs::{self, File, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

const PREFIX: &str = "/atelier";

fn main() {
    let mut cluster = Production::start(Model::toy()).expect("`make setup` has been run");
    write_controlnet("lite", &cluster.path("union.safetensors"));
    cluster.cli(&["controlnet", "add", "union", "union.safetensors"]).ok();
    let listen = format!("127.0.0.1:{}", free_ports(1)[0]);
    let _nginx = Nginx::start(&cluster, &listen);
    let layout = json!({
        "directory": cluster.path(""),
        "ca": cluster.path("ca.pem"),
        "http": Production::NODES.map(|node| cluster.url(node)),
        "grpc": Production::NODES.map(|node| cluster.grpc(node)),
        "proxy": format!("https://{listen}{PREFIX}"),
        "admin_key": cluster.admin_key,
        "generate_key": cluster.app_key,
    });
    println!("{layout}");
    let mut pool = Vec::new();
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let words: Vec<String> = serde_json::from_str(&line).expect("an array of strings");
        if words == ["pool"] {
            let server = ComfyUi::start(Options::default()).expect("`make setup` has been run");
            pool.push((
                cluster.start_pool_worker("pool", &cluster.add_pool(), &server, &[]),
                server,
            ));
            println!("{{}}");
            continue;
        }
        println!("{}", run(&mut cluster, &words.iter().map(String::as_str).collect::<Vec<_>>()));
    }
}

fn run(cluster: &mut Production, command: &[&str]) -> Value {
    let id = |node: &str| node.parse().expect("a node id");
    match command {
        ["kill", "storage"] => cluster.minio.kill(),
        ["start", "storage"] => cluster.minio.restart(),
        ["kill", node] => cluster.kill(&[id(node)]),
        ["freeze", node] => cluster.signal(id(node), Signal::STOP),
        ["thaw", node] => cluster.signal(id(node), Signal::CONT),
        ["stop", node] => cluster.stop(id(node)),
        ["start", node] => {
            cluster.start_with_model(id(node));
            cluster.until_ready(id(node));
        }
        ["cli", arguments @ ..] => {
            let ran = cluster.cli(arguments);
            return json!({ "code": ran.code, "out": ran.out, "text": ran.text });
        }
        _ => panic!("unknown command: {command:?}"),
    }
    json!({})
}

/// nginx with the configuration that `atelier deploy` prints.
struct Nginx {
    process: Child,
    _directory: TempDir,
}

impl Nginx {
    fn start(cluster: &Production, listen: &str) -> Nginx {
        cluster.cli(&["deploy", "certificate", "proxy", "127.0.0.1"]).ok();
        cluster.write("proxy.pem", cluster.read("proxy.pem") + &cluster.read("proxy.key"));
        let pem = cluster.path("proxy.pem").display().to_string();
        let flags = ["--listen", listen, "--listen-pem", &pem, "--prefix", PREFIX];
        let config = cluster.cli(&[&["deploy", "nginx"], &flags[..]].concat()).ok();
        // Under root, the workers run as another user.
        let directory = tempfile::tempdir().expect("a directory");
        fs::set_permissions(&directory, Permissions::from_mode(0o755)).expect("it is ours");
        let own = directory.path().join("nginx").display().to_string();
        cluster.write("nginx.conf", config.replace("/var/lib/atelier-nginx", &own));
        let mut nginx = Command::new("/usr/sbin/nginx");
        nginx.arg("-c").arg(cluster.path("nginx.conf")).stdin(Stdio::null()).stdout(Stdio::null());
        nginx.stderr(File::create(cluster.path("nginx.log")).expect("the log opens"));
        let process = nginx.spawn().expect("`make setup` has installed nginx");
        let mut nginx = Nginx { process, _directory: directory };
        eventually("nginx listens", || {
            let ended = nginx.process.try_wait().expect("it is a child");
            assert_eq!(ended, None, "{}", cluster.read("nginx.log"));
            TcpStream::connect(listen).ok()
        });
        nginx
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // SIGKILL would leave its workers running.
        if kill_process(Pid::from_child(&self.process), Signal::TERM).is_ok() {
            drop(self.process.wait());
        }
    }
}
