//! Arguments of `atelier deploy`.

use std::net::{IpAddr, SocketAddr};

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
    /// Print an nginx configuration
    Nginx(ProxyArgs),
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

fn interface(text: &str) -> Result<String, String> {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    if is_plain && (1..=INTERFACE_BYTES_MAX).contains(&text.len()) {
        return Ok(text.to_owned());
    }
    Err(format!("expected 1 to {INTERFACE_BYTES_MAX} letters, digits, `-`, `.` or `_`"))
}
