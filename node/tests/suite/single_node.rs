//! `atelierd start --model DIR`: a single node without an id or a configuration file.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::{PATIENCE, Setup, free_ports, get, patient, picture, today};
use atelier_client::{Client, Phase};

/// A running node, which is killed when dropped.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn command(directory: &Path, ports: &[u16], flags: &[&str]) -> Command {
    let mut command = Command::new(today());
    command.args(["start", "--backend", "cpu", "--model"]).arg(Setup::default().model).args(flags);
    command.args(["--http", &format!("127.0.0.1:{}", ports[0])]);
    command.args(["--grpc", &format!("127.0.0.1:{}", ports[1])]);
    command.current_dir(directory).env_clear().stdin(Stdio::null());
    command
}

async fn start(directory: &Path, ports: &[u16], flags: &[&str]) -> (Node, Client) {
    let mut node = Node(command(directory, ports, flags).spawn().unwrap());
    let started = Instant::now();
    while get("127.0.0.1", ports[0], "/readyz").await.is_none_or(|(status, _)| status != 200) {
        assert_eq!(node.0.try_wait().unwrap(), None, "the node exited");
        assert!(started.elapsed() < PATIENCE, "the node is not ready");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    (node, Client::connect([format!("http://127.0.0.1:{}", ports[1])], patient()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_an_id_generates_and_keeps_its_jobs_after_a_kill() {
    let (directory, ports) = (tempfile::tempdir().unwrap(), free_ports(2));
    let (node, client) = start(directory.path(), &ports, &[]).await;
    let (generated, images) = client.run(&picture("a cat", 7, 2), |_, _| ()).await.unwrap();
    assert_eq!(client.status().await.unwrap().leader, Some(1));
    drop(node);

    let (_node, client) = start(directory.path(), &ports, &[]).await;
    let job = client.job_info(generated.id()).await.unwrap();
    assert_eq!(job.phase, Phase::Succeeded);
    assert_eq!(client.fetch(&job).await.unwrap(), images);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_id_in_the_data_directory_takes_precedence_over_the_default() {
    let (directory, ports) = (tempfile::tempdir().unwrap(), free_ports(2));
    drop(start(directory.path(), &ports, &["--node", "7", "--no-engine"]).await);
    let (_node, client) = start(directory.path(), &ports, &["--no-engine"]).await;
    assert_eq!(client.status().await.unwrap().leader, Some(7));
}

#[test]
fn a_member_of_a_cluster_still_needs_its_id() {
    let (directory, ports) = (tempfile::tempdir().unwrap(), free_ports(2));
    let peers = format!("1=http://127.0.0.1:{}", ports[1]);
    let output = command(directory.path(), &ports, &["--peers", &peers]).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{error}");
    assert!(error.contains("--node 1"), "{error}");
    assert!(!directory.path().join("atelier-data").exists());
}

#[test]
fn a_limit_that_names_no_instruction_set_is_a_configuration_error() {
    let (directory, ports) = (tempfile::tempdir().unwrap(), free_ports(2));
    let mut command = command(directory.path(), &ports, &["--print-config"]);
    let output = command.env("ATELIER_CPU_MAX_ISA", "avx3").output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{error}");
    assert!(error.contains("ATELIER_CPU_MAX_ISA is \"avx3\"") && error.contains("avx2"), "{error}");
}
