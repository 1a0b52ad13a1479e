//! A prompt that the real engine truncates is reported by the library, the CLI and the HTTP APIs.

use crate::support::models::{json_of, text_of};
use crate::support::{Cluster, Setup, command_line, picture, risen};
use serde_json::{Value, json};
use std::process::Command;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const WARNINGS_LEVEL: u32 = 10;

async fn post(cluster: &Cluster, path: &str, body: &Value) -> Value {
    let mut socket = TcpStream::connect(cluster.http(1)).await.unwrap();
    let body = body.to_string();
    let headers = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
    let request = format!("POST {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}");
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).await.unwrap();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_prompt_is_a_warning_on_every_interface() {
    let cluster = Cluster::start(Setup { peers: 1, ..Setup::default() });
    cluster.ready(1).await;
    let client = cluster.client();
    risen(&client, WARNINGS_LEVEL).await;
    let long = "a cat, ".repeat(300);

    let short = client.submit_request(&picture("a cat", 7, 1)).await.unwrap().job;
    assert_eq!(client.follow(short, |_, _| ()).await.unwrap().warnings(), []);
    let guided = picture("a cat", 7, 1).guidance(2.0).negative_prompt(&long);
    let guided = client.submit_request(&guided).await.unwrap().job;
    let guided = client.follow(guided, |_, _| ()).await.unwrap();
    let found: Vec<_> = guided.warnings().iter().map(|it| (&*it.code, &*it.field)).collect();
    let distilled = ("guidance_on_distilled_model", "guidance");
    assert_eq!(found, [distilled, ("prompt_truncated", "negative_prompt")]);

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cat.png");
    let output =
        cluster.run_cli(&["generate", &long, "--steps", "1", "-o", file.to_str().unwrap()]);
    assert!(output.status.success(), "{}", text_of(&output));
    let job = &json_of(&output)["job"];
    let (id, expected) = (job["job"].as_str().unwrap(), &job["warnings"]);
    let message = expected[0]["message"].as_str().unwrap();
    assert_eq!(expected[0]["field"], "prompt");
    assert!(message.contains("first 512"), "{message}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(&format!("warning: {message}")));
    assert_eq!(&cluster.cli(&["job", "show", id])["job"]["warnings"], expected);
    let show = ["--endpoints", &cluster.address(1), "job", "show", id];
    let table = text_of(&Command::new(command_line()).args(show).output().unwrap());
    assert!(table.contains(&format!("warning\t{message}")), "{table}");

    let native = json!({ "prompt": long, "steps": 1, "wait": true });
    assert_eq!(&post(&cluster, "/api/v1/jobs", &native).await["warnings"], expected);
    let inputs = json!({ "inputs": [
        { "name": "prompt", "datatype": "BYTES", "shape": [1], "data": [long] },
        { "name": "steps", "datatype": "INT32", "shape": [1], "data": [1] },
    ] });
    let inferred = post(&cluster, "/v2/models/z-image-turbo/infer", &inputs).await;
    let text = inferred["parameters"]["warnings"].as_str().unwrap_or_else(|| panic!("{inferred}"));
    assert_eq!(&serde_json::from_str::<Value>(text).unwrap(), expected);
}
