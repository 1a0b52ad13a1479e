//! A Hugging Face hub on loopback that serves one directory as one repository.
//!
//! Like the real one, it pages its file list and redirects weights to another host name.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use ring::digest::{Algorithm, SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use serde_json::{Value, json};

pub(crate) const REPOSITORY: &str = "Tongyi-MAI/Z-Image-Turbo";
pub(crate) const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";
const PAGE_ENTRIES: usize = 5;

/// What the hub serves and how it misbehaves.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) files: BTreeMap<String, Vec<u8>>,
    /// Required on the hub's own host name.
    pub(crate) token: Option<&'static str>,
    /// Responses with weights end after this many bytes.
    pub(crate) cut_after: Option<usize>,
    pub(crate) ignores_ranges: bool,
    /// Weights are served with a flipped bit.
    pub(crate) corrupts: bool,
    /// The next so many requests get 503.
    pub(crate) outages: u32,
    /// Added to the file list.
    pub(crate) extra_entries: Vec<Value>,
    pub(crate) requests: Vec<Request>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Request {
    pub(crate) target: String,
    pub(crate) authorization: Option<String>,
    pub(crate) offset: usize,
}

pub(crate) struct MockHub {
    port: u16,
    state: Arc<Mutex<State>>,
}

impl MockHub {
    pub(crate) fn serve(directory: &Path) -> MockHub {
        let listed = atelier_engine::model_files::files_below(directory).unwrap().into_iter();
        let read = |path: &Path| fs::read(directory.join(path)).unwrap();
        let files = listed.map(|(path, _)| (path.display().to_string(), read(&path))).collect();
        let state = Arc::new(Mutex::new(State { files, ..State::default() }));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (port, shared) = (listener.local_addr().unwrap().port(), state.clone());
        std::thread::spawn(move || {
            for mut socket in listener.incoming().flatten() {
                let request = read_request(&socket);
                let response = shared.lock().unwrap().respond(request, port);
                // The client may have hung up.
                let _ = socket.write_all(&response);
            }
        });
        MockHub { port, state }
    }

    pub(crate) fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// The requests for weights that followed the redirect.
    pub(crate) fn downloads(&self) -> Vec<Request> {
        let requests = self.state().requests.clone();
        requests.into_iter().filter(|request| request.target.starts_with("/cdn/")).collect()
    }
}

impl State {
    fn respond(&mut self, request: Request, port: u16) -> Vec<u8> {
        self.requests.push(request.clone());
        let target = request.target.as_str();
        if self.outages > 0 {
            self.outages -= 1;
            return response(503, "", b"");
        }
        if let Some(name) = target.strip_prefix("/cdn/") {
            return self.weights(name, request.offset);
        }
        if self.token.is_some_and(|token| request.authorization != Some(format!("Bearer {token}")))
        {
            return response(401, "", b"");
        }
        if let Some(name) = target.strip_prefix(&format!("/{REPOSITORY}/resolve/{COMMIT}/")) {
            return match is_lfs(name) {
                true => {
                    response(302, &format!("Location: http://localhost:{port}/cdn/{name}\r\n"), b"")
                }
                false => response(200, "", &self.files[name]),
            };
        }
        let route = target.strip_prefix(&format!("/api/models/{REPOSITORY}/"));
        match route.and_then(|route| route.split_once('/')) {
            Some(("revision", "main" | "refs%2Fpr%2F1" | COMMIT)) => {
                response(200, "", json!({ "sha": COMMIT }).to_string().as_bytes())
            }
            Some(("revision", _)) => response(404, "X-Error-Code: RevisionNotFound\r\n", b""),
            Some(("tree", _)) => self.page(target, port),
            _ => response(404, "X-Error-Code: RepoNotFound\r\n", b""),
        }
    }

    fn page(&self, target: &str, port: u16) -> Vec<u8> {
        let (first, page) = target.split_once("&cursor=").unwrap_or((target, "0"));
        let page: usize = page.parse().unwrap();
        let mut entries = vec![json!({ "type": "directory", "path": "vae", "oid": COMMIT })];
        entries.extend(self.files.iter().map(|(name, content)| entry(name, content)));
        entries.extend(self.extra_entries.clone());
        let pages: Vec<_> = entries.chunks(PAGE_ENTRIES).collect();
        let next =
            format!("Link: <http://127.0.0.1:{port}{first}&cursor={}>; rel=\"next\"\r\n", page + 1);
        let headers = if page + 1 < pages.len() { next.as_str() } else { "" };
        response(200, headers, json!(pages[page]).to_string().as_bytes())
    }

    fn weights(&self, name: &str, offset: usize) -> Vec<u8> {
        let offset = if self.ignores_ranges { 0 } else { offset };
        let mut body = self.files[name][offset..].to_vec();
        *body.last_mut().unwrap() ^= u8::from(self.corrupts);
        let mut whole = response(if offset > 0 { 206 } else { 200 }, "", &body);
        let lost = self.cut_after.map_or(0, |kept| body.len().saturating_sub(kept));
        whole.truncate(whole.len() - lost);
        whole
    }
}

pub(crate) fn sha256(content: &[u8]) -> String {
    hex(&SHA256, content)
}

fn hex(algorithm: &'static Algorithm, content: &[u8]) -> String {
    digest(algorithm, content).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn is_lfs(name: &str) -> bool {
    name.ends_with(".safetensors")
}

fn entry(name: &str, content: &[u8]) -> Value {
    let size = content.len();
    if is_lfs(name) {
        let lfs = json!({ "oid": sha256(content), "size": size });
        return json!({ "type": "file", "path": name, "size": size, "oid": COMMIT, "lfs": lfs });
    }
    let oid =
        hex(&SHA1_FOR_LEGACY_USE_ONLY, &[format!("blob {size}\0").as_bytes(), content].concat());
    json!({ "type": "file", "path": name, "size": size, "oid": oid })
}

fn read_request(socket: &TcpStream) -> Request {
    let mut lines = BufReader::new(socket).lines().map_while(Result::ok);
    let first = lines.next().unwrap_or_default();
    let target = first.split(' ').nth(1).unwrap_or_default().to_owned();
    let mut request = Request { target, ..Request::default() };
    for line in lines.take_while(|line| !line.is_empty()) {
        if let Some(value) = line.strip_prefix("authorization: ") {
            request.authorization = Some(value.to_owned());
        } else if let Some(value) = line.strip_prefix("range: bytes=") {
            request.offset = value.trim_end_matches('-').parse().unwrap();
        }
    }
    request
}

fn response(status: u16, headers: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n"
    );
    [head.as_bytes(), body].concat()
}
