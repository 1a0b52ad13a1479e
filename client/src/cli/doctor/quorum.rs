//! Checks whether the voters have a quorum, and suggests how to regain it. Does no IO.

use atelier_client::{FindingLevel, Member, NodeId, Role, Survey};

use super::check::{Visit, check};
use crate::cli::connection::explain::Unformed;
use crate::cli::output::json::cluster::CheckView;
use crate::cli::output::text::named;
use crate::cli::quorum::Voters;

/// The check in which a peer tells of its own part in what the cluster decides.
const PART: &str = "raft";
/// How that begins where the peer neither votes nor writes, as after the loss of its disk. Its status does not tell.
const NO_PART: &str = "takes no part any more";
/// The way out where too many voters are lost for good, with what it needs.
const RECOVER: &str = "on the survivor with the most up-to-date log, stop `atelierd` and run \
     `atelier cluster recover --config FILE --majority-is-lost` with its configuration file";

/// The voters, as far as they can agree.
pub(super) struct Electorate {
    /// Who takes no part is not among those alive.
    voters: Voters,
    /// Voters that answer and take no part any more.
    idle: Vec<NodeId>,
}

impl Electorate {
    pub(super) fn of(survey: &Survey, visits: &[Visit]) -> Self {
        let is_idle = |member: &&mut Member| {
            let mut visits = visits.iter().filter(|visit| visit.node == member.node);
            member.role == Role::Voter && visits.any(takes_no_part)
        };
        let (mut members, mut idle) = (survey.members.clone(), Vec::new());
        for member in members.iter_mut().filter(is_idle) {
            member.alive = false;
            idle.push(member.node);
        }
        Self { voters: Voters::of(&members), idle }
    }

    /// Whether those who are there can decide; where nothing was ever decided, who is waited for.
    pub(super) fn quorum(&self, survey: &Survey) -> CheckView {
        if let Some(unformed) = Unformed::of(survey).filter(|_| survey.leader().is_none()) {
            let found = unformed.words();
            return check(None, "quorum", FindingLevel::Fail, found, &unformed.next());
        }
        let Voters { total, alive } = self.voters;
        let (quorum, spare) = (self.voters.quorum(), self.voters.spare());
        let found = match self.idle.as_slice() {
            [] => {
                format!("{alive} of {total} voters alive, quorum {quorum}, {spare} more may fail")
            }
            idle => format!(
                "{alive} of {total} voters participate, quorum {quorum}, {spare} more may fail; \
                 running but not participating: {}",
                named(idle)
            ),
        };
        let (level, fix) = match (self.voters.decides(), spare) {
            (false, _) => (FindingLevel::Fail, self.way_out()),
            (true, 0) => (FindingLevel::Warn, self.regain_tolerance(survey)),
            (true, _) => (FindingLevel::Ok, String::new()),
        };
        check(None, "quorum", level, found, &fix)
    }

    /// The remedy for a quorum that tolerates no failure, by the reason why it does not.
    fn regain_tolerance(&self, survey: &Survey) -> String {
        let voters = survey.members.iter().filter(|member| member.role == Role::Voter);
        let lost = voters.filter(|member| !member.alive && !self.idle.contains(&member.node));
        let (cut_off, down): (Vec<NodeId>, Vec<NodeId>) =
            lost.map(|member| member.node).partition(|node| survey.of(*node).is_some());
        let mut steps = Vec::new();
        if !down.is_empty() {
            steps.push(format!("start or replace {} (not responding)", named(&down)));
        }
        if !cut_off.is_empty() {
            steps.push(format!(
                "check the network, cluster_token and certificates between the leader and {} \
                 (running, but out of contact)",
                named(&cut_off)
            ));
        }
        if !self.idle.is_empty() {
            steps.push(format!("see the `raft` finding of {}", named(&self.idle)));
        }
        if steps.is_empty() {
            steps.push("add and promote members until there are three voters".to_owned());
        }
        format!("the next voter failure stops the cluster: {}", steps.join("; "))
    }

    /// What brings a majority back, and what to do where nothing does.
    fn way_out(&self) -> String {
        let Self { voters, idle } = self;
        let mut first = Vec::new();
        if voters.total > voters.alive + idle.len() {
            first.push(
                "start the voters that are down, or repair the network between them".to_owned(),
            );
        }
        let mut end = "";
        if !idle.is_empty() {
            let nodes = named(idle);
            first
                .push(format!("restart {nodes} with the original data directory, if it is intact"));
            end = "stop the nodes that do not participate, then ";
        }
        format!(
            "{}; `atelier member replace` needs a quorum of {}; if a majority is permanently \
             lost: {end}{RECOVER}",
            first.join("; "),
            voters.quorum()
        )
    }

    /// Takes back what peers without a part advise about themselves, where it needs a leader that there cannot be.
    pub(super) fn correct(&self, checks: &mut [CheckView]) {
        if self.voters.decides() {
            return;
        }
        let is_idle = |check: &&mut CheckView| {
            check.check == PART && check.node.is_some_and(|node| self.idle.contains(&node))
        };
        for check in checks.iter_mut().filter(is_idle) {
            let fix = "see `quorum` above: `--join` and `atelier member replace` need a leader";
            check.fix = Some(fix.to_owned());
        }
    }
}

fn takes_no_part(visit: &Visit) -> bool {
    let Ok(examination) = &visit.examined else { return false };
    let mut findings = examination.findings.iter();
    examination.node == visit.node
        && findings.any(|finding| finding.check == PART && finding.found.starts_with(NO_PART))
}
