//! Reports the engines whose self-test suggests that their images are wrong.

use crate::{Message, text, warning, workers};
use atelier_proto::client::v1::{Finding, Member, SelfTestWarning};

/// Returns a node's finding about its own engine.
pub fn of_node(reported: &SelfTestWarning) -> Finding {
    finding(vec![text::self_test_suspect()], reported)
}

/// Returns one finding for all members with a warning, with a few of them and the first one's cause.
pub fn of_members<'a>(members: impl IntoIterator<Item = &'a Member>) -> Option<Finding> {
    let affected: Vec<_> =
        members.into_iter().filter(|member| member.self_test_warning.is_some()).collect();
    let first = affected.first()?.self_test_warning.as_ref()?;

    let mut found = vec![text::workers_self_test_suspect(affected.len())];
    found.extend(workers::examples(affected));
    Some(finding(found, first))
}

fn finding(mut found: Vec<Message>, reported: &SelfTestWarning) -> Finding {
    let direction = text::self_test_direction(reported.direction_percent);
    let round_trip = text::self_test_round_trip(reported.round_trip_db);
    let (figures, remedy) = match reported.cause.as_str() {
        "transformer" => (vec![direction], text::fix_self_test_transformer()),
        "vae" => (vec![round_trip], text::fix_self_test_vae()),
        _ => (vec![direction, round_trip], text::fix_self_test_model()),
    };

    found.extend(figures);
    warning(text::check_self_test(), found, [remedy, text::fix_self_test_uncertain()])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::ephemeral;

    fn warned(node: u64, cause: &str) -> Member {
        let warning =
            SelfTestWarning { cause: cause.into(), direction_percent: -3, round_trip_db: 9 };
        Member { self_test_warning: Some(warning), ..ephemeral(node) }
    }

    #[test]
    fn a_fleet_is_one_finding_with_the_figure_that_failed() {
        let mut members = vec![ephemeral(2)];
        assert_eq!(of_members(&members), None);
        members.extend((4..1_004).map(|node| warned(node, "vae")));

        let finding = of_members(&members).expect("a finding");

        assert!(finding.found.contains(": 1000; node 4 (gpu-4); "), "{}", finding.found);
        assert!(finding.found.contains("9 dB") && !finding.found.contains("-3"));
        assert!(finding.fix.contains("ae.safetensors"));
    }

    #[test]
    fn an_unknown_cause_shows_both_figures() {
        let found = of_members(&[warned(2, "unheard_of")]).expect("a finding").found;
        assert!(found.contains("9 dB") && found.contains("-3 %"), "{found}");
    }
}
