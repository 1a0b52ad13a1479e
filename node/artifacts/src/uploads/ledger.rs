//! The uploads of each tenant on one node, and the limit that follows from the node's space.
//!
//! All uploads together get half of the space that would be free without them, which leaves the
//! other half to results. A tenant gets half of what the others leave of that, which leaves some
//! to the next tenant.

use super::UploadError;
use atelier_state::job::Digest;
use atelier_state::limits::TENANTS_MAX;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A smaller file still takes a block of the disk.
const FILE_BYTES_MIN: u64 = 4_096;
/// The account that the tenants beyond [`TENANTS_MAX`] share. No client has this name.
const OTHERS: &str = "";

/// What limits the uploads on a node, in bytes; `u64::MAX` where there is no limit.
#[derive(Clone, Copy)]
pub(super) struct Space {
    /// `uploads.tenant_mb_max`.
    pub(super) setting: u64,
    /// The size of the store or of its disk, whichever is smaller.
    pub(super) size: u64,
    /// What can still be stored before jobs are refused.
    pub(super) free: u64,
}

/// A file and its tenant. Each tenant pays for an equal file, or its limit would show the others'.
pub(super) type Upload = (Digest, Arc<str>);

/// Has one entry for each counted upload, and an account for each tenant that has an entry.
#[derive(Default)]
pub(super) struct Ledger {
    entries: BTreeMap<Upload, Entry>,
    accounts: BTreeMap<Arc<str>, u64>,
    total: u64,
    /// The part of the total that may not be on the disk yet.
    unwritten: u64,
}

struct Entry {
    account: Arc<str>,
    bytes: u64,
    is_unwritten: bool,
    /// The requests that are storing it now.
    writers: u32,
    /// The requests that have ever stored it.
    writes: u64,
    /// What the tenant uses and may use on a node that refused a copy of it.
    refused: Option<(u64, u64)>,
}

impl Space {
    /// Returns the highest limit that a tenant can have.
    pub(super) fn tenant_bytes_max(self) -> u64 {
        self.setting.min(self.size / 4)
    }
}

impl Ledger {
    pub(super) fn total(&self) -> u64 {
        self.total
    }

    /// Whether a file counts against any tenant.
    pub(super) fn has(&self, digest: Digest) -> bool {
        let next = self.entries.range((digest, Arc::default())..).next();
        next.is_some_and(|((found, _), _)| *found == digest)
    }

    /// Replaces the figures of an image's refused copy, and returns the earlier ones.
    pub(super) fn swap_refusal(
        &mut self,
        upload: &Upload,
        figures: Option<(u64, u64)>,
    ) -> Option<(u64, u64)> {
        std::mem::replace(&mut self.entries.get_mut(upload)?.refused, figures)
    }

    /// Checks that a tenant may store an image.
    ///
    /// A copy may exceed the limit by half. Nodes differ a little in what they hold, and an upload
    /// that one has accepted should not go without its copy for that.
    pub(super) fn check(
        &self,
        upload: &Upload,
        bytes: u64,
        space: Space,
        is_copy: bool,
    ) -> Result<(), UploadError> {
        let bytes = bytes.max(FILE_BYTES_MIN);
        let used = self.accounts.get(self.account_of(&upload.1)).copied().unwrap_or(0);
        let for_all = space.free.saturating_add(self.total - self.unwritten) / 2;
        let limit = space.setting.min(for_all.saturating_sub(self.total - used) / 2);
        let limit = if is_copy { limit.saturating_add(limit / 2) } else { limit };
        let highest = space.tenant_bytes_max();
        if self.entries.contains_key(upload) || used + bytes <= limit {
            Ok(())
        } else if bytes > highest {
            Err(UploadError::TooLarge { bytes, limit: highest })
        } else if bytes > limit {
            Err(UploadError::NoSpace)
        } else {
            Err(UploadError::TenantFull { used, limit })
        }
    }

    /// Counts an image that is about to be stored, until and after [`Ledger::release`].
    pub(super) fn reserve(&mut self, upload: &Upload, bytes: u64, is_new: bool) {
        self.count(upload, bytes);
        let entry = self.entries.get_mut(upload).expect("it was just counted");
        (entry.writers, entry.writes) = (entry.writers + 1, entry.writes + 1);
        if is_new && !std::mem::replace(&mut entry.is_unwritten, true) {
            self.unwritten += entry.bytes;
        }
    }

    /// Ends a reservation. If the image was not stored, the next recount removes it.
    pub(super) fn release(&mut self, upload: &Upload) {
        let entry = self.entries.get_mut(upload).expect("a reserved entry is not removed");
        entry.writers -= 1;
        if entry.writers == 0 && std::mem::take(&mut entry.is_unwritten) {
            self.unwritten -= entry.bytes;
        }
    }

    /// Counts an upload once.
    pub(super) fn count(&mut self, upload: &Upload, bytes: u64) {
        if self.entries.contains_key(upload) {
            return;
        }
        let (name, bytes) = (self.account_of(&upload.1), bytes.max(FILE_BYTES_MIN));
        let known = self.accounts.get_key_value(name).map(|(name, _)| name.clone());
        let account = known.unwrap_or_else(|| name.into());
        *self.accounts.entry(account.clone()).or_default() += bytes;
        self.total += bytes;
        let entry =
            Entry { account, bytes, is_unwritten: false, writers: 0, writes: 0, refused: None };
        self.entries.insert(upload.clone(), entry);
    }

    /// Lists the images that no request is storing, each with its number of writes.
    pub(super) fn settled(&self) -> Vec<(Upload, u64)> {
        let settled = self.entries.iter().filter(|(_, entry)| entry.writers == 0);
        settled.map(|(upload, entry)| (upload.clone(), entry.writes)).collect()
    }

    /// Stops counting images from [`Ledger::settled`], except those that were stored again since.
    pub(super) fn remove(&mut self, settled: &[(Upload, u64)]) {
        for (upload, writes) in settled {
            if self.entries.get(upload).is_none_or(|entry| entry.writes != *writes) {
                continue;
            }
            let Entry { account, bytes, .. } = self.entries.remove(upload).expect("it was found");
            self.total -= bytes;
            let used = self.accounts.get_mut(&account).expect("an entry has an account");
            *used -= bytes;
            if *used == 0 {
                self.accounts.remove(&account);
            }
        }
    }

    fn account_of<'a>(&self, tenant: &'a str) -> &'a str {
        let has_own = self.accounts.len() < TENANTS_MAX || self.accounts.contains_key(tenant);
        if has_own { tenant } else { OTHERS }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upload(tenant: &str, number: usize) -> Upload {
        (Digest(*blake3::hash(&number.to_le_bytes()).as_bytes()), tenant.into())
    }

    #[test]
    fn uploads_in_progress_count_against_the_limit() {
        let (mut ledger, space) =
            (Ledger::default(), Space { setting: u64::MAX, size: 100_000, free: 100_000 });
        ledger.reserve(&upload("a", 1), 15_000, true);
        let second = ledger.check(&upload("a", 2), 12_000, space, false);
        assert_eq!(second, Err(UploadError::TenantFull { used: 15_000, limit: 25_000 }));
        assert_eq!(ledger.check(&upload("a", 1), 15_000, space, false), Ok(()));
        assert_eq!(ledger.settled(), []);
    }

    #[test]
    fn the_number_of_accounts_is_bounded() {
        let mut ledger = Ledger::default();
        (0..2 * TENANTS_MAX).for_each(|it| ledger.count(&upload(&it.to_string(), it), 1));
        assert_eq!(ledger.accounts.len(), TENANTS_MAX + 1);
        ledger.remove(&ledger.settled());
        assert_eq!((ledger.accounts.len(), ledger.total), (0, 0));
    }
}
