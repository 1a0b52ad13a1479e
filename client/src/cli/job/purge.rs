//! `atelier job purge`: deletes finished jobs.

use std::collections::BTreeSet;

use atelier_client::{ArchiveState, Author, Client, Error, JobId, Phase, WebhookState};
use futures_util::stream::{self, StreamExt};

use super::args::PurgeArgs;
use super::delete::{deleted, not_deleted};
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::operator::{confirm, who};
use crate::cli::output::json::queue::NotPurgedView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::note;
use crate::cli::output::wording::{Wording, count};

/// Jobs that one call forgets.
const PURGE_JOBS_MAX: usize = 1_000;
/// Jobs that are looked at side by side.
const LOOKS_MAX: usize = 16;

pub(crate) async fn purge(context: &Context, args: PurgeArgs) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let phases: Vec<Phase> = args.phase.iter().copied().map(Phase::from).collect();
    if let Some(phase) = phases.iter().find(|phase| !phase.is_terminal()) {
        let phase = Wording::stderr().phase(*phase);
        let what = format!("{phase} jobs have not finished and cannot be deleted");
        return Err(Failure::new(Exit::Usage, what)
            .hint(format!("cancel them first: atelier job cancel --phase {phase}")));
    }
    let (ids, left, has_archived) = sorted(&client, args.ids).await?;
    let wanted = match phases.is_empty() {
        true => ids.len() as u64,
        false => client.job_infos("", &phases, 1, "").await?.total,
    };
    if has_archived || phases.contains(&Phase::Succeeded) {
        note(
            "kept results stay in object storage, and are still served; `atelier erase` deletes them",
        );
    }
    if args.dry_run {
        note("dry run: nothing was changed");
        return report(context, wanted, left, true);
    }
    if wanted > 0 && !args.yes {
        let jobs = count(wanted, "job; its images", "jobs; their images");
        note(&format!("this permanently deletes {jobs} and errors are deleted too"));
        confirm(&wanted.to_string(), "to delete them", "nothing was deleted").await?;
    }
    let author = Author { who: who(), why: args.reason, at_ms: 0 };
    let mut purged = 0;
    for ids in ids.chunks(PURGE_JOBS_MAX) {
        purged += u64::from(client.purge(ids, &author).await?.purged);
    }
    // No more than was counted and confirmed: jobs end meanwhile.
    while !phases.is_empty() && purged < wanted {
        let limit = u32::try_from(wanted - purged).unwrap_or(u32::MAX).min(PURGE_JOBS_MAX as u32);
        let slice = client.purge_phases(&phases, limit, &author).await?;
        purged += u64::from(slice.purged);
        if slice.purged == 0 {
            break;
        }
    }
    if purged < wanted && phases.contains(&Phase::Succeeded) {
        note("kept jobs are not deleted before they are in object storage");
    }
    if purged < wanted && !phases.is_empty() {
        note("jobs with a pending webhook are skipped; `atelier job delete` deletes them");
    }
    report(context, purged, left, false)
}

/// Returns the jobs that can be purged, why the others cannot, and whether any is archived.
async fn sorted(
    client: &Client,
    ids: Vec<JobId>,
) -> Result<(Vec<JobId>, Vec<NotPurgedView>, bool), Failure> {
    let ids: BTreeSet<JobId> = ids.into_iter().collect();
    let look = |id: JobId| async move { (id, client.job_info(id).await) };
    let mut looks = stream::iter(ids.into_iter().map(look)).buffered(LOOKS_MAX);
    let (mut over, mut left) = (Vec::new(), Vec::new());
    let mut has_archived = false;
    while let Some((id, known)) = looks.next().await {
        has_archived |= known.as_ref().is_ok_and(|it| it.archive() == ArchiveState::Archived);
        match known {
            Ok(it) if it.phase == Phase::Succeeded && it.archive() == ArchiveState::Pending => {
                left.push(NotPurgedView::in_phase(id, Phase::Succeeded));
            }
            Ok(it) if it.webhook().is_some_and(|it| it.state == WebhookState::Pending) => {
                left.push(NotPurgedView::awaiting_delivery(id, it.phase));
            }
            Ok(it) if it.phase.is_terminal() => over.push(id),
            Ok(it) => left.push(NotPurgedView::in_phase(id, it.phase)),
            Err(Error::NotFound { .. }) => left.push(NotPurgedView::unknown(id)),
            Err(error) => return Err(error.into()),
        }
    }
    Ok((over, left, has_archived))
}

/// Tells how many jobs are forgotten, and why each of the others is not.
fn report(
    context: &Context,
    jobs: u64,
    left: Vec<NotPurgedView>,
    dry_run: bool,
) -> Result<Exit, Failure> {
    let exit = match left.as_slice() {
        [] => Exit::Ok,
        _ if jobs > 0 => Exit::Partial,
        left if left.iter().all(|one| one.phase.is_none()) => Exit::NotFound,
        _ => Exit::Conflict,
    };
    let why: Vec<String> = left.iter().map(NotPurgedView::told).collect();
    let running = left.iter().find(|one| one.is_unfinished()).map(|one| one.job.clone());
    let unknown = left.iter().any(|one| one.phase.is_none());
    if context.output.is_json() {
        let body = Body::Purged { jobs, dry_run, not_purged: left };
        context.output.document(&Document::from(body))?;
    } else {
        context.output.line(&deleted(jobs, dry_run))?;
    }
    if exit == Exit::Ok {
        return Ok(exit);
    }
    let stop = running.map(|id| format!("cancel it first: atelier job cancel {id}"));
    let list = unknown.then(|| "`atelier job list` lists the known jobs".to_owned());
    Err(Failure::new(exit, not_deleted(why.len(), dry_run)).why(why).hints(stop).hints(list))
}
