//! Gives uploads their names, and finds the files that names stand for.

use super::Pools;
use super::file_path::{FilePath, counter_of, place_of_result};
use crate::RequestContext;
use crate::comfy::cache::Cache;
use crate::results::ResultFile;
use atelier_state::file_names::{NameFile, NamedFile};
use atelier_state::lists::PhaseKind;
use atelier_state::pools::PoolChange;
use atelier_state::{State, features};
use bytes::Bytes;
use std::time::Duration;
use tonic::Status;

/// Below feature level 26: the given name and the time of this node's uploads, by tenant and own name.
pub(super) type Renamed = Cache<(String, String), (String, Duration), { 1024 * 1024 }>;

impl Pools {
    /// Stores an upload for the caller's tenant. Returns its path, which has a number if it may not
    /// `overwrite` another file. Its name follows from its content if the settings say so, and until
    /// all nodes are upgraded.
    pub(crate) async fn put_named_input(
        &self,
        context: &RequestContext,
        wanted: FilePath,
        overwrite: bool,
        content: Bytes,
    ) -> Result<FilePath, Status> {
        let tenant = context.tenant_of("");
        let input = self.inputs.put_input(context, "", &wanted.name, content).await?;
        let by_content =
            FilePath { kind: "input", subfolder: String::new(), name: input.name.clone() };
        self.replica.know_the_newest(context.deadline).await?;
        if self.replica.state().features() < features::RESILIENCE {
            let bytes = 2 * (tenant.len() + wanted.name.len()) + input.name.len();
            self.renamed.insert(
                (tenant.into(), wanted.name),
                (input.name.clone(), self.clock.now()),
                bytes,
            );
            return Ok(by_content);
        }

        let is_own = |file: &NamedFile| file.input == input.name;
        let may_take = |file: &NamedFile| overwrite || file.input.is_empty() || is_own(file);
        loop {
            let state = self.replica.state();
            let is_free = |path: &FilePath| named(&state, tenant, path).is_none_or(may_take);
            let mut paths = [wanted.clone()].into_iter().chain((1..).map(|it| wanted.numbered(it)));
            let path = paths.find(is_free).expect("a tenant has a bounded number of names");

            let mut order =
                NameFile::new(tenant.into(), path.key(), input.name.clone(), input.bytes);
            order.replaces =
                named(&state, tenant, &path).map(|it| it.input.clone()).unwrap_or_default();
            order.tenant_bytes_max = self.artifacts.named_bytes_max(tenant).await;
            self.change_pools(context, PoolChange::NameFile(order)).await?;

            // Another upload may have taken the name meanwhile. It then counts as the later one.
            if overwrite || named(&self.replica.state(), tenant, &path).is_some_and(is_own) {
                return Ok(if state.settings().names_uploads_by_content() {
                    by_content
                } else {
                    path
                });
            }
        }
    }

    /// Finds a file of a tenant's results by the name that the history gives it.
    pub(crate) async fn result_named(
        &self,
        state: &State,
        tenant: &str,
        name: &str,
    ) -> Result<Option<ResultFile>, Status> {
        let Some((sequence, index)) = counter_of(name) else { return Ok(None) };
        let in_pool = |(pool, _)| {
            let succeeded = state.select_pool(pool, Some(tenant), [PhaseKind::Succeeded].into());
            let job = succeeded.accepted_before(sequence.saturating_add(1)).next();
            job.filter(|job| job.sequence == sequence && job.submit.is_workflow())
        };
        let Some(job) = state.pools().find_map(in_pool) else { return Ok(None) };

        let manifest = self.results.manifest_of(job).await?;
        let is_named = |file: &&_| place_of_result(job, index, file)[0] == name;
        let file = manifest.results().get(index).copied().filter(is_named);
        Ok(file.and_then(|_| ResultFile::of_job(job, &manifest, index)))
    }
}

/// Returns what a tenant's name stands for.
pub(crate) fn named<'a>(state: &'a State, tenant: &str, path: &FilePath) -> Option<&'a NamedFile> {
    state.named_file(tenant, &path.key())
}
