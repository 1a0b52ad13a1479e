//! A request needs at most 20 times its size plus 64 MiB, and no error or log line echoes it.
//! No foreign web page can send one.
//!
//! The requests are generated from the protobuf descriptors and from `/openapi.json`, so a new RPC,
//! route or field is tested without a change here.

mod grpc;
mod http;
mod pages;

use crate::support::{Cluster, Setup, peak_resident_bytes, resident_bytes, risen};
use rustix::process::{Pid, Resource, Rlimit, prlimit};

/// The level from which every field of a job is read.
const FEATURE_LEVEL: u32 = 27;
/// What the manual suggests for a voter. A node that exceeds it aborts.
const MEMORY_BYTES_MAX: u64 = 2 << 30;
const LOG_LINE_BYTES_MAX: usize = 8 * 1024;

/// A real node, and the rules that it has broken.
struct Subject {
    cluster: Cluster,
    broken: Vec<String>,
    requests: usize,
}

impl Subject {
    async fn start() -> Subject {
        // Freed memory that stays resident would hide the cost of the next request.
        let environment = vec![("_RJEM_MALLOC_CONF", "dirty_decay_ms:0".to_owned())];
        let log = "info,atelier_api=debug,atelier_http=debug";
        let cluster = Cluster::start(Setup { peers: 1, environment, log, ..Setup::default() });
        cluster.ready(1).await;
        risen(&cluster.client(), FEATURE_LEVEL).await;

        let (pid, cap) = (Pid::from_raw(cluster.pid(1) as i32), Some(MEMORY_BYTES_MAX));
        prlimit(pid, Resource::Data, Rlimit { current: cap, maximum: cap }).expect("it is a child");
        Subject { cluster, broken: Vec::new(), requests: 0 }
    }

    /// Sends a request of so many bytes, and checks how far the node's peak memory rises.
    async fn measure<T>(&mut self, case: &str, bytes: usize, send: impl Future<Output = T>) -> T {
        let pid = self.cluster.pid(1);
        std::fs::write(format!("/proc/{pid}/clear_refs"), "5").expect("the peak is reset");
        let before = resident_bytes(pid);
        let response = send.await;
        let used = peak_resident_bytes(pid).saturating_sub(before);
        if used > 20 * bytes as u64 + (64 << 20) {
            self.broken.push(format!("{case}: {bytes} bytes took {} MiB", used >> 20));
        }
        self.requests += 1;
        response
    }

    fn check_length(&mut self, case: &str, bytes: usize, bytes_max: usize) {
        if bytes > bytes_max {
            self.broken.push(format!("{case}: the response has {bytes} bytes"));
        }
    }

    fn finish(mut self, requests_min: usize) {
        let log = self.cluster.log_of(1);
        let long = log.lines().filter(|line| line.len() > LOG_LINE_BYTES_MAX);
        self.broken.extend(long.map(|line| format!("a long log line: {line:.300}")));
        assert!(self.broken.is_empty(), "{}", self.broken.join("\n"));
        assert!(self.requests >= requests_min, "only {} requests", self.requests);
    }
}
