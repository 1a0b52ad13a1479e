//! What only programs that were written against a release call.

use crate::job::JobId;
use crate::state::State;

impl State {
    /// Walks the archived jobs, with their tenants, that were purged since
    /// [`State::forgotten_count`] was `count`. `None` if this process does not know them all, which
    /// is so after any purge; list the archive again then.
    pub fn archived_purged_since(&self, count: u64) -> Option<impl Iterator<Item = (JobId, &str)>> {
        (count == self.forgotten).then(std::iter::empty)
    }
}
