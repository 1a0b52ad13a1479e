//! Pages through jobs.
//!
//! The state has an index for the queue, the tenant and the phases, so a page visits only its own
//! jobs. A filter by node or prompt has none: the first page counts the matches, and `next` carries
//! that total to the later pages, which then visit only the jobs up to their end.

use super::{Invalid, LIST_JOBS_DEFAULT, LIST_JOBS_MAX, job_id};
use crate::JobFilter;
use crate::auth::tenancy::sees_everything;
use atelier_auth::Identity;
use atelier_proto::client::v1 as wire;
use atelier_state::lists::{PhaseKind, Selection};
use atelier_state::{Job, JobId, LogIndex, State, features};
use std::collections::BTreeSet;

/// The most characters of an invalid `after` that its error quotes.
const AFTER_CHARS_TOLD: usize = 64;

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
) -> Result<wire::ListJobsReply, Invalid> {
    let (phases, limit, cursor) = parse(request)?;
    let tenant = filter.tenant().or(identity.confined_to());
    if !tenant.map_or_else(|| sees_everything(identity), |tenant| identity.sees(tenant)) {
        return Ok(wire::ListJobsReply::default());
    }
    let served = Some(request.served_model.as_str()).filter(|model| !model.is_empty());
    let selection = match request.pool.as_str() {
        "" => state.select(served, tenant, phases),
        pool => state.select_pool(pool, tenant, phases),
    };
    let matches = |job: &Job| {
        #[cfg(test)]
        tests::VISITED.set(tests::VISITED.get() + 1);
        filter.matches(job)
    };
    let total = match cursor.total {
        _ if filter.is_indexed() => selection.count() as u64,
        Some(total) => total,
        None => selection.accepted_before(u64::MAX).filter(|job| matches(job)).count() as u64,
    };
    // One job beyond the limit shows that there is another page.
    let found = cursor.place.jobs_before(&selection).filter(|job| matches(job));
    let mut jobs: Vec<&Job> = found.take(limit + 1).collect();
    // During an upgrade, the next page may be read from a node that cannot parse a total.
    let carries_total = !filter.is_indexed() && state.features() >= features::CAUSES;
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
mod tests;
