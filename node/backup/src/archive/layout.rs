//! The names of archived objects, and the index that finds them.
//!
//! ```text
//!   results/<tenant>/<job>/<n>.png, input.png, mask.png, job.json
//!   index/jobs/<job>                     index/images/<digest>
//!   index/tenants/<tenant>/jobs/<job>    index/tenants/<tenant>/images/<digest>
//! ```
//!
//! Two tenants can have the same image, and after a purge the same job id. Each tenant therefore
//! has its own index, beside the shared one, which names the last writer.

use atelier_state::{Digest, Job, JobId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// File systems and some services limit a segment of a name to 255 bytes.
const SEGMENT_BYTES_MAX: usize = 200;

/// What the index finds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Key {
    Job(JobId),
    Image(Digest),
}

impl Key {
    /// Returns the name of its index object, in a tenant's index or in the shared one.
    pub(super) fn name(self, tenant: Option<&str>) -> String {
        let scope = tenant.map_or_else(String::new, |name| format!("tenants/{}/", segment(name)));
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
}

impl Entry {
    pub(super) fn new(job: &Job, object: String, digest: Digest) -> Entry {
        let (job, tenant) = (job.id().to_string(), job.submit.tenant.to_string());
        Entry { object, job, tenant, digest: digest.to_string() }
    }

    pub(super) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("strings can be serialized").into()
    }
}

/// Returns the directory of a job's files.
pub(super) fn directory(job: &Job) -> String {
    format!("results/{}/{}", segment(&job.submit.tenant), job.id())
}

/// Percent-encodes a tenant. An empty or long result ends in `~` and the tenant's hash.
pub(super) fn segment(tenant: &str) -> String {
    let mut encoded = String::new();
    for byte in tenant.bytes() {
        let is_inner_dot = byte == b'.' && !encoded.is_empty();
        let next = match byte.is_ascii_alphanumeric() || b"-_".contains(&byte) || is_inner_dot {
            true => char::from(byte).to_string(),
            false => format!("%{byte:02X}"),
        };
        if encoded.len() + next.len() > SEGMENT_BYTES_MAX {
            return with_hash(&encoded, tenant);
        }
        encoded.push_str(&next);
    }
    if encoded.is_empty() { with_hash(&encoded, tenant) } else { encoded }
}

fn with_hash(start: &str, tenant: &str) -> String {
    format!("{start}~{:.32}", blake3::hash(tenant.as_bytes()).to_hex().as_str())
}
