//! The configurations of nginx and HAProxy.

use std::net::SocketAddr;
use std::path::Path;

use super::backend::Backend;
use crate::cli::failure::{Exit, Failure};

pub(super) fn nginx(
    backends: &[Backend],
    listen: SocketAddr,
    tls: bool,
) -> Result<String, Failure> {
    if tls {
        return Err(Failure::new(
            Exit::Conflict,
            "the nginx configuration needs nodes without TLS",
        )
        .why(["nginx expects the same certificate name from all nodes of an upstream".to_owned()])
        .hint("use `atelier deploy haproxy`"));
    }
    let servers = |options: &str| {
        lines(backends, |it| format!("        server {} {options}{};", it.address(), backup(it)))
    };
    Ok(include_str!("nginx.conf")
        .replace("{{listen}}", &listen.to_string())
        .replace("{{entrances}}", &servers("fail_timeout=5s"))
        .replace("{{nodes}}", &servers("max_fails=0")))
}

/// `ca` verifies the nodes' certificates; `None` if they serve plain HTTP.
pub(super) fn haproxy(
    backends: &[Backend],
    listen: SocketAddr,
    ca: Option<&Path>,
) -> Result<String, Failure> {
    let ca = ca.map(plain_path).transpose()?;
    let servers = lines(backends, |it| {
        // HAProxy checks certificates against host names only.
        let is_name = !it.host.starts_with('[') && it.host.parse::<std::net::IpAddr>().is_err();
        let name = if is_name { format!(" verifyhost {}", it.host) } else { String::new() };
        let tls = ca.map(|ca| format!(" ssl verify required ca-file {ca}{name}"));
        let (address, tls) = (it.address(), tls.unwrap_or_default());
        format!("    server node{} {address}{tls}{}", it.node, backup(it))
    });
    Ok(include_str!("haproxy.cfg")
        .replace("{{listen}}", &listen.to_string())
        .replace("{{servers}}", &servers))
}

fn lines(backends: &[Backend], line: impl Fn(&Backend) -> String) -> String {
    let lines: Vec<_> =
        backends.iter().map(|it| format!("{}  {}", line(it), it.comment())).collect();
    lines.join("\n")
}

fn backup(backend: &Backend) -> &'static str {
    if backend.is_standby { " backup" } else { "" }
}

fn plain_path(path: &Path) -> Result<&str, Failure> {
    let is_plain = |text: &&str| text.chars().all(|c| c.is_alphanumeric() || "/-._".contains(c));
    path.to_str().filter(is_plain).ok_or_else(|| {
        let what = format!("the path of --ca cannot be written into a configuration: {path:?}");
        Failure::new(Exit::Usage, what).hint("use a path of letters, digits, `/`, `-`, `.` and `_`")
    })
}
