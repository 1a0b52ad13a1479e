//! Fetches the versions and LoRAs that are registered in a node's part of the state.

use super::{POLL, RETRY, Shared, record_fault};
use atelier_state::registry::{Manifest, Registry, VersionId};
use std::collections::BTreeSet;
use std::time::Duration;

/// Between two checks for files that were modified or deleted.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Never returns.
pub(super) async fn fetch_registered(shared: &Shared) {
    let clock = &shared.parts.clock;
    loop {
        let part = shared.current_part().filter(|_| shared.findings().may_fetch);
        let Some(registry) = part.map(|part| part.registry.clone()) else {
            clock.sleep(POLL).await;
            continue;
        };
        // A node with an engine has an unnamed version as its own model, or loads it as its target.
        let by_urgency = |registry: &Registry| by_urgency(registry, shared.parts.engine.is_none());
        let versions = by_urgency(&registry);
        let is_unchanged = || {
            let now = &shared.part().registry;
            by_urgency(now) == versions && now.loras == registry.loras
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
