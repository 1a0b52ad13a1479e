//! A loopback proxy in front of MinIO that signs each request again and can interrupt an upload.
//!
//! S3 rejects a signature whose time is 15 minutes off, and libfaketime does not affect Go.
//! A node with a stepped clock therefore needs its requests signed with the real time.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;

use atelier_testing::Minio;
use ring::{digest, hmac};

const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";
const PAYLOAD: &str = "UNSIGNED-PAYLOAD";

pub(super) struct Proxy {
    address: String,
    shared: Arc<Shared>,
}

struct Shared {
    upstream: String,
    /// The time of every signature.
    time: String,
    mode: Mutex<Mode>,
}

enum Mode {
    Forward,
    Interrupt(Interruption, mpsc::Sender<String>),
    /// An upload was interrupted; no further request is forwarded.
    Hold,
}

/// Where an upload stops. The node receives no response.
#[derive(Clone, Copy)]
pub(super) struct Interruption {
    /// Selects the upload by its path.
    pub(super) selects: fn(&str) -> bool,
    /// How much of the body MinIO receives. At 100, it stores the object.
    pub(super) percent: usize,
}

struct Request {
    method: String,
    target: String,
    body: Vec<u8>,
}

impl Proxy {
    pub(super) fn start(minio: &Minio) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let time = Command::new("date").args(["-u", "+%Y%m%dT%H%M%SZ"]).output().unwrap().stdout;
        let shared = Arc::new(Shared {
            upstream: minio.endpoint().replace("http://", ""),
            time: String::from_utf8(time).unwrap().trim().to_owned(),
            mode: Mutex::new(Mode::Forward),
        });
        let weak = Arc::downgrade(&shared);
        thread::spawn(move || {
            for node in listener.incoming().flatten() {
                let Some(shared) = weak.upgrade() else { return };
                thread::spawn(move || shared.serve(&node));
            }
        });
        Proxy { address, shared }
    }

    /// Returns a `[storage]` section that leads through this proxy.
    pub(super) fn settings_toml(&self, minio: &Minio) -> String {
        minio.settings_toml().replace(&self.shared.upstream, &self.address)
    }

    /// Interrupts the next selected upload. The receiver then gets its path.
    pub(super) fn interrupt(&self, interruption: Interruption) -> mpsc::Receiver<String> {
        let (sender, receiver) = mpsc::channel();
        *self.shared.mode.lock().unwrap() = Mode::Interrupt(interruption, sender);
        receiver
    }

    /// Forwards new requests again.
    pub(super) fn forward(&self) {
        *self.shared.mode.lock().unwrap() = Mode::Forward;
    }
}

impl Shared {
    /// Serves one request; MinIO's response tells the node to close the connection.
    fn serve(&self, mut node: &TcpStream) -> io::Result<u64> {
        let request = Request::read(node)?;
        let mut mode = self.mode.lock().unwrap();
        let interrupted = match &*mode {
            Mode::Hold => {
                drop(mode);
                return io::copy(&mut node, &mut io::sink());
            }
            Mode::Interrupt(at, sender)
                if request.method == "PUT" && (at.selects)(&request.target) =>
            {
                Some((at.percent, sender.clone()))
            }
            _ => None,
        };
        if interrupted.is_some() {
            *mode = Mode::Hold;
        }
        drop(mode);

        let mut minio = TcpStream::connect(&self.upstream)?;
        minio.set_nodelay(true)?;
        minio.write_all(self.head(&request).as_bytes())?;
        let Some((percent, sender)) = interrupted else {
            minio.write_all(&request.body)?;
            return io::copy(&mut minio, &mut node);
        };
        minio.write_all(&request.body[..request.body.len() * percent / 100])?;
        if percent == 100 {
            io::copy(&mut minio, &mut io::sink())?;
        }
        sender.send(request.target).map_err(io::Error::other)?;
        io::copy(&mut node, &mut io::sink())
    }

    /// Returns a request's head, signed with AWS Signature Version 4.
    fn head(&self, Request { method, target, body }: &Request) -> String {
        let (host, time) = (&self.upstream, &self.time);
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut parameters: Vec<&str> = query.split('&').collect();
        parameters.sort_unstable();
        let headers = format!("host:{host}\nx-amz-content-sha256:{PAYLOAD}\nx-amz-date:{time}\n");
        let canonical = [method, path, &parameters.join("&"), &headers, SIGNED_HEADERS, PAYLOAD];
        let hash = hex(digest::digest(&digest::SHA256, canonical.join("\n").as_bytes()).as_ref());
        let scope = format!("{}/us-east-1/s3/aws4_request", &time[..8]);
        let signed = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{hash}");
        let sign = |key: Vec<u8>, text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        };
        let key = scope.split('/').fold(format!("AWS4{}", Minio::SECRET).into_bytes(), sign);
        format!(
            "{method} {target} HTTP/1.1\r\n{}content-length: {}\r\nconnection: close\r\n\
             authorization: AWS4-HMAC-SHA256 Credential={}/{scope}, \
             SignedHeaders={SIGNED_HEADERS}, Signature={}\r\n\r\n",
            headers.replace('\n', "\r\n"),
            body.len(),
            Minio::KEY_ID,
            hex(&sign(key, &signed)),
        )
    }
}

impl Request {
    fn read(node: &TcpStream) -> io::Result<Request> {
        let mut reader = BufReader::new(node);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let mut first = head.iter().take(1).flat_map(|line| line.split(' ')).map(str::to_owned);
        let (method, target) =
            first.next().zip(first.next()).ok_or(io::ErrorKind::UnexpectedEof)?;
        let length = |line: &String| line.strip_prefix("content-length: ")?.parse().ok();
        let mut body = vec![0; head.iter().find_map(length).unwrap_or(0)];
        reader.read_exact(&mut body)?;
        Ok(Request { method, target, body })
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}
