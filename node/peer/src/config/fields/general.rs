//! The keys outside any table.

use super::{Field, Kind, address_or_nothing, node_url, path, path_text, quote};
use crate::config::{LogFormat, Member};
use atelier_ports::dial::address_of;
use atelier_state::limits;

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
    Field {
        key: "join_through",
        kind: Kind::Text,
        expected: "an address http://host:port or https://host:port, or nothing",
        doc: "The gRPC URL of any node of the cluster to join. A node with an empty data directory\n\
              sends cluster_token to it, and receives its id and the cluster name. With https://, an\n\
              ephemeral worker uses TLS without any file; otherwise `[tls]` decides. Such a worker,\n\
              or a node with rejoin, takes several URLs, separated by commas, and uses any that works.",
        set: |config, text| {
            config.joins_with_tls = text.starts_with("https://");
            let address = |url: &str| {
                let is_alike = url.starts_with("https://") == config.joins_with_tls;
                address_or_nothing(&url.replacen("https://", "http://", 1)).filter(|_| is_alike)
            };
            let urls = text.split(',').map(str::trim).filter(|url| !url.is_empty());
            let addresses: Option<Vec<String>> = urls.map(address).collect();
            addresses.map(|addresses| config.join_through = addresses.join(",")).is_some()
        },
        get: |config| quote(&config.join_url()),
    },
    text!(
        "cluster_token",
        "at least 16 printable characters without spaces, or nothing",
        token,
        String::clone,
        cluster_token,
        "The secret that lets new nodes join, and that authenticates the nodes of a closed\n\
         cluster; the same on every node. `atelier cluster init` generates one. If empty, only\n\
         `atelier member add` adds members, and the cluster cannot be closed."
    ),
    text!(
        "cluster_token_secondary",
        "at least 16 printable characters without spaces, or nothing",
        token,
        String::clone,
        cluster_token_secondary,
        "A second token that this node accepts but does not present. Set it while you change\n\
         cluster_token with rolling restarts."
    ),
    switch!(
        "ephemeral",
        ephemeral,
        "Run as a worker that only dials out and may vanish at any time. It is no Raft member,\n\
         gets a new id at each start, and is removed when it ends. Needs join_through and\n\
         cluster_token; `atelierd worker` needs neither."
    ),
    switch!(
        "promote",
        promote,
        "Become a voter after joining and catching up. Otherwise a new member stays a learner\n\
         until `atelier member promote`."
    ),
    switch!(
        "rejoin",
        rejoin,
        "Join through join_through whenever the data directory holds no log. If its file `replaces`\n\
         names a lost member, take that one's place, once. `atelier deploy install` sets both."
    ),
    list!(
        "learners",
        "comma-separated addresses http://host:port, or nothing",
        addresses,
        |addresses: &Vec<String>| addresses.join(","),
        learners,
        "The cluster's machines that are not in `peers`. A node with an empty data directory asks\n\
         them first, and founds no cluster if one of them has data."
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
        "an address http://host:port, https://host:port or host:port, or nothing",
        collector,
        String::clone,
        otlp_endpoint,
        "The OTLP/gRPC trace collector, usually on port 4317. host:port means https. If empty,\n\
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
];

// Ranges are literals so that errors can quote them. They must match the state machine's limits.
const _: () = assert!(limits::NODES_MAX == 64);

fn parse_peers(text: &str) -> Option<Vec<Member>> {
    if text.is_empty() {
        return Some(Vec::new());
    }
    let peer = |part: &str| {
        let (id, address) = part.trim().split_once('=')?;
        let id = id.parse().ok().filter(|id| *id > 0)?;
        Some(Member { id, address: node_url(address)? })
    };
    let peers: Vec<Member> = text.split(',').map(peer).collect::<Option<_>>()?;
    (peers.len() <= limits::NODES_MAX).then_some(peers)
}

fn addresses(text: &str) -> Option<Vec<String>> {
    let urls = text.split(',').map(str::trim).filter(|url| !url.is_empty());
    let addresses: Vec<String> = urls.map(node_url).collect::<Option<_>>()?;
    (addresses.len() <= limits::NODES_MAX).then_some(addresses)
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

/// Accepts a URL without a path. The scheme and the port are optional.
fn collector(text: &str) -> Option<String> {
    let text = text.strip_suffix('/').unwrap_or(text);
    let host = text.strip_prefix("https://").or(text.strip_prefix("http://")).unwrap_or(text);
    let is_host = |port| address_of(&format!("http://{host}{port}")).is_some();
    (text.is_empty() || is_host("") || is_host(":443")).then(|| text.to_owned())
}
