//! What the front doors cost, and what more peers bring: `make bench-http`.
//!
//! The engine is the same everywhere, and done at once or after a fixed time. Without a peer it stands behind a small
//! HTTP server and Debian's nginx: what people had before. All of it shares the machine's cores with the clients.
//! `AGAINST=PATH` instead compares this build with another build of this benchmark, in pairs of runs.

mod direct;
mod http;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use atelier_bench::peer;
use atelier_bench::report::{Report, milliseconds};
use atelier_client::load::{self, Figures, Limit};
use atelier_testing::support::{Cluster, Setup};
use http::Door;

/// Clients, and the calls of each.
const LEVELS: [(usize, u64); 2] = [(1, 200), (16, 25)];
/// Calls before those that count.
const WARM_UP: Limit = Limit::Calls(5);
/// How long pictures are drawn at an even pace, and clients for each peer that wait for one.
const PACED: Limit = Limit::Time(Duration::from_secs(15));
const WAITING: usize = 4;
/// Peers that keep a result, as by default.
const COPIES: usize = 2;
/// Enough for every client's job to run at once.
const SLOTS: u32 = 16;
/// Pairs of runs for each number of clients, against another build.
const PAIRS: usize = 9;

/// As in the daemon, whose part this program plays too.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    let last = arguments.last().expect("the program's name");
    match arguments.get(1).map(String::as_str) {
        Some("start") => return peer::run_with(Path::new(last), COPIES),
        Some(direct::WORD) => return direct::serve(last.parse().expect("a port")),
        _ => {}
    }
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    if let Some(other) = std::env::var_os("AGAINST") {
        return runtime.block_on(pairs(other.into()));
    }

    let mut report = Report::new("HTTP overhead").about(&format!(
        "`make bench-http`: `POST /sdapi/v1/txt2img` on a keep-alive connection. The engine is \
         instant and returns distinct images of 1.5 MB, or sleeps {} where a row says so. Results \
         are stored on {COPIES} nodes.",
        milliseconds(peer::PACE)
    ));
    runtime.block_on(async {
        overhead(&mut report).await;
        speedup(&mut report).await;
    });
    report.write();
}

/// A cluster of peers that have this program's engine.
fn cluster(peers: u64, slots: u32) -> Cluster {
    let program = std::env::current_exe().expect("this program's file");
    Cluster::start(Setup { peers, slots, program, log: "warn", ..Setup::default() })
}

/// Closed loops of clients at these doors, by turns.
async fn measure(doors: &[u16], clients: usize, limit: Limit, prompt: &'static str) -> Figures {
    let mut connected = Vec::new();
    for port in doors.iter().cycle().take(clients) {
        connected.push(Arc::new(Door::connect(*port).await));
    }
    let draw = move |door: Arc<Door>| async move { door.draw(prompt).await };
    load::run(&connected, WARM_UP, draw).await;
    let figures = load::run(&connected, limit, draw).await;
    assert_eq!(figures.failed(), 0, "{:?}", figures.errors);
    figures
}

async fn overhead(report: &mut Report) {
    let direct = direct::Direct::start().await;
    let (one, three) = (cluster(1, SLOTS), cluster(3, SLOTS));
    let leader = three.leader().await;
    let follower = three.ids().into_iter().find(|id| *id != leader).expect("three nodes");
    let mut places = vec![("the engine's own HTTP server".to_owned(), direct.server)];
    if let Some(nginx) = direct.nginx {
        places.push(("that server behind nginx".to_owned(), nginx));
    } else {
        println!("nginx is not here (apt-get install -y nginx-light): its row is left out");
    }
    let beside = places.len() - 1;
    places.push(("one node".to_owned(), one.peers[&1].http));
    places.push(("three nodes, via the leader".to_owned(), three.peers[&leader].http));
    places.push(("three nodes, via a follower".to_owned(), three.peers[&follower].http));
    for (clients, calls) in LEVELS {
        let mut base = None;
        for (at, (place, port)) in places.iter().enumerate() {
            let figures = measure(&[*port], clients, Limit::Calls(calls), peer::LARGE).await;
            let median = figures.times.at(0.5);
            let value = format!(
                "{:.0}/s, p50 {}, p99 {}",
                figures.rate(),
                fine(median),
                fine(figures.times.at(0.99))
            );
            if at == beside {
                base = Some(median);
            }
            let beside = match base.filter(|_| at > beside) {
                Some(base) => {
                    format!("{} more than {}", fine(median.saturating_sub(base)), places[beside].0)
                }
                None => String::new(),
            };
            let plural = if clients == 1 { "client" } else { "clients" };
            report.row(&format!("{place}, {clients} {plural}"), value, beside);
        }
    }
}

/// Prints this build's median time through the leader as a multiple of another's.
async fn pairs(other: PathBuf) {
    let other = Setup { slots: SLOTS, program: other, log: "warn", ..Setup::default() };
    let clusters = [cluster(3, SLOTS), Cluster::start(other)];
    for (clients, calls) in LEVELS {
        let mut ratios = Vec::new();
        for pair in 0..PAIRS {
            let mut times = [0.0; 2];
            for side in [pair % 2, 1 - pair % 2] {
                let port = clusters[side].peers[&clusters[side].leader().await].http;
                let limit = Limit::Calls(calls / 5);
                let figures = measure(&[port], clients, limit, peer::LARGE).await;
                times[side] = figures.times.at(0.5).as_secs_f64();
            }
            ratios.push(times[0] / times[1]);
        }

        ratios.sort_by(f64::total_cmp);
        let [low, median, high] = [0, PAIRS / 2, PAIRS - 1].map(|at| ratios[at]);
        println!("{clients} clients: {median:.2} × the other's time ({low:.2} to {high:.2})");
    }
}

fn fine(time: Duration) -> String {
    format!("{:.2} ms", time.as_secs_f64() * 1e3)
}

/// Pictures a second of one peer and of three, with clients enough that each always has one to draw.
async fn speedup(report: &mut Report) {
    let ideal = 1.0 / peer::PACE.as_secs_f64();
    let mut rates = Vec::new();
    for peers in [1, 3] {
        let cluster = cluster(peers, 1);
        cluster.agree().await;
        let doors: Vec<u16> = cluster.peers.values().map(|peer| peer.http).collect();
        let clients = WAITING * peers as usize;
        let figures = measure(&doors, clients, PACED, peer::SLEEPS).await;
        let (rate, most) = (figures.rate(), ideal * peers as f64);
        rates.push(rate);
        let ratio = rate / rates[0];
        let beside = match peers {
            1 => format!("{:.2} of what its engine alone does, {most:.0}/s", rate / most),
            _ => {
                format!(
                    "{ratio:.2} × one node; {:.2} of what their engines alone do, \
                     {most:.0}/s",
                    rate / most
                )
            }
        };
        let plural = if peers == 1 { "one node" } else { "three nodes" };
        report.row(
            &format!("images of {}, {plural}", milliseconds(peer::PACE)),
            format!("{rate:.2}/s"),
            beside,
        );
    }
}
