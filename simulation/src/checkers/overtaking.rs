//! An urgent job starts within a bounded number of leases, whatever the backlog, and the backlog
//! still advances (I58).
//!
//! While a job is the next of its priority:
//! - no later job of that priority starts, since all jobs judged here are one tenant's;
//! - at most one job of each lower priority starts, so nine in all, and none without ageing;
//! - once it has waited (9 - priority) × ageing leases, the same holds for the higher priorities.
//!
//! A leader's choices are judged instead of the leases, which may be applied much later or never.

use super::{Checker, ensure};
use crate::history::{Answered, Asked, Fact};
use atelier_state::{Command, Job};
use std::collections::BTreeMap;

const AGEING: &str = "queue.ageing_jobs=";
/// Where no operator has set it.
const AGEING_DEFAULT: u64 = 1_000;

/// Whether a round may pass over a job: it has failed on a node that the round gives a lease.
pub(crate) fn awaits_another_node(job: &Job, round: &[Command]) -> bool {
    let has_failed_there = |command: &Command| match command.action() {
        Command::Assign(assign) => job.attempts.iter().any(|attempt| attempt.node == assign.node),
        _ => false,
    };
    round.iter().any(has_failed_there)
}

/// Counts leases, and remembers since when each job waits.
#[derive(Default)]
pub(super) struct Overtaking {
    // None before feature level 2: there priorities are strict.
    ageing: Option<u64>,
    leases: Leases,
    accepted: u64,
    jobs: BTreeMap<u32, Arrival>,
    // The leases that had been granted when each job was first seen waiting.
    waiting_since: BTreeMap<u32, u64>,
}

#[derive(Clone, Copy)]
struct Arrival {
    turn: u64,
    priority: usize,
}

/// Leases are numbered from 1.
#[derive(Clone, Copy, Default)]
struct Leases {
    granted: u64,
    latest_by_priority: [u64; 10],
}

impl Leases {
    fn grant(&mut self, priority: usize) {
        self.granted += 1;
        self.latest_by_priority[priority] = self.granted;
    }
}

impl Checker for Overtaking {
    fn see(&mut self, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Applied { command, reply, .. } => self.note(command, reply),
            Fact::Chosen { jobs, others } => self.check_round(jobs, others)?,
            _ => {}
        }
        Ok(())
    }
}

impl Overtaking {
    fn note(&mut self, command: &Asked, reply: &Answered) {
        match (command, reply) {
            (Asked::Submit { job, priority, .. }, Answered::Submitted { duplicate: false, .. }) => {
                self.accepted += 1;
                let arrival = Arrival { turn: self.accepted, priority: usize::from(*priority) };
                self.jobs.insert(*job, arrival);
                self.waiting_since.insert(*job, self.leases.granted);
            }
            (Asked::Assign { job, .. }, Answered::Assigned { .. }) => {
                self.waiting_since.remove(job);
                if let Some(arrival) = self.jobs.get(job)
                    && self.ageing.is_some()
                {
                    self.leases.grant(arrival.priority);
                }
            }
            (Asked::Raise { level: 2.. }, Answered::Done) => {
                self.ageing.get_or_insert(AGEING_DEFAULT);
            }
            (Asked::Set { changes }, Answered::Done) => {
                let set = changes.iter().find_map(|change| change.strip_prefix(AGEING));
                self.ageing = set.map_or(self.ageing, |value| value.parse().ok());
            }
            _ => {}
        }
    }

    fn check_round(&mut self, jobs: &[u32], others: &[u32]) -> Result<(), String> {
        for other in others {
            self.waiting_since.entry(*other).or_insert(self.leases.granted);
        }

        let mut leases = self.leases;
        for job in jobs {
            let chosen = self.arrival(*job)?;
            for other in others {
                self.check_choice(chosen, *other, &leases)
                    .map_err(|why| format!("job {job} was chosen before job {other}: {why}"))?;
            }
            leases.grant(chosen.priority);
        }
        Ok(())
    }

    /// Judges that a job was chosen while another one waits.
    fn check_choice(&self, chosen: Arrival, other: u32, leases: &Leases) -> Result<(), String> {
        let waiting = self.arrival(other)?;
        if chosen.priority == waiting.priority {
            return ensure(chosen.turn < waiting.turn, || "it came later".to_owned());
        }

        let is_more_urgent = chosen.priority > waiting.priority;
        let Some(ageing) = self.ageing.filter(|ageing| *ageing > 0) else {
            return ensure(is_more_urgent, || "it is less urgent, and ageing is off".to_owned());
        };

        let since = self.waiting_since[&other].max(leases.latest_by_priority[waiting.priority]);
        let previous = leases.latest_by_priority[chosen.priority];
        if is_more_urgent {
            let wait_max = (9 - waiting.priority) as u64 * ageing;
            return ensure(previous <= since + wait_max, || {
                format!("that backlog has not advanced for {} leases", leases.granted - since)
            });
        }

        ensure(previous <= since, || "its lower priority overtakes a second time".to_owned())?;
        ensure(leases.granted - previous >= ageing, || {
            format!("its lower priority gets more than one lease in {ageing}")
        })
    }

    fn arrival(&self, job: u32) -> Result<Arrival, String> {
        self.jobs.get(&job).copied().ok_or_else(|| format!("job {job} was never accepted"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(command: Asked, reply: Answered) -> Fact {
        Fact::Applied { index: 1, command, reply }
    }

    fn submit(job: u32, priority: u8) -> Fact {
        let command = Asked::Submit { job, key: None, priority, parameters: String::new() };
        applied(command, Answered::Submitted { job, duplicate: false })
    }

    /// Starts jobs of these priorities while one job waits, and counts those that are allowed.
    fn allowed(ageing: u64, waiting: u8, started: &[u8]) -> usize {
        let set = Asked::Set { changes: vec![format!("{AGEING}{ageing}")] };
        let mut checker = Overtaking::default();
        for fact in [applied(set, Answered::Done), submit(0, waiting)] {
            checker.see(&fact).expect("nothing was chosen");
        }

        for (job, priority) in (1..).zip(started) {
            let assign = Asked::Assign { job, node: 1, incarnation: 1 };
            let facts = [
                submit(job, *priority),
                Fact::Chosen { jobs: vec![job], others: vec![0] },
                applied(assign, Answered::Assigned { token: u64::from(job) }),
            ];
            if facts.iter().try_for_each(|fact| checker.see(fact)).is_err() {
                return job as usize - 1;
            }
        }
        started.len()
    }

    #[test]
    fn a_backlog_must_advance_unless_ageing_is_off() {
        assert_eq!(allowed(2, 8, &[9; 10]), 3);
        assert_eq!(allowed(0, 8, &[9; 10]), 10);
    }

    #[test]
    fn each_lower_priority_overtakes_once_and_only_after_a_wait() {
        assert_eq!(allowed(1, 5, &[9, 0, 1, 2, 0]), 4);
        assert_eq!(allowed(2, 5, &[9, 0]), 1);
        assert_eq!(allowed(0, 5, &[9, 0]), 1);
    }
}
