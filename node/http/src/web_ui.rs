//! Serves the embedded web UI at `/`.
//!
//! It is made by Vite from `node/ui`. A build without Node has a plain one instead, which still draws.

use super::HttpState;
use atelier_http_core::node_origins::is_proxied;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

// The files of `node/ui/dist`, by path, and the same in gzip; empty where it was not built.
include!(concat!(env!("OUT_DIR"), "/built_page.rs"));

/// What is served where Vite's page was not built.
const PLAIN: &[(&str, &[u8])] = &[
    ("/index.html", include_bytes!("web_ui/page.html")),
    ("/page.css", include_bytes!("web_ui/page.css")),
    ("/page.js", include_bytes!("web_ui/page.js")),
];
const INDEX: &str = "/index.html";
/// Where the names of files tell their contents.
const HASHED: &str = "/assets/";

/// Nothing from elsewhere, and nothing inline; previews come as `data:`, a picture to be copied as `blob:`.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; \
                      media-src 'self' blob:; connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'";

/// The files of this build's page.
fn files() -> &'static [(&'static str, &'static [u8])] {
    if BUILT.is_empty() { PLAIN } else { BUILT }
}

/// Whether a route serves one of the UI's static files.
pub(super) fn is_file(route: &str) -> bool {
    files().iter().any(|(path, _)| *path == route)
}

pub(super) fn router() -> Router<HttpState> {
    let routes = Router::new().route("/", get(page).options(look));
    files().iter().fold(routes, |routes, (path, _)| routes.route(path, get(file)))
}

/// The page, whatever this peer can do now. Health scripts ask for this path too and read the status
/// alone, so it says whether this peer serves.
async fn page(State(http): State<HttpState>, request: HeaderMap) -> Response {
    let mut response = serve(INDEX, &request);
    // The page may move to another node. Listing the nodes here would show them to any visitor.
    let has_others = http.gateway.replica.raft_status().addresses.len() > 1;
    if has_others && !is_proxied(&request) {
        let policy = POLICY.replace("connect-src 'self'", "connect-src *");
        crate::headers::put(response.headers_mut(), "content-security-policy", policy);
    }
    if !http.unready_reasons().is_empty() {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response
}

/// Says the same to HAProxy, which asks so unless it is told otherwise.
async fn look(State(http): State<HttpState>) -> StatusCode {
    match http.unready_reasons().is_empty() {
        true => StatusCode::NO_CONTENT,
        false => StatusCode::SERVICE_UNAVAILABLE,
    }
}

async fn file(uri: Uri, request: HeaderMap) -> Response {
    serve(uri.path(), &request)
}

fn serve(path: &str, request: &HeaderMap) -> Response {
    let Some(index) = files().iter().position(|(known, _)| *known == path) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let caching = match path.starts_with(HASHED) {
        true => "public, max-age=31536000, immutable",
        // Small, and of this very version.
        false => "no-cache",
    };
    let headers = [
        (header::CONTENT_TYPE, media_type(path)),
        (header::CACHE_CONTROL, caching),
        (HeaderName::from_static("content-security-policy"), POLICY),
        (HeaderName::from_static("x-content-type-options"), "nosniff"),
        // With no referrer at all browsers would name no origin either, by which a call of this page is known.
        (HeaderName::from_static("referrer-policy"), "same-origin"),
    ];

    // The page itself is small, and health scripts search its text.
    let Some(gzipped) = GZIPPED.get(index).filter(|_| path != INDEX) else {
        return (headers, files()[index].1).into_response();
    };
    let varies = [(header::VARY, "accept-encoding")];
    match accepts_gzip(request) {
        true => (headers, varies, [(header::CONTENT_ENCODING, "gzip")], *gzipped).into_response(),
        false => (headers, varies, files()[index].1).into_response(),
    }
}

/// Source: RFC 9110, section 12.5.3.
fn accepts_gzip(request: &HeaderMap) -> bool {
    let lists = request.get_all(header::ACCEPT_ENCODING).iter().filter_map(|it| it.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let weight = weight.split_once('=').and_then(|(_, it)| it.trim().parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight != Some(0.0)
    })
}

fn media_type(path: &str) -> &'static str {
    match path.rsplit_once('.').map(|(_, ending)| ending) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("json") => "application/json",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(files: &[(&str, &'static [u8])], path: &str) -> &'static str {
        let file = files.iter().find(|(known, _)| *known == path).expect("a file");
        std::str::from_utf8(file.1).expect("text")
    }

    #[test]
    fn the_page_has_nothing_inline_and_names_files_that_are_there() {
        for files in [PLAIN, files()] {
            let html = text(files, INDEX);
            assert!(!html.contains(" onclick=") && !html.contains(" style="));
            assert!(!html.contains("<style") && !html.contains("<script>"));
            let named = html.split("src=\"").chain(html.split("href=\"")).skip(1);
            let named = named.filter_map(|rest| rest.split('"').next());
            for path in named.filter_map(|path| path.strip_prefix('.')) {
                assert!(files.iter().any(|(known, _)| *known == path), "{path}");
                assert_ne!(media_type(path), "application/octet-stream", "{path}");
            }
            assert!(!html.contains("http://") && !html.contains("https://"));
        }
    }

    #[test]
    fn gzip_is_sent_only_to_a_client_that_names_it() {
        for (value, expected) in [
            ("gzip, br", true),
            ("br, GZIP ; q=0.5", true),
            ("gzip;q=0.0", false),
            ("identity", false),
        ] {
            let request = [(header::ACCEPT_ENCODING, value.parse().expect("a header"))];
            assert_eq!(accepts_gzip(&HeaderMap::from_iter(request)), expected, "{value}");
        }
    }

    #[test]
    fn the_plain_page_asks_nothing_of_other_hosts() {
        for (path, _) in PLAIN {
            let text = text(PLAIN, path);
            assert!(!text.contains("http://") && !text.contains("https://"), "{path}");
        }
        assert_eq!(text(PLAIN, INDEX).matches("<script").count(), 1, "the file alone");
    }

    #[test]
    fn every_text_of_the_plain_page_is_there_in_both_languages() {
        let names = text(PLAIN, INDEX).split("data-text=\"").skip(1);
        let names = names.filter_map(|rest| rest.split('"').next());
        let languages = text(PLAIN, "/page.js").split_once("zh: {").expect("two languages");
        for name in names {
            let key = format!("{name}: ");
            assert!(languages.0.contains(&key) && languages.1.contains(&key), "{name}");
        }
    }
}
