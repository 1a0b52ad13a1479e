//! Arguments of `atelier deploy`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::Subcommand;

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
    /// Install a node's bundle or a worker token from standard input, and start its systemd service
    Install(InstallArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct InstallArgs {
    /// Only write the files, without calling systemd
    #[arg(long)]
    pub(crate) no_start: bool,
    /// Join a running cluster under a new id, through the node at this gRPC URL, as after a lost disk
    #[arg(long, value_name = "URL", value_parser = member_url)]
    pub(crate) join: Option<String>,
    /// With --join: become a voter after catching up
    #[arg(long, requires = "join")]
    pub(crate) promote: bool,
}

fn member_url(text: &str) -> Result<String, String> {
    crate::cli::address::address(&text.replacen("https://", "http://", 1))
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
