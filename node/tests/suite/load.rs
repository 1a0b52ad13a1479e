//! A peer whose HTTP port has a thousand open calls and every rude client there is: its memory has a bound, each
//! client is told what is wrong in its own dialect, others are served, and nothing is left behind.

use std::fs;
use std::time::{Duration, Instant};

use crate::support::{Cluster, Dice, PATIENCE, Setup, resident_bytes};
use atelier_diffusion::Image;
use atelier_testing::polling::until;
use futures_util::future::join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

/// Calls that wait for pictures, half of them by an event stream. With those that read slowly they are a thousand.
const CALLS: usize = 1_000 - READERS;
/// Pictures of each: while it is drawn, nothing else of it ends.
const PICTURES: u32 = 10;
/// Pixels of a side of a picture that no socket's buffers hold.
const SIDE: u32 = 2_048;
/// Clients that read none of it: more than a peer has answers for at a time.
const READERS: usize = 60;
/// Clients that send a picture of the greatest length and keep its last byte: more than a peer takes at a time.
const SENDERS: usize = 9;
/// Jobs of the crowd that may end between an urgent order and its picture: those that three peers draw at that moment, and
/// two further ones of each while one of them draws it, on a machine that does everything at once.
const BEFORE_MAX: u64 = 9;
/// What a peer may take above its rest while all of that goes on: 512 MiB of answers, as much of bodies, and what a
/// thousand calls take.
const LOADED_MIB_MAX: f64 = 1_300.0;
/// What may be left of it afterwards.
const LEFT_MIB_MAX: f64 = 64.0;
/// Open files that may be left: other peers' lines come and go.
const LEFT_FILES_MAX: usize = 16;
const MIB: usize = 1 << 20;

/// What a client was told.
#[derive(Debug)]
struct Told {
    status: u16,
    head: String,
    body: String,
}

impl Told {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// One peer's HTTP port.
#[derive(Clone, Copy)]
struct Door(u16);

impl Door {
    async fn connect(self) -> TcpStream {
        TcpStream::connect(("127.0.0.1", self.0)).await.expect("the port takes connections")
    }

    /// Sends a call and leaves its answer unread.
    async fn ask(self, method: &str, path: &str, headers: &str, body: &[u8]) -> TcpStream {
        let mut socket = self.connect().await;
        let length = body.len();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n"
        );
        // One that is refused early may be gone before its last byte.
        let _ = socket.write_all(head.as_bytes()).await;
        let _ = socket.write_all(body).await;
        socket
    }

    async fn call(self, method: &str, path: &str, headers: &str, body: &[u8]) -> Told {
        told(self.ask(method, path, headers, body).await).await
    }

    async fn post(self, path: &str, body: &Value) -> Told {
        self.call("POST", path, "", body.to_string().as_bytes()).await
    }

    async fn get(self, path: &str) -> Told {
        self.call("GET", path, "", b"").await
    }
}

/// Reads an answer to its end.
async fn told(mut socket: TcpStream) -> Told {
    let mut bytes = Vec::new();
    let read = timeout(PATIENCE, socket.read_to_end(&mut bytes)).await.expect("an answer");
    let text = String::from_utf8_lossy(&bytes).into_owned();
    read.unwrap_or_else(|error| panic!("{error} after {text:?}"));
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Told {
        status: status.unwrap_or_else(|| panic!("no status in {head:?}")),
        head: head.to_lowercase(),
        body: body.to_owned(),
    }
}

/// What a process has at a moment.
#[derive(Clone, Copy, Debug)]
struct Held {
    mib: f64,
    files: usize,
}

impl Held {
    fn by(pid: u32) -> Held {
        let files = fs::read_dir(format!("/proc/{pid}/fd")).expect("the peer lives").count();
        Held { mib: resident_bytes(pid) as f64 / MIB as f64, files }
    }
}

/// Half of them wait for the whole answer, the others read events. Each has a job that takes long.
async fn crowd(door: Door, count: usize) -> Vec<TcpStream> {
    let wanted = |number: usize| async move {
        let (path, body) = match number % 2 {
            0 => (
                "/sdapi/v1/txt2img",
                json!({ "prompt": "a cat", "steps": 50, "batch_size": PICTURES }),
            ),
            _ => {
                let body = json!({ "prompt": "a cat", "steps": 50, "n": PICTURES, "stream": true, "seed": number });
                ("/v1/images/generations", body)
            }
        };
        door.ask("POST", path, "", body.to_string().as_bytes()).await
    };
    join_all((0..count).map(wanted)).await
}

/// Jobs in any of these phases; none while nobody can say, as in an election.
async fn jobs(door: Door, phases: &[&str]) -> Option<u64> {
    let queue = door.get("/api/v1/queue").await.json();
    phases.iter().map(|phase| queue[phase].as_u64()).sum()
}

/// Everything that is no call, or a wrong one, is told so; in the shape that its library reads.
async fn rude(door: Door) {
    let broken = b"{\"prompt\": \"a cat\", ";
    for (path, status, place) in [
        ("/api/v1/jobs", 400, "/error/message"),
        ("/v1/images/generations", 400, "/error/message"),
        ("/sdapi/v1/txt2img", 422, "/detail/0/msg"),
        ("/v2/models/z-image-turbo/infer", 400, "/error"),
    ] {
        let told = door.call("POST", path, "", broken).await;
        assert_eq!(told.status, status, "{path}: {told:?}");
        let text = told.json().pointer(place).and_then(Value::as_str).unwrap_or("").to_owned();
        assert!(text.contains("expected JSON"), "{path}: {told:?}");

        let long = format!("Cookie: {}\r\n", "x".repeat(40 * 1024));
        let told = door.call("POST", path, &long, b"{}").await;
        assert_eq!(told.status, 431, "{path}: {told:?}");
        assert!(told.body.contains("at most 32768 bytes"), "{path}: {told:?}");

        let told = door.call("POST", path, "", &vec![b' '; 65 * MIB]).await;
        assert_eq!(told.status, 413, "{path}: {told:?}");
        assert!(told.body.contains("expected at most"), "{path}: {told:?}");
    }
    let gigantic = format!("Cookie: {}\r\n", "x".repeat(2 * MIB));
    assert_eq!(door.call("GET", "/livez", &gigantic, b"").await.status, 431);
}

/// Bodies of 64 MiB: as many as a peer takes at a time are read, and none is a picture; one more is told to come back.
async fn heavy(door: Door) {
    let body = vec![b'x'; 64 * MIB];
    let (most, last) = body.split_at(body.len() - 1);
    let head = format!(
        "POST /api/v1/artifacts HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let send = async || {
        let mut socket = door.connect().await;
        socket.write_all(head.as_bytes()).await.unwrap();
        // One that is refused may be gone before its last byte.
        let _ = socket.write_all(most).await;
        socket
    };
    let mut statuses = Vec::new();
    for mut socket in join_all((0..SENDERS).map(|_| send())).await {
        let _ = socket.write_all(last).await;
        let told = told(socket).await;
        match told.status {
            400 => assert!(told.body.contains("67108864 bytes of an unknown format"), "{told:?}"),
            503 => assert!(told.body.contains("already receiving 512 MiB"), "{told:?}"),
            _ => panic!("{told:?}"),
        }
        statuses.push(told.status);
    }
    assert!(statuses.contains(&400) && statuses.contains(&503), "{statuses:?}");
}

/// Clients that say nothing, half a head, and half a body. The last ones count as calls.
struct Silent {
    nothing: Vec<TcpStream>,
    heads: Vec<TcpStream>,
    bodies: Vec<TcpStream>,
}

impl Silent {
    async fn at(door: Door) -> Silent {
        let begin = async |count: usize, begun: &str| {
            let mut sockets = Vec::new();
            for _ in 0..count {
                let mut socket = door.connect().await;
                socket.write_all(begun.as_bytes()).await.unwrap();
                sockets.push(socket);
            }
            sockets
        };
        let body = "POST /api/v1/jobs HTTP/1.1\r\nHost: test\r\nContent-Length: 999\r\n\r\n{";
        Silent {
            nothing: begin(100, "").await,
            heads: begin(100, "GET /livez HTTP/1.1\r\nHost: te").await,
            bodies: begin(4, body).await,
        }
    }

    /// Each is let go by the peer; who had begun is told why. Those whose bodies did not come may have had to give their
    /// places to others, when every call was taken.
    async fn are_let_go(self) {
        for mut socket in self.nothing {
            let read = timeout(PATIENCE, socket.read(&mut [0; 16])).await.expect("it is closed");
            assert_eq!(read.unwrap_or(0), 0, "nothing was asked, so nothing is said");
        }
        for mut socket in self.bodies {
            let mut answer = String::new();
            let read = timeout(PATIENCE, socket.read_to_string(&mut answer)).await;
            let _ = read.expect("it is closed");
            assert!(answer.is_empty() || answer.starts_with("HTTP/1.1 408"), "{answer}");
        }
        for told in join_all(self.heads.into_iter().map(told)).await {
            assert_eq!(told.status, 408, "{told:?}");
            assert_eq!(told.json()["error"]["code"], "timeout");
        }
    }
}

/// Clients that ask for a picture of many bytes and read no more than whether they get it. All do: the first ones, who are
/// late, give way to the last ones.
async fn slow_readers(door: Door) -> Vec<TcpStream> {
    let mut dice = Dice(7);
    let rgb = (0..3 * SIDE * SIDE).map(|_| dice.below(256) as u8).collect();
    let noise = Image { width: SIDE, height: SIDE, rgb }.to_png();
    let kept = door.call("POST", "/api/v1/artifacts", "", &noise).await;
    assert_eq!(kept.status, 201, "{kept:?}");
    let path = format!("/api/v1/artifacts/{}", kept.json()["digest"].as_str().unwrap());
    let (mut readers, mut statuses) = (Vec::new(), Vec::new());
    for _ in 0..READERS {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4_096).unwrap();
        let mut socket = socket.connect(([127, 0, 0, 1], door.0).into()).await.unwrap();
        let call = format!("GET {path} HTTP/1.1\r\nHost: test\r\n\r\n");
        socket.write_all(call.as_bytes()).await.unwrap();
        let mut status = [0; "HTTP/1.1 200".len()];
        socket.read_exact(&mut status).await.unwrap();
        statuses.push(String::from_utf8_lossy(&status[9..]).into_owned());
        readers.push(socket);
    }
    assert!(statuses.iter().all(|status| status == "200"), "{statuses:?}");
    readers
}

/// Above the bound of calls one is refused in its own dialect, and probes are answered.
async fn too_many(door: Door) {
    let (mut more, start) = (Vec::new(), Instant::now());
    let refused = loop {
        // Pictures are finished meanwhile, and each makes room for another call.
        more.extend(crowd(door, 20).await);
        let told = door.post("/v1/images/generations", &json!({ "prompt": "" })).await;
        if told.status == 503 {
            break told;
        }
        assert!(start.elapsed() < PATIENCE, "{} further calls are let in", more.len());
    };
    assert!(refused.head.contains("retry-after: 1"), "{refused:?}");
    assert_eq!(refused.json()["error"]["type"], "server_error", "{refused:?}");
    for path in ["/livez", "/readyz", "/metrics"] {
        assert_eq!(door.get(path).await.status, 200, "{path}");
    }
}

/// Somebody draws one picture, ahead of the crowd, by the same peer.
async fn ordinary(door: Door) {
    let wanted = json!({ "prompt": "a cat", "seed": 7, "priority": 9, "wait": true });
    let told = door.post("/api/v1/jobs", &wanted).await;
    assert_eq!((told.status, told.json()["phase"].as_str()), (200, Some("succeeded")), "{told:?}");
}

/// The same while a crowd is there. Returns how many of its jobs were done before.
async fn ordinary_among_many(door: Door) -> u64 {
    let done = async || jobs(door, &["succeeded"]).await.expect("a leader");
    let (before, start) = (done().await, Instant::now());
    ordinary(door).await;
    let ended = done().await - before - 1;
    println!("an ordinary picture took {:.1?}; {ended} of the crowd's jobs ended", start.elapsed());
    ended
}

/// The most memory that a process has until this is dropped.
async fn most_mib<T>(pid: u32, meanwhile: impl Future<Output = T>) -> (f64, T) {
    let most = std::cell::Cell::new(0.0_f64);
    let look = async {
        loop {
            most.set(most.get().max(Held::by(pid).mib));
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        done = meanwhile => (most.get(), done),
        () = look => unreachable!("it looks for ever"),
    }
}

/// This process has a socket for each of its clients.
fn allow_open_files() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_open_calls_and_rude_clients_leave_others_undisturbed_and_nothing_behind() {
    allow_open_files();
    let cluster = Cluster::start(Setup::default());
    let (door, pid) = (Door(cluster.peers[&1].http), cluster.pid(1));
    let takes_pictures =
        async || door.get("/api/v1/cluster").await.json()["takes"]["image"] == true;
    until("pictures to begin from are taken", takes_pictures).await;
    // Wakes everything up.
    ordinary(door).await;
    let before = Held::by(pid);
    println!("before: {before:?}");

    let (most, (silent, open)) = most_mib(pid, async {
        let open = crowd(door, CALLS).await;
        // Some are over before the last one is accepted.
        let all = ["queued", "running", "succeeded"];
        let all_accepted = async || jobs(door, &all).await >= Some(CALLS as u64);
        until("the jobs of all calls are accepted", all_accepted).await;
        let silent = Silent::at(door).await;
        let slow = slow_readers(door).await;
        let (ended, (), ()) = tokio::join!(ordinary_among_many(door), rude(door), heavy(door));
        assert!(ended <= BEFORE_MAX, "{ended} jobs of the crowd ended before an urgent one");
        too_many(door).await;
        println!("in the middle of it: {:?}", Held::by(pid));
        (silent, (open, slow))
    })
    .await;
    println!("{most:.0} MiB at most, {:.0} MiB above its rest", most - before.mib);
    assert!(most < before.mib + LOADED_MIB_MAX, "{most} MiB, {before:?}");

    silent.are_let_go().await;
    drop(open);
    let none_is_left = async || jobs(door, &["queued", "running"]).await == Some(0);
    until("the jobs of clients that hung up are cancelled", none_is_left).await;
    let is_released = async || {
        let now = Held::by(pid);
        now.files <= before.files + LEFT_FILES_MAX && now.mib <= before.mib + LEFT_MIB_MAX
    };
    until("files and memory are given back", is_released).await;
    println!("after: {:?}", Held::by(pid));
    ordinary(door).await;
}
