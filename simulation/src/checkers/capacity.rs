//! A job that is too large for a worker is charged to nobody, and fails only if it fits nowhere.
//!
//! The workers' sizes and the engines' real failures come from the rig, not from the product.

use super::ensure;
use atelier_state::regions::RegionsChange;
use atelier_state::{Command, Job, NodeId, Phase, State};

/// What the rig knows about the workers.
pub(crate) trait Workers {
    /// Whether a node's engine has enough memory for a job.
    fn fits(&self, node: NodeId, job: &Job) -> bool;

    /// Whether anything but a job's size has made a node fail.
    fn has_failed(&self, node: NodeId) -> bool;
}

/// Checks an applied command. Returns the job's new phase, if it ended a lease that was too large.
///
/// # Errors
/// The job lost an attempt or failed although it fits elsewhere, a candidate was blamed, or the
/// circuit breaker of a sound worker opened.
pub(crate) fn check<'a>(
    workers: &impl Workers,
    command: &Command,
    (before, after): (&State, &'a State),
) -> Result<Option<&'a Phase>, String> {
    if let Command::ChangeRegions(it) = command.action()
        && let RegionsChange::Report(node, health) = &it.change
    {
        ensure(!health.breaker_open || workers.has_failed(*node), || {
            format!("the breaker of node {node} opened, and its engine has never failed")
        })?;
    }
    let Some((fail, _)) = command.failure() else { return Ok(None) };
    let Some((was, is)) = before.job(fail.job).zip(after.job(fail.job)) else { return Ok(None) };
    let Some(lease) = was.lease().filter(|lease| lease.token == fail.token) else {
        return Ok(None);
    };
    if !fail.error.contains(TOO_LARGE) {
        return Ok(None);
    }
    let (id, node) = (fail.job, lease.node);
    let strikes = |state: &State| {
        let rollout = state.registry().rollout.as_ref();
        rollout.map(|it| (it.is_in_progress(), it.failed.contains(&id)))
    };
    // A job that fits no stable worker is taken off the candidate's record.
    let is_cleared = strikes(after) == Some((true, false));
    ensure(strikes(before) == strikes(after) || is_cleared, || {
        format!("job {id} is too large for node {node}, and that counts against the rollout")
    })?;
    if is.phase == Phase::Failed {
        let serves = |id| before.registry().pinned || before.has_eligible_version(id);
        let mut nodes = before.nodes_of(None).filter(|(id, node)| node.slots > 0 && serves(*id));
        let larger = nodes.find(|(node, _)| workers.fits(*node, was)).map(|(node, _)| node);
        if let Some(larger) = larger {
            return Err(format!("job {id} failed on node {node}, and it fits node {larger}"));
        }
        ensure(is.last_error().is_some_and(|error| error.contains(&fail.error)), || {
            format!("job {id} fits nowhere, and its error lacks the figures: {:?}", is.last_error())
        })?;
    } else {
        ensure(is.attempts.len() == was.attempts.len() && !is.is_delayed(), || {
            format!("job {id} is too large for node {node}, and lost an attempt there")
        })?;
    }
    Ok(Some(&is.phase))
}

/// The error of a simulated engine contains this if the job is too large for it.
pub(crate) const TOO_LARGE: &str = "the job does not fit";

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::blame::Cause;
    use atelier_state::limits::FEATURES;
    use atelier_state::regions::WorkerHealth;
    use atelier_state::{
        Assign, Fail, FencingToken, JobId, LogIndex, RaiseFeatures, RegisterNode, Submit,
    };

    const SMALL: NodeId = NodeId(1);
    const LARGE: NodeId = NodeId(2);

    struct Sound;

    impl Workers for Sound {
        fn fits(&self, node: NodeId, _: &Job) -> bool {
            node == LARGE
        }

        fn has_failed(&self, _: NodeId) -> bool {
            false
        }
    }

    /// Applies a command to a state in which the small worker has a job.
    fn verdict(nodes: &[NodeId], end: impl Fn(Fail) -> Command) -> Result<Option<Phase>, String> {
        let (mut state, job, incarnation) = (State::new(), JobId(1), 1);
        let mut commands = vec![Command::RaiseFeatures(RaiseFeatures { level: FEATURES })];
        commands.extend(nodes.iter().map(|&node| {
            let (address, class, model) = (format!("http://n{node}:1"), "a".into(), "m".into());
            let (slots, witness, serves) = (1, false, None);
            let node =
                RegisterNode { node, address, incarnation, slots, class, model, witness, serves };
            Command::RegisterNode(node)
        }));
        commands.push(Command::Submit(Submit::new(job, "k", Default::default())));
        commands.push(Command::Assign(Assign { job, node: SMALL, incarnation }));
        for (index, command) in (1..).zip(&commands) {
            state.apply(LogIndex(index), command);
        }
        let (before, token) = (state.clone(), FencingToken(state.applied().0));
        let error = TOO_LARGE.to_owned();
        let command = end(Fail { job, token, error, permanent: false, finished_ms: 1 });
        state.apply(LogIndex(token.0 + 1), &command);
        check(&Sound, &command, (&before, &state)).map(|phase| phase.cloned())
    }

    #[test]
    fn a_job_that_is_too_large_is_requeued_for_free_or_fits_nowhere() {
        let declined = |fail| Command::TooLarge(fail, 1);
        assert_eq!(verdict(&[SMALL, LARGE], declined), Ok(Some(Phase::Queued)));
        assert_eq!(verdict(&[SMALL], declined), Ok(Some(Phase::Failed)));
        for (permanent, expected) in [(false, "lost an attempt"), (true, "it fits node 2")] {
            let blamed = |fail| Command::EndAttempt(Fail { permanent, ..fail }, Cause::Worker);
            let error = verdict(&[SMALL, LARGE], blamed).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn the_breaker_of_a_sound_worker_must_stay_closed() {
        let health = WorkerHealth { breaker_open: true, ..WorkerHealth::default() };
        let opened = |_| Command::regions(RegionsChange::Report(SMALL, health), 1);
        assert!(verdict(&[SMALL], opened).is_err_and(|error| error.contains("breaker")));
    }
}
