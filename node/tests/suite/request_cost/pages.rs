//! Sends to a route what foreign web pages would send, and what a program under their name would.

use super::Subject;
use super::http::Route;

const CHROMIUM: &str =
    "User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 Chrome/156\r\n";
const FOREIGN: &str = "rebound.example:7860";

pub(super) async fn check(subject: &mut Subject, route: &Route) {
    let Route { address, line, .. } = route;
    let path = line.split_once(' ').unwrap().1;
    let is_probe = path == "/health"
        || ["z", "/live", "/ready", "/active"].iter().any(|end| path.ends_with(end));
    let (is_socket, is_read) = (path.ends_with("/ws"), line.starts_with("GET"));
    let upgrade = if is_socket { "Upgrade: websocket\r\n" } else { "" };
    let other_port = format!("{CHROMIUM}{upgrade}Origin: http://127.0.0.1:1\r\n");

    let origin = (is_socket || !is_read).then_some("listen.cors_origins");
    let name = (!is_probe).then_some("listen.hosts");
    let cases = [
        ("another port", &**address, other_port.clone(), origin),
        ("the same site", address, other_port + "Sec-Fetch-Site: same-site\r\n", origin),
        ("a foreign name", FOREIGN, CHROMIUM.to_owned(), name),
        ("a proxy's name", address, format!("{CHROMIUM}X-Forwarded-Host: {FOREIGN}\r\n"), name),
        ("the editor's port", FOREIGN, "X-Atelier-Editor: 1\r\n".to_owned(), Some("listen.hosts")),
        ("a program", FOREIGN, String::new(), name.filter(|_| path.ends_with("/secret"))),
        ("its own page", address, format!("{CHROMIUM}Origin: http://{address}\r\n"), None),
    ];
    for (case, host, headers, expected) in cases {
        let (status, response) = route.send_as(host, &headers, b"").await.unwrap();
        let response = String::from_utf8_lossy(&response);
        let mut settings = ["listen.hosts", "listen.cors_origins"].into_iter();
        let named = settings.find(|it| status == 403 && response.contains(it));
        if named != expected {
            subject.broken.push(format!("{line}, {case}: expected {expected:?}, got {status}"));
        }
    }
}
