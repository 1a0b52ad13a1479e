//! The health rules at their default settings.

use super::monitor::{Monitor, Rules};
use super::responses::Tally;
use super::speed::{Stopwatch, Timing};
use atelier_engine::port::{
    EngineEvent, EngineInfo, EngineStep, ImageDefaults, Inputs, StageTimes, Work,
};
use atelier_engine::text_to_image::JobSpec;
use atelier_state::job::JobId;
use atelier_state::part::{Part, Peers, WorkerSettings};
use atelier_state::regions::WorkerHealth;
use atelier_state::{
    Assign, Command, Complete, Fail, FencingToken, LogIndex, NodeId, RaiseFeatures, RegisterNode,
    State, Submit,
};
use std::ops::RangeInclusive;
use std::time::Duration;

const SIDE: u64 = 1_000;

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn rules() -> Rules {
    Rules::of(&WorkerSettings::default())
}

/// A model of a million pixels: a pass of one millisecond costs one nanosecond per pixel.
fn model() -> EngineInfo {
    EngineInfo {
        class: "test".to_owned(),
        model: "first".to_owned(),
        serves: None,
        images: Some(ImageDefaults { width: 1_000, height: 1_000, steps: 8, guided: false }),
        files: Default::default(),
    }
}

fn after_failures(jobs: impl IntoIterator<Item = u128>) -> Monitor {
    let mut monitor = Monitor::default();
    jobs.into_iter().for_each(|job| monitor.breaker.job_failed(s(0), JobId(job), &rules()));
    monitor
}

fn health(monitor: &mut Monitor) -> WorkerHealth {
    monitor.report(s(0), WorkerHealth::default(), Peers::Measured).unwrap_or_default()
}

/// Accepts one request in each second of a range, or none if `ms` is 0.
fn accept(monitor: &mut Monitor, seconds: RangeInclusive<u64>, ms: u64) -> bool {
    let tally = Tally { requests: u32::from(ms > 0), elapsed: Duration::from_millis(ms) };
    seconds.for_each(|second| monitor.advance(s(second), tally, &rules()));
    health(monitor).responds_slowly
}

/// Records one sample for each time of a pass.
fn generate(monitor: &mut Monitor, side: u64, pass_ms: &[u64]) {
    for ms in pass_ms {
        let elapsed = Duration::from_millis(32 * ms);
        monitor.speed.record(s(0), &model(), Timing { pixels: side * side, passes: 32, elapsed });
    }
}

#[test]
fn five_failures_in_a_row_open_the_breaker_and_four_do_not() {
    assert!(health(&mut after_failures(1..=5)).breaker_open);
    let mut monitor = after_failures(1..=4);
    assert!(!health(&mut monitor).breaker_open);
    monitor.breaker.succeeded(s(0), &rules());
    monitor.breaker.job_failed(s(0), JobId(5), &rules());
    assert!(!health(&mut monitor).breaker_open);
}

#[test]
fn a_served_request_counts_only_if_it_succeeds_elsewhere() {
    for succeeds in [false, true] {
        let (mut monitor, mut state, node) = (Monitor::default(), State::new(), NodeId(2));
        let (address, class, model) = ("http://a:1".to_owned(), String::new(), String::new());
        let serves = Some("chat".into());
        let register = RegisterNode {
            node,
            address,
            incarnation: 1,
            slots: 1,
            class,
            model,
            witness: false,
            serves,
        };
        state.apply(LogIndex(1), &Command::RaiseFeatures(RaiseFeatures { level: 13 }));
        state.apply(LogIndex(1), &Command::RegisterNode(register));
        for job in (1..=5).map(JobId) {
            let submit = Submit { queue: Some("chat".into()), ..Submit::new(job, "k", "p".into()) };
            let (token, finished_ms) = (FencingToken(1), 1);
            let end = match succeeds {
                true => Command::Complete(Complete {
                    job,
                    token,
                    artifacts: Vec::new(),
                    warnings: Vec::new(),
                    finished_ms,
                }),
                false => Command::Fail(Fail {
                    job,
                    token,
                    error: "500".to_owned(),
                    permanent: true,
                    finished_ms,
                }),
            };
            monitor.unblamed.insert(job);
            state.apply(LogIndex(1), &Command::Submit(submit));
            for command in [Command::Assign(Assign { job, node, incarnation: 1 }), end] {
                monitor.settle_blame(s(0), &Part::default(), &rules());
                assert!(monitor.unblamed.contains(&job), "its outcome is open, or not answered");
                state.apply(LogIndex(1), &command);
                monitor.settle_blame(s(0), &state.part(node, [job]), &rules());
            }
        }
        assert_eq!((health(&mut monitor).breaker_open, monitor.unblamed.len()), (succeeds, 0));
    }
}

#[test]
fn a_symptom_casts_doubt_on_the_worker_only_as_far_as_other_jobs_bear_it_out() {
    use super::evidence::{Failure, Finding::*};
    use atelier_engine::port::Symptom::*;

    for (symptom, jobs, deferrals, expected) in [
        (Plain, 100, 0, Healthy),
        (Ambiguous, 5, 0, Healthy),
        (Ambiguous, 6, 0, Sick),
        (Shortage, 1, 5, Doubtful),
        (Shortage, 1, 6, Healthy),
        (Shortage, 2, 50, Sick),
    ] {
        let mut evidence = Monitor::default().evidence;
        (1..=jobs).for_each(|job| _ = evidence.job_failed(JobId(job)));
        let failure =
            Failure { job: JobId(1), deferrals, waiting: 0, symptom, has_passed_probe: true };
        assert_eq!(evidence.weigh(failure), expected, "{symptom:?}, {jobs} jobs");

        evidence.job_succeeded();
        evidence.job_failed(JobId(1));
        assert_eq!(evidence.weigh(failure), Healthy, "{symptom:?}, after another job's success");
    }
}

#[test]
fn jobs_that_have_ended_count_towards_a_row_of_ambiguous_errors() {
    use super::evidence::{Failure, Finding};

    let mut evidence = Monitor::default().evidence;
    let findings = [1, 2, 3, 4, 5, 6].map(JobId).map(|job| {
        evidence.unfinished.clear();
        evidence.job_failed(job);
        let symptom = atelier_engine::port::Symptom::Ambiguous;
        evidence.weigh(Failure { job, deferrals: 0, waiting: 0, symptom, has_passed_probe: true })
    });

    assert_eq!(findings[4..], [Finding::Healthy, Finding::Doubtful]);
}

#[test]
fn one_job_that_keeps_failing_counts_once() {
    assert!(!health(&mut after_failures([7; 20])).breaker_open);
}

#[test]
fn two_good_probes_close_the_breaker_after_its_open_time() {
    let mut monitor = after_failures(1..=5);
    let wanted = [29, 30].map(|at| monitor.wants_probe(s(at), Peers::Unmeasured, &rules()));
    assert_eq!(wanted, [false, true]);
    let open = [29, 30, 31].map(|at| {
        monitor.breaker.succeeded(s(at), &rules());
        health(&mut monitor).breaker_open
    });
    assert_eq!(open, [true, true, false]);
    assert!(!monitor.wants_probe(s(32), Peers::Unmeasured, &rules()));
}

#[test]
fn a_bad_probe_reopens_the_breaker() {
    let mut monitor = after_failures(1..=5);
    monitor.breaker.succeeded(s(30), &rules());
    monitor.probe_failed(s(31));
    let wanted = [60, 61].map(|at| monitor.wants_probe(s(at), Peers::Unmeasured, &rules()));
    assert_eq!(wanted, [false, true]);
    monitor.breaker.succeeded(s(61), &rules());
    assert!(health(&mut monitor).breaker_open, "the earlier success no longer counts");
}

#[test]
fn rules_that_are_turned_off_return_the_worker_to_rotation() {
    let mut monitor = after_failures(1..=5);
    assert!(accept(&mut monitor, 0..=301, 3_000));
    let off = Rules { failures: 0, response_max: Duration::ZERO, ..rules() };
    monitor.advance(s(302), Tally { requests: 1, elapsed: s(3) }, &off);
    assert_eq!(health(&mut monitor), WorkerHealth::default());
}

#[test]
fn slow_responses_count_after_five_minutes_and_until_two_fast_periods() {
    assert!(!accept(&mut Monitor::default(), 0..=600, 2_000));
    let mut monitor = Monitor::default();
    assert!(!accept(&mut monitor, 0..=299, 2_001));
    assert!(accept(&mut monitor, 300..=301, 2_001));
    assert!(accept(&mut monitor, 302..=319, 10));
    assert!(!accept(&mut monitor, 320..=320, 10));
}

#[test]
fn a_slow_node_that_gets_no_requests_recovers() {
    let mut monitor = Monitor::default();
    assert!(accept(&mut monitor, 0..=301, 3_000));
    assert!(accept(&mut monitor, 302..=330, 0));
    assert!(!accept(&mut monitor, 331..=331, 0));
    assert!(!accept(&mut monitor, 332..=400, 3_000), "a new window begins");
}

#[test]
fn a_short_outage_does_not_make_a_node_slow() {
    for later_ms in [0, 10] {
        let mut monitor = Monitor::default();
        accept(&mut monitor, 0..=60, 60_000);
        assert!((61..700).all(|second| !accept(&mut monitor, second..=second, later_ms)));
    }
}

#[test]
fn warm_up_and_stalls_do_not_change_the_cost_but_a_lasting_slowdown_does() {
    let mut monitor = Monitor::default();
    let costs = [5_000, 100, 110, 2_000, 2_000, 2_000, 100].map(|ms| {
        generate(&mut monitor, SIDE, &[ms]);
        monitor.speed.cost_ns()
    });
    assert_eq!(costs, [0, 0, 100, 100, 110, 2_000, 100]);

    let timing = Timing { pixels: SIDE * SIDE, passes: 8, elapsed: s(8) };
    monitor.speed.record(s(0), &EngineInfo { model: "second".to_owned(), ..model() }, timing);
    assert_eq!(monitor.speed.cost_ns(), 0, "another model is measured again");
}

#[test]
fn costs_below_the_floor_are_equal_and_reported_only_for_comparison() {
    for ms in [1, 55] {
        let mut monitor = Monitor::default();
        generate(&mut monitor, SIDE, &[ms; 3]);
        assert_eq!(monitor.report(s(0), WorkerHealth::default(), Peers::Unmeasured), None);
        assert_eq!(health(&mut monitor).cost_ns, 60);
    }
}

#[test]
fn small_images_are_not_measured_and_lead_to_a_probe() {
    let mut monitor = Monitor::default();
    generate(&mut monitor, 64, &[500; 3]);
    assert_eq!(monitor.speed.cost_ns(), 0);
    assert!(!monitor.wants_probe(s(100), Peers::Unmeasured, &rules()));
    generate(&mut monitor, 64, &[500]);
    assert!(monitor.wants_probe(s(100), Peers::Unmeasured, &rules()));
}

#[test]
fn only_large_changes_of_the_cost_are_reported_and_at_most_every_ten_seconds() {
    let mut monitor = Monitor::default();
    let known = WorkerHealth { cost_ns: 100, ..WorkerHealth::default() };
    let mut report = |at, ms| {
        generate(&mut monitor, SIDE, &[ms; 3]);
        monitor.report(s(at), known, Peers::Measured).map(|health| health.cost_ns)
    };
    let reports = [report(0, 130), report(1, 131), report(10, 500), report(11, 500)];
    assert_eq!(reports, [None, Some(131), None, Some(500)]);
}

#[test]
fn a_restart_resets_the_report() {
    let known = WorkerHealth { cost_ns: 100, breaker_open: true, responds_slowly: true };
    let report = Monitor::default().report(s(0), known, Peers::Faster);
    assert_eq!(report, Some(WorkerHealth::default()));
}

#[test]
fn slow_and_unmeasured_workers_probe_when_idle() {
    let mut monitor = Monitor::default();
    let wants = |monitor: &Monitor, at, peers| monitor.wants_probe(s(at), peers, &rules());
    assert!(wants(&monitor, 5, Peers::Measured) && !wants(&monitor, 5, Peers::Unmeasured));
    generate(&mut monitor, SIDE, &[2_000; 3]);
    assert!(!wants(&monitor, 30, Peers::Measured));
    assert_eq!([29, 30].map(|at| wants(&monitor, at, Peers::Faster)), [false, true]);
    monitor.was_busy(s(30));
    assert_eq!([31, 32].map(|at| wants(&monitor, at, Peers::Faster)), [false, true]);
}

#[test]
fn a_pause_between_steps_counts_and_skipped_steps_do_not() {
    let parameters = JobSpec::new(Default::default()).expect("valid");
    let mut stopwatch = Stopwatch::new(&Work {
        work: 1,
        token: None,
        kind: parameters.kind().to_owned(),
        parameters: parameters.encode(),
        inputs: Inputs::default(),
        lora_paths: Default::default(),
        checkpoint_steps: 0,
        resume: None,
    });
    for (at, image, step) in [(50, 0, 6), (51, 0, 7), (55, 0, 8), (70, 1, 1), (71, 1, 2)] {
        let (stage, spent) = ("denoise".to_owned(), StageTimes::default());
        let step = EngineStep { stage, image, step, steps: 8, spent, preview: None };
        stopwatch.observe(s(at), &EngineEvent::Step(step));
    }
    let Timing { pixels, passes, elapsed } = stopwatch.finish(&model());
    assert_eq!((pixels, passes, elapsed), (SIDE * SIDE, 3, s(6)));
}
