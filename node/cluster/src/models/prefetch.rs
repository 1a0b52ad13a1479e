//! Fetches every registered version and LoRA and the LoRAs of unfinished jobs, and deletes the files
//! that nothing refers to.

use super::{POLL, RETRY, Shared, record_fault};
use atelier_artifacts::inventory::needs;
use atelier_artifacts::models::loras_of_unfinished_jobs;
use atelier_ports::tasks;
use atelier_state::State;
use atelier_state::registry::{Blob, Manifest, Registry, VersionId};
use std::collections::BTreeSet;
use std::time::Duration;

/// Between two checks for files that were modified or deleted.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// Between two collections, unless a version is removed.
const COLLECT_EVERY: Duration = Duration::from_secs(600);

/// Keeps the files that jobs need here.
pub(super) async fn run(shared: &Shared) {
    tokio::join!(fetch_registered(shared), fetch_loras_of_jobs(shared));
}

/// Keeps the same files on a permanent node without an engine, once the cluster cannot count on
/// its workers to have them. Never returns.
pub(super) async fn run_without_engine(shared: &Shared) {
    let is_needed = |state: &State| {
        let node = shared.parts.node;
        let may_store = state.node(node).is_some_and(|it| it.is_registered() && !it.witness);
        may_store && !state.is_ephemeral(node) && state.has_transient_workers()
    };
    shared.findings().may_fetch = true;
    loop {
        if is_needed(&shared.state()) {
            shared.run_while(is_needed, run(shared)).await;
        }
        shared.parts.clock.sleep(POLL).await;
    }
}

/// A LoRA from one node's folder has two copies when its job is accepted. This replaces lost ones.
async fn fetch_loras_of_jobs(shared: &Shared) {
    let clock = &shared.parts.clock;
    loop {
        let begun = clock.now();
        if let Some(state) = shared.current_state() {
            let Ok(files) = tasks::blocking(move || loras_of_unfinished_jobs(&state)).await else {
                return;
            };
            let walked = clock.now().saturating_sub(begun);
            if !files.is_empty()
                && let Err(error) = shared.parts.store.fetch(files).await
            {
                tracing::debug!(%error, "cannot fetch the LoRA of a job");
            }
            // A long queue must not keep a core busy.
            clock.sleep(walked * 100).await;
        }
        clock.sleep(CHECK_EVERY).await;
    }
}

async fn fetch_registered(shared: &Shared) {
    let clock = &shared.parts.clock;
    loop {
        let state = shared.current_state().filter(|_| shared.findings().may_fetch);
        let Some(registry) = state.map(|state| state.registry().clone()) else {
            clock.sleep(POLL).await;
            continue;
        };
        // A node with an engine has an unnamed version as its own model, or loads it as its target.
        let by_urgency = |registry: &Registry| by_urgency(registry, shared.parts.engine.is_none());
        let versions = by_urgency(&registry);
        let is_unchanged = |state: &State| {
            by_urgency(state.registry()) == versions && state.registry().loras == registry.loras
        };
        let pass = async {
            let has_all = fetch_versions(shared, &versions).await;
            fetch_loras(shared, &registry).await;
            clock.sleep(if has_all { CHECK_EVERY } else { RETRY }).await;
        };
        shared.run_while(is_unchanged, pass).await;
    }
}

/// Lists the versions to fetch: the active one, the candidate, then the others from the newest.
fn by_urgency(registry: &Registry, with_unnamed: bool) -> Vec<Manifest> {
    let candidate = registry.rollout_in_progress().map(|rollout| rollout.plan.to);
    let named = registry.versions.iter().rev().filter(|it| with_unnamed || !it.name.is_empty());
    let mut manifests: Vec<Manifest> = named.map(|version| version.manifest.clone()).collect();
    manifests.sort_by_key(|it| (Some(it.id()) != registry.active, Some(it.id()) != candidate));
    manifests
}

/// Returns whether every version is here.
async fn fetch_versions(shared: &Shared, versions: &[Manifest]) -> bool {
    let store = &shared.parts.store;
    let mut stored = BTreeSet::<VersionId>::new();
    for manifest in versions {
        if store.holds(manifest.blobs()).await {
            stored.insert(manifest.id());
        }
    }
    let missing: Vec<_> = versions.iter().filter(|it| !stored.contains(&it.id())).collect();
    {
        let mut findings = shared.findings();
        findings.stored = Some(stored);
        findings.prefetch_fault.take_if(|fault| missing.iter().all(|it| it.id() != fault.version));
    }
    let mut has_all = true;
    for manifest in missing {
        let (id, model) = (manifest.id(), manifest.label());
        let fetched = store.fetch(manifest.blobs()).await;
        let mut findings = shared.findings();
        match fetched {
            Ok(()) => {
                tracing::info!(%model, bytes = manifest.bytes(), "fetched a model version");
                findings.stored.get_or_insert_default().insert(id);
                findings.prefetch_fault.take_if(|fault| fault.version == id);
            }
            // Only the most urgent fault is reported.
            Err(error) if std::mem::take(&mut has_all) => {
                record_fault(&mut findings.prefetch_fault, id, &error);
            }
            Err(_) => {}
        }
    }
    has_all
}

async fn fetch_loras(shared: &Shared, registry: &Registry) {
    for (name, files) in &registry.loras {
        // A job that needs it fetches it again, and reports the error.
        if let Err(error) = shared.parts.store.fetch(files.blobs().collect()).await {
            tracing::debug!(name, %error, "cannot fetch a LoRA");
        }
    }
}

/// Deletes unused files regularly, and at once when a version is removed.
pub(super) async fn collect(shared: &Shared) {
    let clock = &shared.parts.clock;
    let mut before = BTreeSet::new();
    loop {
        let Some(state) = shared.current_state() else {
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
        let pinned = shared.parts.artifacts.pinned(&digests).await;
        before = of_versions;
        before.extend(released.extract_if(.., |file| pinned.contains(&file.digest)));
        wanted.extend(&before);
        shared.parts.store.collect(wanted, released).await;
        shared.run_while(|state| ids(state) == known, clock.sleep(COLLECT_EVERY)).await;
    }
}
