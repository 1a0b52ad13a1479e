//! Reads one page of archived jobs, at a cost that does not depend on the size of the archive.

use super::Archiver;
use super::layout::{self, Entry, Layout};
use super::read::{LIST_MAX, OLD_READ_MAX};
use atelier_ports::archive::{ArchiveError, ArchivePage};
use atelier_ports::blobs::BlobError;
use atelier_state::{Archive, JobId, State};
use futures_util::{StreamExt, future::try_join, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

const CONCURRENT_READS: usize = 25;
/// The most that S3 lists in one request.
const LISTING_NAMES: usize = 1_000;
/// A page of only purged jobs passes over the retained ones. After this many listings it ends short.
const LISTINGS_MAX: usize = 25;

type Found = BTreeMap<JobId, Vec<Entry>>;

impl Archiver {
    pub(super) async fn read_page(
        &self,
        state: &State,
        tenant: Option<&str>,
        ids: RangeInclusive<JobId>,
        limit: usize,
    ) -> Result<ArchivePage, ArchiveError> {
        let listings = try_join(self.scan(state, tenant, &ids, limit), self.old.ids(state, tenant));
        let ((mut found, lowest), (old, runs)) = self.read(listings, LIST_MAX).await?;
        let ids = lowest.unwrap_or(*ids.start())..=*ids.end();
        // The old index has only ids. One with a single run stands for a retained job that is not in
        // the new index.
        let is_retained = |id: &JobId| {
            state.job(*id).is_some_and(|job| {
                job.archive == Archive::Archived
                    && tenant.is_none_or(|it| *job.submit.tenant == *it)
                    && runs.get(runs.partition_point(|run| run < id) + 1) != Some(id)
                    && !found.get(id).is_some_and(|all| all.iter().any(|it| it.is_of(job)))
            })
        };
        let old = old[..old.partition_point(|id| id <= ids.end())].iter().rev();
        let old = old.take_while(|id| ids.contains(*id)).filter(|id| !is_retained(id));
        let old: BTreeSet<JobId> = old.take(limit.saturating_add(1)).copied().collect();
        let all: BTreeSet<JobId> =
            found.range(ids).map(|(id, _)| id).chain(&old).copied().collect();

        let (mut page, mut wanted, mut reads) = (ArchivePage::default(), Vec::new(), 0);
        page.next = lowest;
        for id in all.into_iter().rev() {
            let mut entries = layout::results(found.remove(&id).unwrap_or_default());
            entries.retain(|it| is_to_be_read(state, it));
            let count = entries.len() + usize::from(old.contains(&id));
            if count > 0 && reads >= limit {
                page.next = wanted.last().map(|(id, _, _)| *id);
                break;
            }
            reads += count;
            wanted.extend((count > 0).then_some((id, old.contains(&id), entries)));
        }
        let read = |(id, is_old, entries): (JobId, bool, Vec<Entry>)| async move {
            let (mut records, mut jobs) = (Vec::new(), Vec::new());
            if is_old {
                records = self.read(self.old.records(state, id, tenant), OLD_READ_MAX).await?;
            }
            records.extend(entries.into_iter().map(|it| it.record));
            for record in records {
                jobs.push(self.read_record(record, id, tenant).await);
            }
            Ok::<_, ArchiveError>((id, jobs))
        };
        let mut reads = stream::iter(wanted).map(read).buffered(CONCURRENT_READS);
        while let Some((id, jobs)) = reads.next().await.transpose()? {
            jobs.into_iter().try_for_each(|read| page.add(state, id, read))?;
        }
        Ok(page)
    }

    /// Lists the index from the end of `ids` until it has enough for a page. If it stops before their
    /// start, it also returns the lowest id of which it has every entry.
    async fn scan(
        &self,
        state: &State,
        tenant: Option<&str>,
        ids: &RangeInclusive<JobId>,
        limit: usize,
    ) -> Result<(Found, Option<JobId>), BlobError> {
        let layout = Layout::new(state, &self.cluster);
        let (directory, mut after) = (layout.jobs(tenant), layout.job(*ids.end(), tenant));
        // Enough for a page of retained jobs, a page of purged ones, and the id after them.
        let (mut found, mut count) = (Found::new(), 2 * limit.min(LISTING_NAMES) + 2);
        let (mut listings, mut wanted) = (0, 0);
        loop {
            let mut names = self.parts.blobs.list_page(&directory, &after, count).await?;
            for entry in names.iter().filter_map(|name| layout.parse(name)) {
                wanted += usize::from(is_to_be_read(state, &entry));
                found.entry(entry.job).or_default().push(entry);
            }
            if names.len() < count || found.keys().next().is_some_and(|id| id < ids.start()) {
                return Ok((found, None));
            }
            (after, count, listings) =
                (names.pop().unwrap_or_default(), LISTING_NAMES, listings + 1);
            let lowest = found.keys().nth(1).copied();
            if lowest.is_some() && (wanted > limit || listings >= LISTINGS_MAX) {
                return Ok((found, lowest));
            }
        }
    }
}

fn is_to_be_read(state: &State, entry: &Entry) -> bool {
    entry.rank.is_some() && !state.kept_job(entry.job).is_some_and(|job| entry.is_of(job))
}
