//! The keys of `[listen]`.

use super::{Field, address_or_nothing};
use atelier_http::{AllowedOrigins, TrustedProxies};
use atelier_state::limits;
use std::net::SocketAddr;

pub(super) const FIELDS: &[Field] = &[
    text!(
        "listen.http",
        "an IP address and a port, such as 127.0.0.1:7860",
        socket,
        SocketAddr::to_string,
        listen.http,
        "The address of the HTTP APIs, web UI, probes and metrics. API keys are optional, so\n\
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
    list!(
        "listen.hosts",
        "comma-separated host names such as images.example.com, or nothing",
        hosts,
        |hosts: &Vec<String>| hosts.join(","),
        listen.hosts,
        "Host names under which browsers may use this node, such as that of a reverse proxy.\n\
         Other names are refused, to prevent DNS rebinding. IP addresses, names without a dot,\n\
         private names (.local, .internal) and the members' names are always allowed."
    ),
    list!(
        "listen.cors_origins",
        "comma-separated origins such as https://app.example.com or tauri://localhost, or nothing",
        AllowedOrigins::parse,
        AllowedOrigins::to_string,
        listen.cors_origins,
        "Origins of web pages, desktop apps and browser extensions that may use the HTTP APIs\n\
         (CORS), including admin actions. `moz-extension://*` allows every origin of a scheme,\n\
         and `*` every web site."
    ),
    list!(
        "listen.trusted_proxies",
        "comma-separated IP addresses or networks such as 10.0.0.0/24, or nothing",
        TrustedProxies::parse,
        TrustedProxies::to_string,
        listen.trusted_proxies,
        "Reverse proxies whose X-Forwarded-For, X-Forwarded-Prefix and Forwarded headers are\n\
         used. All clients behind any other proxy share its address in limits and the audit log."
    ),
];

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

fn socket(text: &str) -> Option<SocketAddr> {
    text.parse().ok()
}
