//! Stores the catalog of a pool's engine as an artifact, and reports it whenever it has changed.
//!
//! A new catalog lets the worker try every job that it has declined again. Some custom nodes have
//! a random default at each reading, so only a change of the [`Summary`] counts.

use super::uploads::Uploads;
use super::{LinkedParts, Signs};
use atelier_engine::pool::PoolRole;
use atelier_ports::tasks;
use atelier_state::mutants::FeatureBug;
use atelier_state::pools::PoolChange;
use atelier_state::{Command, Digest, NodeId, Reply, features};
use atelier_workflow::catalog::Summary;
use bytes::Bytes;
use futures_util::StreamExt;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const MEDIA_TYPE: &str = "application/json";
/// The wait after a first failure; it doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// What the cluster has been told about this process.
#[derive(Default)]
struct Reported {
    /// The newest catalog that was compared with the reported one.
    catalog: Bytes,
    summary: Option<Summary>,
    has_contents: bool,
}

/// Reports until it is dropped. It only waits if the engine works for no pool.
pub(super) async fn keep_reporting(
    node: NodeId,
    parts: LinkedParts,
    uploads: Arc<Uploads>,
    signs: watch::Receiver<Signs>,
) -> Infallible {
    let role = parts.engine.as_ref().and_then(|engine| engine.pool());
    let Some(PoolRole { name, mut catalog, .. }) = role else { pending().await };
    let mut changes = parts.link.changes().fuse();
    let mut reported = Reported::default();
    let mut backoff = BACKOFF_MIN;

    loop {
        let newest = catalog.borrow_and_update().clone();
        let incarnation = signs.borrow().incarnation;
        let is_in_pool = parts.link.part(&[]).node.as_ref().is_some_and(|record| {
            record.incarnation == incarnation && record.serves.as_ref() == Some(&name)
        });

        if !is_in_pool {
            reported = Reported::default();
        } else if let Err(error) = reported.update(node, &parts, &uploads, newest).await {
            tracing::warn!(%node, error, "cannot report the server's catalog; retrying");
            parts.clock.sleep(backoff).await;
            backoff = BACKOFF_MAX.min(2 * backoff);
            continue;
        }
        backoff = BACKOFF_MIN;

        tokio::select! {
            biased;
            Ok(()) = catalog.changed() => {}
            Some(()) = changes.next() => {}
            else => pending().await,
        }
    }
}

impl Reported {
    async fn update(
        &mut self,
        node: NodeId,
        parts: &LinkedParts,
        uploads: &Uploads,
        catalog: Bytes,
    ) -> Result<(), String> {
        let needs_contents = parts.link.part(&[]).features >= features::RESILIENCE;
        // This runs at every change of a lease, so it must not compare megabytes.
        let is_known = std::ptr::eq(&*catalog, &*self.catalog) || catalog == self.catalog;
        if catalog.is_empty() || (is_known && self.has_contents == needs_contents) {
            return Ok(());
        }

        let bytes = catalog.clone();
        let summary = tasks::blocking(move || Summary::of(&bytes)).await;
        let summary = summary.map_err(|error| error.to_string())?;
        let is_new = self.summary != Some(summary) || FeatureBug::CatalogDefaultsCompared.is_on();

        // First, because it needs no disk.
        if needs_contents && (is_new || !self.has_contents) {
            propose(parts, PoolChange::ReportContents(node, Digest(summary.contents))).await?;
        }
        if is_new {
            report(node, parts, uploads, catalog.clone()).await?;
        }

        *self = Reported { catalog, summary: Some(summary), has_contents: needs_contents };
        Ok(())
    }
}

async fn propose(parts: &LinkedParts, change: PoolChange) -> Result<(), String> {
    match parts.link.propose(Command::pools(change)).await.map_err(|error| error.to_string())? {
        (_, Reply::Refused(refusal)) => Err(refusal.to_string()),
        _ => Ok(()),
    }
}

/// Each try stores the catalog again, because an artifact that nothing names is collected.
async fn report(
    node: NodeId,
    parts: &LinkedParts,
    uploads: &Uploads,
    catalog: Bytes,
) -> Result<(), String> {
    let stored = uploads.store(None, MEDIA_TYPE.to_owned(), catalog).await;
    let stored = stored.map_err(|error| error.to_string())?;
    let (digest, bytes) = (stored.digest, stored.bytes);
    propose(parts, PoolChange::ReportCatalog(node, stored)).await?;
    tracing::info!(%node, %digest, bytes, "catalog reported");
    Ok(())
}
