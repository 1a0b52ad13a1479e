//! The generated text. `node/tests/suite/entrance.rs` runs the real programs with it.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use std::net::SocketAddr;
use std::path::Path;

use atelier_client::Member;

use super::args::{EditorArgs, KeepalivedArgs, ProxyArgs};
use super::{backend, gdnsd, keepalived, proxy};
use crate::cli::fixtures;

const LISTEN: &ProxyArgs = &ProxyArgs {
    listen: SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7800),
    listen_pem: None,
    ca_path: None,
};

const NO_EDITOR: &EditorArgs =
    &EditorArgs { comfy_editor: None, comfy_editor_listen: LISTEN.listen };

fn member(node: u64, labels: &[(&str, &str)]) -> Member {
    let labels =
        labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Member { address: format!("http://10.0.0.{node}:7861"), labels, ..fixtures::member(node, "") }
}

fn vip(node: u64, nodes: &[u64]) -> KeepalivedArgs {
    let (address, interface) = ([10, 0, 0, 100].into(), "eth0".to_owned());
    KeepalivedArgs { node, address, interface, nodes: nodes.to_vec(), router_id: 78 }
}

#[test]
fn the_shipped_nginx_configuration_is_the_one_generated_for_the_demo() {
    let demo = [1, 2, 3].map(|node| Member {
        address: format!("http://127.0.0.1:{}", 7851 + 10 * node),
        ..member(node, &[])
    });
    let generated =
        proxy::nginx(&backend::of(&demo, None).unwrap(), LISTEN, None, None, NO_EDITOR).unwrap();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/deploy/nginx.conf");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &generated).unwrap();
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), generated, "UPDATE_GOLDEN=1 rewrites it");
}

#[test]
fn standby_nodes_are_backups_and_witnesses_get_no_clients() {
    let members = [
        member(1, &[("region", "south"), ("http", "[fd00::1]:80")]),
        member(2, &[("region", "north")]),
        Member { witness: true, ..member(3, &[]) },
    ];
    let servers = |primary| {
        let text = proxy::haproxy(&backend::of(&members, primary).unwrap(), LISTEN, None).unwrap();
        let nodes = text.split_once("\nbackend nodes\n").unwrap().1;
        let lines = nodes.lines().filter_map(|line| line.strip_prefix("    server "));
        lines.map(|line| line.split("  #").next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(servers(Some("north")), ["node2 10.0.0.2:7860", "node1 [fd00::1]:80 backup"]);
    for primary in [None, Some("empty")] {
        assert_eq!(servers(primary), ["node1 [fd00::1]:80", "node2 10.0.0.2:7860"]);
    }
}

#[tokio::test]
async fn a_region_name_stays_in_its_comment() {
    let region = "北\n}; $x \"{{nodes}}\"\\";
    let members = [1, 2].map(|node| member(node, &[("region", region)]));
    let backends = backend::of(&members, Some(region)).unwrap();
    for text in [
        proxy::nginx(&backends, LISTEN, None, None, NO_EDITOR),
        proxy::haproxy(&backends, LISTEN, None),
        keepalived::render(&backends, &vip(1, &[]), false).await,
        gdnsd::render(&backends, None, false).await,
    ] {
        let text = text.unwrap();
        assert!(text.contains("# node 2, region 北_____x____nodes____\n"), "{text}");
        assert!(!text.contains("{{"), "{text}");
    }
}

#[test]
fn an_invalid_address_or_path_is_rejected() {
    for label in ["a", "a:0", "a:80; b", "a b:80", "http://a:80", ""] {
        let failure = backend::of(&[member(1, &[("http", label)])], None).unwrap_err();
        assert!(failure.what.contains("expected HOST:PORT"), "{label}");
    }
    let backends = backend::of(&[member(1, &[])], None).unwrap();
    assert!(proxy::haproxy(&backends, LISTEN, Some(Path::new("/a b"))).is_err());
    assert!(proxy::nginx(&backends, LISTEN, Some(Path::new("/a;b")), None, NO_EDITOR).is_err());
}

#[test]
fn proxies_verify_tls_nodes_and_can_serve_https() {
    let backends = backend::of(&[member(1, &[])], None).unwrap();
    let args =
        ProxyArgs { listen: LISTEN.listen, listen_pem: Some("/proxy.pem".into()), ca_path: None };
    let ca = Some(Path::new("/ca.pem"));
    let nginx = proxy::nginx(&backends, &args, ca, None, NO_EDITOR).unwrap();
    for line in ["7800 ssl;", "proxy_ssl_verify on;", "proxy_ssl_trusted_certificate /ca.pem;"] {
        assert!(nginx.contains(line), "{line}");
    }
    assert!(!nginx.contains("http://"), "{nginx}");
    let haproxy = proxy::haproxy(&backends, &args, ca).unwrap();
    assert!(haproxy.contains("7800 ssl crt /proxy.pem"), "{haproxy}");
    assert!(haproxy.contains("verify required ca-file /ca.pem"), "{haproxy}");
}

#[test]
fn the_editor_has_a_port_of_its_own_without_the_prefix() {
    let backends = backend::of(&[member(1, &[])], None).unwrap();
    let args =
        ProxyArgs { listen: LISTEN.listen, listen_pem: Some("/proxy.pem".into()), ca_path: None };
    let nginx = |port: u16| {
        let editor = EditorArgs {
            comfy_editor: Some("http://10.0.0.9:8188".to_owned()),
            comfy_editor_listen: SocketAddr::new(LISTEN.listen.ip(), port),
        };
        proxy::nginx(&backends, &args, None, Some("/images"), &editor)
    };

    let text = nginx(7801).unwrap();
    let (api, editor) = text.split_once("listen 127.0.0.1:7801 ssl;").unwrap();
    assert!(api.contains("X-Forwarded-Prefix /images;") && !api.contains(":8188"), "{api}");
    assert!(editor.contains("proxy_pass http://10.0.0.9:8188;"), "{editor}");
    assert!(editor.contains("proxy_pass http://$node;"), "{editor}");
    assert!(!editor.contains("/images") && !text.contains("{{"), "{editor}");

    assert!(nginx(7800).unwrap_err().what.contains("cannot share the port"));
}

#[tokio::test]
async fn a_shared_address_needs_two_nodes_with_one_port() {
    let members = [
        member(1, &[("region", "north")]),
        member(2, &[("region", "south")]),
        member(3, &[("region", "south"), ("http", "10.0.0.3:80")]),
    ];
    let backends = backend::of(&members, Some("north")).unwrap();
    for (args, what) in
        [(vip(1, &[]), "no other node"), (vip(2, &[]), "same port"), (vip(1, &[9]), "not a member")]
    {
        let failure = keepalived::render(&backends, &args, false).await.unwrap_err();
        assert!(failure.what.contains(what), "{}", failure.what);
    }
    assert!(keepalived::render(&backends, &vip(1, &[2]), false).await.is_ok());
    assert!(gdnsd::render(&backends, None, false).await.unwrap_err().what.contains("same port"));
}

#[test]
fn a_path_prefix_is_normalized_and_cannot_add_directives() {
    for text in ["ai/images", "/ai/images", "/ai/images/"] {
        assert_eq!(proxy::path_prefix(text).as_deref(), Ok("/ai/images"));
    }
    for text in ["", "/", "/a//b", "/a b", "/a;b", "/$host", "/../a", "https://host/a"] {
        assert!(proxy::path_prefix(text).is_err(), "{text}");
    }
}
