use atelier_client::JobId;

use super::*;

/// Node 1 is lost from 1 s to 9 s. Probes go out each second, and none is accepted until 3.5 s.
fn recording() -> Recording {
    let probe = |sent_ms: u64| {
        let accepted = if (1_000..3_500).contains(&sent_ms) { 3_500 } else { sent_ms + 10 };
        Probe {
            accepted_ms: Some(accepted),
            finished_ms: Some(accepted + 100),
            node: Some(if sent_ms < 1_000 { 1 } else { 2 }),
            read_ms: Some(accepted.max(3_500) + 200),
            outcome: Outcome::Succeeded,
            ..Probe::new(JobId::generate(), sent_ms)
        }
    };
    let sample = |(at_ms, leader, region, targets_down): (u64, Option<NodeId>, &str, usize)| {
        let active_region = Some(region.to_owned());
        Sample { at_ms, leader, active_region, targets_down, ..Sample::default() }
    };
    let samples = [
        (500, Some(1), "<north>", 0),
        (2_000, None, "<north>", 1),
        (3_000, Some(2), "<north>", 1),
        (5_000, Some(2), "south", 1),
        (9_400, Some(2), "south", 0),
    ];
    Recording {
        probes: (0..10).map(|second| probe(second * 1_000)).collect(),
        samples: samples.map(sample).to_vec(),
        outage: Some(1_000..9_000),
        ..Recording::default()
    }
}

fn judge(recording: &Recording, change: impl FnOnce(&mut Objectives)) -> Report {
    let node = |(node, region): (NodeId, &str)| {
        let (region, model) = (Some(region.to_owned()), "<model>".to_owned());
        Node { node, region, role: "voter", slots: 1, model }
    };
    let mut objectives = Objectives { rto_ms: 3_000, rpo_ms: 0, entrance_rto_ms: None };
    change(&mut objectives);
    let setup = Setup {
        cluster: "<cluster>".to_owned(),
        target: "region <north>".to_owned(),
        nodes: vec![1],
        observed: false,
        started: String::new(),
        who: "<who>".to_owned(),
        why: Some("<script>".to_owned()),
        entrance: None,
        probe_interval_ms: 1_000,
        objectives,
        layout: [(1, "<north>"), (2, "south")].map(node).to_vec(),
    };
    Report::new(setup, recording, None).expect("there is an outage")
}

fn failed(report: &Report) -> Vec<&str> {
    assert_eq!(report.passed, report.checks.iter().all(|check| check.passed));
    report.checks.iter().filter(|check| !check.passed).map(|check| check.check).collect()
}

#[test]
fn times_count_from_the_start_of_the_outage() {
    let report = judge(&recording(), |_| ());
    let Measured { detection_ms, switch_ms, rto_ms, rejoin_ms, .. } = report.measured;
    assert_eq!([detection_ms, switch_ms, rto_ms, rejoin_ms], [2_000, 4_000, 2_500, 400].map(Some));
    assert!(report.passed);
    assert_eq!(failed(&judge(&recording(), |it| it.rto_ms = 2_499)), ["rto"]);
}

#[test]
fn a_second_interruption_counts_towards_the_rto() {
    let mut recording = recording();
    recording.probes[5..9].iter_mut().for_each(|probe| probe.accepted_ms = Some(8_900));
    assert_eq!(judge(&recording, |_| ()).measured.rto_ms, Some(3_900));
}

#[test]
fn an_image_that_is_readable_only_after_the_outage_is_a_loss() {
    let mut recording = recording();
    recording.probes[0].read_ms = Some(9_100);
    let report = judge(&recording, |_| ());
    assert_eq!((failed(&report), report.measured.rpo_ms), (vec!["rpo", "images_unreadable"], 990));
    assert!(judge(&recording, |it| it.rpo_ms = 1_000).passed);
}

#[test]
fn lost_and_duplicated_jobs_and_a_missing_switch_fail_the_drill() {
    let mut recording = recording();
    (recording.probes[4].outcome, recording.probes[5].outcome) =
        (Outcome::Lost, Outcome::Duplicated);
    recording.samples.remove(3);
    let expected = ["rpo", "jobs_lost", "jobs_duplicated", "region_switch"];
    assert_eq!(failed(&judge(&recording, |_| ())), expected);
}

#[test]
fn the_entrance_recovers_after_its_last_failure() {
    let mut recording = recording();
    let checks = [(1_200, true), (4_000, false), (4_200, true)];
    recording.entrance = checks.map(|(sent_ms, ok)| EntranceCheck { sent_ms, ok }).to_vec();
    let report = judge(&recording, |it| it.entrance_rto_ms = Some(3_000));
    assert_eq!((failed(&report), report.measured.entrance_rto_ms), (vec!["entrance"], Some(3_200)));
    let late = [(8_000, false), (8_200, true)];
    recording.entrance.extend(late.map(|(sent_ms, ok)| EntranceCheck { sent_ms, ok }));
    assert_eq!(judge(&recording, |_| ()).measured.entrance_rto_ms, None);
}

#[test]
fn the_page_escapes_text_from_users() {
    let page = crate::cli::drill::html::page(&judge(&recording(), |_| ()));
    for word in ["north", "cluster", "who", "script", "model"] {
        assert!(page.contains(&format!("&lt;{word}&gt;")), "{word}");
        assert!(!page.contains(&format!("<{word}>")), "{word}");
    }
}
