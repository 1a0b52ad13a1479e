//! The configurations of nginx and HAProxy.

use std::net::SocketAddr;
use std::path::Path;

use super::args::{EditorArgs, ProxyArgs};
use super::backend::Backend;
use super::ca::SHARED_NAME;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::note;

/// `ca` verifies the nodes' certificates; `None` if they serve plain HTTP.
pub(super) fn nginx(
    backends: &[Backend],
    args: &ProxyArgs,
    ca: Option<&Path>,
    prefix: Option<&str>,
    editor: &EditorArgs,
) -> Result<String, Failure> {
    let pem = args.listen_pem.as_deref().map(plain_path).transpose()?;
    let https = pem.map(|pem| {
        format!(
            " ssl;\n        ssl_certificate {pem};\n        ssl_certificate_key {pem};\n        \
             ssl_protocols TLSv1.2 TLSv1.3"
        )
    });
    let server = |address: SocketAddr, routes: &str| {
        include_str!("nginx-server.conf")
            .replace("{{listen}}", &format!("{address}{}", https.as_deref().unwrap_or_default()))
            .replace("{{routes}}", routes)
    };

    let mut servers = vec![server(args.listen, &prefix.map(strip_prefix).unwrap_or_default())];
    if let Some(url) = &editor.comfy_editor {
        let address = editor.comfy_editor_listen;
        check_editor_address(address, args.listen)?;
        let routes = include_str!("nginx-editor.conf").replace("{{editor}}", url);
        servers.push(server(address, &routes));
    }

    let verify = ca.map(plain_path).transpose()?.map(|ca| {
        format!(
            "        # nginx expects one name in the certificates of all nodes.\n        \
             proxy_ssl_name {SHARED_NAME};\n        proxy_ssl_verify on;\n        \
             proxy_ssl_trusted_certificate {ca};\n        proxy_ssl_protocols TLSv1.2 TLSv1.3;\n"
        )
    });
    let nodes = |options: &str| {
        lines(backends, |it| format!("        server {} {options}{};", it.address(), backup(it)))
    };
    Ok(include_str!("nginx.conf")
        .replace("{{servers}}", &servers.join("\n"))
        .replace("{{scheme}}", if ca.is_some() { "https" } else { "http" })
        .replace("{{verify}}", &verify.unwrap_or_default())
        .replace("{{entrances}}", &nodes("fail_timeout=5s"))
        .replace("{{nodes}}", &nodes("max_fails=0")))
}

/// Refuses the port of the web UI, which is at `/` too, and warns if the editor is exposed.
fn check_editor_address(editor: SocketAddr, proxy: SocketAddr) -> Result<(), Failure> {
    if editor.port() == proxy.port() {
        let what = format!("the editor and the proxy cannot share the port {}", proxy.port());
        return Err(Failure::new(Exit::Usage, what).hint("choose another --comfy-editor-listen"));
    }

    if !editor.ip().is_loopback() {
        note("warning: API keys do not protect the editor's ComfyUI; restrict who can reach it");
    }
    Ok(())
}

/// Returns the nginx directives that serve only the paths under a prefix, and remove it.
fn strip_prefix(prefix: &str) -> String {
    format!(
        "        absolute_redirect off;
        rewrite ^{prefix}$ {prefix}/ redirect;
        if ($request_uri !~ ^{prefix}/) {{
            return 404;
        }}
        rewrite ^{prefix}(/.*)$ $1;
        proxy_set_header X-Forwarded-Prefix {prefix};\n\n"
    )
}

/// Parses a path prefix. Its characters have no special meaning in nginx or in a URL.
pub(super) fn path_prefix(text: &str) -> Result<String, &'static str> {
    let path = text.trim_matches('/');
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_".contains(it);
    if path.len() > 100 || path.split('/').any(|it| it.is_empty() || !it.chars().all(is_plain)) {
        return Err("expected a path such as /images, of at most 100 letters, digits, - and _");
    }
    Ok(format!("/{path}"))
}

/// `ca` verifies the nodes' certificates; `None` if they serve plain HTTP.
pub(super) fn haproxy(
    backends: &[Backend],
    args: &ProxyArgs,
    ca: Option<&Path>,
) -> Result<String, Failure> {
    let pem = args.listen_pem.as_deref().map(plain_path).transpose()?;
    let https = pem.map(|pem| format!(" ssl crt {pem}")).unwrap_or_default();
    let ca = ca.map(plain_path).transpose()?;
    let servers = lines(backends, |it| {
        // HAProxy checks certificates against host names only.
        let is_name = !it.host.starts_with('[') && it.host.parse::<std::net::IpAddr>().is_err();
        let name = if is_name { format!(" verifyhost {}", it.host) } else { String::new() };
        let tls = ca.as_ref().map(|ca| format!(" ssl verify required ca-file {ca}{name}"));
        let (address, tls) = (it.address(), tls.unwrap_or_default());
        format!("    server node{} {address}{tls}{}", it.node, backup(it))
    });
    Ok(include_str!("haproxy.cfg")
        .replace("{{listen}}", &format!("{}{https}", args.listen))
        .replace("{{address}}", &args.listen.to_string().replace(['[', ']', ':', '%'], "-"))
        .replace("{{servers}}", &servers))
}

/// Warns if clients would send their API keys over the network without TLS.
pub(super) fn warn_if_unencrypted(args: &ProxyArgs) {
    if args.listen_pem.is_none() && !args.listen.ip().is_loopback() {
        note("warning: clients reach this proxy without encryption; add --listen-pem FILE");
    }
}

fn lines(backends: &[Backend], line: impl Fn(&Backend) -> String) -> String {
    let lines: Vec<_> =
        backends.iter().map(|it| format!("{}  {}", line(it), it.comment())).collect();
    lines.join("\n")
}

fn backup(backend: &Backend) -> &'static str {
    if backend.is_standby { " backup" } else { "" }
}

fn plain_path(path: &Path) -> Result<String, Failure> {
    let path = std::path::absolute(path)?;
    let is_plain = |text: &&str| text.chars().all(|c| c.is_alphanumeric() || "/-._".contains(c));
    path.to_str().filter(is_plain).map(str::to_owned).ok_or_else(|| {
        let what = format!("this path cannot be written into a configuration: {path:?}");
        Failure::new(Exit::Usage, what).hint("use a path of letters, digits, `/`, `-`, `.` and `_`")
    })
}
