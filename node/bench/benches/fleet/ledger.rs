//! What the clients submit, and whether the cluster's jobs, images and usage agree with it.

use std::collections::BTreeMap;
use std::ops::Range;

use atelier_client::{Client, Job, JobId, JobInfo, JobRequest, Options, Phase, Tls, UsageQuery};
use atelier_testing::Production;
use futures_util::{StreamExt, stream};

use crate::worker::{DEFAULTS, image};

/// The name of each tenant, and the steps of its jobs.
const TENANTS: [(&str, u32); 2] = [("studio", 8), ("shop", 9)];
const CALLS_AT_ONCE: usize = 8;

pub(crate) struct Ledger {
    tenants: Vec<Client>,
    /// The seed of each accepted job. The seed also selects the tenant.
    seeds: BTreeMap<JobId, u64>,
}

/// Returns a client that uses only this node.
pub(crate) fn connect(cluster: &Production, node: u64, key: &str) -> Client {
    let tls = Tls { ca: cluster.read("ca.pem").into(), identity: None, domain: None };
    let options = Options { tls: Some(tls), learn_members: false, ..Options::default() };
    let key = key.parse().expect("an API key");
    Client::connect_with_key([cluster.grpc(node)], options, &key).expect("an address")
}

/// Returns all jobs of the cluster.
pub(crate) async fn jobs(admin: &Client) -> Vec<Job> {
    let (mut jobs, mut after) = (Vec::new(), Some(String::new()));
    while let Some(cursor) = after {
        let page = admin.job_infos("", &[], 500, &cursor).await.expect("a page of jobs");
        jobs.extend(page.jobs.into_iter().map(JobInfo::into_summary));
        after = page.next;
    }
    jobs
}

/// Returns the jobs per second within a period, as the sum of the workers' own rates. Counting the
/// jobs instead would be off by up to one for each worker.
pub(crate) fn throughput(jobs: &[Job], period_ms: &Range<u64>) -> f64 {
    let mut ends = BTreeMap::<_, Vec<u64>>::new();
    for job in jobs {
        let end = job.finished_ms.filter(|end| period_ms.contains(end));
        ends.entry(job.node).or_default().extend(end);
    }
    let rate = |ends: &Vec<u64>| {
        let span = ends.iter().max()? - ends.iter().min()?;
        (span > 0).then(|| (ends.len() - 1) as f64 * 1e3 / span as f64)
    };
    ends.values().filter_map(rate).sum()
}

impl Ledger {
    pub(crate) fn new(cluster: &Production) -> Ledger {
        let tenants = TENANTS.iter().map(|(name, _)| {
            let key = cluster.cli(&["key", "create", name, "--role", "generate"]).key();
            connect(cluster, Production::PRIMARY, &key)
        });
        Ledger { tenants: tenants.collect(), seeds: BTreeMap::new() }
    }

    pub(crate) fn accepted(&self) -> usize {
        self.seeds.len()
    }

    pub(crate) async fn submit(&mut self, count: usize) {
        let tenants = &self.tenants;
        let submit = async |seed: usize| {
            let (client, (_, steps)) = (&tenants[seed % 2], TENANTS[seed % 2]);
            let request = JobRequest::new("a cat").seed(seed as u64).steps(steps);
            // The engine has no model version, so the cluster knows no default size.
            let request = request.width(DEFAULTS.width).height(DEFAULTS.height);
            (client.submit_request(&request).await.expect("it is accepted").job, seed as u64)
        };
        let seeds = stream::iter(self.accepted()..self.accepted() + count);
        let accepted: Vec<_> = seeds.map(submit).buffered(CALLS_AT_ONCE).collect().await;
        self.seeds.extend(accepted);
    }

    /// Counts the accepted jobs that did not succeed, and the jobs that no client submitted.
    pub(crate) fn lost_and_duplicated(&self, jobs: &[Job]) -> (usize, usize) {
        let known = || jobs.iter().filter(|job| self.seeds.contains_key(&job.job));
        let succeeded = known().filter(|job| job.phase == Phase::Succeeded).count();
        (self.accepted() - succeeded, jobs.len() - known().count())
    }

    /// Counts the jobs whose image a node does not return, byte for byte.
    pub(crate) async fn unreadable(&self, node: &Client, jobs: &[Job]) -> usize {
        let is_unreadable = async |job: &Job| {
            let ([artifact], Some(seed)) = (&job.artifacts[..], self.seeds.get(&job.job)) else {
                return true;
            };
            node.artifact(artifact).await.ok() != Some(image(*seed))
        };
        let checks = stream::iter(jobs).map(is_unreadable).buffer_unordered(CALLS_AT_ONCE);
        checks.map(usize::from).collect::<Vec<_>>().await.into_iter().sum()
    }

    /// Returns each tenant's usage as it reads it and as it counts it, in words.
    pub(crate) async fn usage(&self) -> [Vec<String>; 2] {
        let words = |name: &str, jobs: u64, images: u64, steps: f64, seconds: f64| {
            format!(
                "{name}: {jobs} jobs, {images} images, {steps:.1} megapixel-steps, {seconds:.0} s"
            )
        };
        let (mut read, mut counted) = (Vec::new(), Vec::new());
        for (number, (name, steps)) in TENANTS.into_iter().enumerate() {
            let usage = self.tenants[number].usage(&UsageQuery::default()).await.expect("usage");
            read.extend(usage.rows.iter().map(|row| {
                let name = row.tenant.as_deref().unwrap_or_default();
                words(name, row.jobs, row.images, row.megapixel_steps, row.engine_seconds)
            }));
            let jobs =
                self.seeds.values().filter(|seed| **seed % 2 == number as u64).count() as u64;
            let size = f64::from(DEFAULTS.width * DEFAULTS.height * steps) / 1e6;
            let seconds = crate::worker::JOB.as_secs_f64() * jobs as f64;
            counted.push(words(name, jobs, jobs, size * jobs as f64, seconds));
        }
        [read, counted]
    }
}
