//! The names of archived objects, and the index that finds them.
//!
//! ```text
//!   results/<tenant>/<job>/<n>.png, input.png, mask.png, job.json
//!   results/<tenant>/<job>~<version>/…   a later job with the same id
//!   index/jobs/<job>                     index/images/<digest>
//!   index/tenants/<tenant>/jobs/<job>    index/tenants/<tenant>/images/<digest>
//!   index/runs/<job>/<run>               each job with this id
//! ```
//!
//! Two tenants can have the same image, and after a purge the same job id. Each tenant therefore
//! has its own index, beside the shared one. Both name the first writer. An id also returns when a
//! restored cluster runs a job again, so each cluster finds its own result among the runs.

use crate::owner::{format_id, parse_id};
use atelier_artifacts::tenant_segment;
use atelier_ports::lineage::generation_of;
use atelier_state::{Digest, Job, JobId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// What the index finds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Key {
    Job(JobId),
    Image(Digest),
}

impl Key {
    /// Returns the name of its index object, in a tenant's index or in the shared one.
    pub(super) fn name(self, tenant: Option<&str>) -> String {
        let scope =
            tenant.map_or_else(String::new, |it| format!("tenants/{}/", tenant_segment(it)));
        match self {
            Key::Job(job) => format!("index/{scope}jobs/{job}"),
            Key::Image(digest) => format!("index/{scope}images/{digest}"),
        }
    }
}

/// The content of an index object.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Entry {
    pub(super) object: String,
    job: String,
    tenant: String,
    /// BLAKE3 of the object.
    pub(super) digest: String,
    /// Whether the job is also among the runs. Earlier versions wrote none.
    #[serde(default)]
    pub(super) has_run: bool,
}

impl Entry {
    pub(super) fn new(job: &Job, object: String, digest: Digest) -> Entry {
        let (job, tenant) = (job.id().to_string(), job.submit.tenant.to_string());
        Entry { object, job, tenant, digest: digest.to_string(), has_run: true }
    }

    pub(super) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("strings can be serialized").into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Entry> {
        serde_json::from_slice(bytes).ok()
    }
}

/// Returns the directory of the first job with this tenant and id.
pub(super) fn directory(job: &Job) -> String {
    format!("results/{}/{}", tenant_segment(&job.submit.tenant), job.id())
}

/// Returns the directory of the writers that are about to use [`directory`].
pub(super) fn claims(job: &Job) -> String {
    format!("index/claims/{}/{}", tenant_segment(&job.submit.tenant), job.id())
}

/// Returns the directory of the runs of a job id.
pub(super) fn runs(job: JobId) -> String {
    format!("index/runs/{job}")
}

/// A cluster that archives jobs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Writer<'a> {
    /// 0 until it has one.
    pub(super) id: u64,
    /// Its name with its lineage.
    pub(super) lineage: &'a str,
}

impl Writer<'_> {
    /// Names a run. The names of a job's runs sort by the time at which they finished.
    pub(super) fn run(self, job: &Job, version: &str) -> String {
        let (id, generation) = (format_id(self.id), generation_of(self.lineage));
        let (lineage, tenant) = (short_hash(self.lineage), short_hash(&job.submit.tenant));
        let name =
            format!("{:020}-{id}-{generation}-{lineage}-{tenant}-{version}", job.finished_ms);
        format!("{}/{name}", runs(job.id()))
    }

    /// Selects the first run, of a tenant if one is given. Those of other clusters come last, and
    /// before them those of restored copies of this cluster.
    pub(super) fn first_run(self, names: Vec<String>, tenant: Option<&str>) -> Option<String> {
        let (own_lineage, own_tenant) = (short_hash(self.lineage), tenant.map(short_hash));
        let rank = |name: &str| {
            let parts: Vec<&str> = name.rsplit('/').next()?.split('-').collect();
            let [_, id, generation, lineage, tenant, _] = parts[..] else { return None };
            let is_earlier = generation.parse::<u64>().ok()? < generation_of(self.lineage);
            let rank =
                (![0, self.id].contains(&parse_id(id)?), !is_earlier && lineage != own_lineage);
            own_tenant.as_ref().is_none_or(|own| own == tenant).then_some(rank)
        };
        names.into_iter().filter_map(|name| Some((rank(&name)?, name))).min().map(|(_, name)| name)
    }
}

fn short_hash(text: &str) -> String {
    format!("{:.32}", blake3::hash(text.as_bytes()).to_hex().as_str())
}
