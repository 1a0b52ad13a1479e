//! The names of archived objects, and the index that finds them.
//!
//! ```text
//!   results/<tenant>/<job>/<n>.png, input.png, mask.png, control.png, job.json
//!   results/<tenant>/<job>~<version>/…   a later job with the same id
//!   index/jobs/<job>                     index/images/<digest>
//!   index/tenants/<tenant>/jobs/<job>    index/tenants/<tenant>/images/<digest>
//!   index/runs/<job or digest>/<run>     each cluster and tenant that has archived it
//!   index/reused/<job>                   a second tenant has archived a job with this id
//! ```
//!
//! Two tenants can have the same image, and after a purge the same job id. Each tenant therefore
//! has its own index, beside the shared one. Both name the first writer. An id also returns when a
//! restored cluster runs a job again, and clusters can share a bucket. The runs say whose each is.

use crate::owner::{Owner, format_id, parse_id};
use atelier_artifacts::tenant_segment;
use atelier_ports::lineage::{base_of, generation_of};
use atelier_state::{Digest, Job, JobId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The directory of the ids that several tenants have archived.
pub(super) const REUSED: &str = "index/reused";

/// What the index finds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Key {
    Job(JobId),
    Image(Digest),
}

impl Key {
    /// Returns the name of its index object, in a tenant's index or in the shared one.
    pub(super) fn name(self, tenant: Option<&str>) -> String {
        let index = index(tenant);
        match self {
            Key::Job(job) => format!("{index}/jobs/{job}"),
            Key::Image(digest) => format!("{index}/images/{digest}"),
        }
    }

    /// Returns the directory of its runs.
    pub(super) fn runs(self) -> String {
        match self {
            Key::Job(job) => format!("index/runs/{job}"),
            Key::Image(digest) => format!("index/runs/{digest}"),
        }
    }
}

/// Returns the directory of a tenant's index, or of the shared one.
pub(super) fn index(tenant: Option<&str>) -> String {
    tenant.map_or_else(|| "index".to_owned(), |it| format!("index/tenants/{}", tenant_segment(it)))
}

/// The content of an index object.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Entry {
    pub(super) object: String,
    job: String,
    pub(super) tenant: String,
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

/// A cluster that archives jobs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Writer<'a> {
    /// `None` for a new cluster that has no id yet.
    pub(super) owner: Option<Owner>,
    /// Its name with its lineage.
    pub(super) lineage: &'a str,
}

impl Writer<'_> {
    /// Names a run. Those of a job sort by the time at which they finished.
    pub(super) fn run(self, key: Key, job: &Job, version: &str) -> String {
        let order = match key {
            Key::Job(_) => format!("{:020}.{version}", job.finished_ms),
            Key::Image(_) => "image".to_owned(),
        };
        let (id, generation) =
            (format_id(self.owner.map_or(0, |it| it.id)), generation_of(self.lineage));
        let [name, lineage, tenant] =
            [base_of(self.lineage), self.lineage, &job.submit.tenant].map(short_hash);
        format!("{}/{order}-{id}-{generation}-{name}-{lineage}-{tenant}", key.runs())
    }

    /// Whether what an earlier version archived, without a run, may be this cluster's.
    pub(super) fn predates_runs(self) -> bool {
        self.owner.is_some_and(Owner::predates_ids)
    }

    /// Selects this cluster's first run, of a tenant if one is given. Those of its restored copies
    /// come last.
    pub(super) fn first_run(self, names: Vec<String>, tenant: Option<&str>) -> Option<String> {
        let (owner, own_tenant) = (self.owner?, tenant.map(short_hash));
        let [own_name, own_lineage] = [base_of(self.lineage), self.lineage].map(short_hash);
        let rank = |run: &str| {
            let parts: Vec<&str> = run.rsplit('/').next()?.split('-').collect();
            let [_, id, generation, name, lineage, tenant] = parts[..] else { return None };
            let (id, is_earlier) =
                (parse_id(id)?, generation.parse::<u64>().ok()? < generation_of(self.lineage));
            // A restore from a backup without an id gets another id than the cluster had by then.
            let is_own = id == owner.id || owner.predates_ids() && (id == 0 || is_earlier);
            let is_visible =
                is_own && name == own_name && own_tenant.iter().all(|own| own == tenant);
            is_visible.then_some(!is_earlier && lineage != own_lineage)
        };
        names.into_iter().filter_map(|name| Some((rank(&name)?, name))).min().map(|(_, name)| name)
    }
}

fn short_hash(text: &str) -> String {
    format!("{:.32}", blake3::hash(text.as_bytes()).to_hex().as_str())
}
