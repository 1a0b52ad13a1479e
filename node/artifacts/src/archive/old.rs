//! Reads the index of the results that were kept below feature level 19. Only an erasure
//! changes it.
//!
//! ```text
//!   index/jobs/<job>                     index/images/<digest>
//!   index/tenants/<tenant>/jobs/<job>    index/tenants/<tenant>/images/<digest>
//!   index/runs/<job or digest>/<run>     each cluster and tenant that has archived it
//! ```
//!
//! All clusters in a bucket share it. The first four name the first writer's object, and the runs
//! say whose each result is.

mod erase;

use super::tenant_segment;
use atelier_ports::blobs::{BlobError, BlobStore};
use atelier_ports::lineage::{base_of, generation_of};
use atelier_state::{Digest, JobId, State, features};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::Mutex;

const PAGE_NAMES: usize = 1_000;

type Ids = Arc<Vec<JobId>>;

/// One cluster's view of the index of results that were kept below feature level 19.
///
/// From that level on nothing is added to the index, so each listing is made once. Every method fails
/// only if the storage does, and the caller sets its deadline.
pub struct OldIndex {
    bucket: Arc<dyn BlobStore>,
    cluster: String,
    exists: OnceLock<bool>,
    listings: Mutex<BTreeMap<String, Arc<Mutex<Listing>>>>,
}

#[derive(Default)]
struct Listing {
    ids: Ids,
    last: String,
    is_complete: bool,
}

impl OldIndex {
    /// Creates the view of the cluster with this name and lineage.
    pub fn new(bucket: Arc<dyn BlobStore>, cluster: String) -> OldIndex {
        OldIndex { bucket, cluster, exists: OnceLock::new(), listings: Mutex::default() }
    }

    /// Returns the name and digest of each `job.json` of this cluster with an id, oldest first. For
    /// a damaged index object, it returns that object's name without a digest.
    pub async fn records(
        &self,
        state: &State,
        job: JobId,
        tenant: Option<&str>,
    ) -> Result<Vec<(String, Option<String>)>, BlobError> {
        let mut records = Vec::new();
        for name in self.find(state, ("jobs", job.to_string()), tenant).await? {
            let entry = self.entry(&name).await?.unwrap_or_default();
            let field = |key: &str| entry[key].as_str().map(str::to_owned);
            records.push((field("object").unwrap_or(name), field("digest")));
        }
        Ok(records)
    }

    /// Whether this cluster has archived an image, for a tenant if one is given.
    pub async fn has_image(
        &self,
        state: &State,
        image: Digest,
        tenant: Option<&str>,
    ) -> Result<bool, BlobError> {
        Ok(!self.find(state, ("images", image.to_string()), tenant).await?.is_empty())
    }

    /// Lists all job ids, and the job id of each run, both ascending and including those of other
    /// clusters. If a call is cancelled, the next one continues its listing.
    pub async fn ids(&self, state: &State, tenant: Option<&str>) -> Result<(Ids, Ids), BlobError> {
        let all = self.list(state, format!("{}/jobs", index(tenant))).await?;
        Ok((all, self.list(state, "index/runs".to_owned()).await?))
    }

    async fn list(&self, state: &State, directory: String) -> Result<Ids, BlobError> {
        if !self.may_exist(state).await? {
            return Ok(Ids::default());
        }
        let listing = match state.features() >= features::KEPT_BY_INDEX {
            true => self.listings.lock().await.entry(directory.clone()).or_default().clone(),
            false => Arc::default(),
        };
        let mut listing = listing.lock().await;
        while !listing.is_complete {
            let mut names = self.bucket.list_page(&directory, &listing.last, PAGE_NAMES).await?;
            let keys = names.iter().filter_map(|it| it.get(directory.len()..)?.split('/').nth(1));
            let ids = keys.filter_map(|key| key.parse::<JobId>().ok());
            Arc::make_mut(&mut listing.ids).extend(ids);
            listing.is_complete = names.len() < PAGE_NAMES;
            listing.last = names.pop().unwrap_or_default();
        }
        Ok(listing.ids.clone())
    }

    async fn may_exist(&self, state: &State) -> Result<bool, BlobError> {
        if state.features() < features::KEPT_BY_INDEX {
            // A new cluster has no id yet, and must not be taken for one that predates ids.
            return Ok(state.features() > features::FIRST);
        }
        if let Some(exists) = self.exists.get() {
            return Ok(*exists);
        }
        // A storage without any index may be a mount point whose file system comes later.
        if self.bucket.list_page("index", "", 1).await?.is_empty() {
            return Ok(false);
        }
        let exists = !self.bucket.list_page("index/jobs", "", 1).await?.is_empty();
        Ok(*self.exists.get_or_init(|| exists))
    }

    /// Lists the index objects with which this cluster has archived a job or an image.
    async fn find(
        &self,
        state: &State,
        (kind, key): (&str, String),
        tenant: Option<&str>,
    ) -> Result<Vec<String>, BlobError> {
        if !self.may_exist(state).await? {
            return Ok(Vec::new());
        }
        let name = format!("{}/{kind}/{key}", index(tenant));
        let Some(first) = self.entry(&name).await? else { return Ok(Vec::new()) };
        let runs = self.bucket.list(&format!("index/runs/{key}")).await?.into_iter();
        let ranked = runs.filter_map(|it| Some((self.rank(state, &it.name, tenant)?, it.name)));
        let mut runs: Vec<(bool, String)> = ranked.collect();
        runs.sort();
        // The first versions wrote no runs. A damaged object is reported, not taken for an absent one.
        let is_alone = if first.is_object() { first["has_run"] != true } else { runs.is_empty() };
        let first = (is_alone && predates_ids(state)).then_some(name);
        Ok(first.into_iter().chain(runs.into_iter().map(|(_, name)| name)).collect())
    }

    /// Returns `None` for a run that is not visible, and else whether it is of a sibling lineage.
    fn rank(&self, state: &State, run: &str, tenant: Option<&str>) -> Option<bool> {
        let parts: Vec<&str> = run.rsplit('/').next()?.split('-').collect();
        let [_, id, generation, name, lineage, owner] = parts[..] else { return None };
        let id = u64::from_str_radix(id, 16).ok()?;
        let age = generation_of(&self.cluster).checked_sub(generation.parse().ok()?)?;
        // A restore from a backup without an id gets another id than the cluster had by then.
        let is_own = id == state.cluster().id || predates_ids(state) && (id == 0 || age > 0);
        let is_visible = is_own
            && name == short_hash(base_of(&self.cluster))
            && tenant.is_none_or(|tenant| owner == short_hash(tenant));
        is_visible.then(|| age == 0 && lineage != short_hash(&self.cluster))
    }

    async fn entry(&self, name: &str) -> Result<Option<Value>, BlobError> {
        let bytes = self.bucket.get(name).await?;
        Ok(bytes.map(|bytes| serde_json::from_slice(&bytes).unwrap_or_default()))
    }
}

/// Names an image's index objects: the tenant's, then the shared one.
pub(super) fn image_entries(digest: Digest, tenant: Option<&str>) -> Vec<String> {
    let scopes = tenant.into_iter().map(Some).chain([None]);
    scopes.map(|tenant| format!("{}/images/{digest}", index(tenant))).collect()
}

/// Names an image's index object for every tenant.
pub(super) async fn all_image_entries(
    bucket: &dyn BlobStore,
    digest: Digest,
) -> Result<Vec<String>, BlobError> {
    let tenants = bucket.folders("index/tenants").await?;
    Ok(tenants.iter().map(|tenant| format!("index/tenants/{tenant}/images/{digest}")).collect())
}

fn index(tenant: Option<&str>) -> String {
    tenant.map_or_else(|| "index".to_owned(), |it| format!("index/tenants/{}", tenant_segment(it)))
}

fn predates_ids(state: &State) -> bool {
    state.cluster().id == 0 || state.cluster().upgraded_at.0 > 0
}

fn short_hash(text: &str) -> String {
    format!("{:.32}", blake3::hash(text.as_bytes()).to_hex().as_str())
}
