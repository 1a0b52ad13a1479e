//! What each read route and the idle loops cost in an old cluster, against one with a tenth of its jobs.
//!
//! The routes come from the OpenAPI document, so a new one is measured too. Both clusters run at
//! the same time, and requests alternate between them.

use std::time::{Duration, Instant};

use atelier_bench::report::{Report, cpu_ms, median};
use atelier_client::WorkflowRequest;
use atelier_testing::support::{Cluster, Setup, number as variable};
use futures_util::stream::{self, StreamExt};
use serde_json::Value;

use crate::queue::{drained, fill, number, own, set};
use crate::{extent, instant, write};

/// Finished jobs of the older cluster.
const JOBS: u64 = 200_000;
/// For each finished job of this many, one is kept, and one workflow waits for a worker.
const ONE_IN: u64 = 20;
const REQUESTS: usize = 11;
/// Longer than the interval of surveys and collections.
const IDLE_S: u64 = 330;
/// Further requests, with queries that clients send. `{n}` makes each one a new search.
const QUERIES: [&str; 8] = [
    "/api/v1/jobs?phase=succeeded&limit=20&search=picture",
    "/api/v1/jobs?phase=succeeded&limit=20&search=picture&count=false&tenant=default",
    "/api/v1/jobs?phase=succeeded&limit=20&search=zebra",
    "/api/v1/jobs?phase=succeeded&limit=20&search=zebra{n}",
    "/api/v1/jobs?phase=failed",
    "/api/v1/jobs?node=1",
    "/api/v1/jobs?pool=studio",
    "/api/jobs?limit=20",
];

/// A cluster, with the values for the parameters of routes.
struct Subject {
    cluster: Cluster,
    leader: u64,
    job: String,
    digest: String,
}

pub(crate) async fn measure() {
    let (jobs, short) = extent("JOBS", JOBS);
    let subjects = [Subject::start(jobs / 10).await, Subject::start(jobs).await];
    let mut report = Report::new("Growth").about(&format!(
        "`make bench-endurance ONLY=growth`: two clusters, with {} and {jobs} finished jobs. For one \
         in {ONE_IN}, a job is kept and a workflow waits. The median of {REQUESTS} requests to \
         each leader, in turn.",
        jobs / 10
    ));

    // First, because some routes read the jobs that have ended in the last two minutes.
    let idle = Duration::from_secs(variable("IDLE_S", IDLE_S));
    let before = subjects.each_ref().map(Subject::cpu_ms);
    tokio::time::sleep(idle).await;
    let [few, many] = [0, 1].map(|at| (subjects[at].cpu_ms() - before[at]) / idle.as_secs_f64());
    let beside = format!("{few:.0} and {many:.0} ms of CPU time a second, on three nodes");
    report.row("idle", format!("{:.2} ×", many / few), beside);

    let document: Value = subjects[0].json("/openapi.json").await;
    let routes = document["paths"].as_object().expect("paths").iter();
    let routes = routes.filter(|(_, route)| route.get("get").is_some()).map(|(path, _)| &**path);
    for path in routes.chain(QUERIES) {
        compare(&mut report, &subjects, path).await;
    }
    write(&report, short);
}

async fn compare(report: &mut Report, subjects: &[Subject; 2], route: &str) {
    let (mut times, mut replies) = ([Vec::new(), Vec::new()], [(0, 0); 2]);
    for round in 0..REQUESTS {
        for (at, subject) in subjects.iter().enumerate() {
            let path = subject.path(route).replace("{n}", &round.to_string());
            let begun = Instant::now();
            let (status, body) = subject.cluster.get(subject.leader, &path).await;
            times[at].push(begun.elapsed());
            replies[at] = (status, body.len());
        }
    }

    let [few, many] = times.map(|mut times| median(&mut times).as_secs_f64() * 1e3);
    let [(_, few_bytes), (status, many_bytes)] = replies;
    let beside = format!("{few:.2} and {many:.2} ms; {few_bytes} and {many_bytes} bytes; {status}");
    report.row(&format!("`{route}`"), format!("{:.2} ×", many / few), beside);
}

impl Subject {
    async fn start(jobs: u64) -> Subject {
        let cluster = Cluster::start(Setup { log: "warn", ..instant() });
        let client = cluster.client();
        set(&client, &[("retention.jobs", number(1_000_000))]).await;
        cluster.cli(&["config", "set", "stars.jobs_max=100000", "stars.tenant_jobs_max=100000"]);
        fill(&client, jobs, 20_000, |number| own(number).keep(number % ONE_IN == 0)).await;
        drained(&client).await;

        let leader = cluster.leader().await;
        let mut subject = Subject { cluster, leader, job: String::new(), digest: String::new() };
        let newest = &subject.json("/api/v1/jobs?limit=1").await["jobs"][0];
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        (subject.job, subject.digest) = (text(&newest["id"]), text(&newest["images"][0]["digest"]));

        subject.cluster.cli(&["pool", "add", "studio", "--protocol", "comfyui"]);
        subject.cluster.cli(&["config", "set", "pools.tenants.studio=default"]);
        let submit = |_| async {
            let graph = br#"{"1": {"class_type": "SaveImage", "inputs": {}}}"#;
            let request = WorkflowRequest::parse(graph).expect("a graph");
            client.submit_workflow(&request).await.expect("it is accepted");
        };
        stream::iter(0..jobs / ONE_IN).for_each_concurrent(16, submit).await;
        subject
    }

    /// Fills in the parameters of a route. Those without a value here name nothing.
    fn path(&self, route: &str) -> String {
        let path = route.replace("{id}", &self.job).replace("{digest}", &self.digest);
        path.replace("{index}", "0")
    }

    async fn json(&self, path: &str) -> Value {
        serde_json::from_str(&self.cluster.get(self.leader, path).await.1).expect("JSON")
    }

    fn cpu_ms(&self) -> f64 {
        self.cluster.ids().into_iter().map(|id| cpu_ms(self.cluster.pid(id))).sum()
    }
}
