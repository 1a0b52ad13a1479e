//! The same engine without a peer: behind a small HTTP server, and behind nginx in front of that.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use atelier_bench::peer;
use atelier_engine::port::{Engine, Inputs, Work};
use atelier_testing::support;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

/// The argument that makes this program the server.
pub(crate) const WORD: &str = "serve-engine";
const NGINX: &str = "/usr/sbin/nginx";
/// Until both listen.
const READY: Duration = Duration::from_secs(30);

/// The server and nginx; both end with this value.
pub(crate) struct Direct {
    pub(crate) server: u16,
    pub(crate) nginx: Option<u16>,
    children: Vec<Child>,
    _directory: TempDir,
}

impl Direct {
    pub(crate) async fn start() -> Direct {
        let ports = support::free_ports(2);
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut server = Command::new(std::env::current_exe().expect("this program's file"));
        server.arg(WORD).arg(ports[0].to_string());
        let mut children = vec![spawn(&mut server)];
        let nginx = Path::new(NGINX).exists().then_some(ports[1]);
        if let Some(port) = nginx {
            let path = directory.path().join("nginx.conf");
            fs::write(&path, configuration(directory.path(), ports[0], port)).expect("written");
            children.push(spawn(Command::new(NGINX).arg("-c").arg(path)));
        }
        let direct = Direct { server: ports[0], nginx, children, _directory: directory };
        let start = Instant::now();
        for port in [Some(ports[0]), nginx].into_iter().flatten() {
            while support::get("127.0.0.1", port, "/").await.is_none_or(|(status, _)| status != 404)
            {
                assert!(start.elapsed() < READY, "port {port} does not serve");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        direct
    }
}

impl Drop for Direct {
    fn drop(&mut self) {
        for child in &mut self.children {
            if let Some(group) = Pid::from_raw(child.id().cast_signed()) {
                // One that has ended by itself is as good.
                let _ = kill_process_group(group, Signal::KILL);
            }
            let _ = child.wait();
        }
    }
}

/// A group of its own, since nginx has workers.
fn spawn(command: &mut Command) -> Child {
    command.stdin(Stdio::null()).process_group(0).spawn().expect("the program was found before")
}

fn configuration(directory: &Path, server: u16, port: u16) -> String {
    let directory = directory.display();
    let places = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let places = places.map(|name| format!("{name}_temp_path {directory}/{name};")).join(" ");
    format!(
        "worker_processes auto; pid {directory}/pid; error_log stderr warn; daemon off;\n\
         events {{ worker_connections 1024; }}\n\
         http {{ access_log off; keepalive_requests 1000000; {places}\n\
         upstream engine {{ server 127.0.0.1:{server}; keepalive 32; }}\n\
         server {{ listen 127.0.0.1:{port}; location / {{\n\
         proxy_pass http://engine; proxy_http_version 1.1; proxy_set_header Connection \"\"; }} }} }}\n"
    )
}

/// Serves the engine until the process ends.
pub(crate) fn serve(port: u16) {
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    runtime.block_on(async {
        let router =
            Router::new().route("/sdapi/v1/txt2img", post(draw)).with_state(peer::engine());
        let listener =
            tokio::net::TcpListener::bind(("127.0.0.1", port)).await.expect("a free port");
        axum::serve(listener, router).await.expect("it serves");
    });
}

async fn draw(State(engine): State<Arc<dyn Engine>>, parameters: Bytes) -> Json<Value> {
    let request = Work {
        work: 0,
        token: None,
        kind: "text_to_image/v1".to_owned(),
        parameters,
        inputs: Inputs::default(),
        lora_paths: Default::default(),
        checkpoint_steps: 0,
        resume: None,
    };
    let (events, _) = tokio::sync::mpsc::channel(1);
    let drawn = engine.run(request, events, CancellationToken::new()).await.expect("a picture");
    let images: Vec<String> = drawn.iter().map(|picture| STANDARD.encode(&picture.data)).collect();
    Json(json!({ "images": images }))
}
