//! Detects mistyped regions. A region is only a label, so a typo silently creates a new one.

use crate::facts::Roles;
use crate::finding::{finding, joined};
use crate::{text, warning, workers};
use atelier_proto::client::v1::{Finding, FindingLevel, Member};
use std::collections::BTreeSet;

/// The pairs of names, and the regions, that a finding names.
const NAMED_MAX: usize = 3;
/// Shorter names, such as `eu` and `au`, often differ by one letter on purpose.
const LETTERS_MIN: usize = 4;

/// Returns the findings. `primary` is empty if no region is preferred.
pub(crate) fn check(members: &[Member], primary: &str) -> Vec<Finding> {
    let permanent = members.iter().filter(|it| !it.is_ephemeral()).filter_map(Member::region);
    let mut known = BTreeSet::from_iter(permanent);
    known.extend(Some(primary).filter(|name| !name.is_empty()));
    let findings = [similar(members, &known), only_workers(members, &known, primary)];
    findings.into_iter().flatten().collect()
}

/// Compares all names with those of the primary and the permanent nodes, which are few.
fn similar(members: &[Member], known: &BTreeSet<&str>) -> Option<Finding> {
    let mut all = known.clone();
    all.extend(members.iter().filter_map(Member::region));
    let pairs = known.iter().flat_map(|one| all.iter().map(move |other| (*one, *other)));
    let pairs = pairs.filter(|(one, other)| one < other || !known.contains(other));
    let typos = pairs.filter(|(one, other)| is_typo(one, other)).take(NAMED_MAX);
    let found = Vec::from_iter(typos.map(|(one, other)| text::region_names_similar(one, other)));
    (!found.is_empty()).then(|| warning(text::check_region(), found, text::fix_region_name()))
}

/// It is a warning only with a primary region, beside which such workers are a standby.
fn only_workers(members: &[Member], known: &BTreeSet<&str>, primary: &str) -> Option<Finding> {
    let is_elsewhere = |member: &&Member| member.region().is_some_and(|it| !known.contains(it));
    let strays = Vec::from_iter(members.iter().filter(is_elsewhere));
    let regions = BTreeSet::from_iter(strays.iter().filter_map(|member| member.region()));
    regions.first()?;
    let headline =
        text::workers_in_other_regions(strays.len(), joined(regions.iter().take(NAMED_MAX)));
    let level = if primary.is_empty() { FindingLevel::Ok } else { FindingLevel::Warn };
    let found = [vec![headline], workers::examples(strays)].concat();
    Some(finding(text::check_region(), level, found, text::fix_worker_region()))
}

/// Whether two names differ only by case, or by one edit that does not number or letter a site.
fn is_typo(one: &str, other: &str) -> bool {
    let (one, other) = (one.to_ascii_lowercase(), other.to_ascii_lowercase());
    let (one, other) = (one.as_bytes(), other.as_bytes());
    let start = one.iter().zip(other).take_while(|(a, b)| a == b).count();
    let ends = one[start..].iter().rev().zip(other[start..].iter().rev());
    let end = ends.take_while(|(a, b)| a == b).count();
    let is_long = one.len().max(other.len()) >= LETTERS_MIN;
    let is_boundary =
        |letter: Option<&u8>| letter.is_none_or(|letter| !letter.is_ascii_alphabetic());
    match (&one[start..one.len() - end], &other[start..other.len() - end]) {
        ([], []) => true,
        (a, b) if !is_long || a.iter().chain(b).any(u8::is_ascii_digit) => false,
        // A letter on its own, as in `site-a` or `us-east-1a`, names a site.
        ([a], [b]) if a.is_ascii_alphabetic() && b.is_ascii_alphabetic() => {
            !(is_boundary(one[..start].last()) && is_boundary(one.get(start + 1)))
        }
        ([], [letter]) | ([letter], []) => {
            !(letter.is_ascii_alphabetic() && one[..start].last().is_some_and(u8::is_ascii_digit))
        }
        ([_], [_]) => true,
        ([a, b], [c, d]) => (a, b) == (d, c),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{ephemeral, labelled, level, member};

    #[test]
    fn a_typo_is_told_from_the_names_of_neighbouring_sites() {
        for other in ["North", "noth", "norths", "nroth", "nerth", "nort", "orth", "norrth"] {
            assert!(is_typo("north", other) && is_typo(other, "north"), "{other}");
        }
        assert!(is_typo("EU", "eu") && is_typo("us-east", "us_east"));
        for (one, other) in [
            ("north", "south"),
            ("east", "west"),
            ("eu", "au"),
            ("us-east-1", "us-east-2"),
            ("us-east", "us-east2"),
            ("us-east-1", "us-east-1a"),
            ("us-east-1a", "us-east-1b"),
            ("site-a", "site-b"),
        ] {
            assert!(!is_typo(one, other) && !is_typo(other, one), "{one} and {other}");
        }
    }

    fn found(nodes: &[&str], workers: &[&str], primary: &str) -> Vec<String> {
        let nodes = (1..).zip(nodes).map(|(id, it)| labelled(member(id, ""), "region", it));
        let workers = (7..).zip(workers).map(|(id, it)| labelled(ephemeral(id), "region", it));
        let findings = check(&Vec::from_iter(nodes.chain(workers)), primary);
        findings.iter().map(|it| format!("{}: {}", level(it), it.found)).collect()
    }

    #[test]
    fn similar_names_are_reported_once() {
        assert_eq!(found(&["north", "north", "south"], &["north", ""], "north"), [""; 0]);
        let similar = "warn: regions North and north have nearly the same name";
        assert_eq!(found(&["north", "North"], &[], ""), [similar]);
        assert_eq!(found(&["north"], &[], "North"), [similar]);
        assert!(found(&["north"], &["noth"], "")[0].contains("north and noth"));
    }

    #[test]
    fn workers_in_a_region_of_their_own_are_a_warning_beside_a_primary() {
        let text = "workers in regions without a permanent node (rented): 1; node 7 (gpu-7)";
        assert_eq!(found(&["north"], &["rented"], ""), [format!("ok: {text}")]);
        assert_eq!(found(&["north"], &["rented"], "north"), [format!("warn: {text}")]);
        assert_eq!(found(&["north"], &["rented"], "rented"), [""; 0]);
    }
}
