//! What only an ephemeral worker does: it brings a cluster its first model, and keeps no version
//! that it does not need.

use super::{POLL, Parts, RETRY, Shared, loader, prefetch};
use crate::worker::Link;
use atelier_engine::port::Engine;
use atelier_ports::Clock;
use atelier_ports::model_store::ModelStore;
use atelier_state::NodeId;
use atelier_state::part::Part;
use atelier_state::registry::{Blob, Manifest};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The model loops of an ephemeral worker.
pub struct EphemeralModelLoops {
    shared: Shared,
    engine: Arc<dyn Engine>,
}

impl EphemeralModelLoops {
    /// Creates the loops. `store` must hold nothing but versions, because all else is deleted.
    pub fn new(
        node: NodeId,
        link: Arc<dyn Link>,
        engine: Arc<dyn Engine>,
        store: Arc<dyn ModelStore>,
        clock: Arc<dyn Clock>,
    ) -> EphemeralModelLoops {
        let shared = Shared::new(Parts { node, link, engine: Some(engine.clone()), store, clock });
        EphemeralModelLoops { shared, engine }
    }

    /// Runs until it is dropped.
    pub async fn run(&self) {
        let shared = &self.shared;
        tokio::join!(
            loader::run(shared, self.engine.clone()),
            prefetch::fetch_registered(shared),
            shared.report(),
            copy_own_model(shared),
            collect(shared),
        );
    }

    /// Whether files are being fetched or checked, after which an unfit engine may start.
    pub fn is_repairing(&self) -> bool {
        self.shared.findings().is_repairing
    }
}

/// Whether the worker may report its configured model. A reported model can become active, so it
/// must not exist on this worker alone, and a worker key must not be able to choose it.
pub(super) fn may_report(part: &Part, own: &Manifest, is_copied: bool) -> bool {
    let is_known = part.registry.active.is_some() && part.registry.version(own.id()).is_some();
    is_known || part.may_add_model && is_copied
}

/// Copies the configured model to permanent nodes if it may become the first active version.
async fn copy_own_model(shared: &Shared) {
    loop {
        shared.parts.clock.sleep(POLL).await;
        let Some(part) = shared.current_part() else { continue };
        if part.registry.active.is_some() {
            return;
        }
        let Some(own) = shared.findings().own.clone() else { continue };
        if !part.may_add_model {
            return tracing::warn!(
                model = %own.label(),
                "the cluster has no model, and a worker key cannot add one; an administrator must \
                 run `atelier model add`"
            );
        }
        let copy = shared.parts.store.copy_to_permanent_nodes(own.blobs());
        match shared.run_while(|| shared.part().registry.active.is_none(), copy).await {
            Some(Ok(())) => break,
            Some(Err(error)) => tracing::info!(%error, "copying the model to the permanent nodes"),
            None => return,
        }
        shared.parts.clock.sleep(RETRY).await;
    }
    shared.findings().is_own_copied = true;
}

/// Deletes the files of every version that is neither in the part nor loaded. Never returns.
async fn collect(shared: &Shared) {
    let mut kept = Vec::new();
    loop {
        // Until the cluster has a version, any cached file may turn out to be part of it.
        if let Some(part) = shared.current_part().filter(|part| part.registry.active.is_some()) {
            let mut needed: Vec<Manifest> =
                part.registry.versions.iter().map(|version| version.manifest.clone()).collect();
            needed.extend(shared.findings().own.clone());
            needed.extend(shared.findings().loaded.clone());
            if needed != kept {
                let wanted = files_of(&needed);
                let released = &files_of(&kept) - &wanted;
                shared.parts.store.collect(wanted, released).await;
                kept = needed;
            }
        }
        shared.parts.clock.sleep(RETRY).await;
    }
}

fn files_of(versions: &[Manifest]) -> BTreeSet<Blob> {
    versions.iter().flat_map(Manifest::blobs).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::Digest;
    use atelier_state::registry::{Registry, Version};

    fn manifest(seed: u8) -> Manifest {
        let file = ("weights".to_owned(), Blob { digest: Digest([seed; 32]), bytes: 1 });
        Manifest::new("toy", [file]).expect("it is valid")
    }

    #[test]
    fn a_worker_reports_its_model_only_if_it_is_known_or_was_copied_with_the_cluster_token() {
        let reports = |active: Option<u8>, may_add_model, is_copied| {
            let version = |manifest| Version { name: String::new(), manifest, added_ms: 0 };
            let versions = Vec::from_iter(active.map(manifest).map(version));
            let active = versions.first().map(|version| version.manifest.id());
            let mut part = Part::default();
            part.registry = Arc::new(Registry { versions, active, ..Registry::default() });
            part.may_add_model = may_add_model;
            may_report(&part, &manifest(1), is_copied)
        };
        assert!(reports(Some(1), false, false) && reports(None, true, true));
        assert!(!reports(None, true, false) && !reports(None, false, true));
        assert!(!reports(Some(2), true, false) && !reports(Some(2), false, true));
    }
}
