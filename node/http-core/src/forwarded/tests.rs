//! Which URL and client address result from which headers and sender.

use super::*;

const PROXY: &str = "10.0.0.1:999";
const STRANGER: &str = "192.0.2.1:999";

fn read(sender: &str, headers: &[(&str, &str)]) -> Forwarded {
    let request = Request::builder().header("host", "node:7860");
    let request = headers.iter().fold(request, |all, (name, value)| all.header(*name, *value));
    let sender: SocketAddr = sender.parse().expect("an address");
    let request = request.extension(ConnectInfo(sender)).body(Body::empty()).expect("a request");
    Forwarded::read(&request, &TrustedProxies::parse("10.0.0.0/24, ::1").expect("networks"))
}

#[test]
fn urls_are_those_that_the_client_used() {
    let legacy = [("x-forwarded-host", "a.lan, inner.lan"), ("x-forwarded-proto", "HTTPS, http")];
    assert_eq!(read(STRANGER, &legacy).base(), "https://a.lan");
    let standard = [
        ("forwarded", r#"for="[2001:db8::1]:4";Proto=https;host="a.lan:8443", host=inner.lan"#),
        (PATH_PREFIX, "/team/, /images"),
    ];
    assert_eq!(read(PROXY, &standard).base(), "https://a.lan:8443/team/images");
    assert_eq!(read(STRANGER, &standard).base(), "http://node:7860");
}

#[test]
fn malformed_hosts_and_prefixes_are_ignored() {
    let hosts = ["a\"b", "a/b", "user@a", "a?b", "<a>", "a:port", "a b"];
    let prefixes = ["//a.example", "http://a", "/a/../b", "/%2E%2e", "/a?b", "/a\"", "/\\a", "a"];
    let standard = [r#"host="a/b""#, r#"host="a"#, "proto=javascript"];
    let headers = (hosts.iter().map(|value| ("x-forwarded-host", *value)))
        .chain(prefixes.map(|value| (PATH_PREFIX, value)))
        .chain(standard.map(|value| ("forwarded", value)));
    for header in headers {
        assert_eq!(read(PROXY, &[header]).base(), "http://node:7860", "{header:?}");
    }
}

#[test]
fn the_client_is_the_last_address_that_is_not_a_trusted_proxy() {
    let check = |sender, headers: &[(&str, &str)], expected: Option<&str>| {
        let client = read(sender, headers).client.map(|address| address.to_string());
        assert_eq!(client.as_deref(), expected, "{headers:?}");
    };
    let chain = [(FOR, "192.0.2.5, 192.0.2.9:50123"), (FOR, "10.0.0.2")];
    check(PROXY, &chain, Some("192.0.2.9"));
    check("[::ffff:10.0.0.1]:999", &chain, Some("192.0.2.9"));
    check(STRANGER, &chain, None);
    let standard = ("forwarded", r#"for=192.0.2.5, for="[2001:db8::1]";by="a,b""#);
    check(PROXY, &[standard], Some("2001:db8::1"));
    check(STRANGER, &[standard], None);
    check(PROXY, &[standard, (FOR, "192.0.2.9")], Some("192.0.2.9"));
    check(PROXY, &[(FOR, "192.0.2.5, unknown")], None);
    check(PROXY, &[("forwarded", r#"for=192.0.2.5, x=", for=192.0.2.9"#)], None);
}

#[test]
fn by_default_a_load_balancer_on_a_private_network_is_trusted() {
    let trusts = |sender: &str| TrustedProxies::default().trusts(sender.parse().ok());
    assert_eq!([PROXY, "[::1]:999", STRANGER].map(trusts), [true, true, false]);
}
