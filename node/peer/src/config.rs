//! The configuration of one peer: one typed struct out of a TOML file, the environment and flags.
//!
//! Owns every default, every range and the text that tells an operator what is wrong. The three
//! sources rise in rank (file, then `ATELIER_*`, then flags), an unknown key is a fault in each of
//! them, and all faults are told at once. It must not know what the settings are used for.

mod devices;
mod ephemeral;
mod fields;
mod hub_id;
mod peers;
mod sources;
mod text_file;
mod upstream;

pub use atelier_backup::{BackupSettings, CACHE_FOLDER};
pub use atelier_blobs::StorageSettings;
pub use atelier_net::tls::TlsFiles;
pub use atelier_upstream::{Continuation, UpstreamSettings};
pub use devices::{Devices, ENGINES_MAX};
pub use hub_id::HubId;
pub use sources::{Fault, Faults, Setting, Sources};
pub use text_file::read_text_file;
pub use upstream::PoolKeys;

use atelier_http::{AllowedOrigins, TrustedProxies};
use atelier_proto::credentials::Fingerprint;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The keys that must have the same value on every node.
const SHARED_KEYS: [&str; 11] = [
    "raft.heartbeat_ms",
    "raft.election_ms_min",
    "raft.election_ms_max",
    "jobs.lease_ms",
    "jobs.artifact_copies",
    "storage.url",
    "storage.endpoint",
    "backup.recipients",
    "backup.every_s",
    "backup.full_every_s",
    "backup.keep_full",
];
/// What a new node behind the same proxy needs too.
const BROWSER_KEYS: [&str; 2] = ["listen.hosts", "listen.cors_origins"];

/// Everything that one peer is told from outside. Each field's unit, range and reason to change it
/// stand in `config/fields/`, from where `atelierd start --print-config` prints them.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// This peer's id; never reused for another machine or an emptied disk.
    pub node: u64,
    /// Name of the cluster; peers of another one are refused.
    pub cluster: String,
    /// Directory of the log, the state and the artifacts.
    pub data: PathBuf,
    /// Do not form a cluster: wait to be added to one.
    pub join: bool,
    /// Form a cluster of two, which stops with either.
    pub accept_two_voters: bool,
    /// Whom to ask to be let in, `http://host:port`; empty for nobody.
    pub join_through: String,
    /// Whether `join_through` was given as `https://`.
    pub joins_with_tls: bool,
    /// What opens the cluster to newcomers; empty where only operators add members.
    pub cluster_token: String,
    /// A second token that is accepted during a rotation; empty for none.
    pub cluster_token_secondary: String,
    /// Join as a worker that never votes, stores nothing for the cluster, and is removed when it ends.
    pub ephemeral: bool,
    /// Ask for a vote as soon as this peer has caught up.
    pub promote: bool,
    /// Join again whenever the data directory holds no log, and take a member's place if that is noted there.
    pub rejoin: bool,
    /// Vote and never draw, and lead no longer than needed.
    pub witness: bool,
    /// The node's label `region`, unless it has one; empty for none.
    pub region: String,
    /// The cluster's primary region, unless one was ever set; empty for none.
    pub primary_region: String,
    /// Filter of the log, in the syntax of `tracing-subscriber`.
    pub log: String,
    /// How it is written.
    pub log_format: LogFormat,
    /// Where it is written to files; empty for nowhere.
    pub log_directory: PathBuf,
    /// MiB of one such file.
    pub log_file_mib: usize,
    /// Such files that are kept.
    pub log_files: usize,
    /// The trace collector, `[http[s]://]host[:port]`; empty for none.
    pub otlp_endpoint: String,
    /// Where this peer listens.
    pub listen: Listen,
    /// What it proves itself with there.
    pub tls: TlsFiles,
    /// The access policy of a new cluster.
    pub auth: AuthSettings,
    /// The initial members; empty means this peer alone.
    pub peers: Vec<Member>,
    /// The addresses of the initial learners, which are asked before a cluster is founded.
    pub learners: Vec<String>,
    /// Timers and bounds of Raft.
    pub raft: RaftTimers,
    /// Bounds of jobs and their results.
    pub jobs: Jobs,
    /// The processes that own the devices.
    pub engine: EngineSettings,
    /// Whether `engine.precision` is `int8`, which [`Precision`] cannot express; see [`Self::precision`].
    pub is_int8: bool,
    /// `engine.variant` if it is `turbo` or `base`; `None` lets the model's files decide.
    pub variant: Option<&'static str>,
    /// The keys of `[engine]` that make its upstream a server of a pool.
    pub pool: PoolKeys,
    /// How the peer leaves.
    pub shutdown: Shutdown,
    /// Milliseconds for which a shutdown waits for the prompts of ComfyUI's WebSockets.
    pub shutdown_sockets_ms: u64,
    /// The object storage; `None` if no key of `[storage]` is set.
    pub storage: Option<StorageSettings>,
    /// Copies that outlive this peer's machine.
    pub backup: BackupSettings,
}

/// The access policy of a new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthSettings {
    /// The first admin key. It closes a cluster whose policy was never changed.
    pub admin_key: Option<Fingerprint>,
}

/// How the log is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people, on standard error.
    Text,
    /// One object a line, on standard output.
    Json,
}

impl LogFormat {
    fn named(name: &str) -> Option<LogFormat> {
        [LogFormat::Text, LogFormat::Json].into_iter().find(|format| format.name() == name)
    }

    fn name(self) -> &'static str {
        match self {
            LogFormat::Text => "text",
            LogFormat::Json => "json",
        }
    }
}

/// Where a peer listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listen {
    /// HTTP: clients, the page, probes and metrics.
    pub http: SocketAddr,
    /// gRPC: clients and peers.
    pub grpc: SocketAddr,
    /// What others dial, `http://host:port`; empty means derived, see [`Config::advertised`].
    pub advertise: String,
    /// Names by which people open the page, besides those that are known anyway.
    pub hosts: Vec<String>,
    /// Origins that browsers may call the HTTP APIs from.
    pub cors_origins: AllowedOrigins,
    /// Proxies whose forwarding headers are used.
    pub trusted_proxies: TrustedProxies,
}

/// One initial member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its gRPC address, `http://host:port`.
    pub address: String,
}

/// Timers and bounds of Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftTimers {
    /// Milliseconds between heartbeats of the leader.
    pub heartbeat_ms: u64,
    /// Shortest election timeout in milliseconds.
    pub election_ms_min: u64,
    /// Longest election timeout in milliseconds.
    pub election_ms_max: u64,
    /// Entries between snapshots.
    pub snapshot_entries: u64,
    /// Entries that stay in the log behind a snapshot.
    pub entries_kept: u64,
}

/// Bounds of jobs and their results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jobs {
    /// Milliseconds of silence after which a worker loses its leases.
    pub lease_ms: u64,
    /// Failed attempts after which a job is failed.
    pub attempts_max: u32,
    /// Peers that hold each result.
    pub artifact_copies: usize,
    /// The size limit of the local image store; 0 for none.
    pub image_store_mb_max: u64,
    /// Steps between checkpoints of a running job; 0 leaves it to what a step costs.
    pub checkpoint_steps: u32,
}

/// The processes that own the devices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineSettings {
    /// Whether this peer draws at all.
    pub enabled: bool,
    /// The model: a directory, a file or a [`HubId`]. May be empty if its components are named,
    /// or if the node joins a cluster and loads the active version.
    pub model: PathBuf,
    /// Overrides the model's transformer, unless empty.
    pub transformer: PathBuf,
    /// Overrides the model's text encoder, unless empty.
    pub text_encoder_file: PathBuf,
    /// Overrides the model's VAE, unless empty.
    pub vae: PathBuf,
    /// Overrides the model's tokenizer, unless empty.
    pub tokenizer: PathBuf,
    /// How weights are stored in memory.
    pub precision: Precision,
    /// Which backend draws.
    pub backend: Backend,
    /// What it draws on; each device has an engine.
    pub devices: Devices,
    /// Where an engine on a card keeps the text encoder.
    pub text_encoder: TextEncoder,
    /// Jobs that this peer holds at a time for each engine.
    pub slots: u32,
    /// Milliseconds without a word from an engine after which it is killed; a slow one has longer.
    pub silence_ms: u64,
    /// The same between two steps, in steps of the slowest kind.
    pub silence_steps: u32,
    /// Starts in a row that may fail before the peer reports itself unfit.
    pub start_retries: u32,
    /// The server that replaces the image engine, if one is set.
    pub upstream: UpstreamSettings,
}

impl EngineSettings {
    fn defaults() -> Self {
        Self {
            enabled: true,
            model: PathBuf::new(),
            transformer: PathBuf::new(),
            text_encoder_file: PathBuf::new(),
            vae: PathBuf::new(),
            tokenizer: PathBuf::new(),
            precision: Precision::Auto,
            backend: Backend::Auto,
            devices: Devices::Auto,
            text_encoder: TextEncoder::Auto,
            slots: 1,
            silence_ms: 120_000,
            silence_steps: 30,
            start_retries: 5,
            upstream: UpstreamSettings::default(),
        }
    }

    /// Returns whether the node runs image engines.
    #[must_use]
    pub fn generates_images(&self) -> bool {
        self.enabled && !self.upstream.is_set() && self.upstream.serves.is_empty()
    }

    /// Returns whether a model is named, as a whole or by its three components.
    #[must_use]
    pub fn names_a_model(&self) -> bool {
        let is_set = |path: &PathBuf| !path.as_os_str().is_empty();
        is_set(&self.model)
            || [&self.transformer, &self.text_encoder_file, &self.vae].into_iter().all(is_set)
    }

    /// Returns the first configured model path that neither exists nor is a hub id.
    #[must_use]
    pub fn missing_path(&self) -> Option<&Path> {
        self.paths().find(|path| !path.exists() && HubId::of_path(path).is_none())
    }

    /// Returns the model paths that are set.
    fn paths(&self) -> impl Iterator<Item = &Path> {
        [&self.model, &self.transformer, &self.text_encoder_file, &self.vae, &self.tokenizer]
            .into_iter()
            .map(PathBuf::as_path)
            .filter(|path| !path.as_os_str().is_empty())
    }
}

/// How weights are stored in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    /// Chosen by the model's size, its files and the available memory.
    Auto,
    /// 32-bit floats.
    F32,
    /// 16-bit floats.
    Bf16,
    /// 8-bit integers in blocks of 32 with a scale.
    Q8_0,
}

/// Which backend draws.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// CUDA where there is a device, else the CPU.
    Auto,
    /// The CPU, in F32.
    Cpu,
    /// CUDA devices, in BF16.
    Cuda,
}

/// Where the text encoder lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextEncoder {
    /// On the device where it fits, else on the host.
    Auto,
    /// Beside the transformer.
    Device,
    /// In the host's memory. The GPU copies one layer at a time, and computes it.
    Host,
}

/// How the peer leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shutdown {
    /// Milliseconds between "not ready" and the end of service.
    pub pause_ms: u64,
    /// Milliseconds for which calls that wait for pictures, or read them, are still held then.
    pub hold_ms: u64,
}

impl Default for Config {
    /// The documented defaults. `node` is 0, which [`Config::load`] rejects and
    /// [`Config::load_for_start`] accepts for a single node.
    fn default() -> Self {
        Self {
            node: 0,
            cluster: "atelier".to_owned(),
            data: PathBuf::from("atelier-data"),
            join: false,
            accept_two_voters: false,
            join_through: String::new(),
            cluster_token: String::new(),
            joins_with_tls: false,
            cluster_token_secondary: String::new(),
            ephemeral: false,
            promote: false,
            rejoin: false,
            witness: false,
            region: String::new(),
            primary_region: String::new(),
            log: "info".to_owned(),
            log_format: LogFormat::Text,
            log_directory: PathBuf::new(),
            log_file_mib: 64,
            log_files: 8,
            otlp_endpoint: String::new(),
            listen: Listen {
                http: SocketAddr::from(([127, 0, 0, 1], 7860)),
                grpc: SocketAddr::from(([127, 0, 0, 1], 7861)),
                advertise: String::new(),
                hosts: Vec::new(),
                cors_origins: AllowedOrigins::default(),
                trusted_proxies: TrustedProxies::default(),
            },
            tls: TlsFiles::default(),
            auth: AuthSettings::default(),
            peers: Vec::new(),
            learners: Vec::new(),
            raft: RaftTimers {
                heartbeat_ms: 75,
                election_ms_min: 250,
                election_ms_max: 450,
                snapshot_entries: 10_000,
                entries_kept: 20_000,
            },
            jobs: Jobs {
                lease_ms: 3_000,
                attempts_max: 3,
                artifact_copies: 2,
                image_store_mb_max: 0,
                checkpoint_steps: 0,
            },
            engine: EngineSettings::defaults(),
            is_int8: false,
            variant: None,
            pool: PoolKeys::default(),
            shutdown: Shutdown { pause_ms: 0, hold_ms: 20_000 },
            shutdown_sockets_ms: 300_000,
            storage: None,
            backup: BackupSettings::default(),
        }
    }
}

impl fmt::Debug for Config {
    /// Omits the cluster token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Config {{ {} }}", self.effective())
    }
}

impl Config {
    /// Reads all sources in rising rank and checks the whole.
    ///
    /// # Errors
    /// [`Faults`] with every fault of every source: mend them all, then start again.
    pub fn load(sources: &Sources) -> Result<Self, Faults> {
        let (config, faults) = Self::read(sources);
        if faults.is_empty() { Ok(config) } else { Err(Faults(faults)) }
    }

    /// Like [`Config::load`], but a single node needs no id.
    ///
    /// `node` then stays 0. At start the node takes the id in its data directory, or 1 if that is new.
    ///
    /// # Errors
    /// As [`Config::load`].
    pub fn load_for_start(sources: &Sources) -> Result<Self, Faults> {
        let (config, mut faults) = Self::read(sources);
        if config.is_single_node() {
            // An invalid id has an origin, and stays an error.
            faults.retain(|fault| fault.key != "node" || !fault.origin.is_empty());
        }
        if faults.is_empty() { Ok(config) } else { Err(Faults(faults)) }
    }

    /// Like [`Config::load_for_start`], but returns a missing `node` or `engine.model` beside the
    /// configuration, so that the defaults and partial files can be printed.
    ///
    /// # Errors
    /// [`Faults`] with all other faults.
    pub fn load_for_printing(sources: &Sources) -> Result<(Self, Vec<Fault>), Faults> {
        let (config, faults) = Self::read(sources);
        let (mut missing, faults): (Vec<_>, Vec<_>) = faults.into_iter().partition(|fault| {
            fault.origin.is_empty() && ["node", "engine.model"].contains(&fault.key.as_str())
        });
        missing.retain(|fault| fault.key != "node" || !config.is_single_node());
        if faults.is_empty() { Ok((config, missing)) } else { Err(Faults(faults)) }
    }

    /// Returns whether no key suggests that there are other nodes, whose ids a default could repeat.
    pub(crate) fn is_single_node(&self) -> bool {
        let texts = [&self.join_through, &self.cluster_token, &self.listen.advertise];
        self.peers.is_empty()
            && self.cluster == Config::default().cluster
            && texts.iter().all(|text| text.is_empty())
            && !(self.join || self.promote || self.witness || self.accept_two_voters)
    }

    /// Reads all sources as [`Config::load`] does, and keeps what fits beside the faults. For
    /// showing.
    #[must_use]
    pub fn read(sources: &Sources) -> (Self, Vec<Fault>) {
        let mut config = Self::default();
        let mut faults = sources::apply_all(&mut config, sources);
        config.normalize_schemes(&mut faults);
        config.check_relations(&mut faults);
        (config, faults)
    }

    /// Gives the nodes' URLs the scheme `http`, which the cluster stores even if it uses TLS.
    fn normalize_schemes(&mut self, faults: &mut Vec<Fault>) {
        let peers = self.peers.iter_mut().map(|peer| ("peers", &mut peer.address));
        let learners = self.learners.iter_mut().map(|url| ("learners", url));
        let urls = peers.chain(learners).chain([("listen.advertise", &mut self.listen.advertise)]);
        for (key, url) in urls.filter(|(_, url)| url.starts_with("https://")) {
            if !self.tls.are_named() {
                let expected = "http://, or tls.certificate and tls.key to turn TLS on";
                faults.push(Fault::relation(key, expected, url.clone()));
            }
            *url = url.replacen("https://", "http://", 1);
        }
    }

    /// The address that others dial: `listen.advertise`, else this node's entry of `peers`, else
    /// the gRPC listen address.
    #[must_use]
    pub fn advertised(&self) -> String {
        if !self.listen.advertise.is_empty() {
            return self.listen.advertise.clone();
        }
        let own = self.peers.iter().find(|peer| peer.id == self.node);
        own.map_or_else(|| format!("http://{}", self.listen.grpc), |peer| peer.address.clone())
    }

    /// Whether [`Config::advertised`] follows from anything but defaults.
    #[must_use]
    pub fn names_its_address(&self) -> bool {
        !self.listen.advertise.is_empty()
            || self.peers.iter().any(|peer| peer.id == self.node)
            || self.listen.grpc != Config::default().listen.grpc
    }

    /// Whether either port listens beyond loopback.
    pub(crate) fn is_exposed(&self) -> bool {
        [self.listen.http, self.listen.grpc].iter().any(|at| !at.ip().to_canonical().is_loopback())
    }

    /// The initial members: `peers`, or this peer alone.
    #[must_use]
    pub fn initial_members(&self) -> Vec<Member> {
        if self.peers.is_empty() {
            return vec![Member { id: self.node, address: self.advertised() }];
        }
        self.peers.clone()
    }

    /// Every setting as `key=value`, on one line, for the log.
    #[must_use]
    pub fn effective(&self) -> String {
        self.describe(fields::all())
    }

    fn describe(&self, fields: impl Iterator<Item = &'static fields::Field>) -> String {
        let value = |field: &fields::Field| match field.key {
            // Whoever reads the log must not be able to join.
            key if self.has_secret(key) => "(secret)".to_owned(),
            // Arguments may include the upstream's API key.
            "engine.command" if !self.engine.upstream.command.is_empty() => "(set)".to_owned(),
            _ => (field.get)(self),
        };
        let settings = fields.map(|field| format!("{}={}", field.key, value(field)));
        settings.collect::<Vec<_>>().join(" ")
    }

    /// Returns the values of the keys that must be the same on every node.
    pub(crate) fn shared_values(&self) -> BTreeMap<String, String> {
        let is_used = |key: &str| match key {
            // A witness needs no object storage.
            "storage.url" => self.storage.is_some() || !self.witness,
            "storage.endpoint" => self.storage.is_some(),
            _ => !key.starts_with("backup.") || self.backs_up_to_storage(),
        };
        let shared = fields::all().filter(|it| SHARED_KEYS.contains(&it.key) && is_used(it.key));
        shared.map(|field| (field.key.to_owned(), (field.get)(self))).collect()
    }

    /// Returns all keys of `[storage]` and `[backup]`, none of which is a secret. One that has its
    /// default is empty. The names and origins that browsers need are included if they are set.
    pub(crate) fn storage_values(&self) -> BTreeMap<String, String> {
        let default = Config::default();
        let is_of_storage = |key: &str| key.starts_with("storage.") || key.starts_with("backup.");

        let entry = |field: &fields::Field| {
            let value = (field.get)(self);
            let is_set = match field.key {
                "backup.storage" => self.backup.storage.is_some(),
                _ => value != (field.get)(&default),
            };
            (field.key.to_owned(), if is_set { value } else { String::new() })
        };
        let is_carried = |(key, value): &(String, String)| {
            is_of_storage(key) || (BROWSER_KEYS.contains(&&**key) && !value.is_empty())
        };
        fields::all().map(entry).filter(is_carried).collect()
    }

    /// Returns a commented TOML file of this configuration, without the cluster token.
    #[must_use]
    pub fn to_commented_toml(&self) -> String {
        let mut text = String::from(
            "# Configuration of atelierd. Environment variables (ATELIER_RAFT_HEARTBEAT_MS for\n\
             # raft.heartbeat_ms, and so on) override this file, and flags override both.\n",
        );
        let mut table = "";
        for field in fields::all() {
            let (parent, name) = field.key.rsplit_once('.').unwrap_or(("", field.key));
            if parent != table {
                let _ = writeln!(text, "\n[{parent}]");
                table = parent;
            }
            for line in field.doc.lines() {
                let _ = write!(text, "\n# {}", line.trim());
            }
            let (unset, value) = match field.key {
                // A node that joins has no id before the cluster gives it one.
                "node" if self.node == 0 => ("# ", (field.get)(self)),
                // Its default depends on other keys, which the reader may still set.
                "backup.storage" if self.backup.storage.is_none() => ("# ", (field.get)(self)),
                key if self.has_secret(key) => ("# ", "(set, but not shown)".to_owned()),
                _ => ("", (field.get)(self)),
            };
            let _ = writeln!(text, "\n# Expected: {}.\n{unset}{name} = {value}", field.expected);
        }
        text
    }

    /// Checks what no field can say alone.
    fn check_relations(&self, faults: &mut Vec<Fault>) {
        let means_to_join =
            !self.join_through.is_empty() || faults.iter().any(|it| it.key == "join_through");
        let mut fault = |key: &str, expected: &str, got: String| {
            // A field that is wrong in itself has been told already.
            if !faults.iter().any(|known| known.key == key) {
                faults.push(Fault::relation(key, expected, got));
            }
        };
        if self.node == 0 && !means_to_join && !self.ephemeral {
            let expected = "this node's id, unique in the cluster (such as node = 1, or --node 1)";
            fault("node", expected, "nothing".to_owned());
        }
        let (min, max) = (self.raft.election_ms_min, self.raft.election_ms_max);
        if min < 3 * self.raft.heartbeat_ms {
            let expected = "at least three times raft.heartbeat_ms";
            fault("raft.election_ms_min", expected, min.to_string());
        }
        if max <= min {
            fault("raft.election_ms_max", "more than raft.election_ms_min", max.to_string());
        }
        if self.jobs.lease_ms < max {
            let expected = "at least raft.election_ms_max";
            fault("jobs.lease_ms", expected, self.jobs.lease_ms.to_string());
        }
        if !self.join_through.is_empty() && self.cluster_token.is_empty() {
            let expected = "the cluster's token (--token), because join_through is set";
            fault("cluster_token", expected, "nothing".to_owned());
        }
        if self.witness && self.engine.enabled {
            let expected = "false because witness is true: a witness runs no engine";
            fault("engine.enabled", expected, "true".to_owned());
        }
        let uses_active_version =
            self.engine.paths().next().is_none() && (self.joins() || self.has_stored_model());
        if self.engine.generates_images() && !self.engine.names_a_model() && !uses_active_version {
            let expected = "a directory, a file or a Hugging Face id, as in --model \
                            Tongyi-MAI/Z-Image-Turbo (or all of engine.transformer, \
                            engine.text_encoder_file and engine.vae; or --no-engine for a node \
                            that only votes)";
            fault("engine.model", expected, "nothing".to_owned());
        }
        let (backend, devices) = (self.engine.backend, &self.engine.devices);
        if matches!(
            (backend, devices),
            (Backend::Cpu, Devices::Cuda(_)) | (Backend::Cuda, Devices::Cpu(_))
        ) {
            let expected = format!("auto or {0} because engine.backend is {0}", backend.as_str());
            fault("engine.devices", &expected, devices.text());
        }
        let is_wildcard = ["//0.0.0.0:", "//[::]:"].iter().any(|it| self.advertised().contains(it));
        // Nothing dials an ephemeral worker.
        if is_wildcard && !self.ephemeral {
            let (why, got) = match self.listen.advertise.as_str() {
                "" => ("because listen.grpc is a wildcard address", "nothing"),
                given => ("not a wildcard address", given),
            };
            let expected = format!("a URL that peers and clients can connect to, {why}");
            fault("listen.advertise", &expected, got.to_owned());
        }
        self.check_upstream(&mut fault);
        self.check_ephemeral(&mut fault);
        self.check_backup(&mut fault);
        self.check_token(&mut fault);
        self.check_tls(&mut fault);
        self.check_peers(&mut fault);
    }

    /// Whether this node backs up to object storage.
    #[must_use]
    pub fn backs_up_to_storage(&self) -> bool {
        let is_enabled = self.backup.storage.unwrap_or(!self.backup.has_directory());
        self.storage.is_some() && is_enabled && !self.ephemeral
    }

    /// Whether the data directory holds a model version, as after a restore from object storage.
    fn has_stored_model(&self) -> bool {
        let versions = std::fs::read_dir(self.data.join("models/versions"));
        versions.is_ok_and(|mut versions| versions.next().is_some())
    }

    fn check_backup(&self, fault: &mut impl FnMut(&str, &str, String)) {
        if self.backup.storage == Some(true) && self.storage.is_none() {
            fault("backup.storage", "false unless storage.url is set", "true".to_owned());
        }
        let keys = self.backup.recipients.keys();
        if !keys.is_empty() && self.backup.has_directory() && !self.backs_up_to_storage() {
            let expected = "nothing unless backup.storage is true: backups in backup.directory \
                 are not encrypted";
            fault("backup.recipients", expected, keys.join(","));
        }
    }

    /// Returns the token that this node presents, and the second one that it accepts.
    pub(crate) fn tokens(&self) -> [&str; 2] {
        [&self.cluster_token, &self.cluster_token_secondary]
    }

    fn has_secret(&self, key: &str) -> bool {
        sources::SECRETS
            .iter()
            .zip(self.tokens())
            .any(|(it, token)| *it == key && !token.is_empty())
    }

    fn check_token(&self, fault: &mut impl FnMut(&str, &str, String)) {
        if !self.cluster_token_secondary.is_empty() && self.cluster_token.is_empty() {
            let expected = "a token, because cluster_token_secondary is set";
            fault("cluster_token", expected, "nothing".to_owned());
        }
        if self.auth.admin_key.is_some() && self.cluster_token.is_empty() {
            let expected = "the cluster's token (--token), because auth.admin_key is set";
            fault("cluster_token", expected, "nothing".to_owned());
        }
    }

    fn check_tls(&self, fault: &mut impl FnMut(&str, &str, String)) {
        let TlsFiles { certificate, key, ca, .. } = &self.tls;
        let [certificate, key, ca] = [certificate, key, ca].map(|it| !it.as_os_str().is_empty());
        let mut missing = |setting, expected| fault(setting, expected, "nothing".to_owned());
        if !certificate && (key || ca) {
            missing("tls.certificate", "this node's certificate, because tls.key or tls.ca is set");
        }
        if !key && (certificate || ca) {
            missing("tls.key", "the private key of tls.certificate");
        }
        let has_others = self.peers.len() > 1 || self.joins();
        if certificate && !ca && has_others {
            let expected = "the CA certificate, which nodes need to verify each other";
            missing("tls.ca", expected);
        }
    }
}

#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod tests;
