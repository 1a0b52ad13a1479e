//! Fetches an artifact from this node or from a peer, with hedged requests.

use super::owners::{FileOwner, decoded};
use super::peers::Candidate;
use super::{Artifacts, FetchError};
use atelier_ports::blob_store::ShelfError;
use atelier_state::job::Digest;
use atelier_state::limits::HOLDERS_MAX;
use atelier_state::roster::NodeId;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};

/// A file's bytes, with the owners that the peer which sent them has recorded.
pub(crate) struct Fetched {
    pub(crate) bytes: Bytes,
    pub(crate) owners: Vec<FileOwner>,
}

impl Artifacts {
    /// Returns an artifact's bytes: from this node, else from its holders, else from any peer, else
    /// from the bucket if it is archived.
    ///
    /// A corrupt local copy is replaced.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn fetch(&self, digest: Digest) -> Result<Bytes, FetchError> {
        Ok(self.fetch_with_owners(digest).await?.bytes)
    }

    pub(crate) async fn fetch_with_owners(&self, digest: Digest) -> Result<Fetched, FetchError> {
        let is_corrupt = match self.parts.shelf.get(digest).await {
            Ok(Some(bytes)) => return Ok(Fetched { bytes, owners: Vec::new() }),
            Ok(None) => false,
            Err(error) => {
                tracing::warn!(%digest, %error, "cannot read the artifact locally; trying peers");
                matches!(error, ShelfError::Corrupt(_))
            }
        };
        let fetched = match self.fetch_from_peers(digest).await {
            Err(_) if self.bucket.is_some() && self.state().is_archived(&digest) => {
                let state = self.state();
                let tenant = state.artifact_jobs(digest).next().map(|job| &*job.submit.tenant);
                let bytes = self.fetch_archived_of(digest, tenant).await?.bytes;
                Fetched { bytes, owners: Vec::new() }
            }
            fetched => fetched?,
        };
        if is_corrupt && let Err(error) = self.replace_corrupt(digest, &fetched).await {
            tracing::warn!(%digest, %error, "cannot replace a corrupt artifact");
        }
        Ok(fetched)
    }

    async fn replace_corrupt(&self, digest: Digest, fetched: &Fetched) -> Result<(), ShelfError> {
        let mut owners = Vec::from_iter(decoded(&self.records_for_copy(digest).await?));
        owners.extend(fetched.owners.iter().cloned());
        let transfer = self.begin_copy(digest, owners).await?;
        self.write(&transfer, fetched.bytes.clone()).await
    }

    /// Whether every node has responded that it does not have an artifact, and it is not archived.
    pub async fn is_lost(&self, digest: Digest) -> bool {
        !self.state().is_archived(&digest)
            && matches!(self.fetch(digest).await, Err(FetchError::NotFound(_)))
    }

    async fn fetch_from_peers(&self, digest: Digest) -> Result<Fetched, FetchError> {
        let length = self.state().artifact_holders(&digest).map(|it| it.bytes);
        let hedge_delay = self.hedge_delay(length.unwrap_or(0));
        let mut candidates = self.candidates_for_fetch(digest).into_iter();
        let mut requests = FuturesUnordered::new();
        let mut silent = 0;
        loop {
            if let Some(from) = candidates.next() {
                requests.push(async move { (from.node, self.receive(&from, digest).await) });
            }
            let response = tokio::select! {
                biased;
                response = requests.next() => response,
                () = self.parts.clock.sleep(hedge_delay), if candidates.len() > 0 => continue,
            };
            match response {
                Some((_, Ok(Some(fetched)))) => return Ok(fetched),
                Some((_, Ok(None))) => {}
                Some((node, Err(error))) => {
                    silent += 1;
                    self.note_failure(node, "fetch", &error);
                }
                None if silent == 0 => return Err(FetchError::NotFound(digest)),
                None => return Err(FetchError::Unavailable { digest, silent }),
            }
        }
    }

    /// Lists the holders that jobs name, this region's first, and then every other known peer.
    /// Those that may not respond come last.
    fn candidates_for_fetch(&self, digest: Digest) -> Vec<Candidate> {
        let status = self.parts.status.borrow().clone();
        let state = self.state();
        let holders = state.artifact_refs(&digest).take(HOLDERS_MAX).flat_map(|it| &it.holders);
        let mut nodes: Vec<NodeId> = holders.copied().collect();
        nodes.sort_by_key(|node| state.region_of(*node) != state.region_of(status.node));
        let others = status.addresses.keys().copied().chain(state.nodes().map(|(node, _)| node));
        nodes.extend(others);
        self.peers.rank(self.parts.clock.now(), (&status, &state), nodes)
    }
}
