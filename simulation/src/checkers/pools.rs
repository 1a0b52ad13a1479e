//! A pool accepts only its tenants' workflows, gives each the result that its request determines,
//! and fails one for a missing model only if no worker has that.
//!
//! The workers' models and the results come from the rig. The tenants and the workers that have
//! been ready are followed in the log's commands.

use super::ensure;
use atelier_state::pools::PoolChange;
use atelier_state::{Command, Digest, Fail, JobId, NodeId, Phase, Reply, SettingValue, State};
use std::collections::{BTreeMap, BTreeSet};

/// The name of the simulated pool.
pub(crate) const POOL: &str = "studio";
/// The error of a simulated server contains this if it lacks a workflow's model.
pub(crate) const MISSING: &str = "the server lacks the model";
/// A server is asked again when another one leaves, but not without end.
const DECLINES_MAX: u32 = 4;

/// What the rig knows about workers and workflows.
pub(crate) trait Truth {
    /// Whether a node's server has a workflow's model.
    fn has_model(&self, node: NodeId, job: JobId) -> bool;

    /// Returns the digests of a workflow's files, and then of its manifest.
    fn result(&self, job: JobId) -> Vec<Digest>;
}

/// Follows the pool in a log.
#[derive(Debug, Default)]
pub(crate) struct Workflows {
    tenants: BTreeSet<String>,
    /// The workers that have reported a catalog. The cluster waits for them while they are down.
    reported: BTreeSet<NodeId>,
    /// How often each process has declined each job.
    declines: BTreeMap<(JobId, NodeId, u64), u32>,
}

impl Workflows {
    /// Checks an applied command. Returns what it adds to the coverage report.
    ///
    /// # Errors
    /// The property that is broken, and how.
    pub(crate) fn see(
        &mut self,
        truth: &impl Truth,
        (command, reply): (&Command, &Reply),
        (before, after): (&State, &State),
    ) -> Result<Option<&'static str>, (&'static str, String)> {
        let is_running = |id| {
            let job = before.job(id).filter(|job| job.submit.queue.as_deref() == Some(POOL));
            job.is_some_and(|job| job.lease().is_some())
        };
        match (command.action(), reply) {
            (_, Reply::Refused(_)) => {}
            (Command::SetSettings(set), _) => {
                let prefix = format!("pools.tenants.{POOL}=");
                for change in &set.changes {
                    let Some(tenant) = change.key.strip_prefix(&prefix) else { continue };
                    match change.value {
                        Some(SettingValue::Flag(true)) => self.tenants.insert(tenant.to_owned()),
                        _ => self.tenants.remove(tenant),
                    };
                }
            }
            (Command::ChangePools(change), _) => {
                if let PoolChange::ReportCatalog(node, _) = **change {
                    self.reported.insert(node);
                }
            }
            (Command::Submit(it), Reply::Submitted { duplicate: false, .. })
                if it.queue.as_deref() == Some(POOL) =>
            {
                self.check_tenant(&it.tenant).map_err(|detail| ("pool tenants", detail))?;
            }
            (Command::Complete(it), _) if is_running(it.job) => {
                let recorded = after.job(it.job).into_iter().flat_map(|job| &job.artifacts);
                let found = Vec::from_iter(recorded.map(|artifact| artifact.digest));
                let expected = truth.result(it.job);
                if found != expected {
                    let detail = format!("job {} has {found:?}, expected {expected:?}", it.job);
                    return Err(("workflow result", detail));
                }
                return Ok(Some("a workflow succeeds"));
            }
            (action, _) => {
                let fail = action.failure().map(|(fail, _)| fail);
                if let Some(fail) =
                    fail.filter(|it| is_running(it.job) && it.error.contains(MISSING))
                {
                    let checked = self.check_decline(truth, fail, (before, after));
                    return checked.map(Some).map_err(|detail| ("declines", detail));
                }
            }
        }
        Ok(None)
    }

    fn check_tenant(&self, tenant: &str) -> Result<(), String> {
        let is_default = self.tenants.is_empty() && tenant == "default";
        ensure(is_default || self.tenants.contains(tenant), || {
            format!("a workflow of {tenant} is accepted, and the pool lists {:?}", self.tenants)
        })
    }

    fn check_decline(
        &mut self,
        truth: &impl Truth,
        fail: &Fail,
        (before, after): (&State, &State),
    ) -> Result<&'static str, String> {
        let id = fail.job;
        let (was, is) = before.job(id).zip(after.job(id)).ok_or("a declined job is gone")?;
        if is.phase != Phase::Failed {
            let is_free = is.attempts.len() == was.attempts.len() && !is.is_delayed();
            ensure(is_free, || format!("job {id} lost an attempt to a missing model"))?;

            let lease = was.lease().ok_or("a declined job had no lease")?;
            let count = self.declines.entry((id, lease.node, lease.incarnation)).or_default();
            *count += 1;
            ensure(*count <= DECLINES_MAX, || {
                format!("node {} was asked {count} times for job {id}", lease.node)
            })?;
            return Ok("a workflow is declined");
        }
        let mut workers = before.nodes().filter(|(node, record)| {
            record.serves.as_deref() == Some(POOL)
                && (record.slots > 0 || self.reported.contains(node))
        });
        if let Some((node, _)) = workers.find(|(node, _)| truth.has_model(*node, id)) {
            return Err(format!("job {id} failed for a model that node {node} has"));
        }
        ensure(is.last_error() == Some(&fail.error), || {
            format!("the error of job {id} does not name its model: {:?}", is.last_error())
        })?;
        Ok("no worker has a workflow's model")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::blame::Cause;
    use atelier_state::limits::FEATURES;
    use atelier_state::pools::Protocol;
    use atelier_state::{
        ArtifactRef, Assign, Complete, FencingToken, LogIndex, RaiseFeatures, RegisterNode, Submit,
    };

    const JOB: JobId = JobId(1);
    const RESULT: [Digest; 2] = [Digest([1; 32]), Digest([2; 32])];

    /// Only node 2 has the model.
    struct Rig;

    impl Truth for Rig {
        fn has_model(&self, node: NodeId, _: JobId) -> bool {
            node == NodeId(2)
        }

        fn result(&self, _: JobId) -> Vec<Digest> {
            RESULT.into()
        }
    }

    fn submit(tenant: &str) -> Command {
        let submit = Submit::new(JOB, Protocol::ComfyUi.kind(), Default::default());
        Command::Submit(Submit { tenant: tenant.into(), queue: Some(POOL.into()), ..submit })
    }

    /// Ends the job's lease on node 1 in a pool of so many workers. Returns the broken property.
    fn verdict(workers: u64, end: impl Fn(FencingToken) -> Command) -> Option<&'static str> {
        let mut commands = vec![Command::RaiseFeatures(RaiseFeatures { level: FEATURES })];
        commands.extend((1..=workers).map(|id| {
            let (node, address) = (NodeId(id), format!("http://n{id}:1"));
            let (class, model, serves) = (String::new(), String::new(), Some(POOL.into()));
            let (incarnation, slots, witness) = (1, 1, false);
            let node =
                RegisterNode { node, address, incarnation, slots, class, model, witness, serves };
            Command::pools(PoolChange::Register(node, Protocol::ComfyUi))
        }));
        commands.push(submit("default"));
        commands.push(Command::Assign(Assign { job: JOB, node: NodeId(1), incarnation: 1 }));
        commands.push(end(FencingToken(commands.len() as u64)));
        let (mut state, mut checker) = (State::new(), Workflows::default());
        (1..).zip(&commands).find_map(|(index, command)| {
            let before = state.clone();
            let reply = state.apply(LogIndex(index), command);
            assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
            checker.see(&Rig, (command, &reply), (&before, &state)).err().map(|it| it.0)
        })
    }

    #[test]
    fn a_missing_model_costs_nothing_until_no_worker_has_it() {
        let end = |cause, permanent| {
            move |token| {
                let error = MISSING.to_owned();
                let fail = Fail { job: JOB, token, error, permanent, finished_ms: 1 };
                Command::EndAttempt(fail, cause)
            }
        };
        assert_eq!([1, 2].map(|it| verdict(it, end(Cause::Capacity, false))), [None; 2]);
        for permanent in [false, true] {
            assert_eq!(verdict(2, end(Cause::Worker, permanent)), Some("declines"));
        }
    }

    #[test]
    fn a_result_has_its_files_in_their_order() {
        let complete = |digests: [Digest; 2]| {
            move |token| {
                let artifacts = digests.map(|digest| {
                    let (media_type, holders) = ("a/b".to_owned(), vec![NodeId(1)]);
                    ArtifactRef { digest, bytes: 1, media_type, holders }
                });
                let (artifacts, warnings) = (artifacts.into(), Vec::new());
                Command::Complete(Complete { job: JOB, token, artifacts, warnings, finished_ms: 1 })
            }
        };
        assert_eq!(verdict(1, complete(RESULT)), None);
        assert_eq!(verdict(1, complete([RESULT[1], RESULT[0]])), Some("workflow result"));
    }

    #[test]
    fn a_tenant_that_is_not_listed_is_found() {
        let accepted = Reply::Submitted { job: JOB, duplicate: false, log_index: LogIndex(1) };
        let (mut checker, state) = (Workflows::default(), State::new());
        let seen = checker.see(&Rig, (&submit("acme"), &accepted), (&state, &state));
        assert_eq!(seen.map_err(|it| it.0), Err("pool tenants"));
    }
}
