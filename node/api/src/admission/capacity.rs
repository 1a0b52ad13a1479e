//! Checks that the node has memory and disk space for a job.

use super::Admission;
use crate::archive::{check_star_in_advance, check_star_space};
use crate::context::IDENTITY;
use crate::error::{bytes_full, image_store_full, no_space};
use crate::messages::errors;
use atelier_artifacts::CacheUsage;
use atelier_state::limits::STAR_IMAGE_BYTES_RESERVED;
use atelier_state::{State, Submit};
use tonic::Status;

/// What is left for further jobs beside the unfinished ones.
pub(crate) struct Capacity {
    bytes: u64,
    bytes_max: u64,
    images: Option<CacheUsage>,
    /// Reserved for the kept jobs that were taken, and are not in the state yet.
    starred_bytes: u64,
    is_disk_full: bool,
    is_confined: bool,
}

impl Capacity {
    pub(crate) fn beside(state: &State, admission: &Admission) -> Capacity {
        let (bytes_max, images) = (admission.unfinished_bytes_max, admission.artifacts.usage());
        let is_disk_full = admission.artifacts.is_at_reserve();
        let is_confined = IDENTITY.try_with(|it| it.confined_to().is_some()).unwrap_or(false);
        Capacity {
            bytes: state.unfinished_bytes(),
            bytes_max,
            images,
            starred_bytes: 0,
            is_disk_full,
            is_confined,
        }
    }

    /// Takes what a job needs; a repeat of one that has room needs none. Jobs of calls side by side are not seen
    /// here: they pass the bound by what waits for the log at most.
    ///
    /// # Errors
    /// Says what the bound is, and when to try again.
    pub(crate) fn take(&mut self, state: &State, submit: &Submit) -> Result<(), Status> {
        if state.is_repeat(submit) {
            return Ok(());
        }
        // What exceeds a limit is mostly other tenants'.
        let shown = |bytes: u64, max: u64| if self.is_confined { bytes.min(max) } else { bytes };
        if self.bytes >= self.bytes_max {
            return Err(bytes_full(shown(self.bytes, self.bytes_max), self.bytes_max));
        }
        if let Some(CacheUsage { bytes, bytes_max, is_full: true }) = self.images {
            return Err(image_store_full(shown(bytes, bytes_max), bytes_max));
        }
        if self.is_disk_full {
            return Err(no_space(errors::disk_reserve_reached()));
        }
        if submit.keep {
            check_star_in_advance(state, submit)?;
            check_star_space(state, self.images, self.starred_bytes)?;
            self.starred_bytes += u64::from(submit.cost) * STAR_IMAGE_BYTES_RESERVED;
        }
        self.bytes += submit.text_bytes() as u64;
        Ok(())
    }
}
