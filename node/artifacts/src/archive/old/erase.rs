//! Deletes results that were kept below feature level 19.
//!
//! Several jobs may share an index object, which names the files of the first. It is then pointed at
//! another job's copy.

use super::{OldIndex, PAGE_NAMES, all_image_entries, index, short_hash};
use crate::archive::tenant_segment;
use atelier_ports::blobs::{BlobError, BlobFault};
use atelier_ports::lineage::{base_of, generation_of};
use atelier_state::erasure::Scope;
use atelier_state::{Digest, JobId, State};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const RUNS: &str = "index/runs/";
const UNOWNED: &str = "this result names no cluster, and another cluster uses the bucket; if it is \
                       this one's, erase it with --job, or else give this cluster its own storage.url";

/// An archived job, as its index objects and its folder.
struct OldResult {
    job: JobId,
    entry: String,
    folder: String,
}

impl OldIndex {
    /// Deletes this cluster's results in a scope. An interrupted call can be repeated.
    ///
    /// # Errors
    /// Besides the storage's: a tenant has a result that may be another cluster's. Nothing is deleted.
    pub async fn erase(&self, state: &State, scope: &Scope) -> Result<(), BlobError> {
        let tenant = &*scope.tenant;
        let results = self.results_in(state, scope).await?;
        if results.is_empty() {
            return Ok(());
        }
        // Only a run names a result's cluster. A job that the caller has named needs no such proof.
        if scope.job.is_none()
            && let Some(unowned) = results.iter().find(|it| !it.entry.starts_with(RUNS))
            && self.has_another_cluster(state).await?
        {
            let object = format!("{}/{}", self.bucket.location(), unowned.folder);
            return Err(BlobError { object, cause: BlobFault::Other, detail: UNOWNED.to_owned() });
        }

        let erased = BTreeSet::from_iter(results.iter().map(|it| it.folder.as_str()));
        let mut copies = BTreeMap::new();
        let parent = format!("results/{}", tenant_segment(tenant));
        for folder in self.bucket.folders(&parent).await? {
            let folder = format!("{parent}/{folder}");
            if !erased.contains(folder.as_str()) {
                copies.extend(self.images_in(&folder).await?);
            }
        }

        for OldResult { job, entry, folder } in &results {
            for (image, _) in self.images_in(folder).await? {
                self.unindex_image(image, tenant, &erased, copies.get(&image)).await?;
            }
            // `job.json` goes last, because it names the images.
            let mut objects = self.bucket.list(folder).await?;
            objects.sort_by_key(|it| it.name.ends_with("/job.json"));
            for object in objects {
                self.bucket.delete(&object.name).await?;
            }
            self.unindex_job(*job, tenant, entry, &erased).await?;
        }
        Ok(())
    }

    async fn results_in(&self, state: &State, scope: &Scope) -> Result<Vec<OldResult>, BlobError> {
        let tenant = Some(&*scope.tenant);
        let jobs = match scope.job {
            Some(job) => vec![job],
            None => self.list(state, format!("{}/jobs", index(tenant))).await?.to_vec(),
        };

        let mut results = Vec::new();
        for job in jobs {
            for entry in self.find(state, ("jobs", job.to_string()), tenant).await? {
                let own = format!("results/{}/{job}", tenant_segment(&scope.tenant));
                let named =
                    self.entry(&entry).await?.as_ref().and_then(folder_of).map(String::from);
                let folder = named.filter(|it| it.starts_with(&own)).unwrap_or(own);
                results.push(OldResult { job, entry, folder });
            }
        }
        Ok(results)
    }

    /// Whether the bucket's backups or indexes show a cluster that is not this one or its ancestor.
    async fn has_another_cluster(&self, state: &State) -> Result<bool, BlobError> {
        let runs = self.bucket.list_page("index/runs", "", PAGE_NAMES).await?;
        if runs.iter().any(|run| self.rank(state, run, None).is_none()) {
            return Ok(true);
        }

        // Any cluster has the id 0 until its upgrade, and a restore may have changed the id.
        let mut own = Vec::from([0, state.cluster().id].map(|id| format!("cluster-{id:016x}")));
        let mut folders = self.bucket.folders("index").await?;
        for lineage in self.bucket.folders("backups").await? {
            if base_of(&lineage) != base_of(&self.cluster) {
                return Ok(true);
            }
            let is_ancestor = generation_of(&lineage) < generation_of(&self.cluster);
            let found = self.bucket.folders(&format!("backups/{lineage}")).await?;
            if is_ancestor { own.extend(found) } else { folders.extend(found) }
        }
        Ok(folders.iter().any(|folder| folder.starts_with("cluster-") && !own.contains(folder)))
    }

    /// Returns the images that a folder's `job.json` names, each with an index object for it.
    async fn images_in(&self, folder: &str) -> Result<Vec<(Digest, Value)>, BlobError> {
        let record = self.entry(&format!("{folder}/job.json")).await?.unwrap_or_default();
        let image = |image: &Value| {
            let entry = json!({
                "object": format!("{folder}/{}", image["file"].as_str()?),
                "job": record["id"],
                "tenant": record["tenant"],
                "digest": image["digest"],
            });
            Some((image["digest"].as_str()?.parse().ok()?, entry))
        };
        let lists = ["images", "inputs"].into_iter().filter_map(|list| record[list].as_array());
        Ok(lists.flatten().filter_map(image).collect())
    }

    async fn unindex_image(
        &self,
        image: Digest,
        tenant: &str,
        erased: &BTreeSet<&str>,
        copy: Option<&Value>,
    ) -> Result<(), BlobError> {
        let own = format!("{}/images/{image}", index(Some(tenant)));
        self.redirect(&own, erased, copy.cloned()).await?;

        let mut other = None;
        for name in all_image_entries(&*self.bucket, image).await? {
            other = other.or(self.entry(&name).await?);
        }
        self.redirect(&format!("index/images/{image}"), erased, other).await?;

        for run in self.bucket.list(&format!("index/runs/{image}")).await? {
            if copy.is_none() && run.name.ends_with(&short_hash(tenant)) {
                self.bucket.delete(&run.name).await?;
            }
        }
        Ok(())
    }

    async fn unindex_job(
        &self,
        job: JobId,
        tenant: &str,
        entry: &str,
        erased: &BTreeSet<&str>,
    ) -> Result<(), BlobError> {
        if entry.starts_with(RUNS) {
            self.bucket.delete(entry).await?;
        }
        let other = match self.bucket.list(&format!("index/runs/{job}")).await?.first() {
            Some(run) => self.entry(&run.name).await?,
            None => None,
        };
        for scope in [None, Some(tenant)] {
            self.redirect(&format!("{}/jobs/{job}", index(scope)), erased, other.clone()).await?;
        }
        Ok(())
    }

    /// Replaces or deletes an index object, if it names a file in an erased folder.
    async fn redirect(
        &self,
        name: &str,
        erased: &BTreeSet<&str>,
        replacement: Option<Value>,
    ) -> Result<(), BlobError> {
        let Some(entry) = self.entry(name).await? else { return Ok(()) };
        if !folder_of(&entry).is_some_and(|folder| erased.contains(folder)) {
            return Ok(());
        }
        let Some(mut replacement) = replacement.filter(Value::is_object) else {
            return self.bucket.delete(name).await;
        };
        replacement["has_run"] = entry["has_run"].clone();
        self.bucket.put(name, replacement.to_string().into()).await
    }
}

fn folder_of(entry: &Value) -> Option<&str> {
    Some(entry["object"].as_str()?.rsplit_once('/')?.0)
}
