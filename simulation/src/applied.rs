//! What the log does, as facts: commands with their replies, and what they did besides.

use crate::history::Fact;
use crate::names::{Names, digests};
use atelier_state::fleet::FleetChange;
use atelier_state::{Command, FencingToken, Job, JobId, NodeId, Reply, State};

/// Tells a command that was applied: itself first, then the leases that it ended without naming them, and the jobs that
/// it dropped.
pub(crate) fn facts(
    names: &Names,
    index: u64,
    (command, reply): (&Command, &Reply),
    (before, after): (&State, &State),
) -> Vec<Fact> {
    let (asked, answered) = (names.asked(command), names.answered(reply));
    let mut facts = vec![Fact::Applied { index, command: asked, reply: answered }];
    let lost = leases_lost(before, after, command).into_iter();
    facts.extend(
        lost.map(|(job, token)| Fact::LeaseLost { job: names.number(job), token: token.0 }),
    );
    if let Some(jobs) = command.removed_jobs() {
        let dropped = |id: &&JobId| after.job(**id).is_none();
        let known = jobs.iter().filter(dropped).filter_map(|id| Some((*id, before.job(*id)?)));
        facts.extend(known.map(|(id, job)| {
            let phase = job.phase.name().to_owned();
            Fact::Forgotten { job: names.number(id), phase }
        }));
    }
    facts
}

/// Finds the leases that a job's deadline, a node's registration or removal, or the revocation of a
/// worker key ended.
fn leases_lost(before: &State, after: &State, command: &Command) -> Vec<(JobId, FencingToken)> {
    let nodes: Vec<NodeId> = match command.action() {
        Command::RegisterNode(_) | Command::ChangePools(_) => {
            Vec::from_iter(command.registration().map(|register| register.node))
        }
        Command::RemoveNode(remove) => vec![remove.node],
        Command::Expire(expire) => {
            Vec::from_iter(before.job(expire.job).and_then(Job::lease).map(|lease| lease.node))
        }
        Command::ChangeFleet(FleetChange::RevokeKey(..)) => {
            before.fleet().ephemeral.keys().copied().collect()
        }
        _ => return Vec::new(),
    };
    let is_lost =
        |job: JobId, token| after.job(job).and_then(Job::lease).map(|it| it.token) != token;
    let leases = nodes.into_iter().flat_map(|node| before.leases_of(node));
    let leases = leases.map(|(job, lease)| (job, lease.token));
    leases.filter(|(job, token)| is_lost(*job, Some(*token))).collect()
}

/// Tells how every job stands.
pub(crate) fn finals(names: &Names, state: &State) -> Vec<Fact> {
    let told = |(id, job): (&JobId, &Job)| Fact::Final {
        job: names.number(*id),
        phase: job.phase.name().to_owned(),
        token: job.last_token.map_or(0, |token| token.0),
        artifacts: digests(&job.artifacts),
    };
    state.jobs().map(told).collect()
}
