//! Checks that the node has memory for a job, and that the cluster has disk space.

use super::Intake;
use crate::archive::{check_star_in_advance, check_star_space};
use crate::error::{bytes_full, image_store_full, no_space};
use crate::messages::errors;
use atelier_artifacts::CacheUsage;
use atelier_state::limits::STAR_IMAGE_BYTES_RESERVED;
use atelier_state::{State, Submit};
use tonic::Status;

impl Intake<'_> {
    /// Reserves what a job needs; a repeat of an accepted job needs nothing.
    ///
    /// Concurrent requests do not see each other, so they can exceed a limit by the jobs that wait
    /// for the log.
    pub(super) fn reserve_capacity(&mut self, submit: &Submit) -> Result<(), Status> {
        let state = self.admission.replica.state();
        if state.is_repeat(submit) {
            return Ok(());
        }

        // What exceeds a limit is mostly other tenants', so a confined caller does not see it.
        let is_confined = self.context.principal.identity.confined_to().is_some();
        let shown = |bytes: u64, max: u64| if is_confined { bytes.min(max) } else { bytes };

        let bytes = state.unfinished_bytes() + self.reserved_text_bytes;
        let bytes_max = self.admission.unfinished_bytes_max;
        if bytes >= bytes_max {
            return Err(bytes_full(shown(bytes, bytes_max), bytes_max));
        }

        let images = self.admission.artifacts.usage();
        self.check_space(&state, &submit.tenant, images, shown)?;

        if submit.keep {
            check_star_in_advance(&state, submit)?;
            check_star_space(&state, images, self.reserved_star_bytes)?;
            self.reserved_star_bytes += u64::from(submit.cost) * STAR_IMAGE_BYTES_RESERVED;
        }
        self.reserved_text_bytes += submit.text_bytes() as u64;
        Ok(())
    }

    /// Refuses a tenant for whose results there is no space. The one that has most is refused first.
    fn check_space(
        &self,
        state: &State,
        tenant: &str,
        images: Option<CacheUsage>,
        shown: impl Fn(u64, u64) -> u64,
    ) -> Result<(), Status> {
        let cluster = state.free_space();
        if !cluster.is_minor(tenant) {
            // The reports of the others are older than what this node knows of itself.
            let artifacts = &self.admission.artifacts;
            if let Some(CacheUsage { bytes, bytes_max, is_full: true }) = images
                && !artifacts.has_space_elsewhere(0)
            {
                return Err(image_store_full(shown(bytes, bytes_max), bytes_max));
            }
            if artifacts.is_at_reserve() && !artifacts.has_space_elsewhere(0) {
                return Err(no_space(errors::disk_reserve_reached()));
            }
            // A witness has no store of its own.
            if let Some(bytes_max) = cluster.space.full_store_bytes.filter(|_| images.is_none()) {
                return Err(image_store_full(bytes_max, bytes_max));
            }
        }

        match cluster.space.free_bytes {
            _ if cluster.admits(tenant) => Ok(()),
            Some(0) => Err(no_space(errors::disks_full())),
            _ => Err(no_space(errors::disk_share_reached())),
        }
    }
}
