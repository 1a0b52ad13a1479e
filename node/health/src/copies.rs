//! The check of the copies of stored files and images.

use crate::finding::joined;
use crate::{Message, failure, passed, text, warning};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::inventory_item::Condition;
use std::time::Duration;

/// The images and files of jobs that a finding names. It counts the others.
const JOB_ITEMS_NAMED_MAX: usize = 3;

/// Returns a finding for each registered item that is not safe, and one for all items of jobs.
///
/// While nodes are `too_old` to report what they store, any item may only seem to lack copies.
pub fn check(report: &wire::InventoryReport, too_old: &[u64]) -> Vec<wire::Finding> {
    if !too_old.is_empty() && report.short + report.missing > 0 {
        let (found, fix) = (text::copies_need_upgrade(joined(too_old)), text::fix_copies_upgrade());
        return vec![warning(text::check_copies(), found, fix)];
    }
    let at_risk = report.items.iter().filter(|item| item.condition() != Condition::Safe);
    let (registered, of_jobs): (Vec<_>, Vec<_>) = at_risk.partition(|item| item.registered);
    let mut findings = Vec::from_iter(registered.iter().map(|item| of_registered(report, item)));
    let missing = registered.iter().filter(|item| is_missing(item)).count() as u64;
    let short = report.short.saturating_sub(registered.len() as u64 - missing);
    let missing = report.missing.saturating_sub(missing);
    if missing + short > 0 {
        let mut found = vec![text::copies_of_jobs(missing, short)];
        found.extend(of_jobs.iter().take(JOB_ITEMS_NAMED_MAX).flat_map(|item| describe(item)));
        let fix = if missing > 0 { text::fix_copies_lost() } else { text::fix_copies_repair() };
        let (found, fix) = with_unresponsive(report, found, fix);
        findings.push(warning(text::check_copies(), found, fix));
    }
    if !report.complete {
        let (found, fix) = (text::copies_unchecked(), text::fix_copies_unchecked());
        findings.push(warning(text::check_copies(), found, fix));
    }
    if findings.is_empty() {
        findings.push(passed(text::check_copies(), text::copies_sufficient()));
    }
    findings
}

/// As [`check`], for a report that is as old as this.
pub fn check_earlier(report: &wire::InventoryReport, age: Duration) -> Vec<wire::Finding> {
    let age = text::copies_checked_ago(age.as_secs());
    let mut findings = check(report, &[]);
    for finding in &mut findings {
        finding.found += &format!("; {age}");
        finding.found_details.push(age.coded.clone());
    }
    findings
}

fn of_registered(report: &wire::InventoryReport, item: &wire::InventoryItem) -> wire::Finding {
    if is_missing(item) {
        let (found, fix) = with_unresponsive(report, describe(item), text::fix_copies_add_again());
        return failure(text::check_copies(), found, fix);
    }
    let (found, fix) = with_unresponsive(report, describe(item), text::fix_copies_repair());
    warning(text::check_copies(), found, fix)
}

fn is_missing(item: &wire::InventoryItem) -> bool {
    item.condition() == Condition::Missing
}

fn describe(item: &wire::InventoryItem) -> Vec<Message> {
    let condition = match item.condition() {
        Condition::Missing => text::copies_missing(&item.description),
        Condition::OneRegion => text::copies_in_one_region(&item.description),
        _ => text::copies_too_few(&item.description, item.copies, item.wanted),
    };
    let mut found = vec![condition.with("kind", &item.kind).with("name", &item.name)];
    found.extend((!item.holders.is_empty()).then(|| text::copies_held_by(joined(&item.holders))));
    found
}

/// A copy on an unresponsive node is not lost, so the remedy is then to start that node.
fn with_unresponsive(
    report: &wire::InventoryReport,
    mut found: Vec<Message>,
    fix: Message,
) -> (Vec<Message>, Message) {
    if report.unresponsive.is_empty() {
        return (found, fix);
    }
    found.push(text::copies_not_counted(joined(&report.unresponsive)));
    (found, text::fix_copies_unresponsive())
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::FindingLevel::{Fail, Ok, Warn};

    fn item(description: &str, registered: bool, holders: &[u64]) -> wire::InventoryItem {
        let condition = [Condition::Missing, Condition::TooFew, Condition::Safe][holders.len()];
        wire::InventoryItem {
            description: description.to_owned(),
            holders: holders.to_vec(),
            copies: holders.len() as u32,
            wanted: 2,
            condition: condition.into(),
            registered,
            ..Default::default()
        }
    }

    fn report(items: Vec<wire::InventoryItem>, missing: u64, short: u64) -> wire::InventoryReport {
        wire::InventoryReport { items, missing, short, complete: true, ..Default::default() }
    }

    fn levels(report: &wire::InventoryReport) -> Vec<wire::FindingLevel> {
        check(report, &[]).iter().map(wire::Finding::level).collect()
    }

    #[test]
    fn only_a_missing_registered_item_fails() {
        let mut items = vec![item("LoRA ink", true, &[]), item("model v2", true, &[3])];
        items.extend((0..9).map(|job| item(&format!("job {job}"), false, &[])));
        let report = report(items, 10, 501);
        assert_eq!(levels(&report), [Fail, Warn, Warn]);
        let findings = check(&report, &[]);
        assert_eq!(findings[0].found, "no responding member has LoRA ink");
        assert_eq!(findings[1].found, "model v2 has 1 of 2 copies; stored on: 3");
        let jobs = &findings[2].found;
        assert!(jobs.contains("9 missing, 500 with") && jobs.ends_with("has job 2"), "{jobs}");
    }

    #[test]
    fn an_item_is_also_given_by_its_kind_and_name() {
        let (kind, name) = ("lora".to_owned(), "ink".to_owned());
        let item = wire::InventoryItem { kind, name, ..item("LoRA ink", true, &[]) };
        let findings = check(&report(vec![item], 1, 0), &[]);
        let args = &findings[0].found_details[0].args;
        assert_eq!([&args["item"], &args["kind"], &args["name"]], ["LoRA ink", "lora", "ink"]);
    }

    #[test]
    fn an_unresponsive_node_changes_the_remedy() {
        let mut report = report(vec![item("LoRA ink", true, &[])], 1, 0);
        assert_eq!(check(&report, &[])[0].fix_details[0].code, "fix_copies_add_again");
        report.unresponsive = vec![2];
        assert_eq!(check(&report, &[])[0].fix_details[0].code, "fix_copies_unresponsive");
    }

    #[test]
    fn a_file_is_not_missing_because_its_holder_is_too_old_to_report_it() {
        let findings = check(&report(vec![item("LoRA ink", true, &[])], 1, 0), &[2]);
        assert_eq!(Vec::from_iter(findings.iter().map(wire::Finding::level)), [Warn]);
    }

    #[test]
    fn an_incomplete_report_does_not_pass() {
        let mut report = report(vec![item("LoRA ink", true, &[1, 2])], 0, 0);
        assert_eq!(levels(&report), [Ok]);
        report.complete = false;
        assert_eq!(levels(&report), [Warn]);
    }
}
