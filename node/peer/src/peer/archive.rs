//! Assembles the archiver of kept results.

use super::{Shared, Stage};
use atelier_backup::archive::{Archiver, ArchiverParts, Propose};
use atelier_cluster::proposer::Proposer;
use atelier_ports::Log;
use atelier_state::Reply;
use std::sync::Arc;

impl Shared {
    /// Returns `None` on a node without object storage.
    pub(super) fn start_archiver(&self) -> Option<Arc<Archiver>> {
        let archiver = Archiver::new(ArchiverParts {
            blobs: self.outside.blobs.clone()?,
            artifacts: self.artifacts.clone(),
            status: self.log.status(),
            view: self.log.view(),
            clock: self.outside.clock.clone(),
            propose: propose_with(self.proposer.clone()),
        });

        let archiver = Arc::new(archiver.of_cluster(self.config.cluster.clone()));
        self.tasks.spawn(Stage::Loops, "archiver", |stop| archiver.clone().run(stop));
        Some(archiver)
    }
}

pub(super) fn propose_with(proposer: Proposer) -> Propose {
    Arc::new(move |command| {
        let proposer = proposer.clone();
        Box::pin(async move {
            match proposer.propose(command).await {
                Ok((_, Reply::Refused(refusal))) => Err(refusal.to_string()),
                Ok(_) => Ok(()),
                Err(failure) => Err(failure.to_string()),
            }
        })
    })
}
