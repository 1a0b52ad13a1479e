//! Assembles the archiver of kept results.

use super::{Outside, Shared};
use atelier_backup::archive::{Archiver, ArchiverParts};
use atelier_cluster::proposer::Proposer;
use atelier_state::Reply;
use std::sync::Arc;

impl Shared {
    /// Returns `None` on a node without object storage.
    pub(super) fn archiver(
        &self,
        cluster: &str,
        outside: &Outside,
        proposer: Proposer,
    ) -> Option<Arc<Archiver>> {
        let archiver = Archiver::new(ArchiverParts {
            blobs: outside.blobs.clone()?,
            artifacts: self.artifacts.clone(),
            status: self.log.status(),
            view: self.log.view(),
            clock: outside.clock.clone(),
            propose: Arc::new(move |command| {
                let proposer = proposer.clone();
                Box::pin(async move {
                    match proposer.propose(command).await {
                        Ok((_, Reply::Refused(refusal))) => Err(refusal.to_string()),
                        Ok(_) => Ok(()),
                        Err(failure) => Err(failure.to_string()),
                    }
                })
            }),
        });
        Some(Arc::new(archiver.of_cluster(cluster.to_owned())))
    }
}
