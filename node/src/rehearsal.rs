//! Starts a private node from a restored backup, and checks that it serves.
//!
//! The node has loopback ports, a token and a key of its own, and no peers, object storage, backup
//! directory, upstream or webhooks. It therefore cannot reach the live cluster or its applications.

use std::fmt;
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use atelier_backup::{Backup, Contents, Pictures};
use atelier_net::system::{SystemClock, SystemEntropy};
use atelier_peer::config::Config;
use atelier_peer::peer::replace_keys;
use atelier_ports::lineage::base_of;
use atelier_ports::{Clock, Entropy};
use reqwest::{Client, Method};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::restore::url_of;

/// For the node to load the model, and again for one image. A large model on a CPU is slow.
const STAGE_MAX: Duration = Duration::from_secs(3_600);
const POLL: Duration = Duration::from_millis(200);
/// Lines of the node's log that an error shows.
const LOG_LINES: usize = 10;

/// The private node, before its start.
pub(crate) struct Rehearsal {
    config: Config,
    directory: PathBuf,
    key: Option<String>,
    /// Why it generates no image.
    skipped: Option<&'static str>,
    begun: Instant,
    /// Reserve the node's ports until it starts.
    ports: [TcpListener; 2],
}

/// What the private node did.
#[derive(Serialize)]
pub(crate) struct Outcome {
    /// From the start of the restore.
    ready_s: f64,
    /// The digest of the restored image that it served.
    served: Option<String>,
    /// The digest of the image that it generated.
    generated: Option<String>,
    generation_skipped: Option<&'static str>,
}

impl Rehearsal {
    /// Replaces the backup's keys, drops its webhooks, and takes only the engine settings from `live`.
    pub(crate) fn new(backup: &mut Backup, live: &Config, directory: &Path) -> Result<Rehearsal> {
        let entropy = SystemEntropy::open().context("cannot open /dev/urandom")?;
        let key = replace_keys(backup, true, &entropy, SystemClock::new().wall_ms())?;
        let mut snapshot = backup.state.to_snapshot();
        snapshot.webhooks.clear();
        backup.state = atelier_state::State::from_snapshot(snapshot)?;
        let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("no free port");
        let (ports, mut token) = ([bind()?, bind()?], [0; 16]);
        entropy.fill(&mut token);
        let mut config = Config::default();
        config.node = backup.head.node.0;
        config.cluster = base_of(&backup.head.cluster).to_owned();
        config.data = directory.join("data");
        config.cluster_token = format!("{:032x}", u128::from_be_bytes(token));
        config.engine = live.engine.clone();
        config.variant = live.variant;
        (config.listen.http, config.listen.grpc) = (ports[0].local_addr()?, ports[1].local_addr()?);
        let has_model = url_of(&backup.path).is_some() && backup.state.registry().active.is_some();
        let skipped = if !live.engine.generates_images() {
            Some("this configuration has no image engine")
        } else if !has_model && !live.engine.names_a_model() {
            Some("the backup has no model files, and the configuration has no engine.model")
        } else {
            backup.state.paused().then_some("the queue is paused in the backup")
        };
        let engine = &mut config.engine;
        (engine.enabled, engine.upstream) = (skipped.is_none(), Config::default().engine.upstream);
        let files = [&mut engine.transformer, &mut engine.text_encoder_file, &mut engine.vae];
        for path in files.into_iter().chain([&mut engine.model, &mut engine.tokenizer]) {
            // A path that does not exist may be a hub id.
            *path = if has_model {
                PathBuf::new()
            } else {
                path.canonicalize().unwrap_or(path.clone())
            };
        }
        let (directory, begun) = (directory.to_owned(), Instant::now());
        Ok(Rehearsal { config, directory, key, skipped, begun, ports })
    }

    pub(crate) fn address(&self) -> String {
        self.config.advertised()
    }

    /// Runs the node from the restored data directory, and ends it.
    pub(crate) async fn run(self, backup: &Backup, contents: &Contents) -> Result<Outcome> {
        let Rehearsal { config, directory, key, skipped, begun, ports } = self;
        atelier_net::tls::install_crypto_provider();
        let client = Client::builder().no_proxy().timeout(Duration::from_secs(60)).build()?;
        drop(ports);
        let (process, url) =
            (start(&config, &directory)?, format!("http://{}", config.listen.http));
        let mut node = Node { process, client, url, key };
        let Pictures { damaged, missing, .. } = &contents.pictures;
        let image = backup
            .state
            .artifact_digests()
            .find(|it| !damaged.contains(it) && !missing.contains(it));
        let tried = async {
            node.until_ready().await?;
            let (ready_s, served) = (begun.elapsed().as_secs_f64(), image.map(ToString::to_string));
            if let Some(digest) = &served {
                node.fetch(digest).await?;
            }
            let generated = if skipped.is_none() { Some(node.generate().await?) } else { None };
            Ok::<_, anyhow::Error>(Outcome {
                ready_s,
                served,
                generated,
                generation_skipped: skipped,
            })
        };
        let outcome = tried.await;
        // Its engines exit when their pipes close.
        node.process.kill().await.context("cannot stop the private node")?;
        outcome.map_err(|error| {
            let log = std::fs::read_to_string(directory.join("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            anyhow::anyhow!("the rehearsal failed: {error:#}\nthe node's log ends with:\n{last}")
        })
    }
}

fn start(config: &Config, directory: &Path) -> Result<Child> {
    let file = directory.join("node.toml");
    std::fs::write(&file, config.to_commented_toml())?;
    let log = File::create(directory.join("log"))?;
    let mut command = Command::new(std::env::current_exe()?);
    for (name, _) in std::env::vars_os() {
        if ["ATELIER_", "OTEL_", "NOTIFY_SOCKET"]
            .iter()
            .any(|it| name.to_string_lossy().starts_with(it))
        {
            command.env_remove(name);
        }
    }
    command
        .args(["start", "--config"])
        .arg(file)
        .env("ATELIER_CLUSTER_TOKEN", &config.cluster_token);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
    command.spawn().context("cannot start the private node")
}

struct Node {
    process: Child,
    client: Client,
    url: String,
    key: Option<String>,
}

impl Node {
    async fn call(&self, method: Method, path: &str, body: String) -> Result<bytes::Bytes> {
        let mut request = self.client.request(method, format!("{}{path}", self.url));
        if let Some(key) = &self.key {
            request = request.bearer_auth(key);
        }
        let response = request.header("content-type", "application/json").body(body).send().await?;
        let (status, bytes) = (response.status(), response.bytes().await?);
        ensure!(status.is_success(), "{path}: {status}: {}", String::from_utf8_lossy(&bytes));
        Ok(bytes)
    }

    async fn get(&self, path: &str) -> Result<bytes::Bytes> {
        self.call(Method::GET, path, String::new()).await
    }

    async fn until_ready(&mut self) -> Result<()> {
        let begun = Instant::now();
        while let Err(error) = self.get("/readyz").await {
            if let Some(status) = self.process.try_wait()? {
                bail!("the node ended with {status}");
            }
            self.check_model().await?;
            let is_unfit = format!("{error:#}").contains("unfit");
            ensure!(!is_unfit && begun.elapsed() < STAGE_MAX, "the node is not ready: {error:#}");
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Fails if the node cannot get the active version, for which a job would wait for ever.
    async fn check_model(&self) -> Result<()> {
        let Ok(models) = self.get("/api/v1/models").await else { return Ok(()) };
        let models: Value = serde_json::from_slice(&models)?;
        let fault = &models["nodes"][0]["fault"];
        ensure!(
            fault.is_null() || fault["version"] != models["active"],
            "the backup lacks the files of the active model version; set engine.model to them"
        );
        Ok(())
    }

    async fn fetch(&self, digest: &str) -> Result<()> {
        let bytes = self.get(&format!("/api/v1/artifacts/{digest}")).await?;
        ensure!(blake3::hash(&bytes).to_hex().as_str() == digest, "the image {digest} differs");
        Ok(())
    }

    /// Generates an image ahead of the backup's queued jobs, and returns its digest.
    async fn generate(&self) -> Result<String> {
        let request = json!({ "prompt": "a lighthouse at dawn", "seed": 1, "priority": 9 });
        let (accepted, begun) =
            (self.call(Method::POST, "/api/v1/jobs", request.to_string()).await?, Instant::now());
        let accepted: Value = serde_json::from_slice(&accepted)?;
        let path = format!("/api/v1/jobs/{}", accepted["id"].as_str().unwrap_or_default());
        loop {
            let job: Value = serde_json::from_slice(&self.get(&path).await?)?;
            if let Some(digest) = job["images"][0]["digest"].as_str() {
                self.fetch(digest).await?;
                return Ok(digest.to_owned());
            }
            self.check_model().await?;
            ensure!(job["phase"] != "failed", "a new job failed: {}", job["error"]);
            ensure!(begun.elapsed() < STAGE_MAX, "a new job did not finish within an hour");
            tokio::time::sleep(POLL).await;
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "a private node was ready {:.1} s after the restore began", self.ready_s)?;
        if let Some(digest) = &self.served {
            writeln!(f, "it served the restored image {digest}")?;
        }
        match (&self.generated, self.generation_skipped) {
            (Some(digest), _) => writeln!(f, "it generated the image {digest}")?,
            (None, why) => writeln!(f, "it generated no image: {}", why.unwrap_or_default())?,
        }
        write!(f, "rehearsed: the copy is removed, and the live cluster was not changed")
    }
}
