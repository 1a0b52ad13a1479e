//! Arguments of `atelier deploy`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::Subcommand;

use crate::cli::address::{address, as_http};

/// The longest name of a network interface on Linux.
const INTERFACE_BYTES_MAX: usize = 15;

/// Arguments of `deploy`.
#[derive(Debug, clap::Args)]
pub(crate) struct DeployArgs {
    #[command(subcommand)]
    pub(crate) command: DeployCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DeployCommand {
    #[command(flatten)]
    Balancer(Balancer),
    /// Issue a certificate for a node or a proxy, from the CA of `cluster init --secure`
    Certificate(CertificateArgs),
    /// Print a current bundle, with which `deploy install` adds, renews, moves or replaces a node
    Bundle(BundleArgs),
    /// Install a node's bundle or a worker token from standard input, and start it under systemd or Supervisor
    Install(InstallArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct BundleArgs {
    /// The node's advertised gRPC address, http://host:port. A member's address selects that member
    #[arg(value_name = "URL", value_parser = member_url)]
    pub(crate) address: String,
    /// The member that has moved to this address, with or without its disk
    #[arg(long, value_name = "ID", value_parser = crate::cli::parse::node)]
    pub(crate) member: Option<u64>,
    /// The region of a new node
    #[arg(long, value_name = "NAME", conflicts_with = "member", value_parser = region)]
    pub(crate) region: Option<String>,
    /// Make a new node a voter once it has caught up
    #[arg(long, conflicts_with = "member")]
    pub(crate) promote: bool,
    /// Make a new node a voter without an engine
    #[arg(long, conflicts_with = "member")]
    pub(crate) witness: bool,
    /// The gRPC port inside a container, if the URL's port is mapped to it
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(2..))]
    pub(crate) listen_port: Option<u16>,
    /// Directory in which `cluster init --secure --bundles` wrote its files
    #[arg(long, default_value = ".", value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

#[derive(Debug, Default, clap::Args)]
pub(crate) struct InstallArgs {
    /// Only write the files, without calling systemd or Supervisor
    #[arg(long)]
    pub(crate) no_start: bool,
    /// Join a running cluster under a new id, through the node at this gRPC URL, as after a lost disk
    #[arg(long, value_name = "URL", value_parser = member_url)]
    pub(crate) join: Option<String>,
    /// With --join: become a voter after catching up
    #[arg(long, requires = "join")]
    pub(crate) promote: bool,
    /// Replace the installed credentials with those of a new `cluster init`, as after they were stolen
    #[arg(long, conflicts_with = "join")]
    pub(crate) renew: bool,
    /// Set the node's data aside, so that it rejoins under a new id; needs a bundle of `deploy bundle`
    #[arg(long, conflicts_with_all = ["join", "renew", "no_start"])]
    pub(crate) fresh: bool,
    /// A new node's data directory, as an absolute path [default: /var/lib/atelier]
    #[arg(long, value_name = "DIR", value_parser = absolute_path)]
    pub(crate) data: Option<String>,
    /// Use Supervisor, and write the program to this file [default: without systemd, a file in
    /// /etc/supervisor/conf.d or /etc/supervisord.d]
    #[arg(long, value_name = "FILE", conflicts_with = "no_start")]
    pub(crate) supervisor: Option<PathBuf>,
}

fn absolute_path(text: &str) -> Result<String, &'static str> {
    text.starts_with('/').then(|| text.to_owned()).ok_or("expected an absolute path")
}

fn region(text: &str) -> Result<String, &'static str> {
    let is_name = crate::cli::cluster::is_name(text);
    is_name.then(|| text.to_owned()).ok_or("expected 1 to 64 letters, digits, `-` or `_`")
}

fn member_url(text: &str) -> Result<String, String> {
    address(&as_http(text))
}

#[derive(Debug, Subcommand)]
pub(crate) enum Balancer {
    /// Print an nginx configuration
    Nginx {
        #[command(flatten)]
        args: ProxyArgs,
        /// Serve the APIs and the web UI under this path, such as /images
        #[arg(long, value_name = "PATH", value_parser = super::proxy::path_prefix)]
        prefix: Option<String>,
        #[command(flatten)]
        editor: EditorArgs,
    },
    /// Print an HAProxy configuration
    Haproxy(ProxyArgs),
    /// Print one node's keepalived configuration for a virtual IP address
    Keepalived(KeepalivedArgs),
    /// Print a gdnsd configuration for DNS failover
    Gdnsd {
        /// Address on which gdnsd listens [default: port 53 of every address]
        #[arg(long, value_name = "IP:PORT")]
        listen: Option<SocketAddr>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct ProxyArgs {
    /// Address on which the proxy listens
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7800")]
    pub(crate) listen: SocketAddr,
    /// Serve HTTPS with this PEM file, which holds a certificate and its private key
    #[arg(long, value_name = "FILE")]
    pub(crate) listen_pem: Option<PathBuf>,
    /// Where the proxy's machine has the nodes' CA certificate [default: the path of --ca]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_path: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct EditorArgs {
    /// Also serve the editor of the ComfyUI at this http://host:port, and queue its prompts on the cluster
    #[arg(long, value_name = "URL", value_parser = address)]
    pub(crate) comfy_editor: Option<String>,
    /// Address of the editor; API keys protect only the routes of its queue
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7801")]
    #[arg(requires = "comfy_editor")]
    pub(crate) comfy_editor_listen: SocketAddr,
}

#[derive(Debug, clap::Args)]
pub(crate) struct CertificateArgs {
    /// Writes NAME.pem and NAME.key
    #[arg(value_parser = file_stem)]
    pub(crate) name: String,
    /// The host names and IP addresses that nodes and clients connect to
    #[arg(required = true, value_name = "HOST", value_parser = super::ca::host)]
    pub(crate) hosts: Vec<String>,
    /// Directory that holds ca.pem and ca.key, and gets the new files
    #[arg(long, default_value = ".", value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

#[derive(Debug, clap::Args)]
pub(crate) struct KeepalivedArgs {
    /// The node on whose machine this configuration runs
    #[arg(long, value_name = "ID")]
    pub(crate) node: u64,
    /// The virtual IP address, unused and in the nodes' subnet
    #[arg(long, value_name = "IP")]
    pub(crate) address: IpAddr,
    /// The network interface that gets the address, such as eth0
    #[arg(long, value_name = "NAME", value_parser = interface)]
    pub(crate) interface: String,
    /// The nodes that share the address, all on one network segment [default: the region of --node]
    #[arg(long, value_name = "ID,...", value_delimiter = ',')]
    pub(crate) nodes: Vec<u64>,
    /// VRRP router id, unique on the network segment
    #[arg(long, value_name = "N", default_value_t = 78)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..))]
    pub(crate) router_id: u8,
}

fn file_stem(text: &str) -> Result<String, String> {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    if is_plain && (1..=64).contains(&text.len()) {
        return Ok(text.to_owned());
    }
    Err("expected 1 to 64 letters, digits, `-`, `.` or `_`".to_owned())
}

fn interface(text: &str) -> Result<String, String> {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    if is_plain && (1..=INTERFACE_BYTES_MAX).contains(&text.len()) {
        return Ok(text.to_owned());
    }
    Err(format!("expected 1 to {INTERFACE_BYTES_MAX} letters, digits, `-`, `.` or `_`"))
}
