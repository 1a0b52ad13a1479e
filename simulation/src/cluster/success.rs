//! I59: a valid job without a deadline never fails, whatever has gone wrong around it.
//! I65: every job ends, after a bounded number of runs.
//!
//! The plan says which jobs are valid. No error of an engine, a disk or a link excuses a failure.

use super::context::Context;
use super::diary::number_in_state;
use super::engine::{DEFECTIVE_MODEL, FAULTY_JOB, REFUSED_JOB, has_word};
use super::rest::Broken;
use super::sizes;
use crate::checkers::pools::Truth;
use atelier_state::ending::Ending;
use atelier_state::features::{RECORDED_FACTS, RESILIENCE};
use atelier_state::pools::PoolChange;
use atelier_state::{Author, Command, Job, JobId, LogIndex, NodeId, Phase, Reply, State};
use std::collections::{BTreeMap, BTreeSet};

/// The manual allows 100 deferrals and 32 lost workers. The rest is for attempts and hand-overs.
const RUNS_MAX: u32 = 150;

/// Replays the log, and names the first valid job that has failed, or one that has run too often.
pub(super) fn judge(context: &Context) -> Result<(), Broken> {
    let last = context.newest().map_or(LogIndex(0), |view| view.applied);
    let mut state = State::new();
    let mut last_older_entry = LogIndex(0);
    // The servers that a user can count on: they have been ready, and no operator has removed them.
    let mut servers = BTreeSet::new();
    let mut runs = BTreeMap::new();

    for (index, entry) in (1..).zip(context.onlooker.log(last)) {
        if state.features() < RESILIENCE {
            last_older_entry = LogIndex(index);
        }

        for command in &entry.commands {
            if state.apply(LogIndex(index), command) != Reply::Done {
                continue;
            }
            if last_older_entry.0 < index {
                follow_servers(&mut servers, command);
            }

            count_run(&mut runs, &state, command)?;

            let job = command.failure().and_then(|(fail, _)| state.job(fail.job));
            let Some(job) = job.filter(|job| job.phase == Phase::Failed) else { continue };
            let is_promised = job.accepted > last_older_entry && job.finished.0 == index;
            if is_promised && is_valid(context, job, &servers) {
                let (number, attempts) = (number_in_state(job.id()), &job.attempts);
                return Err((
                    "success",
                    format!("job {number} is valid, and failed: {attempts:?}"),
                ));
            }
        }
        state.mark_applied(LogIndex(index));
    }
    Ok(())
}

/// Counts a lease that has ended without a result, unless its worker has declined it.
fn count_run(
    runs: &mut BTreeMap<(JobId, LogIndex), u32>,
    state: &State,
    command: &Command,
) -> Result<(), Broken> {
    let ending = command.ending().filter(|it| !matches!(it, Ending::TooLarge(..)));
    let job = ending.and_then(|ending| state.job(ending.lease().0));
    let Some(job) = job.filter(|_| state.features() >= RECORDED_FACTS) else { return Ok(()) };

    let runs = runs.entry((job.id(), job.accepted)).or_default();
    *runs += 1;
    if *runs > RUNS_MAX {
        return Err((
            "bounded runs",
            format!("job {} has run {runs} times", number_in_state(job.id())),
        ));
    }
    Ok(())
}

fn follow_servers(servers: &mut BTreeSet<NodeId>, command: &Command) {
    match command.action() {
        Command::ChangePools(change) => {
            if let PoolChange::ReportCatalog(node, _) = **change {
                servers.insert(node);
            }
        }
        Command::RemoveNode(remove) if remove.author != Author::default() => {
            servers.remove(&remove.node);
        }
        _ => {}
    }
}

fn is_valid(context: &Context, job: &Job, servers: &BTreeSet<NodeId>) -> bool {
    let submit = &job.submit;
    if submit.is_transient() || submit.deadline_ms > 0 || submit.max_runtime_s > 0 {
        return false;
    }
    if submit.is_workflow() {
        return servers.iter().any(|node| context.has_model(*node, job.id()));
    }

    let is_bad =
        has_word(&submit.parameters, REFUSED_JOB) || has_word(&submit.parameters, FAULTY_JOB);
    // I43 judges these.
    let may_be_too_large = sizes::needed_bytes(&submit.parameters) > 0;
    // Such a version passes every probe, so nothing tells it from a bad job.
    let ran_on_defective_model = job.last_error().is_some_and(|it| it.contains(DEFECTIVE_MODEL));
    !is_bad && !may_be_too_large && !ran_on_defective_model
}
