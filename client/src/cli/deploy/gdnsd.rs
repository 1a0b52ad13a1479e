//! The configuration of gdnsd, which resolves one name to the healthy nodes of one region.

use std::net::SocketAddr;

use super::backend::{Backend, common_port};
use crate::cli::failure::{Exit, Failure};

const TIMING: &str =
    "interval => 2, timeout => 1, down_thresh => 3, ok_thresh => 3, up_thresh => 5";

pub(super) async fn render(
    backends: &[Backend],
    listen: Option<SocketAddr>,
    tls: bool,
) -> Result<String, Failure> {
    let port = common_port(backends)?;
    let (mut names, mut datacenters, mut families) = (Vec::new(), Vec::new(), Vec::new());
    for (name, check, is_standby) in [("primary", "active", false), ("standby", "entrance", true)] {
        let mut addresses = String::new();
        for backend in backends.iter().filter(|backend| backend.is_standby == is_standby) {
            let (node, ip) = (backend.node, backend.ip(false).await?);
            families.push(ip.is_ipv6());
            addresses += &format!("            node{node} => \"{ip}\"  {}\n", backend.comment());
        }
        if !addresses.is_empty() {
            // With a higher threshold, a region would count as down while one of its nodes works.
            datacenters.push(format!(
                "          {name} => {{\n            plugin => multifo, service_types => {check}, \
                 up_thresh => 0.001\n{addresses}          }}"
            ));
            names.push(name);
        }
    }
    if families.contains(&true) && families.contains(&false) {
        return Err(Failure::new(Exit::Conflict, "the nodes mix IPv4 and IPv6 addresses")
            .hint("give them one family with `atelier member label ID http=HOST:PORT`"));
    }
    let check = |path| check(port, path, tls, families.contains(&true));
    let listen = listen.map_or("any".to_owned(), |listen| format!("\"{listen}\""));
    Ok(include_str!("gdnsd.conf")
        .replace("{{listen}}", &listen)
        .replace("{{entrance}}", &check("/entrancez"))
        .replace("{{active}}", &check("/entrancez/active"))
        .replace("{{names}}", &names.join(", "))
        .replace("{{datacenters}}", &datacenters.join("\n")))
}

/// gdnsd's own check does not support TLS. The one that replaces it verifies no certificate.
fn check(port: u16, path: &str, tls: bool, is_v6: bool) -> String {
    let host = if is_v6 { "[%%ITEM%%]" } else { "%%ITEM%%" };
    let plugin = match tls {
        false => format!("plugin => http_status, port => {port}, url_path => {path}"),
        true => format!(
            "plugin => extmon, cmd => [ /usr/bin/curl, -qfgks, -o, /dev/null, --noproxy, \"*\", \
             \"https://{host}:{port}{path}\" ]"
        ),
    };
    format!("{plugin}\n    {TIMING}")
}
