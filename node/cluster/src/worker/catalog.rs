//! Stores the catalog of a pool's engine as an artifact, and reports it whenever it has changed.

use super::uploads::Uploads;
use super::{LinkedParts, Signs};
use atelier_engine::pool::PoolRole;
use atelier_state::pools::PoolChange;
use atelier_state::{Command, NodeId, Reply};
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

/// Reports until it is dropped. It only waits if the engine works for no pool.
pub(super) async fn keep_reporting(
    node: NodeId,
    parts: LinkedParts,
    uploads: Arc<Uploads>,
    signs: watch::Receiver<Signs>,
) -> Infallible {
    let role = parts.engine.as_ref().and_then(|engine| engine.pool());
    let Some(PoolRole { name, mut catalog, .. }) = role else { return pending().await };
    let (mut changes, mut reported, mut backoff) =
        (parts.link.changes().fuse(), Bytes::new(), BACKOFF_MIN);
    loop {
        let (newest, incarnation) =
            (catalog.borrow_and_update().clone(), signs.borrow().incarnation);
        let is_in_pool = parts.link.part(&[]).node.as_ref().is_some_and(|record| {
            record.incarnation == incarnation && record.serves.as_ref() == Some(&name)
        });
        // This runs at every change of a lease, so it must not compare megabytes.
        let is_known = std::ptr::eq(&*newest, &*reported) || newest == reported;
        if !is_in_pool {
            reported.clear();
        } else if !newest.is_empty() {
            if !is_known && let Err(error) = report(node, &parts, &uploads, newest.clone()).await {
                tracing::warn!(%node, error, "cannot report the server's catalog; retrying");
                parts.clock.sleep(backoff).await;
                backoff = BACKOFF_MAX.min(2 * backoff);
                continue;
            }
            (reported, backoff) = (newest, BACKOFF_MIN);
        }
        tokio::select! {
            biased;
            Ok(()) = catalog.changed() => {}
            Some(()) = changes.next() => {}
            else => return pending().await,
        }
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
    let proposed =
        parts.link.propose(Command::pools(PoolChange::ReportCatalog(node, stored))).await;
    if let (_, Reply::Refused(refusal)) = proposed.map_err(|error| error.to_string())? {
        return Err(refusal.to_string());
    }
    tracing::info!(%node, %digest, bytes, "catalog reported");
    Ok(())
}
