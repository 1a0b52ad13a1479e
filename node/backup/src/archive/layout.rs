//! The names of archived objects and of their index.
//!
//! ```text
//!   <result> = <tenant>/<job>-<accepted index>[@<lineage>]
//!   results/cluster-<id>/<result>/<n>.png, input.png, mask.png, control.png, job.json
//!                    of a pool:   <n>.<ext>, input-<n>.<ext>, workflow.json, manifest.json
//!   index/cluster-<id>/all/<inverted job>/<result>.<digest of job.json>
//!   index/cluster-<id>/tenants/<tenant>/<inverted job>/<result>.<digest of job.json>
//!   index/cluster-<id>/images/<digest>/<result>.<file>
//! ```
//!
//! No two jobs have the same `<result>`. S3 lists only in ascending order, so the inverted id puts
//! the newest job first. A listing alone says which `job.json` to read, and how to verify it.

use atelier_artifacts::tenant_segment;
use atelier_ports::lineage::{LINEAGE_MARK, base_of, generation_of};
use atelier_state::erasure::{Erasure, Scope};
use atelier_state::mutants::FeatureBug;
use atelier_state::{Job, JobId, LogIndex, State};

/// The names of one lineage of one cluster.
pub(super) struct Layout<'a> {
    folder: String,
    /// With its mark; empty before the first restore.
    pub(super) lineage: &'a str,
}

/// What the name of an index object says.
pub(super) struct Entry {
    pub(super) job: JobId,
    pub(super) accepted: LogIndex,
    /// Percent-encoded.
    pub(super) tenant: String,
    /// The name and the shortened digest of `job.json`.
    pub(super) record: (String, Option<String>),
    /// Orders the results with one id: by age, and those of sibling lineages last. It is `None` for
    /// a cluster that was restored from this one, whose results are not visible.
    pub(super) rank: Option<(bool, u64, LogIndex)>,
}

impl<'a> Layout<'a> {
    pub(super) fn new(state: &State, cluster: &'a str) -> Layout<'a> {
        let folder = format!("cluster-{:016x}", state.cluster().id);
        Layout { folder, lineage: &cluster[base_of(cluster).len()..] }
    }

    pub(super) fn result(&self, job: &Job) -> String {
        self.result_of(job.id(), job.accepted, &job.submit.tenant)
    }

    pub(super) fn result_of(&self, id: JobId, accepted: LogIndex, tenant: &str) -> String {
        let accepted = if FeatureBug::KeptResultOverwritten.is_on() { 0 } else { accepted.0 };
        format!("{}/{id}-{accepted}{}", tenant_segment(tenant), self.lineage)
    }

    pub(super) fn object(&self, result: &str, file: &str) -> String {
        format!("results/{}/{result}/{file}", self.folder)
    }

    /// Returns the `<result>` of an object's name.
    pub(super) fn result_in<'n>(&self, object: &'n str) -> &'n str {
        let folder = object.rsplit_once('/').map_or(object, |(folder, _)| folder);
        folder.splitn(3, '/').last().unwrap_or_default()
    }

    /// Returns the directory of a tenant's results.
    pub(super) fn results_of(&self, tenant: &str) -> String {
        format!("results/{}/{}", self.folder, tenant_segment(tenant))
    }

    /// Returns the directory of the whole index.
    pub(super) fn index(&self) -> String {
        format!("index/{}", self.folder)
    }

    /// Returns the directory that indexes the jobs of a tenant, or of all.
    pub(super) fn jobs(&self, tenant: Option<&str>) -> String {
        match tenant {
            Some(tenant) => format!("index/{}/tenants/{}", self.folder, tenant_segment(tenant)),
            None => format!("index/{}/all", self.folder),
        }
    }

    /// Returns the part of [`Layout::jobs`] for one id. The first segment changes every nine hours,
    /// which keeps the folders of a file system small.
    pub(super) fn job(&self, job: JobId, tenant: Option<&str>) -> String {
        let inverted = JobId(!job.0).to_string();
        format!("{}/{}/{}", self.jobs(tenant), &inverted[..5], &inverted[5..])
    }

    /// Returns `None` for a foreign name.
    pub(super) fn parse(&self, name: &str) -> Option<Entry> {
        let mut segments = name.rsplit('/');
        let ((result, digest), tenant) = (segments.next()?.split_once('.')?, segments.next()?);
        let (run, lineage) = result.split_at(result.find(LINEAGE_MARK).unwrap_or(result.len()));
        let (job, accepted) = run.split_once('-')?;
        let (job, accepted) = (job.parse().ok()?, LogIndex(accepted.parse().ok()?));
        let (generation, own) = (generation_of(lineage), generation_of(self.lineage));
        let is_sibling = generation == own && lineage != self.lineage;
        let rank = (generation <= own).then_some((is_sibling, generation, accepted));
        let record = (self.object(&format!("{tenant}/{result}"), "job.json"), Some(digest.into()));
        Some(Entry { job, accepted, tenant: tenant.to_owned(), record, rank })
    }
}

impl Entry {
    /// Whether it is an archived copy of this job.
    pub(super) fn is_of(&self, job: &Job) -> bool {
        self.accepted == job.accepted && self.tenant == tenant_segment(&job.submit.tenant)
    }

    /// Whether it is in a scope, and was accepted before that scope's erasure.
    pub(super) fn is_covered(&self, scope: &Scope, erasure: &Erasure) -> bool {
        let is_earlier = |(is_sibling, generation, accepted)| {
            is_sibling || (generation, accepted) < (erasure.generation, erasure.begun)
        };
        self.tenant == tenant_segment(&scope.tenant)
            && scope.job.is_none_or(|job| job == self.job)
            && self.rank.is_some_and(is_earlier)
    }
}

/// Orders the visible entries of one id. Of a job that two lineages have archived, the first stays.
pub(super) fn results(mut entries: Vec<Entry>) -> Vec<Entry> {
    let mut seen = std::collections::BTreeSet::new();
    entries.sort_by_key(|it| it.rank);
    entries.retain(|it| it.rank.is_some() && seen.insert((it.accepted, it.tenant.clone())));
    entries
}
