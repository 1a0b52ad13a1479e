//! The uploads of each tenant on one node, and the limit that follows from the node's space.
//!
//! All uploads together get half of the space that would be free without them, which leaves the
//! other half to results. A tenant gets half of what the others leave of that, which leaves some
//! to the next tenant.

use super::UploadError;
use atelier_state::job::Digest;
use atelier_state::limits::TENANTS_MAX;
use std::collections::{BTreeMap, BTreeSet};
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

/// Has one entry for each counted file, and an account for each tenant that has an entry.
#[derive(Default)]
pub(super) struct Ledger {
    entries: BTreeMap<Digest, Entry>,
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

    pub(super) fn has(&self, digest: Digest) -> bool {
        self.entries.contains_key(&digest)
    }

    pub(super) fn digests_of(&self, tenant: &str) -> BTreeSet<Digest> {
        let own = self.entries.iter().filter(|(_, entry)| *entry.account == *tenant);
        own.map(|(digest, _)| *digest).collect()
    }

    pub(super) fn arriving_for(&self, digest: Digest) -> Option<Arc<str>> {
        self.entries.get(&digest).filter(|it| it.writers > 0).map(|it| it.account.clone())
    }

    /// Replaces the figures of an image's refused copy, and returns the earlier ones.
    pub(super) fn swap_refusal(
        &mut self,
        digest: Digest,
        figures: Option<(u64, u64)>,
    ) -> Option<(u64, u64)> {
        std::mem::replace(&mut self.entries.get_mut(&digest)?.refused, figures)
    }

    /// Checks that a tenant may store an image.
    ///
    /// A copy may exceed the limit by half. Nodes differ a little in what they hold, and an upload
    /// that one has accepted should not go without its copy for that.
    pub(super) fn check(
        &self,
        tenant: &str,
        digest: Digest,
        bytes: u64,
        space: Space,
        is_copy: bool,
    ) -> Result<(), UploadError> {
        let bytes = bytes.max(FILE_BYTES_MIN);
        let used = self.accounts.get(self.account_of(tenant)).copied().unwrap_or(0);
        let for_all = space.free.saturating_add(self.total - self.unwritten) / 2;
        let limit = space.setting.min(for_all.saturating_sub(self.total - used) / 2);
        let limit = if is_copy { limit.saturating_add(limit / 2) } else { limit };
        let highest = space.tenant_bytes_max();
        if self.has(digest) || used + bytes <= limit {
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
    pub(super) fn reserve(&mut self, tenant: &str, digest: Digest, bytes: u64, is_new: bool) {
        self.count(tenant, digest, bytes);
        let entry = self.entries.get_mut(&digest).expect("it was just counted");
        (entry.writers, entry.writes) = (entry.writers + 1, entry.writes + 1);
        if is_new && !std::mem::replace(&mut entry.is_unwritten, true) {
            self.unwritten += entry.bytes;
        }
    }

    /// Ends a reservation. If the image was not stored, the next recount removes it.
    pub(super) fn release(&mut self, digest: Digest) {
        let entry = self.entries.get_mut(&digest).expect("a reserved entry is not removed");
        entry.writers -= 1;
        if entry.writers == 0 && std::mem::take(&mut entry.is_unwritten) {
            self.unwritten -= entry.bytes;
        }
    }

    /// Counts an image, unless it already counts against some tenant.
    pub(super) fn count(&mut self, tenant: &str, digest: Digest, bytes: u64) {
        if self.has(digest) {
            return;
        }
        let (name, bytes) = (self.account_of(tenant), bytes.max(FILE_BYTES_MIN));
        let known = self.accounts.get_key_value(name).map(|(name, _)| name.clone());
        let account = known.unwrap_or_else(|| name.into());
        *self.accounts.entry(account.clone()).or_default() += bytes;
        self.total += bytes;
        let entry =
            Entry { account, bytes, is_unwritten: false, writers: 0, writes: 0, refused: None };
        self.entries.insert(digest, entry);
    }

    /// Lists the images that no request is storing, each with its number of writes.
    pub(super) fn settled(&self) -> Vec<(Digest, u64)> {
        let settled = self.entries.iter().filter(|(_, entry)| entry.writers == 0);
        settled.map(|(digest, entry)| (*digest, entry.writes)).collect()
    }

    /// Stops counting images from [`Ledger::settled`], except those that were stored again since.
    pub(super) fn remove(&mut self, settled: &[(Digest, u64)]) {
        for (digest, writes) in settled {
            if self.entries.get(digest).is_none_or(|entry| entry.writes != *writes) {
                continue;
            }
            let Entry { account, bytes, .. } = self.entries.remove(digest).expect("it was found");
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

    fn digest(number: usize) -> Digest {
        Digest(*blake3::hash(&number.to_le_bytes()).as_bytes())
    }

    #[test]
    fn uploads_in_progress_count_against_the_limit() {
        let (mut ledger, space) =
            (Ledger::default(), Space { setting: u64::MAX, size: 100_000, free: 100_000 });
        ledger.reserve("a", digest(1), 15_000, true);
        let second = ledger.check("a", digest(2), 12_000, space, false);
        assert_eq!(second, Err(UploadError::TenantFull { used: 15_000, limit: 25_000 }));
        assert_eq!(ledger.check("a", digest(1), 15_000, space, false), Ok(()));
        assert_eq!(ledger.settled(), []);
    }

    #[test]
    fn the_number_of_accounts_is_bounded() {
        let mut ledger = Ledger::default();
        (0..2 * TENANTS_MAX).for_each(|it| ledger.count(&it.to_string(), digest(it), 1));
        assert_eq!(ledger.accounts.len(), TENANTS_MAX + 1);
        ledger.remove(&ledger.settled());
        assert_eq!((ledger.accounts.len(), ledger.total), (0, 0));
    }
}
