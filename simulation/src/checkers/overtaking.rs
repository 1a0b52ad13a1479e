//! Nobody waits for ever: a job lets later ones pass only if they are more urgent, and only until it is due.
//!
//! A job of priority p is due once (9 - p) × ageing leases were granted since it was accepted. Of its own priority nobody
//! passes it: all jobs of this rig are one tenant's. Judged is what a leader chooses, since what it has chosen may be
//! applied much later.

use super::{Checker, ensure};
use crate::history::{Answered, Asked, Fact};
use atelier_state::{Command, Job};
use std::collections::BTreeMap;

const AGEING: &str = "queue.ageing_jobs=";
/// Where no operator has set it.
const AGEING_DEFAULT: u64 = 1_000;

/// Whether a round may pass over a job: it has one attempt left, and has failed on a node that the
/// round gives a lease.
pub(crate) fn awaits_another_node(job: &Job, round: &[Command]) -> bool {
    let has_failed_there = |command: &Command| match command.action() {
        Command::Assign(assign) => job.attempts.iter().any(|attempt| attempt.node == assign.node),
        _ => false,
    };
    job.attempts.len() + 1 == job.submit.attempts_max as usize && round.iter().any(has_failed_there)
}

/// Counts leases, and remembers when each job came.
#[derive(Default)]
pub(super) struct Overtaking {
    // None before feature level 2: there priorities are strict.
    ageing: Option<u64>,
    granted: u64,
    accepted: u64,
    jobs: BTreeMap<u32, Arrival>,
}

#[derive(Clone, Copy)]
struct Arrival {
    turn: u64,
    priority: u8,
    // Leases that had been granted by then.
    granted: u64,
}

impl Checker for Overtaking {
    fn see(&mut self, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Applied { command, reply, .. } => self.note(command, reply),
            Fact::Chosen { jobs, others } => {
                for (chosen_before, job) in jobs.iter().enumerate() {
                    let granted = self.granted + chosen_before as u64;
                    others.iter().try_for_each(|other| self.pass(*job, *other, granted))?;
                }
            }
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
                let (turn, granted) = (self.accepted, self.granted);
                self.jobs.insert(*job, Arrival { turn, priority: *priority, granted });
            }
            (Asked::Assign { .. }, Answered::Assigned { .. }) if self.ageing.is_some() => {
                self.granted += 1;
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

    /// Judges that a job was chosen while another one waits.
    fn pass(&self, job: u32, other: u32, granted: u64) -> Result<(), String> {
        let (Some(chosen), Some(waits)) = (self.jobs.get(&job), self.jobs.get(&other)) else {
            return Err(format!("job {job} was chosen before job {other}, and one never came"));
        };
        if chosen.turn < waits.turn {
            return Ok(());
        }
        ensure(chosen.priority > waits.priority, || {
            format!(
                "job {job} came after job {other}, is not more urgent, and was chosen before it"
            )
        })?;
        let Some(ageing) = self.ageing.filter(|ageing| *ageing > 0) else { return Ok(()) };
        let due = u64::from(9 - waits.priority) * ageing;
        let since = granted - waits.granted;
        ensure(since < due, || {
            format!(
                "job {job} was chosen before job {other}, which was due {due} leases after it came, and {since} were granted"
            )
        })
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

    #[test]
    fn a_job_lets_more_urgent_ones_pass_until_it_is_due() {
        let set = Asked::Set { changes: vec![format!("{AGEING}2")] };
        let mut facts = vec![
            applied(Asked::Raise { level: 2 }, Answered::Done),
            applied(set, Answered::Done),
            submit(1, 8),
        ];
        for job in 2..=4 {
            facts.push(submit(job, 9));
            facts.push(Fact::Chosen { jobs: vec![job], others: vec![1] });
            let assign = Asked::Assign { job, node: 1, incarnation: 1 };
            facts.push(applied(assign, Answered::Assigned { token: u64::from(job) }));
        }
        let mut checker = Overtaking::default();
        let verdicts: Vec<bool> = facts.iter().map(|fact| checker.see(fact).is_ok()).collect();
        let broken = verdicts.iter().position(|holds| !holds);
        assert_eq!(
            broken,
            Some(facts.len() - 2),
            "two leases were granted, and a third one chosen"
        );
    }
}
