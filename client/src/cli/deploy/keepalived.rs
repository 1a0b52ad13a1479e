//! The configuration of keepalived, which moves a virtual IP address between nodes with VRRP.

use std::net::{IpAddr, SocketAddr};

use super::args::KeepalivedArgs;
use super::backend::{Backend, common_port};
use crate::cli::failure::{Exit, Failure};

/// A backup waits `(256 - priority) / 256` seconds before it takes over, so priorities are high.
const PRIORITY_MAX: usize = 250;

pub(super) async fn render(
    backends: &[Backend],
    args: &KeepalivedArgs,
    tls: bool,
) -> Result<String, Failure> {
    let own = find(backends, args.node)?;
    let group = group(backends, own, &args.nodes)?;
    let port = common_port(&group)?;
    let own_ip = ip(own, args.address).await?;
    let mut peers = Vec::new();
    for peer in group.iter().filter(|peer| peer.node != own.node) {
        let peer_ip = ip(peer, args.address).await?;
        if peer_ip == own_ip {
            let what = format!("nodes {} and {} share the address {own_ip}", own.node, peer.node);
            return Err(Failure::new(Exit::Conflict, what)
                .hint("list one node of each machine with --nodes"));
        }
        peers.push(format!("        {peer_ip}  {}", peer.comment()));
    }
    let rank = group.iter().take_while(|other| other.node != own.node).count();
    // The check carries no data, and does not leave the machine.
    let scheme = if tls { "--insecure https" } else { "http" };
    Ok(include_str!("keepalived.conf")
        .replace("{{node}}", &own.node.to_string())
        .replace("{{check}}", &format!("{scheme}://{}", SocketAddr::new(own_ip, port)))
        .replace("{{interface}}", &args.interface)
        .replace("{{router_id}}", &args.router_id.to_string())
        .replace("{{priority}}", &PRIORITY_MAX.saturating_sub(10 * rank).max(1).to_string())
        .replace("{{own}}", &own_ip.to_string())
        .replace("{{address}}", &args.address.to_string())
        .replace("{{peers}}", &peers.join("\n")))
}

/// Returns the nodes that share the address, in the order of their priority.
fn group(backends: &[Backend], own: &Backend, listed: &[u64]) -> Result<Vec<Backend>, Failure> {
    for node in listed {
        find(backends, *node)?;
    }
    let belongs = |other: &&Backend| match listed {
        [] => other.shares_region_with(own),
        _ => other.node == own.node || listed.contains(&other.node),
    };
    let group: Vec<_> = backends.iter().filter(belongs).cloned().collect();
    if group.len() < 2 {
        let what = format!("no other node can take the address over from node {}", own.node);
        return Err(Failure::new(Exit::Conflict, what)
            .hint("list the nodes of its network segment with --nodes")
            .hint("between network segments, use `atelier deploy gdnsd`"));
    }
    Ok(group)
}

fn find(backends: &[Backend], node: u64) -> Result<&Backend, Failure> {
    backends.iter().find(|backend| backend.node == node).ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("node {node} is not a member, or is a witness"))
            .hint("`atelier member list` lists the members")
    })
}

/// Returns a node's address, which VRRP needs in the family of the virtual one.
async fn ip(backend: &Backend, virtual_ip: IpAddr) -> Result<IpAddr, Failure> {
    let ip = backend.ip(virtual_ip.is_ipv6()).await?;
    if ip == virtual_ip || ip.is_ipv6() != virtual_ip.is_ipv6() {
        let what = format!("--address {virtual_ip} does not fit node {} at {ip}", backend.node);
        return Err(Failure::new(Exit::Usage, what).hint("use an unused address of its subnet"));
    }
    Ok(ip)
}
