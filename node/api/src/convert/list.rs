//! Pages through jobs.
//!
//! The state has an index for the queue, the tenant and the phases, so a page visits only its own
//! jobs. A filter by node or prompt has none: the first page [finds the
//! matches](crate::jobs::searches), and `next` carries their total to the later pages, which then
//! visit only the jobs up to their end.

use super::{Invalid, LIST_JOBS_DEFAULT, LIST_JOBS_MAX, job_id};
use crate::JobFilter;
use crate::auth::tenancy::sees_everything;
use crate::jobs::searches::{Matches, Search};
use atelier_auth::Identity;
use atelier_proto::client::v1 as wire;
use atelier_state::lists::{PhaseKind, Selection};
use atelier_state::{Job, JobId, LogIndex, State, features};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The most characters of an invalid `after` that its error quotes.
const AFTER_CHARS_TOLD: usize = 64;
/// A list without a count first tries to fill its page from so many jobs.
const NEWEST_JOBS_MAX: usize = 10_000;

/// Lists the jobs that a caller may see, newest first. If only terminal phases are requested, the
/// jobs are ordered by their end.
///
/// # Errors
/// [`Invalid`] for a limit or a phase that does not exist, and for an `after` that is no `next`.
pub(crate) fn list_jobs(
    state: &State,
    identity: &Identity,
    request: &wire::ListJobsRequest,
    filter: &JobFilter,
    find: impl FnOnce(&Search) -> Matches,
) -> Result<wire::ListJobsReply, Invalid> {
    let (phases, limit, cursor) = parse(request)?;
    let tenant = filter.tenant().or(identity.confined_to());
    if !tenant.map_or_else(|| sees_everything(identity), |tenant| identity.sees(tenant)) {
        return Ok(wire::ListJobsReply::default());
    }
    let search = Search {
        served_model: request.served_model.clone(),
        pool: request.pool.clone(),
        tenant: tenant.map(str::to_owned),
        phases,
        filter: filter.clone(),
    };

    // One job beyond the limit shows that there is another page.
    let (mut jobs, total) = page_of(state, &search, &cursor, limit + 1, find);
    // During an upgrade, the next page may be read from a node that cannot parse a total.
    let carries_total =
        !filter.is_indexed() && !filter.skips_count() && state.features() >= features::CAUSES;
    let next = match jobs.len() > limit {
        true => cursor.place.next(jobs[limit - 1], carries_total.then_some(total)),
        false => String::new(),
    };
    jobs.truncate(limit);
    let convert = |job: &Job| match cursor.place {
        Place::Accepted(_) => super::job_in(state, job, super::position(state, job.id())),
        Place::Finished(..) => super::job_in(state, job, 0),
    };
    Ok(wire::ListJobsReply { jobs: jobs.into_iter().map(convert).collect(), total, next })
}

/// Returns up to `count` jobs from a cursor on, and the total of the list.
fn page_of<'a>(
    state: &'a State,
    search: &Search,
    cursor: &Cursor,
    count: usize,
    find: impl FnOnce(&Search) -> Matches,
) -> (Vec<&'a Job>, u64) {
    let (selection, filter) = (search.select(state), &search.filter);
    let walk = |jobs_max: usize| {
        let jobs = cursor.place.jobs_before(&selection).take(jobs_max);
        Vec::from_iter(jobs.filter(|job| filter.matches(job)).take(count))
    };
    let indexed_total = filter.is_indexed().then(|| selection.count() as u64);
    if let Some(total) = indexed_total.or(cursor.total) {
        return (walk(usize::MAX), total);
    }

    if filter.skips_count() {
        let jobs = walk(NEWEST_JOBS_MAX);
        if jobs.len() == count {
            return (jobs, count as u64);
        }
    }

    let Matches { total, ids } = find(search);
    let Some(ids) = ids else { return (walk(usize::MAX), total) };
    (cursor.place.first_of(ids.iter().filter_map(|id| state.job(*id)), count), total)
}

fn parse(request: &wire::ListJobsRequest) -> Result<(BTreeSet<PhaseKind>, usize, Cursor), Invalid> {
    let mut faults = Vec::new();
    let limit = if request.limit == 0 { LIST_JOBS_DEFAULT } else { request.limit as usize };
    if limit > LIST_JOBS_MAX {
        faults.push(format!("limit {limit}: expected 1 to {LIST_JOBS_MAX}, or 0 for 100"));
    }
    if !request.pool.is_empty() && !request.served_model.is_empty() {
        faults.push("expected either pool or served_model, got both; remove one".to_owned());
    }
    let mut phases = BTreeSet::new();
    for number in &request.phases {
        match phase_kind(*number) {
            Some(phase) => phases.extend([phase]),
            None => faults.push(format!(
                "phase {number}: expected queued, leased, succeeded, failed or cancelled (1 to 5)"
            )),
        }
    }
    if phases.is_empty() {
        phases.extend(PhaseKind::ALL);
    }
    let by_end = !phases.contains(&PhaseKind::Queued) && !phases.contains(&PhaseKind::Leased);
    let cursor = Cursor::parse(&request.after, by_end);
    if cursor.is_none() {
        let shown: String = request.after.chars().take(AFTER_CHARS_TOLD).collect();
        let expected =
            "expected `next` of a response for the same phases, or nothing for the newest";
        faults.push(format!("after {shown:?}: {expected}"));
    }
    match cursor {
        Some(cursor) if faults.is_empty() => Ok((phases, limit, cursor)),
        _ => Err(Invalid::of(faults)),
    }
}

fn phase_kind(number: i32) -> Option<PhaseKind> {
    match wire::Phase::try_from(number).ok()? {
        wire::Phase::Unspecified => None,
        wire::Phase::Queued => Some(PhaseKind::Queued),
        wire::Phase::Leased => Some(PhaseKind::Leased),
        wire::Phase::Succeeded => Some(PhaseKind::Succeeded),
        wire::Phase::Failed => Some(PhaseKind::Failed),
        wire::Phase::Cancelled => Some(PhaseKind::Cancelled),
    }
}

/// Where a list continues. As text: `SEQUENCE` or `INDEX-JOB`, then optionally `.TOTAL`.
struct Cursor {
    place: Place,
    total: Option<u64>,
}

/// The last job of the previous page, in the order of the list.
#[derive(Clone, Copy)]
enum Place {
    Accepted(u64),
    Finished(LogIndex, JobId),
}

impl Cursor {
    /// An empty text is the start of the list.
    fn parse(text: &str, by_end: bool) -> Option<Cursor> {
        let number = |text: &str| {
            let is_plain = text.bytes().all(|byte| byte.is_ascii_digit());
            is_plain.then(|| text.parse::<u64>().ok()).flatten()
        };
        let (place, total) = match text.split_once('.') {
            Some((place, total)) => (place, Some(number(total)?)),
            None => (text, None),
        };
        let place = match (text.is_empty(), by_end) {
            (true, true) => Place::Finished(LogIndex(u64::MAX), JobId(u128::MAX)),
            (true, false) => Place::Accepted(u64::MAX),
            (false, true) => {
                let (finished, job) = place.split_once('-')?;
                Place::Finished(LogIndex(number(finished)?), job_id(job).ok()?)
            }
            (false, false) => Place::Accepted(number(place)?),
        };
        Some(Cursor { place, total })
    }
}

impl Place {
    fn jobs_before<'a>(self, selection: &Selection<'a>) -> Box<dyn Iterator<Item = &'a Job> + 'a> {
        match self {
            Place::Accepted(sequence) => Box::new(selection.accepted_before(sequence)),
            Place::Finished(index, job) => Box::new(selection.finished_before((index, job))),
        }
    }

    /// Returns the first of some jobs that follow this place, in the order of the list.
    fn first_of<'a>(self, jobs: impl Iterator<Item = &'a Job>, count: usize) -> Vec<&'a Job> {
        let order = |job: &Job| match self {
            Place::Accepted(_) => (job.sequence, job.id()),
            Place::Finished(..) => (job.finished.0, job.id()),
        };
        let end = match self {
            Place::Accepted(sequence) => (sequence, JobId(0)),
            Place::Finished(index, job) => (index.0, job),
        };

        let mut jobs = Vec::from_iter(jobs.filter(|job| order(job) < end));
        jobs.sort_unstable_by_key(|job| Reverse(order(job)));
        jobs.truncate(count);
        jobs
    }

    /// Writes the cursor that continues after `last`, in the same order.
    fn next(self, last: &Job, total: Option<u64>) -> String {
        let total = total.map_or_else(String::new, |total| format!(".{total}"));
        match self {
            Place::Accepted(_) => format!("{}{total}", last.sequence),
            Place::Finished(..) => format!("{}-{}{total}", last.finished.0, last.id()),
        }
    }
}

#[cfg(test)]
pub(super) mod tests;
