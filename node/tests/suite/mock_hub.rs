//! A Hugging Face hub on loopback that serves a directory as one repository, and any files as a second.
//!
//! Like the real one, it pages its file list and redirects weights to another host name.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use ring::digest::{Algorithm, SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use serde_json::{Value, json};

pub(crate) const REPOSITORY: &str = "Tongyi-MAI/Z-Image-Turbo";
pub(crate) const REPACKAGED: &str = "someone/repackaged";
pub(crate) const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";
const PAGE_ENTRIES: usize = 5;

/// The contents of a repository by path.
type Files = BTreeMap<String, Vec<u8>>;

/// What the hub serves and how it misbehaves.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) files: Files,
    /// The files of [`REPACKAGED`].
    pub(crate) repackaged: Files,
    /// Required on the hub's own host name.
    pub(crate) token: Option<&'static str>,
    /// Responses with weights end after this many bytes.
    pub(crate) cut_after: Option<usize>,
    pub(crate) ignores_ranges: bool,
    /// Weights are served with a flipped bit.
    pub(crate) corrupts: bool,
    /// Each is sent once: the start of the target that gets it, a status and headers.
    pub(crate) refusals: Vec<(&'static str, u16, &'static str)>,
    /// Like some mirrors, it lists files only with a revision.
    pub(crate) lacks_trees: bool,
    /// No download gets its response until so many have been requested.
    pub(crate) awaited_downloads: usize,
    /// Added to the file list.
    pub(crate) extra_entries: Vec<Value>,
    pub(crate) requests: Vec<Request>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Request {
    pub(crate) target: String,
    pub(crate) authorization: Option<String>,
    pub(crate) offset: usize,
    /// The last byte of a range that has an end, as that for a header does.
    pub(crate) last: Option<usize>,
    pub(crate) is_proxied: bool,
}

impl Request {
    fn is_download(&self) -> bool {
        self.target.starts_with("/cdn/") && self.last.is_none()
    }
}

pub(crate) struct MockHub {
    port: u16,
    state: Arc<Mutex<State>>,
}

impl MockHub {
    pub(crate) fn serve(directory: &Path) -> MockHub {
        let files = files_in(directory);
        let state = Arc::new(Mutex::new(State { files, ..State::default() }));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (port, shared) = (listener.local_addr().unwrap().port(), state.clone());
        std::thread::spawn(move || {
            let mut held = Vec::new();
            for socket in listener.incoming().flatten() {
                let request = read_request(&socket);
                let mut state = shared.lock().unwrap();
                let mut due = vec![(socket, state.respond(&request, port))];
                if request.is_download() {
                    held.append(&mut due);
                    state.awaited_downloads = state.awaited_downloads.saturating_sub(1);
                }
                if state.awaited_downloads == 0 {
                    due.append(&mut held);
                }
                drop(state);

                for (mut socket, response) in due {
                    // The client may have hung up.
                    let _ = socket.write_all(&response);
                }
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

    /// The requests for weights that followed the redirect, without those for headers.
    pub(crate) fn downloads(&self) -> Vec<Request> {
        let requests = self.state().requests.clone();
        requests.into_iter().filter(Request::is_download).collect()
    }
}

impl State {
    fn respond(&mut self, request: &Request, port: u16) -> Vec<u8> {
        self.requests.push(request.clone());
        let target = request.target.as_str();
        if let Some(at) = self.refusals.iter().position(|(start, ..)| target.starts_with(start)) {
            let (_, status, headers) = self.refusals.remove(at);
            return response(status, headers, b"");
        }

        let (repository, files) = match target.contains(REPACKAGED) {
            true => (REPACKAGED, &self.repackaged),
            false => (REPOSITORY, &self.files),
        };
        if let Some(name) = target.strip_prefix(&format!("/cdn/{repository}/")) {
            return self.weights(&files[name], request);
        }
        if self.token.is_some_and(|token| request.authorization != Some(format!("Bearer {token}")))
        {
            return response(401, "", b"");
        }
        if let Some(name) = target.strip_prefix(&format!("/{repository}/resolve/{COMMIT}/")) {
            return match is_lfs(name) {
                true => {
                    let url = format!("http://localhost:{port}/cdn/{repository}/{name}");
                    response(302, &format!("Location: {url}\r\n"), b"")
                }
                false => response(200, "", &files[name]),
            };
        }
        let route = target.strip_prefix(&format!("/api/models/{repository}/"));
        match route.and_then(|route| route.split_once('/')) {
            Some(("revision", "main" | "refs%2Fpr%2F1" | COMMIT)) => {
                response(200, "", json!({ "sha": COMMIT }).to_string().as_bytes())
            }
            Some(("revision", revision)) if revision.ends_with("?blobs=true") => siblings(files),
            Some(("revision", _)) => response(404, "X-Error-Code: RevisionNotFound\r\n", b""),
            Some(("tree", _)) if !self.lacks_trees => self.page(files, target, port),
            _ => response(404, "X-Error-Code: RepoNotFound\r\n", b""),
        }
    }

    fn page(&self, files: &Files, target: &str, port: u16) -> Vec<u8> {
        let (first, page) = target.split_once("&cursor=").unwrap_or((target, "0"));
        let page: usize = page.parse().unwrap();
        let mut entries = vec![json!({ "type": "directory", "path": "vae", "oid": COMMIT })];
        entries.extend(files.iter().map(|(name, content)| entry(name, content)));
        entries.extend(self.extra_entries.clone());
        let pages: Vec<_> = entries.chunks(PAGE_ENTRIES).collect();
        let next =
            format!("Link: <http://127.0.0.1:{port}{first}&cursor={}>; rel=\"next\"\r\n", page + 1);
        let headers = if page + 1 < pages.len() { next.as_str() } else { "" };
        response(200, headers, json!(pages[page]).to_string().as_bytes())
    }

    fn weights(&self, content: &[u8], request: &Request) -> Vec<u8> {
        if let Some(last) = request.last.filter(|_| !self.ignores_ranges) {
            return response(206, "", &content[request.offset..=last]);
        }

        let offset = if self.ignores_ranges { 0 } else { request.offset };
        let mut body = content[offset..].to_vec();
        *body.last_mut().unwrap() ^= u8::from(self.corrupts);
        let mut whole = response(if offset > 0 { 206 } else { 200 }, "", &body);
        let lost = self.cut_after.map_or(0, |kept| body.len().saturating_sub(kept));
        whole.truncate(whole.len() - lost);
        whole
    }
}

pub(crate) fn files_in(directory: &Path) -> Files {
    let listed = atelier_engine::model_files::files_below(directory).unwrap().into_iter();
    let read = |path: &Path| fs::read(directory.join(path)).unwrap();
    listed.map(|(path, _)| (path.display().to_string(), read(&path))).collect()
}

pub(crate) fn sha256(content: &[u8]) -> String {
    hex(&SHA256, content)
}

fn hex(algorithm: &'static Algorithm, content: &[u8]) -> String {
    digest(algorithm, content).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn is_lfs(name: &str) -> bool {
    name.ends_with(".safetensors") || name.ends_with(".gguf")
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

fn siblings(files: &Files) -> Vec<u8> {
    let siblings = files.iter().map(|(name, content)| {
        let entry = entry(name, content);
        let lfs = entry.get("lfs").map(|lfs| json!({ "sha256": lfs["oid"] }));
        json!({ "rfilename": name, "size": entry["size"], "blobId": entry["oid"], "lfs": lfs })
    });
    response(200, "", json!({ "siblings": Vec::from_iter(siblings) }).to_string().as_bytes())
}

/// Acts as a SOCKS5 proxy to the hub itself, if the client begins that way (RFC 1928).
fn accept_socks(mut socket: &TcpStream) -> bool {
    let mut version = [0];
    if socket.peek(&mut version).is_err() || version != [5] {
        return false;
    }

    socket.read_exact(&mut [0; 3]).unwrap();
    socket.write_all(&[5, 0]).unwrap();

    let mut start = [0; 5];
    socket.read_exact(&mut start).unwrap();
    let is_name = start[3] == 3;
    let rest_of_address = if is_name { usize::from(start[4]) } else { 3 };
    socket.read_exact(&mut vec![0; rest_of_address + 2]).unwrap();
    socket.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).unwrap();
    true
}

fn read_request(socket: &TcpStream) -> Request {
    let is_proxied = accept_socks(socket);
    let mut lines = BufReader::new(socket).lines().map_while(Result::ok);
    let first = lines.next().unwrap_or_default();
    let target = first.split(' ').nth(1).unwrap_or_default().to_owned();
    let mut request = Request { target, is_proxied, ..Request::default() };
    for line in lines.take_while(|line| !line.is_empty()) {
        if let Some(value) = line.strip_prefix("authorization: ") {
            request.authorization = Some(value.to_owned());
        } else if let Some(value) = line.strip_prefix("range: bytes=") {
            let (first, last) = value.split_once('-').unwrap();
            request.offset = first.parse().unwrap();
            request.last = last.parse().ok();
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
