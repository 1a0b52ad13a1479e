//! The layout of `atelier doctor` on a terminal: problems first, and one line for the rest.

use std::cmp::Reverse;

use atelier_health::text::{check_quorum, check_responds};
use atelier_proto::client::v1::{Finding, FindingLevel};

use super::{SEVERITIES, scope, severity};
use crate::cli::output::text::{plain, with_toy_marked, wrapped};
use crate::cli::output::wording::Wording;

/// The columns before the text, which hold the level.
const MARGIN: usize = 6;
/// A finding with one of these codes is explained by nodes that do not respond.
const CONSEQUENCES: [&str; 7] = [
    "fix_voters_down",
    "fix_start_voters",
    "fix_see_quorum",
    "fix_quorum",
    "fix_restore_primary",
    "fix_copies_unresponsive",
    "backup_on_no_reachable_node",
];

/// Renders the findings within `columns`. Those that passed are only counted, unless `all` is set.
pub(super) fn render(findings: &[(Option<u64>, Finding)], all: bool, columns: usize) -> String {
    let mut text = String::new();
    let mut write = |level: &str, line: &str| {
        let lines = wrapped(&with_toy_marked(&plain(line)), columns.saturating_sub(MARGIN));
        let lines = lines.replace('\n', &format!("\n{:MARGIN$}", ""));
        text += &format!("{level:MARGIN$}{lines}\n");
    };

    let (passed, problems): (Vec<_>, Vec<_>) =
        findings.iter().partition(|(_, finding)| severity(finding) == 0);
    let (down, problems): (Vec<_>, Vec<_>) =
        problems.into_iter().partition(|(node, finding)| node.is_some() && is_down(finding));
    let (consequences, mut others): (Vec<_>, Vec<_>) =
        problems.into_iter().partition(|(node, finding)| {
            down.iter().any(|(dead, _)| dead == node || is_consequence(finding))
        });
    others.sort_by_key(|(_, finding)| Reverse(severity(finding)));
    others.extend(passed.iter().filter(|_| all));

    for (findings, are_caused) in [(down, false), (consequences, true), (others, false)] {
        if are_caused && !findings.is_empty() {
            write("", "As a result:");
        }
        for (node, finding) in findings {
            let line = format!("{}, {}: {}", scope(*node), finding.check, finding.found);
            match are_caused {
                true => write("", &format!("- {line}")),
                false => write(SEVERITIES[severity(finding)].0, &line),
            }
            // Only the quorum's remedy says what to do if the nodes do not return.
            if !finding.fix.is_empty()
                && (!are_caused || finding.check == check_quorum().to_string())
            {
                write("", &format!("Remedy: {}", finding.fix));
            }
        }
    }
    if !all {
        write(
            "ok",
            &format!(
                "{} passed; --all lists them",
                Wording::stdout().count(passed.len(), "check", "checks")
            ),
        );
    }
    text
}

fn is_down(finding: &Finding) -> bool {
    finding.level() == FindingLevel::Fail && finding.check == check_responds().to_string()
}

fn is_consequence(finding: &Finding) -> bool {
    let mut messages = finding.found_details.iter().chain(&finding.fix_details);
    messages.any(|message| CONSEQUENCES.contains(&message.code.as_str()))
}

#[cfg(test)]
mod tests {
    use atelier_health::{Message, failure, passed, text, warning};

    use super::*;

    fn findings() -> Vec<(Option<u64>, Finding)> {
        let refused = text::peer_unreachable("http://c:1", "refused");
        let voters = text::voters_alive(2, 3, 2, 0);
        let backup = text::backup_on_no_reachable_node(3);
        let worker = text::worker_unresponsive();
        vec![
            (None, warning(check_quorum(), voters, text::fix_voters_down(3))),
            (None, passed(text::check_leader(), text::leader_is(1))),
            (None, warning(text::check_backup(), backup, text::fix_enable_backups())),
            (Some(1), warning(text::check_clock(), text::disk_free(9), text::fix_clock())),
            (Some(2), failure(text::check_disk(), text::disk_free(0), text::fix_mount())),
            (Some(2), passed(text::check_raft(), text::raft_follower(1, 0))),
            (Some(3), failure(check_responds(), refused, text::fix_advertise())),
            (Some(3), warning(text::check_worker(), worker, text::fix_worker_unresponsive())),
        ]
    }

    #[test]
    fn a_dead_node_is_one_problem_and_failures_come_first() {
        let expected = "\
fail  node 3, answers: http://c:1: refused
      Remedy: correct that node's listen.advertise
      As a result:
      - cluster, quorum: 2 of 3 voters alive, quorum 2, 0 more may fail
      Remedy: start or replace node 3 (not responding)
      - cluster, backup: not configured on the reachable nodes; cannot check
        node 3
      - node 3, worker: out of rotation: it failed the health checks
fail  node 2, disk: 0 GiB free
      Remedy: check the disk or mount of that directory, and its server
warn  node 1, clock: 9 GiB free
      Remedy: run a time service, such as chrony, on both machines
ok    2 checks passed; --all lists them
";
        assert_eq!(render(&findings(), false, 80), expected);
    }

    #[test]
    fn without_a_dead_node_each_finding_is_a_problem_of_its_own() {
        let mut findings = findings();
        findings.retain(|(_, finding)| !is_down(finding));
        let text = render(&findings, false, 200);
        assert_eq!(text.lines().filter(|line| line.starts_with("warn")).count(), 4, "{text}");
    }

    #[test]
    fn every_finding_fits_a_narrow_terminal() {
        for columns in [20, 41, 80] {
            let text = render(&findings(), true, columns);
            assert!(text.lines().all(|line| line.chars().count() <= columns), "{text}");
            assert_eq!(text.lines().filter(|line| line.starts_with("ok")).count(), 2, "{text}");
        }
    }

    #[test]
    fn the_codes_of_consequences_exist() {
        let code = |message: Message| passed(check_quorum(), message).found_details.remove(0).code;
        let messages = [
            text::fix_voters_down(3),
            text::fix_start_voters(),
            text::fix_see_quorum(),
            text::fix_quorum(),
            text::fix_restore_primary("north"),
            text::fix_copies_unresponsive(),
            text::backup_on_no_reachable_node(3),
        ];
        assert_eq!(messages.map(code), CONSEQUENCES);
    }
}
