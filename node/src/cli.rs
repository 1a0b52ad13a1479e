//! What the command line of `atelierd` says, turned into settings. No flag has a default here:
//! defaults, ranges and explanations are the configuration's.

use anyhow::{Context, Result};
use atelier_diffusion::backend::HostShare;
use atelier_diffusion::{BackendChoice, ModelPaths, Placement, PrecisionChoice, Variant};
use atelier_engine::process::STORED_VARIANT;
use atelier_peer::config::{HubId, Setting, Sources, read_text_file};
use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use std::path::{Path, PathBuf};

/// The commands and flags that people try because other servers have them.
pub(crate) const GUESSES: &atelier_suggest::Guesses = &[
    (&["serve", "server", "run", "up"], "`atelierd start` starts a node"),
    (&["join"], "`atelierd start --join URL` joins a cluster"),
    (&["init"], "`atelier cluster init` writes the configuration of a new cluster"),
    (&["status"], "`atelier status` shows the status of every node"),
    (&["--port", "--host", "--listen"], "--http and --grpc take an IP address and a port"),
];

/// The version and the compiled back ends. `node/scripts/package` reads both.
const VERSION: &str = if cfg!(feature = "cuda") {
    concat!(env!("CARGO_PKG_VERSION"), " (cpu, cuda)")
} else {
    concat!(env!("CARGO_PKG_VERSION"), " (cpu)")
};

/// The Atelier server: one node of a cluster that generates images from prompts.
#[derive(Debug, Parser)]
#[command(name = "atelierd", version = VERSION, disable_help_subcommand = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node until it receives SIGTERM or SIGINT.
    Start(Box<Start>),
    /// Generate images for a cluster, on a machine that only dials out and may vanish.
    Worker(Box<Worker>),
    /// Recover from a permanent loss of quorum: make a stopped node the only voter.
    Recover(Recover),
    /// Restore a backup into an empty data directory. The node becomes the only voter.
    Restore(Restore),
    /// Restore a backup into a temporary directory, and compare its state digest.
    Verify(Verify),
    /// Verify a backup, start a private node from it, and generate an image. Changes nothing else.
    Rehearse(Verify),
    /// Show what an engine would load and whether it fits. Downloads what is missing; loads no weights.
    Plan(Box<Plan>),
    /// Download a model into the Hugging Face cache, or update it, and print its path.
    Download(Download),
    /// List the files of a model that an engine would use, as JSON. Downloads what is missing.
    Files(Box<Files>),
    /// Run an inference engine over standard input and output. Nodes start this themselves.
    Engine(Box<Engine>),
    /// Print a shell completion script.
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Print the man page: atelierd man | man -l -
    Man {
        /// Write one page per command into this directory instead.
        #[arg(long, value_name = "DIR")]
        to: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Start {
    /// TOML configuration file. ATELIER_* variables override it, and flags override both.
    #[arg(long, value_name = "FILE", env = "ATELIER_CONFIG", hide_env_values = true)]
    config: Option<PathBuf>,
    /// This node's id. Optional for a single node and with --join URL (node).
    #[arg(long, value_name = "ID")]
    node: Option<String>,
    /// The cluster name (cluster).
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Directory for the Raft log, state and images (data).
    #[arg(long, value_name = "DIR")]
    data: Option<String>,
    /// The initial members, 1=http://host:port,2=… (peers).
    #[arg(long, value_name = "LIST")]
    peers: Option<String>,
    /// Join a cluster through the node at this gRPC URL (join_through). Without a URL, wait for
    /// `atelier member add` (join).
    #[arg(long, value_name = "URL", num_args = 0..=1, default_missing_value = "")]
    join: Option<String>,
    /// The join token (cluster_token). Prefer ATELIER_CLUSTER_TOKEN, which `ps` does not show.
    #[arg(long, value_name = "TOKEN")]
    token: Option<String>,
    /// Become a voter after joining and catching up (promote).
    #[arg(long)]
    promote: bool,
    /// For a service manager: exit with 2 instead of 1 if the cluster has removed or replaced this
    /// node, since a restart cannot help.
    #[arg(long)]
    pub(crate) supervised: bool,
    /// Join as a worker that never votes and is removed when it ends (ephemeral). In a cluster with
    /// TLS, use --join https://…; no certificate is needed.
    #[arg(long)]
    ephemeral: bool,
    /// This node's site (region). An ephemeral worker defaults to that of the node it joins through.
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// HTTP listen address (listen.http).
    #[arg(long, value_name = "ADDRESS")]
    http: Option<String>,
    /// gRPC listen address (listen.grpc).
    #[arg(long, value_name = "ADDRESS")]
    grpc: Option<String>,
    /// The gRPC URL that clients and peers connect to (listen.advertise).
    #[arg(long, value_name = "URL")]
    advertise: Option<String>,
    #[command(flatten)]
    model: ModelFlags,
    /// Devices, with one engine each: auto, cuda:0,cuda:2 or cpu,cpu (engine.devices).
    #[arg(long, value_name = "LIST")]
    device: Option<String>,
    #[command(flatten)]
    upstream: UpstreamFlags,
    /// Jobs at a time per engine, or on the upstream (engine.slots).
    #[arg(long, value_name = "N")]
    slots: Option<String>,
    /// Vote and serve requests without a model (engine.enabled = false).
    #[arg(long)]
    no_engine: bool,
    /// Log filter, such as info or debug (log).
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Set any configuration key, such as jobs.lease_ms=5000. Repeatable.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Print the effective configuration as commented TOML, and exit.
    #[arg(long)]
    pub(crate) print_config: bool,
}

#[derive(Args)]
pub(crate) struct Worker {
    /// The token from `atelier worker token`. Prefer ATELIER_WORKER_TOKEN, which `ps` does not show.
    // The shell splits a token that was pasted with line breaks.
    #[arg(value_name = "TOKEN")]
    pub(crate) token: Vec<String>,
    /// Read the token from a file.
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    pub(crate) token_file: Option<PathBuf>,
    /// TOML configuration file. ATELIER_* variables override it, and flags override both.
    #[arg(long, value_name = "FILE", env = "ATELIER_CONFIG", hide_env_values = true)]
    config: Option<PathBuf>,
    /// Directory for model files and compiled kernels (data).
    #[arg(long, value_name = "DIR")]
    data: Option<String>,
    /// This worker's site. The default is that of the node it joins through (region).
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// Listen address of the probes and metrics (listen.http).
    #[arg(long, value_name = "ADDRESS")]
    http: Option<String>,
    #[command(flatten)]
    model: ModelFlags,
    /// Devices, with one engine each: auto, cuda:0,cuda:2 or cpu,cpu (engine.devices).
    #[arg(long, value_name = "LIST")]
    device: Option<String>,
    #[command(flatten)]
    upstream: UpstreamFlags,
    /// Jobs at a time per engine, or on the upstream (engine.slots).
    #[arg(long, value_name = "N")]
    slots: Option<String>,
    /// Join without taking jobs, to test the connection (engine.enabled = false).
    #[arg(long)]
    no_engine: bool,
    /// Log filter, such as info or debug (log).
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Set any configuration key, such as log_format=json. Repeatable.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

/// The flags of an upstream, which `start` and `worker` share.
#[derive(Debug, Args)]
struct UpstreamFlags {
    /// Run requests on this server instead of generating images (engine.upstream).
    #[arg(long, value_name = "URL")]
    upstream: Option<String>,
    /// The upstream's API: comfyui, openai-images or, except on a worker, openai (engine.protocol).
    #[arg(long, value_name = "NAME")]
    protocol: Option<String>,
    /// The upstream's pool, or the model name that clients request from it (engine.serves).
    #[arg(long, value_name = "NAME")]
    serves: Option<String>,
    /// ComfyUI's directory, in which the files of finished jobs are deleted (engine.upstream_dir).
    #[arg(long, value_name = "DIR")]
    upstream_dir: Option<String>,
    /// A file with the key for ComfyUI's paid API nodes (engine.comfy_org_key_file).
    #[arg(long, value_name = "FILE")]
    comfy_org_key_file: Option<String>,
}

/// The flags that `start`, `worker` and `plan` share.
#[derive(Debug, Args)]
struct ModelFlags {
    /// A diffusers or ComfyUI directory, a file, or a Hugging Face id such as
    /// Tongyi-MAI/Z-Image-Turbo (engine.model).
    #[arg(long, value_name = "PATH|ID")]
    model: Option<String>,
    /// The transformer's weights, instead of the model's (engine.transformer).
    #[arg(long, value_name = "PATH|ID")]
    transformer: Option<String>,
    /// The text encoder's weights, instead of the model's (engine.text_encoder_file).
    #[arg(long, value_name = "PATH|ID")]
    text_encoder_file: Option<String>,
    /// The VAE's weights, instead of the model's (engine.vae).
    #[arg(long, value_name = "PATH|ID")]
    vae: Option<String>,
    /// A tokenizer.json, instead of the model's (engine.tokenizer).
    #[arg(long, value_name = "PATH|ID")]
    tokenizer: Option<String>,
    /// Whether the model is Turbo or the base model: auto, turbo or base (engine.variant).
    #[arg(long, value_name = "NAME")]
    variant: Option<String>,
    /// How weights are stored in memory: auto, f32, bf16, q8_0 or int8 (engine.precision).
    #[arg(long, value_name = "TYPE")]
    precision: Option<String>,
    /// Compute backend: auto, cpu or cuda (engine.backend).
    #[arg(long, value_name = "NAME")]
    backend: Option<String>,
    /// Where a GPU engine keeps the text encoder: auto, device or host (engine.text_encoder).
    #[arg(long, value_name = "PLACE")]
    text_encoder: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Plan {
    /// TOML configuration file. ATELIER_* variables override it, and flags override both.
    #[arg(long, value_name = "FILE", env = "ATELIER_CONFIG", hide_env_values = true)]
    config: Option<PathBuf>,
    #[command(flatten)]
    model: ModelFlags,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Download {
    /// OWNER/NAME, optionally followed by /FILE and @REVISION.
    #[arg(value_parser = hub_id)]
    pub(crate) id: HubId,
}

#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// The surviving node's configuration file.
    #[arg(long, value_name = "FILE", value_parser = existing)]
    pub(crate) config: PathBuf,
    /// Confirm that a majority of the voters is permanently lost and will never restart.
    #[arg(long)]
    pub(crate) majority_is_lost: bool,
    /// Show what would be kept and what may be lost, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// The reason, for the audit log.
    #[arg(long, alias = "why", value_name = "TEXT", default_value = "")]
    pub(crate) reason: String,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// The node's configuration file; ATELIER_* variables override it. Its data directory must be empty.
    #[arg(long, value_name = "FILE", value_parser = existing)]
    #[arg(env = "ATELIER_CONFIG", hide_env_values = true)]
    pub(crate) config: Option<PathBuf>,
    /// A backup's s3:// or file:// URL, or its file. The storage's URL, or a node's backup
    /// directory, selects the cluster's newest backup; if that is incomplete, you must choose.
    #[arg(long, value_name = "BACKUP")]
    pub(crate) from: PathBuf,
    /// The age identity file for an encrypted backup.
    #[arg(long, value_name = "FILE", value_parser = existing)]
    pub(crate) identity: Option<PathBuf>,
    /// Take the newest backup, even if images or model files are damaged or missing.
    #[arg(long)]
    pub(crate) allow_missing: bool,
    /// Take the newest complete backup, even if there are newer ones.
    #[arg(long, conflicts_with = "allow_missing")]
    pub(crate) newest_complete: bool,
    /// Leave out the backup's API keys, and print a new admin key.
    #[arg(long)]
    pub(crate) drop_keys: bool,
    /// Verify the backup and show its contents, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// A backup's name, URL or path. The default is the newest that the configuration leads to.
    pub(crate) backup: Option<String>,
    /// A node's configuration file; ATELIER_* variables override it. Its data directory is not used.
    #[arg(long, value_name = "FILE", value_parser = existing)]
    #[arg(env = "ATELIER_CONFIG", hide_env_values = true)]
    pub(crate) config: Option<PathBuf>,
    /// The age identity file for an encrypted backup.
    #[arg(long, value_name = "FILE", value_parser = existing)]
    pub(crate) identity: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

/// The flags that `files` and `engine` share. Neither reads a configuration.
#[derive(Debug, Args)]
pub(crate) struct PathFlags {
    /// The model: a directory, a file or a Hugging Face id.
    #[arg(long, value_name = "PATH|ID")]
    model: Option<PathBuf>,
    /// The transformer's weights, instead of the model's.
    #[arg(long, value_name = "PATH|ID")]
    transformer: Option<PathBuf>,
    /// The text encoder's weights, instead of the model's.
    #[arg(long, value_name = "PATH|ID")]
    text_encoder_file: Option<PathBuf>,
    /// The VAE's weights, instead of the model's.
    #[arg(long, value_name = "PATH|ID")]
    vae: Option<PathBuf>,
    /// A tokenizer.json, instead of the model's.
    #[arg(long, value_name = "PATH|ID")]
    tokenizer: Option<PathBuf>,
    /// Whether the model is turbo or base. The default is what its files suggest.
    #[arg(long, value_name = "NAME")]
    pub(crate) variant: Option<Variant>,
}

#[derive(Debug, Args)]
pub(crate) struct Files {
    /// TOML configuration file whose storage section gives the endpoint and keys for s3:// paths.
    #[arg(long, value_name = "FILE", env = "ATELIER_CONFIG", hide_env_values = true)]
    config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) model: PathFlags,
}

#[derive(Debug, Args)]
pub(crate) struct Engine {
    #[command(flatten)]
    pub(crate) model: PathFlags,
    /// Load a version from a node's store, instead of --model and the component flags.
    #[arg(long, value_name = "DIR")]
    pub(crate) stored: Option<PathBuf>,
    /// The variant that is recorded with that version.
    #[arg(long, hide = true, env = STORED_VARIANT)]
    pub(crate) stored_variant: Option<Variant>,
    /// How weights are stored in memory: auto, f32, bf16, q8_0 or int8.
    #[arg(long, value_name = "TYPE", default_value = "auto")]
    pub(crate) precision: PrecisionChoice,
    /// Compute backend: auto, cpu or cuda.
    #[arg(long, value_name = "NAME", default_value = "auto")]
    pub(crate) backend: BackendChoice,
    /// Where to keep the text encoder: device or host. The default is the host if it fits.
    #[arg(long, value_name = "PLACE")]
    pub(crate) text_encoder: Option<Placement>,
    /// This engine's share of the host's memory, which a node with several engines assigns.
    #[arg(long, hide = true, env = crate::devices::HOST_SHARE)]
    pub(crate) host_share: Option<HostShare>,
    /// Directory for self-test digests, which are compared between starts. Without it, the
    /// self-test is skipped.
    #[arg(long, value_name = "DIR")]
    pub(crate) records: Option<PathBuf>,
    /// Log filter.
    #[arg(long, value_name = "FILTER", default_value = "info")]
    pub(crate) log: String,
}

impl Start {
    /// Gathers file, environment and flags.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub(crate) fn sources(&self) -> Result<Sources> {
        sources(self.config.as_deref(), self.settings())
    }

    fn settings(&self) -> Vec<Setting> {
        let join = self.join.as_ref().map(|_| "true".to_owned());
        let join_through = self.join.clone().filter(|url| !url.is_empty());
        let promote = self.promote.then(|| "true".to_owned());
        let ephemeral = self.ephemeral.then(|| "true".to_owned());
        let no_engine = self.no_engine.then(|| "false".to_owned());
        let flags = [
            ("--node", "node", &self.node),
            ("--cluster", "cluster", &self.cluster),
            ("--data", "data", &self.data),
            ("--peers", "peers", &self.peers),
            ("--join", "join", &join),
            ("--join", "join_through", &join_through),
            ("--token", "cluster_token", &self.token),
            ("--promote", "promote", &promote),
            ("--ephemeral", "ephemeral", &ephemeral),
            ("--region", "region", &self.region),
            ("--http", "listen.http", &self.http),
            ("--grpc", "listen.grpc", &self.grpc),
            ("--advertise", "listen.advertise", &self.advertise),
            ("--device", "engine.devices", &self.device),
            ("--slots", "engine.slots", &self.slots),
            ("--no-engine", "engine.enabled", &no_engine),
            ("--log", "log", &self.log),
        ];
        let set = self.set.iter().map(|text| set_flag(text));
        let flags = flags.into_iter().filter_map(setting).chain(self.model.settings());
        flags.chain(self.upstream.settings()).chain(set).collect()
    }
}

impl Worker {
    /// Gathers file, environment and flags.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub(crate) fn sources(&self) -> Result<Sources> {
        let no_engine = self.no_engine.then(|| "false".to_owned());
        let flags = [
            ("--data", "data", &self.data),
            ("--region", "region", &self.region),
            ("--http", "listen.http", &self.http),
            ("--device", "engine.devices", &self.device),
            ("--slots", "engine.slots", &self.slots),
            ("--no-engine", "engine.enabled", &no_engine),
            ("--log", "log", &self.log),
        ];
        let flags = flags.into_iter().filter_map(setting).chain(self.model.settings());
        let set = self.set.iter().map(|text| set_flag(text));
        sources(self.config.as_deref(), flags.chain(self.upstream.settings()).chain(set).collect())
    }
}

impl std::fmt::Debug for Worker {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Worker").finish_non_exhaustive()
    }
}

impl UpstreamFlags {
    fn settings(&self) -> Vec<Setting> {
        let flags = [
            ("--upstream", "engine.upstream", &self.upstream),
            ("--protocol", "engine.protocol", &self.protocol),
            ("--serves", "engine.serves", &self.serves),
            ("--upstream-dir", "engine.upstream_dir", &self.upstream_dir),
            ("--comfy-org-key-file", "engine.comfy_org_key_file", &self.comfy_org_key_file),
        ];
        flags.into_iter().filter_map(setting).collect()
    }
}

impl ModelFlags {
    fn settings(&self) -> Vec<Setting> {
        let flags = [
            ("--model", "engine.model", &self.model),
            ("--transformer", "engine.transformer", &self.transformer),
            ("--text-encoder-file", "engine.text_encoder_file", &self.text_encoder_file),
            ("--vae", "engine.vae", &self.vae),
            ("--tokenizer", "engine.tokenizer", &self.tokenizer),
            ("--variant", "engine.variant", &self.variant),
            ("--precision", "engine.precision", &self.precision),
            ("--backend", "engine.backend", &self.backend),
            ("--text-encoder", "engine.text_encoder", &self.text_encoder),
        ];
        flags.into_iter().filter_map(setting).collect()
    }
}

impl Plan {
    /// Whether the configuration comes from something that can be read only once.
    pub(crate) fn reads_a_pipe(&self) -> bool {
        self.config.as_ref().is_some_and(|path| path.exists() && !path.is_file())
    }

    /// Gathers file, environment and flags.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub(crate) fn sources(&self) -> Result<Sources> {
        sources(self.config.as_deref(), self.model.settings())
    }
}

impl Files {
    /// Returns the sources of the storage settings.
    pub(crate) fn sources(&self) -> Result<Sources> {
        sources(self.config.as_deref(), Vec::new())
    }
}

impl PathFlags {
    /// The model and its overrides, as given: each may still be a hub id.
    pub(crate) fn paths(&self) -> ModelPaths {
        ModelPaths {
            model: self.model.clone(),
            transformer: self.transformer.clone(),
            text_encoder: self.text_encoder_file.clone(),
            vae: self.vae.clone(),
            tokenizer: self.tokenizer.clone(),
        }
    }
}

fn setting((flag, key, value): (&str, &str, &Option<String>)) -> Option<Setting> {
    value.clone().map(|value| Setting { flag: flag.to_owned(), key: key.to_owned(), value })
}

fn set_flag(text: &str) -> Setting {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    Setting { flag: format!("--set {text}"), key: key.to_owned(), value: value.to_owned() }
}

fn hub_id(text: &str) -> Result<HubId, &'static str> {
    HubId::parse(text).ok_or("expected a Hugging Face id such as Tongyi-MAI/Z-Image-Turbo")
}

/// Reads the name of a file that is there. It may be a pipe, so it is not opened yet.
fn existing(path: &str) -> Result<PathBuf, String> {
    match std::fs::metadata(path) {
        Ok(what) if what.is_dir() => Err("expected a file, got a directory".to_owned()),
        Ok(_) => Ok(path.into()),
        Err(error) => Err(error.to_string()),
    }
}

/// Gathers a configuration's file and the environment.
///
/// # Errors
/// When the file cannot be read.
pub(crate) fn sources_of(config: &Path) -> Result<Sources> {
    sources(Some(config), Vec::new())
}

/// Reads the optional configuration file and the environment.
pub(crate) fn sources(file: Option<&Path>, flags: Vec<Setting>) -> Result<Sources> {
    let file = file.map(|path| {
        let text = read_text_file(path);
        let text = text.with_context(|| format!("cannot read {}", path.display()))?;
        Ok::<_, anyhow::Error>((path.display().to_string(), text))
    });
    // A variable that is not text cannot be one of ours.
    let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
        Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
    };
    let environment = std::env::vars_os().filter_map(text).collect();
    Ok(Sources { file: file.transpose()?, environment, flags })
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_peer::config::Config;
    use clap::CommandFactory;

    fn settings(arguments: &[&str]) -> Vec<(String, String)> {
        let all = ["atelierd", "start"].iter().chain(arguments);
        let Command::Start(start) = Cli::parse_from(all).command else {
            panic!("it was told to start")
        };
        start.settings().into_iter().map(|setting| (setting.key, setting.value)).collect()
    }

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn flags_become_settings_and_absent_ones_none() {
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(settings(&[]), []);
        let told =
            settings(&["--node", "2", "--no-engine", "--join", "--set", "jobs.lease_ms=5000"]);
        let expected = [
            pair("node", "2"),
            pair("join", "true"),
            pair("engine.enabled", "false"),
            pair("jobs.lease_ms", "5000"),
        ];
        assert_eq!(told, expected);
    }

    #[test]
    fn the_service_that_ships_starts_a_peer_by_its_configuration() {
        let unit = include_str!("../deploy/atelierd.service");
        let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart="));
        let told = Cli::try_parse_from(command.expect("it starts something").split(' '));
        let Command::Start(start) = told.expect("the flags are there").command else {
            panic!("it was told to start")
        };
        assert_eq!(start.config, Some(PathBuf::from("/etc/atelier/peer.toml")));
    }

    #[test]
    fn the_service_does_not_delay_boot_and_stops_at_shutdown() {
        let unit = include_str!("../deploy/atelierd.service");
        for setting in ["DefaultDependencies=no", "Conflicts=shutdown.target"] {
            assert!(unit.lines().any(|line| line == setting), "{setting}");
        }
    }

    #[test]
    fn every_flag_names_a_setting_that_exists() {
        let every = [
            "--node",
            "1",
            "--cluster",
            "c",
            "--data",
            "d",
            "--peers",
            "1=http://127.0.0.1:7861",
            "--http",
            "127.0.0.1:1",
            "--grpc",
            "127.0.0.1:7861",
            "--advertise",
            "http://127.0.0.1:7861",
            "--model",
            "m",
            "--transformer=t",
            "--text-encoder-file=e",
            "--vae=v",
            "--tokenizer=k",
            "--precision=bf16",
            "--backend",
            "cpu",
            "--device",
            "cpu,cpu",
            "--text-encoder",
            "host",
            "--log",
            "info",
        ];
        let all = ["atelierd", "start"].iter().chain(&every);
        let Command::Start(start) = Cli::parse_from(all).command else {
            panic!("it was told to start")
        };
        let sources = Sources { flags: start.settings(), ..Sources::default() };
        Config::load(&sources).expect("every flag is a key");
    }
}
