//! What only a member does: it stores the LoRAs of all unfinished jobs, stores versions for
//! ephemeral workers, and deletes the files that nothing in the state refers to.

use super::prefetch::{CHECK_EVERY, fetch_registered};
use super::{POLL, RETRY, Shared};
use atelier_artifacts::Artifacts;
use atelier_artifacts::inventory::needs;
use atelier_artifacts::models::loras_of_unfinished_jobs;
use atelier_ports::{Log, tasks};
use atelier_state::registry::{Blob, Manifest, VersionId};
use atelier_state::{State, features};
use std::collections::BTreeSet;
use std::time::Duration;

/// Between two collections, unless a version is removed.
const COLLECT_EVERY: Duration = Duration::from_secs(600);

/// The model loops' view of a node that has the whole state.
pub(super) struct Member<'a> {
    pub(super) shared: &'a Shared,
    pub(super) log: &'a dyn Log,
    pub(super) artifacts: &'a Artifacts,
}

impl Member<'_> {
    /// Keeps the files that jobs need here.
    pub(super) async fn prefetch(&self) {
        tokio::join!(fetch_registered(self.shared), self.fetch_loras_of_jobs());
    }

    /// Keeps the same files on a node without an engine, once the cluster cannot count on its
    /// workers to have them. Never returns.
    pub(super) async fn prefetch_without_engine(&self) {
        let shared = self.shared;
        let is_needed = || {
            let (state, node) = (self.state(), shared.parts.node);
            let may_store = state.node(node).is_some_and(|it| it.is_registered() && !it.witness);
            may_store && state.has_transient_workers()
        };
        shared.findings().may_fetch = true;
        loop {
            if is_needed() {
                shared.run_while(is_needed, self.prefetch()).await;
            }
            shared.parts.clock.sleep(POLL).await;
        }
    }

    /// A LoRA from one node's folder has two copies when its job is accepted. This replaces lost ones.
    async fn fetch_loras_of_jobs(&self) {
        let clock = &self.shared.parts.clock;
        loop {
            let begun = clock.now();
            if let Some(state) = self.current_state() {
                let walk = move || loras_of_unfinished_jobs(&state);
                let Ok(files) = tasks::blocking(walk).await else { return };
                let walked = clock.now().saturating_sub(begun);
                if !files.is_empty()
                    && let Err(error) = self.shared.parts.store.fetch(files).await
                {
                    tracing::debug!(%error, "cannot fetch the LoRA of a job");
                }
                // A long queue must not keep a core busy.
                clock.sleep(walked * 100).await;
            }
            clock.sleep(CHECK_EVERY).await;
        }
    }

    /// Deletes unused files regularly, and at once when a version is removed.
    pub(super) async fn collect(&self) {
        let (shared, clock) = (self.shared, &self.shared.parts.clock);
        let mut before = BTreeSet::new();
        loop {
            let Some(state) = self.current_state() else {
                clock.sleep(RETRY).await;
                continue;
            };
            let ids = |state: &State| -> Vec<VersionId> {
                state.registry().versions.iter().map(|version| version.manifest.id()).collect()
            };
            let known = ids(&state);
            let versions = state.registry().versions.iter();
            let of_versions: BTreeSet<Blob> = versions.flat_map(|it| it.manifest.blobs()).collect();
            let walk = move || BTreeSet::from_iter(needs(&state).filter_map(|need| need.file));
            let Ok(mut wanted) = tasks::blocking(walk).await else { return };
            wanted.extend(shared.findings().own.iter().flat_map(Manifest::blobs));
            // Other unneeded files stay for a day, which outlasts a backup.
            let mut released = &before - &wanted;
            let digests = released.iter().map(|file| file.digest).collect();
            let pinned = self.artifacts.pinned(&digests).await;
            before = of_versions;
            before.extend(released.extract_if(.., |file| pinned.contains(&file.digest)));
            wanted.extend(&before);
            shared.parts.store.collect(wanted, released).await;
            shared.run_while(|| ids(&self.state()) == known, clock.sleep(COLLECT_EVERY)).await;
        }
    }

    fn state(&self) -> State {
        self.log.view_handle().state()
    }

    /// Returns the state if it has a registry and is recent enough to act on.
    fn current_state(&self) -> Option<State> {
        let is_current = self.shared.parts.link.is_current();
        Some(self.state()).filter(|it| is_current && it.features() >= features::MODEL_REGISTRY)
    }
}
