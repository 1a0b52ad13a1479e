//! A newcomer's mistakes, with real nodes: each message begins with its cause.

use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use atelier_testing::{Model, Production, eventually, skip};
use serde_json::json;

use crate::support::models::text_of;
use crate::support::{command_line, free_ports, today};

struct Node {
    process: Child,
    http: String,
    grpc: String,
    directory: tempfile::TempDir,
}

impl Node {
    fn start(flags: &[&str]) -> Node {
        let directory = tempfile::tempdir().unwrap();
        let [http, grpc] = [0, 1].map(|_| format!("127.0.0.1:{}", free_ports(1)[0]));
        let mut command = Command::new(today());
        command.args(["start", "--http", &http, "--grpc", &grpc]).args(flags);
        command.current_dir(&directory).env_clear().stdin(Stdio::null());
        let node = Node { process: command.spawn().unwrap(), http, grpc, directory };
        eventually("it leads", || (node.cli(&["job", "list"]).0 == 0).then_some(()));
        node
    }

    fn cli(&self, words: &[&str]) -> (i32, String) {
        let mut command = Command::new(command_line());
        let output =
            command.args(["--endpoints", &self.grpc]).args(words).current_dir(&self.directory);
        let output = output.output().unwrap();
        (output.status.code().unwrap(), text_of(&output))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

#[test]
fn a_mistyped_model_and_a_paused_queue_are_named_wherever_a_job_waits() {
    let node = Node::start(&["--model", "./toy-modle"]);
    eventually("status names it", || node.cli(&["status"]).1.contains("toy-modle").then_some(()));
    for words in [
        &["generate", "a cat", "--async"][..],
        &["generate", "a cat", "--timeout", "5s"],
        &["job", "list"],
    ] {
        let (_, text) = node.cli(words);
        assert!(
            text.contains("node 1 is unfit") && text.contains("toy-modle"),
            "{words:?}: {text}"
        );
    }

    node.cli(&["queue", "pause", "--reason", "new GPUs"]);
    let (_, text) = node.cli(&["job", "list"]);
    assert!(text.contains("2 listed jobs wait: the queue is paused: new GPUs"), "{text}");
}

#[test]
fn a_setting_takes_a_duration_and_a_guess_gets_a_hint() {
    let node = Node::start(&["--no-engine"]);
    let set = || (node.cli(&["config", "set", "retention.age_s=30d"]).0 == 0).then_some(());
    eventually("the feature level allows settings", set);
    assert_eq!(node.cli(&["config", "get", "retention.age_s"]).1.trim(), "2592000");
    assert_eq!(node.cli(&["config", "set", "retention.jobs=30d"]).0, 2);
    assert!(node.cli(&["config", "set", "retention.age_s=6m"]).1.contains("could mean months"));

    let (code, text) = node.cli(&["serve"]);
    assert!(code == 2 && text.contains("atelierd start") && !text.contains("erase"), "{text}");
    assert!(!node.cli(&["backup", "start"]).1.contains("atelierd start"));
    let text = text_of(&Command::new(today()).arg("serve").output().unwrap());
    assert!(text.contains("atelierd start") && !text.contains("restore"), "{text}");
}

#[test]
fn a_mistake_in_connecting_is_named_first_and_alone() {
    let Some(cluster) = Production::start_voters() else { return };
    let plain = Node::start(&["--no-engine"]);
    let other =
        ["cluster", "init", "other", "--secure", "http://127.0.0.1:1", "--directory", "other"];
    cluster.cli(&other).ok();
    let (grpc, http) = (cluster.grpc(1), cluster.url(1));
    let (address, by_name) = (grpc.replace("https://", ""), grpc.replace("127.0.0.1", "0.0.0.0"));

    let text = text_of(
        &Command::new(command_line()).args(["--endpoints", &grpc, "status"]).output().unwrap(),
    );
    assert!(text.starts_with(&format!("error: {grpc} uses TLS, and no CA")), "{text}");

    for (endpoint, ca, cause) in [
        (&address, None, "uses TLS, and no CA certificate was given"),
        (&grpc, Some("other/ca.pem"), "has a certificate from another CA than the one given"),
        (&by_name, Some("ca.pem"), "has a certificate for another host name"),
        (&http, Some("ca.pem"), "is an HTTP port"),
        (&plain.http, None, "is an HTTP port"),
        (&plain.grpc, Some("ca.pem"), "does not use TLS, but a CA certificate was given"),
    ] {
        for (words, code) in [(&["status"][..], 5), (&["generate", "a cat"], 5), (&["doctor"], 2)] {
            let mut command = Command::new(command_line());
            command.args(["--endpoints", endpoint]).args(words).current_dir(cluster.path(""));
            let output = command.args(ca.iter().flat_map(|ca| ["--ca", ca])).output().unwrap();

            let text = text_of(&output);
            let error = Vec::from_iter(text.lines().skip_while(|line| !line.starts_with("error:")));
            assert!(error.len() == 2 && error[0].ends_with(cause), "{endpoint} {words:?}: {text}");
            assert!(output.status.code() == Some(code) && !text.contains("retry later"), "{text}");
        }
    }
}

#[test]
fn a_proxy_for_grpc_that_has_no_node_yet_is_no_mistake() {
    let directory = tempfile::tempdir().unwrap();
    let [port, node] = [0, 1].map(|_| format!("127.0.0.1:{}", free_ports(1)[0]));
    let config = format!("listen grpc\n mode http\n bind {port}\n server node {node} proto h2\n");
    std::fs::write(directory.path().join("haproxy.cfg"), config + " retries 0\n").unwrap();
    let mut haproxy = Command::new("/usr/sbin/haproxy");
    let Ok(process) = haproxy.args(["-db", "-f", "haproxy.cfg"]).current_dir(&directory).spawn()
    else {
        return skip("HAProxy is missing", "apt-get install haproxy");
    };
    let proxy = Node { process, http: String::new(), grpc: port, directory };
    eventually("it listens", || TcpStream::connect(&proxy.grpc).ok());

    let (code, text) = proxy.cli(&["generate", "a cat", "--timeout", "3s"]);
    assert!(code != 0 && text.contains("503") && !text.contains("HTTP port"), "{text}");
}

#[test]
fn applications_are_told_of_wasted_steps_and_the_wrong_route_and_words_find_a_prompt() {
    let Some(cluster) = Production::start(Model::toy()) else { return };
    let prompt = "a cat on a blue background";
    for (steps, is_warned) in [(16, false), (20, true)] {
        let body = json!({ "prompt": "a dog", "steps": steps, "width": 64, "height": 64 });
        assert_eq!(cluster.http(1, &cluster.app_key, "/sdapi/v1/txt2img", Some(&body)).0, 200);
        let job = cluster.get(1, "/api/v1/jobs?limit=1").to_string();
        assert_eq!(job.contains("steps_on_distilled_model"), is_warned, "{job}");

        let body = json!({ "prompt": prompt, "steps": steps, "width": 64, "keep": true });
        let id = cluster.submit(1, &body);
        let job = cluster.until_job(1, &id, |job| job["archive"] == "archived").to_string();
        assert!(!job.contains("steps_on_distilled_model"), "{job}");
    }

    let chat = json!({ "model": "z-image-turbo", "messages": [] });
    let (status, body) = cluster.http(1, &cluster.app_key, "/v1/chat/completions", Some(&chat));
    assert!(status == 404 && String::from_utf8_lossy(&body).contains("/v1/images/generations"));

    for (query, total) in [("words=BLUE,+cat", 2), ("words=blue+dog", 0), ("search=blue+cat", 0)] {
        assert_eq!(cluster.get(1, &format!("/api/v1/jobs?{query}"))["total"], total, "{query}");
        let kept = cluster.get(1, &format!("/api/v1/kept?{query}"));
        assert_eq!(kept["jobs"].as_array().map(Vec::len), Some(total), "{query}");
    }
    let too_many = format!("/api/v1/jobs?words={}", "a+".repeat(33));
    for path in [&too_many, "/api/v1/jobs?words=,", "/api/v1/kept?words=,"] {
        assert_eq!(cluster.http(1, &cluster.app_key, path, None).0, 400, "{path}");
    }
}
