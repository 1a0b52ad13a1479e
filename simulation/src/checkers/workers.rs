//! A worker gets nothing once its key is revoked, and a lease is ended only by its holder.
//!
//! It follows the commands and replies of the log, and reads no state.

use super::ensure;
use atelier_state::auth::Caller;
use atelier_state::fleet::FleetChange;
use atelier_state::{Command, FencingToken, JobId, NodeId, Reply};
use std::collections::{BTreeMap, BTreeSet};

/// Follows the worker keys, the enrollments and the leases in a log.
#[derive(Debug, Default)]
pub(crate) struct Workers {
    keys: BTreeSet<u64>,
    /// The key and the nonce of every worker that has ever enrolled.
    enrolled: BTreeMap<NodeId, (Option<u64>, u64)>,
    revoked: BTreeSet<NodeId>,
    holders: BTreeMap<(JobId, FencingToken), NodeId>,
}

impl Workers {
    /// Checks an applied command.
    ///
    /// # Errors
    /// The property that is broken, and how.
    pub(crate) fn see(
        &mut self,
        command: &Command,
        reply: &Reply,
    ) -> Result<(), (&'static str, String)> {
        let caller = match (command, reply) {
            (_, Reply::Refused(_)) => return Ok(()),
            (Command::OnBehalfOf(Caller::Worker(worker), _), _) => Some(*worker),
            _ => None,
        };
        let action = command.action();
        let served = self.follow(action, reply)?.or(caller);
        if let Some(worker) = served.filter(|worker| self.revoked.contains(worker)) {
            let detail = format!("worker {worker} has a revoked key, and {action:?} is accepted");
            return Err(("revoked worker", detail));
        }
        self.check_holder(caller, action).map_err(|detail| ("foreign lease", detail))
    }

    /// Returns the node that the command gives an id or a lease.
    fn follow(
        &mut self,
        action: &Command,
        reply: &Reply,
    ) -> Result<Option<NodeId>, (&'static str, String)> {
        match (action, reply) {
            (Command::ChangeFleet(FleetChange::CreateKey(key, _)), _) => {
                self.keys.insert(key.id);
            }
            (Command::ChangeFleet(FleetChange::RevokeKey(key, _)), _) => {
                self.keys.remove(key);
                let workers = self.enrolled.iter().filter(|(_, (own, _))| *own == Some(*key));
                self.revoked.extend(workers.map(|(worker, _)| *worker));
            }
            (Command::ChangeFleet(FleetChange::Enroll(it)), Reply::NodeAllocated { node }) => {
                let process = (it.admission.key, it.nonce);
                if self.enrolled.insert(*node, process).is_some_and(|first| first != process) {
                    return Err(("member ids", format!("two workers got the id {node}")));
                }
                let lacks_key = it.admission.key.is_some_and(|key| !self.keys.contains(&key));
                self.revoked.extend(lacks_key.then_some(*node));
                return Ok(Some(*node));
            }
            (Command::Assign(assign), Reply::Assigned { token }) => {
                self.holders.insert((assign.job, *token), assign.node);
                return Ok(Some(assign.node));
            }
            _ => {}
        }
        Ok(None)
    }

    fn check_holder(&self, caller: Option<NodeId>, action: &Command) -> Result<(), String> {
        let (job, token) = match (action, action.failure()) {
            (Command::Complete(it), _) => (it.job, it.token),
            (Command::Revoke(it), _) => (it.job, it.token),
            (_, Some((fail, _))) => (fail.job, fail.token),
            _ => return Ok(()),
        };
        let holder = self.holders.get(&(job, token)).copied();
        // The leader ends the leases of workers too, but never with a result.
        let is_allowed = match (caller, action) {
            (Some(_), _) => caller == holder,
            (None, Command::Complete(_)) => {
                holder.is_none_or(|it| !self.enrolled.contains_key(&it))
            }
            (None, _) => true,
        };
        ensure(is_allowed, || {
            format!("lease {token} of job {job} is held by {holder:?}, and ended by {caller:?}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::fleet::{Admission, Enrollment, WorkerKey};
    use atelier_state::{Assign, Author, Complete, Digest, Refusal};

    type Applied = (Command, Reply);

    fn enroll(key: Option<u64>, node: u64, nonce: u64) -> Applied {
        let it = Enrollment::new(Admission::new(key, [0; 32]), nonce, "a".into(), String::new());
        (Command::ChangeFleet(FleetChange::Enroll(it)), Reply::NodeAllocated { node: NodeId(node) })
    }

    fn revoke() -> Applied {
        (Command::ChangeFleet(FleetChange::RevokeKey(7, Author::default())), Reply::Done)
    }

    fn assign(node: u64) -> Applied {
        let assign = Assign { job: JobId(1), node: NodeId(node), incarnation: 1 };
        (Command::Assign(assign), Reply::Assigned { token: FencingToken(9) })
    }

    fn complete(worker: u64) -> Applied {
        let (job, token, artifacts, warnings) = (JobId(1), FencingToken(9), Vec::new(), Vec::new());
        let it = Command::Complete(Complete { job, token, artifacts, warnings, finished_ms: 0 });
        (Command::OnBehalfOf(Caller::Worker(NodeId(worker)), Box::new(it)), Reply::Done)
    }

    /// Returns the broken property. Worker 4 has key 7, and worker 5 the cluster token.
    fn broken(log: &[Applied]) -> Option<&'static str> {
        let key = WorkerKey::new(7, "rented".to_owned(), 1, 0, Digest([7; 32]));
        let create = Command::ChangeFleet(FleetChange::CreateKey(key, Author::default()));
        let first = [(create, Reply::Done), enroll(Some(7), 4, 1), enroll(None, 5, 2)];
        let mut checker = Workers::default();
        let mut all = first.iter().chain(log);
        all.try_for_each(|(command, reply)| checker.see(command, reply)).err().map(|it| it.0)
    }

    #[test]
    fn a_revoked_key_gets_no_id_lease_or_result() {
        let refused = (complete(4).0, Reply::Refused(Refusal::AccessRevoked));
        assert_eq!(broken(&[assign(4), revoke(), refused, assign(5), complete(5)]), None);
        for last in [assign(4), complete(4), enroll(Some(7), 6, 3)] {
            assert_eq!(broken(&[assign(4), revoke(), last]), Some("revoked worker"));
        }
    }

    #[test]
    fn only_its_holder_completes_a_workers_lease() {
        let anonymous = (complete(4).0.action().clone(), Reply::Done);
        assert_eq!(broken(&[assign(1), anonymous.clone()]), None);
        for log in [[assign(4), complete(5)], [assign(1), complete(5)], [assign(4), anonymous]] {
            assert_eq!(broken(&log), Some("foreign lease"));
        }
    }

    #[test]
    fn only_a_repeat_gets_the_same_id() {
        assert_eq!(broken(&[enroll(None, 5, 2)]), None);
        assert_eq!(broken(&[enroll(None, 5, 3)]), Some("member ids"));
    }
}
