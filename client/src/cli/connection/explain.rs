//! Diagnoses why no node could serve a command: unreachable nodes, lost quorum or an election.

use atelier_client::{Error, Member, Role, Survey};
use atelier_health::{Message, Unformed};

use super::args::ENDPOINT_DEFAULT;
use super::context::{Context, PATIENCE_ASK};
use super::mistake;
use super::wire_status::Statuses;
use crate::cli::address::same;
use crate::cli::failure::{Exit, Failure};
use crate::cli::quorum::Voters;

/// Asks every peer how it is where no peer could serve the command.
pub(crate) async fn explain(context: &Context, failure: Failure) -> Failure {
    if !failure.unserved {
        return failure;
    }
    // What the endpoints are wrong with was told before anybody was asked.
    let Ok(client) = context.any_client(PATIENCE_ASK) else { return failure };
    let survey = client.survey().await;
    if survey.statuses().next().is_some() {
        let causes = Statuses::read(context, &survey).await.warnings();
        if survey.leader().is_none() && !causes.is_empty() {
            return failure
                .why(causes)
                .hint("`atelier doctor` diagnoses each node and suggests remedies");
        }
        return explained(failure, &survey);
    }
    if denied(&survey).is_some() {
        return failure.hint(
            "a node responds, but you may not read the cluster's status; retry, or ask an \
             operator to run `atelier doctor`",
        );
    }
    if let Some(mistake) = mistake::first(context, &survey).await {
        return Failure { exit: failure.exit, ..mistake };
    }
    failure
        .hints(nobody(asks_default(context)))
        // Who is refused for that hears of a broken line at most.
        .hints(context.connection.tls.lacks_certificate())
}

/// Returns the first node's refusal of the caller's key or role.
pub(crate) fn denied(survey: &Survey) -> Option<Failure> {
    let mut errors = survey.answers.iter().filter_map(|one| one.status.as_ref().err());
    errors.find_map(|error| Some(Failure::denied(error.denial()?, error.to_string())))
}

/// Whether the cluster is looked for where nobody said that there is one.
fn asks_default(context: &Context) -> bool {
    context.connection.endpoints == [ENDPOINT_DEFAULT]
}

fn nobody(asks_default: bool) -> Vec<String> {
    let others = "select other nodes with --endpoints URL,… or ATELIER_ENDPOINTS".to_owned();
    let start = match asks_default {
        true => "`atelier demo` starts a cluster on this machine",
        false => {
            "check that `atelierd` is running there and that its gRPC port is reachable from \
             this machine"
        }
    };
    vec![others, start.to_owned()]
}

fn explained(failure: Failure, survey: &Survey) -> Failure {
    if let Some(unformed) = unformed(survey) {
        return failure
            .why([Message::join(&unformed.found())])
            .hint(Message::join(&unformed.fix()))
            .hint("`atelier doctor` diagnoses each node and suggests remedies");
    }
    let (arithmetic, leader) = arithmetic(survey);
    let next = match leader {
        Some(leader) => format!("retry the command; the leader is at {}", leader.address),
        None => {
            "`atelier cluster status --stale` shows the state of the reachable nodes".to_owned()
        }
    };
    failure
        .why(strangers(survey))
        .why([arithmetic])
        .hint(next)
        .hint("`atelier doctor` diagnoses each node and suggests remedies")
}

/// Describes a cluster whose responding nodes have not committed anything yet.
pub(crate) fn unformed(survey: &Survey) -> Option<Unformed> {
    let has_decided = survey.statuses().any(|status| status.commit_index > 0);
    if has_decided || survey.statuses().next().is_none() {
        return None;
    }
    let mut unformed = Unformed::default();
    for answer in &survey.answers {
        let whose = match &answer.status {
            Ok(_) => &mut unformed.here,
            Err(_) => &mut unformed.missing,
        };
        whose.push(answer.address.clone());
    }
    // A member that cannot be dialled was not asked.
    let silent = survey.members.iter().filter(|member| survey.of(member.node).is_none());
    for member in silent {
        if !unformed.missing.iter().any(|known| same(known, &member.address)) {
            unformed.missing.push(member.address.clone());
        }
    }
    Some(unformed)
}

/// Endpoints that answer and belong to no cluster, or to another one.
fn strangers(survey: &Survey) -> Vec<String> {
    let is_member = |node| survey.members.iter().any(|member| member.node == node);
    let stranger = |one: &atelier_client::Answer| {
        let status = one.status.as_ref().ok()?;
        let told = match status.commit_index {
            0 => format!(
                "{} responds but is not a member yet: run `atelier member add`",
                one.address
            ),
            _ => format!("{} responds but is not a member; it may have been removed", one.address),
        };
        (!is_member(status.node)).then_some(told)
    };
    survey.answers.iter().filter_map(stranger).collect()
}

/// How many voters answer, who does not, and how many are needed; and who leads, where enough of
/// them answer for somebody to lead.
fn arithmetic(survey: &Survey) -> (String, Option<&Member>) {
    let voters = || survey.members.iter().filter(|member| member.role == Role::Voter);
    let silent: Vec<&Member> = voters().filter(|voter| survey.of(voter.node).is_none()).collect();
    let total = voters().count();
    let all = Voters { total, alive: total - silent.len() };
    let leads = |member: &&Member| all.decides() && survey.leader() == Some(member.node);
    let leader = survey.members.iter().find(leads);
    let lead = match leader {
        Some(leader) => format!("node {} is the leader", leader.node),
        None => "none knows a leader: an election is in progress, or they cannot reach each other"
            .to_owned(),
    };
    let name = |voter: &&Member| format!("node {} at {}", voter.node, voter.address);
    let names = silent.iter().map(name).collect::<Vec<_>>().join(", ");
    let (count, quorum) = (silent.len(), all.quorum());
    let words = match count {
        0 => format!("all {total} voters respond, and {lead}"),
        _ if all.decides() => {
            format!("{count} of {total} voters do not respond: {names}; among the rest, {lead}")
        }
        _ => format!("{count} of {total} voters do not respond: {names}; {quorum} are needed"),
    };
    (words, leader)
}

/// Nobody answered: where was looked, and where else to look.
pub(crate) async fn no_response(context: &Context, survey: &Survey) -> Failure {
    if let Some(denied) = denied(survey) {
        return denied;
    }
    if let Some(mistake) = mistake::first(context, survey).await {
        return mistake;
    }
    let errors = survey.answers.iter().filter_map(|one| one.status.as_ref().err());
    let why = errors.flat_map(|error| match error {
        Error::Unavailable { tried, .. } => tried.iter().map(ToString::to_string).collect(),
        other => vec![other.to_string()],
    });
    Failure::new(Exit::Unavailable, "no node responds")
        .why(why)
        .hints(nobody(asks_default(context)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;
    use atelier_client::{Answer, Status};
    use std::collections::BTreeMap;

    fn member(node: u64) -> Member {
        Member {
            node,
            address: format!("http://peer-{node}:7861"),
            role: Role::Voter,
            leader: false,
            alive: true,
            slots: 1,
            leases: 0,
            engine: String::new(),
            model: String::new(),
            matched_index: None,
            witness: false,
            draining: false,
            labels: BTreeMap::new(),
            features: 2,
        }
    }

    fn status(node: u64, leader: Option<u64>) -> Status {
        Status {
            node,
            leader,
            term: 3,
            last_log_index: 9,
            commit_index: 9,
            applied_index: 9,
            queued: 0,
            leased: 0,
            terminal: 0,
            version: String::new(),
            state_digest: String::new(),
            members: Vec::new(),
            features: 2,
            paused: false,
            cluster: String::new(),
            stopped: false,
        }
    }

    /// Of nodes 1 to 3 these answer.
    fn told(answers: &[u64], leader: Option<u64>) -> Failure {
        let answer = |node: u64| {
            let address = format!("http://peer-{node}:7861");
            let silent = Error::Unavailable { tried: Vec::new(), leader: None };
            let status = answers.contains(&node).then(|| status(node, leader)).ok_or(silent);
            Answer { address, status }
        };
        let extra = answers.iter().copied().filter(|node| *node > 3);
        let answers = (1..=3).chain(extra).map(answer).collect();
        let member = |node| Member { leader: leader == Some(node), ..member(node) };
        let members = (1..=3).map(member).collect();
        let survey = Survey { answers, members };
        explained(Failure::new(Exit::Unavailable, "no"), &survey)
    }

    #[test]
    fn the_arithmetic_names_who_is_silent_and_how_many_are_needed() {
        let minority = told(&[1], None);
        assert_eq!(
            minority.why,
            ["2 of 3 voters do not respond: node 2 at http://peer-2:7861, node 3 at \
                 http://peer-3:7861; 2 are needed"]
        );
        assert!(minority.hints[0].contains("atelier cluster status --stale"));
        assert!(minority.hints[1].contains("atelier doctor"));
        let election = told(&[1, 2, 3], None);
        assert!(election.why[0].starts_with("all 3 voters respond, and none knows a leader"));
        let led = told(&[1, 2], Some(1));
        assert!(led.why[0].ends_with("; among the rest, node 1 is the leader"), "{:?}", led.why);
        assert_eq!(led.hints[0], "retry the command; the leader is at http://peer-1:7861");
        let deposed = told(&[1], Some(1));
        assert!(deposed.why[0].ends_with("; 2 are needed"), "{:?}", deposed.why);
        assert!(deposed.hints[0].contains("atelier cluster status --stale"));
        let removed = told(&[2, 3, 4], Some(2));
        assert_eq!(
            removed.why[0],
            "http://peer-4:7861 responds but is not a member; it may have been removed"
        );
    }

    #[test]
    fn a_cluster_that_is_not_formed_yet_says_who_is_waited_for() {
        let survey = |endpoints: &[u64], members: &[u64]| {
            let answer = |node: &u64| {
                let silent = Error::Unavailable { tried: Vec::new(), leader: None };
                let fresh = Status { commit_index: 0, applied_index: 0, ..status(*node, None) };
                let address = format!("http://peer-{node}:7861");
                Answer { address, status: (*node == 2).then_some(fresh).ok_or(silent) }
            };
            let members = members.iter().map(|node| member(*node)).collect();
            Survey { answers: endpoints.iter().map(answer).collect(), members }
        };
        let told = |endpoints, members| {
            let failure = Failure::new(Exit::Unavailable, "no");
            explained(failure, &survey(endpoints, members))
        };
        let waits = "the cluster has not formed yet: http://peer-2:7861 responds; waiting for: \
             http://peer-1:7861, http://peer-3:7861";
        for members in [[].as_slice(), &[1, 2, 3]] {
            let failure = told(&[1, 2, 3], members);
            assert_eq!(failure.why, [waits]);
            assert!(failure.hints[0].starts_with("start `atelierd` at http://peer-1:7861 and at "));
        }
        let alone = told(&[2], &[]);
        assert!(alone.why[0].ends_with("are not running or not reachable"));
        assert!(alone.hints[0].contains("`peers`"), "{:?}", alone.hints);
    }

    #[test]
    fn a_demo_is_named_only_where_nobody_was() {
        assert!(nobody(true).join(" ").contains("atelier demo"));
        assert!(!nobody(false).join(" ").contains("atelier demo"));
    }
}
