//! The table of settings: key, type, range, documentation, and how each is read and written.
//!
//! One definition serves the file, the environment, the flags, the printed default file and the
//! faults. Order is the order of the printed file: keys without a table first.

use super::{Backend, Config, Devices, LogFormat, Member, Precision, TextEncoder};
use atelier_ports::dial::address_of;
use atelier_state::limits;
use std::net::SocketAddr;

/// What a TOML value of this field must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Number,
    Switch,
    Text,
    /// `[{ id = 1, address = "http://…" }]` in TOML; `1=http://…,2=http://…` elsewhere.
    Peers,
}

/// One setting.
pub(super) struct Field {
    pub(super) key: &'static str,
    pub(super) kind: Kind,
    /// The range, as a fault tells it.
    pub(super) expected: &'static str,
    /// What it is, its unit, and why one would change it.
    pub(super) doc: &'static str,
    /// Takes a text; `false` where it is not what is expected.
    pub(super) set: fn(&mut Config, &str) -> bool,
    /// The value in TOML syntax.
    pub(super) get: fn(&Config) -> String,
}

macro_rules! number {
    ($key:literal, $min:literal ..= $max:literal, $unit:literal, $($at:ident).+, $doc:literal) => {
        Field {
            key: $key,
            kind: Kind::Number,
            expected: concat!("an integer from ", $min, " to ", $max, $unit),
            doc: $doc,
            set: |config, text| {
                let value = text.parse().ok().filter(|value| ($min..=$max).contains(value));
                value.map(|value| config.$($at).+ = value).is_some()
            },
            get: |config| config.$($at).+.to_string(),
        }
    };
}

macro_rules! switch {
    ($key:literal, $($at:ident).+, $doc:literal) => {
        Field {
            key: $key,
            kind: Kind::Switch,
            expected: "true or false",
            doc: $doc,
            set: |config, text| text.parse().map(|value| config.$($at).+ = value).is_ok(),
            get: |config| config.$($at).+.to_string(),
        }
    };
}

macro_rules! text {
    ($key:literal, $expected:literal, $parse:expr, $print:expr, $($at:ident).+, $doc:literal) => {
        Field {
            key: $key,
            kind: Kind::Text,
            expected: $expected,
            doc: $doc,
            set: |config, text| $parse(text).map(|value| config.$($at).+ = value).is_some(),
            get: |config| quote(&$print(&config.$($at).+)),
        }
    };
}

/// Every setting there is.
pub(super) const FIELDS: &[Field] = &[
    number!(
        "node",
        1..=18_446_744_073_709_551_615_u64,
        "",
        node,
        "This node's id, unique in the cluster and never reused: a node that lost its data\n\
         directory needs a new one. Optional with join_through, and for a single node, which\n\
         defaults to 1."
    ),
    text!(
        "cluster",
        "1 to 64 letters, digits, `-` or `_`",
        name,
        String::clone,
        cluster,
        "The cluster name. Nodes reject peers with another name."
    ),
    text!(
        "data",
        "a directory",
        path,
        path_text,
        data,
        "The directory for the Raft log, the state and the images. It is created if necessary.\n\
         Put it on a persistent disk."
    ),
    switch!(
        "join",
        join,
        "Wait to be added to an existing cluster instead of creating one from `peers`. Set it on\n\
         a node that you add with `atelier member add`."
    ),
    switch!(
        "accept_two_voters",
        accept_two_voters,
        "Allow `peers` to list exactly two nodes. Such a cluster stops when either node fails."
    ),
    text!(
        "join_through",
        "an address http://host:port, or nothing",
        address_or_nothing,
        String::clone,
        join_through,
        "The gRPC URL of any node of the cluster to join. A node with an empty data directory\n\
         sends cluster_token to it, and receives its id and the cluster name."
    ),
    text!(
        "cluster_token",
        "at least 16 printable characters without spaces, or nothing",
        token,
        String::clone,
        cluster_token,
        "The secret that lets new nodes join; the same on every node. `atelier cluster init`\n\
         generates one. If empty, only `atelier member add` adds members."
    ),
    switch!(
        "promote",
        promote,
        "Become a voter after joining and catching up. Otherwise a new member stays a learner\n\
         until `atelier member promote`."
    ),
    switch!(
        "witness",
        witness,
        "Vote without generating images, as a cheap third voter. Requires engine.enabled =\n\
         false. A witness transfers leadership to another voter when it can."
    ),
    text!(
        "region",
        "1 to 64 letters, digits, `-` or `_`, or nothing",
        name_or_nothing,
        String::clone,
        region,
        "This node's site. At start it becomes the node's label `region`, unless the node has\n\
         one. Change the label later with `atelier member label`."
    ),
    text!(
        "primary_region",
        "1 to 64 letters, digits, `-` or `_`, or nothing",
        name_or_nothing,
        String::clone,
        primary_region,
        "The region that leadership and jobs prefer. Used only if the cluster has never had a\n\
         primary region; change it later with `atelier region set-primary`."
    ),
    text!(
        "log",
        "a filter such as `info` or `info,atelier_peer=debug`",
        filled,
        String::clone,
        log,
        "The log filter. Prompts are logged only at debug level. openraft logs only warnings\n\
         unless you add `openraft=info`."
    ),
    text!(
        "log_format",
        "text or json",
        LogFormat::named,
        |format: &LogFormat| format.name().to_owned(),
        log_format,
        "`text` writes to standard error. `json` writes one object per line to standard output,\n\
         and nothing else there."
    ),
    text!(
        "log_directory",
        "a directory, or nothing",
        |text: &str| Some(std::path::PathBuf::from(text)),
        |path: &std::path::PathBuf| path.display().to_string(),
        log_directory,
        "Also write JSON logs to this directory; `atelierd.log` is the current file. If the disk\n\
         is slow, lines are dropped. Empty disables log files."
    ),
    number!(
        "log_file_mib",
        1..=10_000_usize,
        " MiB",
        log_file_mib,
        "The size at which a log file is rotated."
    ),
    number!(
        "log_files",
        2..=1_000_usize,
        "",
        log_files,
        "How many log files are kept, including the current one."
    ),
    text!(
        "otlp_endpoint",
        "an address http://host:port, or nothing",
        address_or_nothing,
        String::clone,
        otlp_endpoint,
        "The OTLP/gRPC trace collector, usually on port 4317. If empty,\n\
         OTEL_EXPORTER_OTLP_ENDPOINT is used; without either, no traces are exported. Exporting\n\
         never delays a job."
    ),
    Field {
        key: "peers",
        kind: Kind::Peers,
        expected: "a list of { id = 1, address = \"http://host:port\" }, at most 64; in a flag or \
                   variable, 1=http://host:port,2=http://host:port",
        doc: "The initial members; the same list on every node. Empty means a single node. Used\n\
              to create the cluster; change the membership later with `atelier member`.",
        set: |config, text| parse_peers(text).map(|peers| config.peers = peers).is_some(),
        get: |config| {
            let peer = |p: &Member| format!("{{ id = {}, address = {} }}", p.id, quote(&p.address));
            format!("[{}]", config.peers.iter().map(peer).collect::<Vec<_>>().join(", "))
        },
    },
    text!(
        "listen.http",
        "an IP address and a port, such as 127.0.0.1:7860",
        socket,
        SocketAddr::to_string,
        listen.http,
        "The address of the HTTP APIs, web UI, probes and metrics. HTTP is unauthenticated, so\n\
         the default is loopback. 0.0.0.0:7860 exposes it to the network; `atelier cluster init`\n\
         writes that unless the node's URL is a loopback address."
    ),
    text!(
        "listen.grpc",
        "an IP address and a port, such as 127.0.0.1:7861",
        socket,
        SocketAddr::to_string,
        listen.grpc,
        "The gRPC address for clients and peers. For peers on other machines, use 0.0.0.0:7861\n\
         and set listen.advertise."
    ),
    text!(
        "listen.advertise",
        "an address http://host:port",
        address_or_nothing,
        String::clone,
        listen.advertise,
        "The gRPC URL that clients and peers connect to. If empty, this node's entry in `peers`\n\
         is used, or else listen.grpc. Set it behind NAT."
    ),
    text!(
        "listen.hosts",
        "comma-separated host names such as images.example.com, or nothing",
        hosts,
        |hosts: &Vec<String>| hosts.join(","),
        listen.hosts,
        "Host names under which the web UI may perform admin actions, such as that of a reverse\n\
         proxy. Under other names it cannot, to prevent DNS rebinding. IP addresses, names\n\
         without a dot, private names (.local, .internal) and the members' names are always\n\
         allowed."
    ),
    text!(
        "tls.certificate",
        "a PEM file, or nothing",
        path,
        path_text,
        tls.certificate,
        "This node's certificate, followed by any intermediates. It enables TLS on both ports\n\
         and must cover the node's host names. URLs in the configuration stay http://host:port.\n\
         Replaced files are reloaded within seconds."
    ),
    text!(
        "tls.key",
        "a PEM file, or nothing",
        path,
        path_text,
        tls.key,
        "The private key of tls.certificate."
    ),
    text!(
        "tls.ca",
        "a PEM file, or nothing",
        path,
        path_text,
        tls.ca,
        "The CA that signs node and client certificates. gRPC then requires a client\n\
         certificate; HTTP does not. Required for TLS with more than one node."
    ),
    number!(
        "raft.heartbeat_ms",
        10..=5_000,
        " ms",
        raft.heartbeat_ms,
        "The interval between the leader's heartbeats."
    ),
    number!(
        "raft.election_ms_min",
        30..=60_000,
        " ms",
        raft.election_ms_min,
        "The minimum election timeout; at least three heartbeats. A shorter one detects a failed\n\
         leader sooner, but a slow disk can then cause elections. Heartbeats time out after two\n\
         thirds of it, so keep it at 2.5 times the round trip between nodes, or more."
    ),
    number!(
        "raft.election_ms_max",
        40..=120_000,
        " ms",
        raft.election_ms_max,
        "The maximum election timeout. A wide range avoids split votes."
    ),
    number!(
        "raft.snapshot_entries",
        10..=10_000_000,
        " entries",
        raft.snapshot_entries,
        "Log entries between snapshots. Fewer entries mean faster restarts and more disk writes."
    ),
    number!(
        "raft.entries_kept",
        0..=10_000_000,
        " entries",
        raft.entries_kept,
        "Log entries kept after a snapshot, so that a node that was briefly down can catch up\n\
         without one."
    ),
    number!(
        "jobs.lease_ms",
        100..=600_000,
        " ms",
        jobs.lease_ms,
        "How long a worker may be unresponsive before its jobs are reassigned. A shorter time\n\
         recovers sooner; a longer one tolerates overloaded machines."
    ),
    number!(
        "jobs.attempts_max",
        1..=10,
        " attempts",
        jobs.attempts_max,
        "Failed attempts after which a job fails. Used only while a member is too old for\n\
         cluster settings; otherwise use `atelier config set jobs.attempts_max=3`."
    ),
    number!(
        "jobs.artifact_copies",
        1..=8,
        " nodes",
        jobs.artifact_copies,
        "How many nodes store each image before its job completes; every node, in a smaller\n\
         cluster. 2 survives the loss of any one machine."
    ),
    number!(
        "jobs.checkpoint_steps",
        0..=100,
        " steps",
        jobs.checkpoint_steps,
        "Denoising steps between checkpoints, from which another node resumes a job if this one\n\
         fails. 0 checkpoints after every step that takes over 250 ms. Raise it on a slow\n\
         network."
    ),
    switch!(
        "engine.enabled",
        engine.enabled,
        "Whether this node generates images. If false, it votes and serves requests without a\n\
         model."
    ),
    text!(
        "engine.model",
        "a directory, a file or a hub id",
        path,
        path_text,
        engine.model,
        "A diffusers or ComfyUI directory, a single file, or a Hugging Face id such as\n\
         Tongyi-MAI/Z-Image-Turbo[@revision]. Required if engine.enabled is true, unless the next\n\
         three keys are set or the node joins a cluster: it then fetches the active version."
    ),
    text!(
        "engine.transformer",
        "a file, a directory, a hub id, or nothing",
        path,
        path_text,
        engine.transformer,
        "The transformer's weights (safetensors or GGUF). Overrides those of engine.model."
    ),
    text!(
        "engine.text_encoder_file",
        "a file, a directory, a hub id, or nothing",
        path,
        path_text,
        engine.text_encoder_file,
        "The text encoder's weights (safetensors or GGUF). Overrides those of engine.model."
    ),
    text!(
        "engine.vae",
        "a file, a directory, a hub id, or nothing",
        path,
        path_text,
        engine.vae,
        "The VAE's weights. Overrides those of engine.model."
    ),
    text!(
        "engine.tokenizer",
        "a file, a directory, a hub id, or nothing",
        path,
        path_text,
        engine.tokenizer,
        "A tokenizer.json. Empty: the model's own, else the one of Tongyi-MAI/Z-Image-Turbo from the hub."
    ),
    text!(
        "engine.precision",
        "auto, f32, bf16 or q8_0",
        Precision::parse,
        |precision: &Precision| precision.as_str().to_owned(),
        engine.precision,
        "How weights are stored in memory. auto uses f32 for small models, else the files' own type\n\
         (bf16 for f32 files) if it fits, else q8_0. Each precision gives slightly different images."
    ),
    text!(
        "engine.backend",
        "auto, cpu or cuda",
        Backend::parse,
        Backend::text,
        engine.backend,
        "The compute backend. auto uses CUDA if a GPU is available. cuda makes a missing GPU an\n\
         error instead of falling back to the CPU."
    ),
    text!(
        "engine.devices",
        "auto, distinct GPUs such as cuda:0,cuda:2, or one cpu per engine; at most 64",
        Devices::parse,
        Devices::text,
        engine.devices,
        "One engine per entry, each running one job at a time. auto uses every NVIDIA GPU, or\n\
         else one CPU engine. GPUs are numbered as in nvidia-smi, from 0 among those in\n\
         CUDA_VISIBLE_DEVICES. Each CPU engine holds its own copy of the model."
    ),
    text!(
        "engine.text_encoder",
        "auto, device or host",
        TextEncoder::parse,
        TextEncoder::text,
        engine.text_encoder,
        "Where a GPU engine keeps the text encoder. auto uses the GPU if it fits. host frees 8\n\
         GB of GPU memory and encodes prompts on the CPU."
    ),
    number!(
        "engine.slots",
        1..=64,
        " jobs",
        engine.slots,
        "Jobs leased at a time per engine, at most 64 per node. 2 hides the few milliseconds\n\
         between jobs, which helps if images take under 0.1 s. A job that is leased ahead cannot\n\
         be overtaken by a more urgent one or moved to an idle node, and its max_runtime_s is\n\
         already running."
    ),
    number!(
        "engine.silence_ms",
        1_000..=3_600_000,
        " ms",
        engine.silence_ms,
        "How long a busy engine may report no progress before it is killed and restarted. A slow\n\
         engine automatically gets longer: 576 times its self-test's step at 1024x1024."
    ),
    number!(
        "engine.silence_steps",
        2..=10_000,
        " steps",
        engine.silence_steps,
        "The timeout between two steps of an image, as a multiple of its slowest step; at least\n\
         10 s. Raise it if other programs share the device."
    ),
    number!(
        "engine.start_retries",
        0..=100,
        " restarts",
        engine.start_retries,
        "Consecutive failed engine starts after which the engine is reported as unfit and gets\n\
         no jobs."
    ),
    number!(
        "shutdown.pause_ms",
        0..=60_000,
        " ms",
        shutdown.pause_ms,
        "The delay between failing /readyz and rejecting requests at shutdown. Use 5000 behind a\n\
         load balancer, so that its health checks notice first."
    ),
    number!(
        "shutdown.hold_ms",
        0..=600_000,
        " ms",
        shutdown.hold_ms,
        "How long a node that is shutting down keeps HTTP requests open for images that other\n\
         nodes are generating. Allow for it in the service manager's stop timeout."
    ),
    text!(
        "backup.directory",
        "a directory, or nothing",
        path,
        path_text,
        backup.directory,
        "The directory for backups. It must exist, and nodes may share it. Use a directory below\n\
         a mount point, so that nothing is written while the storage is unmounted. Empty\n\
         disables backups."
    ),
    number!(
        "backup.every_s",
        10..=2_592_000,
        " s",
        backup.every_s,
        "The interval between backups. Only new images are copied."
    ),
    number!(
        "backup.keep",
        1..=1_000_usize,
        " backups",
        backup.keep,
        "How many of this node's backups are kept, including manual ones."
    ),
];

// The ranges above are literals so that the faults can tell them; these hold them to the state's.
const _: () = assert!(limits::NODES_MAX == 64);
const _: () = assert!(limits::ATTEMPTS_MAX == 10);
const _: () = assert!(limits::HOLDERS_MAX == 8);
const _: () = assert!(limits::SLOTS_MAX == 64);

impl Backend {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "auto" => Some(Self::Auto),
            "cpu" => Some(Self::Cpu),
            "cuda" => Some(Self::Cuda),
            _ => None,
        }
    }

    fn text(&self) -> String {
        self.as_str().to_owned()
    }

    /// The word that configuration and command line use.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Cpu => "cpu",
            Self::Cuda => "cuda",
        }
    }
}

impl Precision {
    fn parse(text: &str) -> Option<Self> {
        [Self::Auto, Self::F32, Self::Bf16, Self::Q8_0].into_iter().find(|it| it.as_str() == text)
    }

    /// The word that configuration and command line use.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::F32 => "f32",
            Self::Bf16 => "bf16",
            Self::Q8_0 => "q8_0",
        }
    }
}

impl TextEncoder {
    fn parse(text: &str) -> Option<Self> {
        [Self::Auto, Self::Device, Self::Host].into_iter().find(|place| place.as_str() == text)
    }

    fn text(&self) -> String {
        self.as_str().to_owned()
    }

    /// The word that configuration and command line use.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Device => "device",
            Self::Host => "host",
        }
    }
}

/// Peers as environment and flags write them.
pub(super) fn peers_text(peers: &[Member]) -> String {
    let peer = |p: &Member| format!("{}={}", p.id, p.address);
    peers.iter().map(peer).collect::<Vec<_>>().join(",")
}

fn parse_peers(text: &str) -> Option<Vec<Member>> {
    if text.is_empty() {
        return Some(Vec::new());
    }
    let peer = |part: &str| {
        let (id, address) = part.trim().split_once('=')?;
        let id = id.parse().ok().filter(|id| *id > 0)?;
        Some(Member { id, address: address_of(address)? })
    };
    let peers: Vec<Member> = text.split(',').map(peer).collect::<Option<_>>()?;
    (peers.len() <= limits::NODES_MAX).then_some(peers)
}

fn address_or_nothing(text: &str) -> Option<String> {
    if text.is_empty() { Some(String::new()) } else { address_of(text) }
}

/// Names of hosts, in lower case.
fn hosts(text: &str) -> Option<Vec<String>> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    let host = |part: &str| {
        let host = part.trim().to_ascii_lowercase();
        (!host.is_empty() && host.chars().all(plain)).then_some(host)
    };
    match text {
        "" => Some(Vec::new()),
        _ if text.len() > limits::TEXT_BYTES_MAX => None,
        _ => text.split(',').map(host).collect(),
    }
}

fn name(text: &str) -> Option<String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    ((1..=64).contains(&text.len()) && text.chars().all(plain)).then(|| text.to_owned())
}

fn name_or_nothing(text: &str) -> Option<String> {
    if text.is_empty() { Some(String::new()) } else { name(text) }
}

fn filled(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// Short ones are guessed; 16 random characters are not.
fn token(text: &str) -> Option<String> {
    let plain = text.chars().all(|c| c.is_ascii_graphic());
    (text.is_empty() || (plain && (16..=256).contains(&text.len()))).then(|| text.to_owned())
}

fn socket(text: &str) -> Option<SocketAddr> {
    text.parse().ok()
}

fn path(text: &str) -> Option<std::path::PathBuf> {
    Some(text.into())
}

fn path_text(path: &std::path::Path) -> String {
    path.display().to_string()
}

/// A TOML basic string.
fn quote(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}
