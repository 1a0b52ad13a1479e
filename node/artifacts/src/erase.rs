//! Deletes this node's files that erasures cover: those that they list, and those of their owners.
//!
//! | The file | What happens |
//! |---|---|
//! | is in transfer, was just stored, or is pinned by a backup | the erasure waits |
//! | was fitted from an upload, and a job's erasure lists only one of the two | it lists the other first |
//! | is an upload that an erased job has used, but is not listed | the job's erasure lists it first |
//! | is needed, or has an upload or a running attempt that is not erased | only the erased owners go |
//! | any other | it is deleted, with its corrupt copy |

mod refusal;

pub(crate) use refusal::RecentErasures;

use crate::Artifacts;
use crate::inventory::Care;
use crate::owners::{FileOwner, Holder};
use atelier_ports::blob_store::ShelfError;
use atelier_state::erasure::Scope;
use atelier_state::mutants::FeatureBug;
use atelier_state::{Digest, State};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A younger file may be the input of a job that is on its way into the log.
pub(crate) const ERASED_AGE_MIN: Duration = Duration::from_secs(5);

/// What a sweep has left to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sweep {
    /// The erasures that need another sweep.
    pub waiting: BTreeSet<Scope>,
    /// What a job's erasure must list too: its uploads, their originals, and other fitted copies.
    pub related: BTreeMap<Scope, BTreeSet<Digest>>,
}

/// The erasures of one sweep.
struct Due<'a> {
    state: &'a State,
    scopes: &'a BTreeSet<Scope>,
    listed: BTreeMap<Digest, Vec<&'a Scope>>,
}

impl Artifacts {
    /// Deletes the files of some of a state's erasures, without the usual delay.
    ///
    /// # Errors
    /// When the local store fails.
    pub async fn sweep(
        &self,
        state: &State,
        scopes: &BTreeSet<Scope>,
    ) -> Result<Sweep, ShelfError> {
        self.recent_erasures.update(state, self.parts.clock.now());
        if scopes.is_empty() || !self.parts.status.borrow().follows_closely() {
            return Ok(Sweep { waiting: scopes.clone(), ..Sweep::default() });
        }
        let (due, mut sweep) = (Due::new(state, scopes), Sweep::default());
        if FeatureBug::ErasureTakesSharedFiles.is_on() {
            for file in due.listed.keys() {
                self.parts.shelf.remove(*file).await?;
            }
        }

        // Before the listing. A transfer that begins later is refused.
        for transfer in self.traffic.transfers() {
            sweep.waiting.extend(due.covering(transfer.digest, &transfer.owners));
        }

        let mut stored = self.old_images(Duration::ZERO).await?;
        stored.extend(self.parts.shelf.list_corrupt().await?);
        let unneeded = self.without_needed(stored.clone(), Care::Retained).await;
        // Any file may have an owner of an erased tenant. A purged job still owns its named uploads.
        let has_tenant = scopes.iter().any(|scope| scope.job.is_none());
        let named = BTreeSet::from_iter(state.named_digests());
        let may_be_covered = |file: &Digest| {
            has_tenant || unneeded.contains(file) || named.contains(file) || due.lists(*file)
        };

        let mut doomed = BTreeMap::new();
        for file in stored.into_iter().filter(may_be_covered) {
            let _lock = self.traffic.lock(file).await;
            let mut owners = self.owners_here(file).await?;
            let scopes = due.covering(file, &owners);
            if due.find_related(file, &owners, &mut sweep) || scopes.is_empty() {
                sweep.waiting.extend(scopes);
                continue;
            }

            owners.retain(|owner| !owner.is_erased(state, file));
            let is_in_use = owners.iter().any(|it| it.is_upload() || it.is_running(state));
            if is_in_use || !unneeded.contains(&file) {
                self.set_owners(file, &owners).await?;
            } else if self.parts.shelf.length(file).await?.is_none() {
                // Only a corrupt copy is left, which nothing can use.
                self.parts.shelf.remove(file).await?;
            } else {
                doomed.insert(file, scopes);
            }
        }

        let is_free = |state: &State, file, owner: &FileOwner| {
            !owner.is_upload() || owner.is_erased(state, file)
        };
        let files = doomed.keys().copied().collect();
        let deleted = self.delete_unneeded(files, ERASED_AGE_MIN, is_free).await?;
        doomed.retain(|file, _| !deleted.contains(file));
        sweep.waiting.extend(doomed.into_values().flatten());
        if !scopes.is_subset(&sweep.waiting) {
            self.parts.shelf.flush_deletions().await?;
        }
        Ok(sweep)
    }
}

impl<'a> Due<'a> {
    fn new(state: &'a State, scopes: &'a BTreeSet<Scope>) -> Due<'a> {
        let mut listed = BTreeMap::<Digest, Vec<&Scope>>::new();
        for (scope, erasure) in state.cluster().erasures.iter().filter(|it| scopes.contains(it.0)) {
            erasure.files.iter().for_each(|file| listed.entry(*file).or_default().push(scope));
        }
        Due { state, scopes, listed }
    }

    fn lists(&self, file: Digest) -> bool {
        self.listed.contains_key(&file)
    }

    /// Returns those that list a file, or cover one of its owners.
    fn covering(&self, file: Digest, owners: &[FileOwner]) -> BTreeSet<Scope> {
        let by_list = self.listed.get(&file).into_iter().flatten().copied();
        let by_owner = owners.iter().flat_map(|owner| owner.erased_by(self.state, file));
        by_list.chain(by_owner).filter(|scope| self.scopes.contains(scope)).cloned().collect()
    }

    /// Adds to a sweep what the erasures of jobs must list because of a file's owners. Returns
    /// whether there is any.
    fn find_related(&self, file: Digest, owners: &[FileOwner], sweep: &mut Sweep) -> bool {
        let (mut is_found, is_upload) = (false, owners.iter().any(FileOwner::is_upload));
        for owner in owners {
            let of_jobs = self.state.erasures_of(&owner.tenant).filter(|it| it.0.job.is_some());
            for (scope, erasure) in of_jobs {
                let lists = |file| erasure.files.contains(&file);
                let unlisted = match owner.holder {
                    Holder::FittedFrom(original) if lists(file) && !lists(original) => original,
                    Holder::FittedFrom(original) if !lists(file) && lists(original) => file,
                    Holder::Job(job, _) if is_upload && scope.job == Some(job) && !lists(file) => {
                        file
                    }
                    _ => continue,
                };
                sweep.related.entry(scope.clone()).or_default().insert(unlisted);
                sweep.waiting.insert(scope.clone());
                is_found = true;
            }
        }
        is_found
    }
}
