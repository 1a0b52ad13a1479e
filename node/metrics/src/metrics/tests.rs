//! What is counted.

use super::*;
use atelier_engine::port::{Engine as _, EngineState};
use atelier_engine::testing::PaperEngine;
use atelier_state::{Cancel, Command, JobId, NodeId};

/// Scrapes a state, and returns the value of one series.
fn sample(metrics: &Metrics, state: &State, series: &str) -> f64 {
    let text =
        metrics.render(&Observed { state, raft: &RaftStatus::default(), ready: true, now_ms: 0 });
    let value = text.lines().find_map(|line| line.strip_prefix(series));
    value.expect("the series exists").trim().parse().expect("it is a number")
}

#[test]
fn a_job_that_ends_is_counted_once_and_none_from_before() {
    let (metrics, mut state) = (Metrics::new(Path::new("/"), None), State::new());
    let mut end = |job: u128, index: u64| {
        let parameters = Default::default();
        let submit = atelier_state::Submit {
            tenant: "t".into(),
            priority: 0,
            submitted_ms: 1,
            attempts_max: 1,
            ..atelier_state::Submit::new(JobId(job), "text_to_image/v1", parameters)
        };
        let cancel = Cancel { job: JobId(job), reason: String::new(), finished_ms: 2 };
        state.apply(LogIndex(index), &Command::Submit(submit));
        state.apply(LogIndex(index + 1), &Command::Cancel(cancel));
        ["jobs_total", "job_duration_seconds_sum"].map(|name| {
            sample(&metrics, &state, &format!("atelier_{name}{{outcome=\"cancelled\"}}"))
        })
    };
    assert_eq!(end(1, 1), [0.0, 0.0], "nobody said from where to count");
    metrics.count_from(LogIndex(2));
    assert_eq!(end(2, 3), [1.0, 0.001]);
    metrics.count_from(LogIndex(0));
    assert_eq!(end(3, 5), [2.0, 0.002]);

    // A concurrent scrape arrives late, with an older state.
    for state in [&State::new(), &state] {
        assert_eq!(sample(&metrics, state, r#"atelier_jobs_total{outcome="cancelled"}"#), 2.0);
    }
}

#[test]
fn an_engine_that_is_lost_is_counted_and_one_that_loads_is_not() {
    let metrics = Metrics::new(Path::new("/"), None);
    let loading = EngineState::Loading { bytes: 0, total: 0 };
    let ready = PaperEngine::new(Duration::ZERO).ready().borrow().clone();
    let unfit = EngineState::Unfit("no memory".to_owned());
    for state in [&loading, &ready, &ready, &loading, &loading, &ready, &unfit] {
        metrics.engines_are(vec![state.clone()]);
    }
    assert_eq!(metrics.engine_restarts.get(), 2);
}

#[test]
fn engines_of_one_peer_are_counted_by_their_states() {
    let metrics = Metrics::new(Path::new("/"), None);
    let ready = PaperEngine::new(Duration::ZERO).ready().borrow().clone();
    let unfit = EngineState::Unfit("no memory".to_owned());
    metrics.engines_are(vec![ready.clone(), ready.clone(), ready.clone()]);
    metrics.engines_are(vec![ready.clone(), unfit, ready]);
    let text = metrics.render_engines(true);
    for sample in [
        "atelier_engine_state{state=\"none\"} 0",
        "atelier_engine_state{state=\"ready\"} 2",
        "atelier_engine_state{state=\"unfit\"} 1",
        "atelier_engine_restarts_total 1",
        "atelier_model_info{model=\"none\",version=\"\",class=\"paper\"} 1",
    ] {
        assert!(text.lines().any(|line| line == sample), "{sample} in\n{text}");
    }
}

#[test]
fn only_another_leader_is_a_change_of_leader() {
    let metrics = Metrics::new(Path::new("/"), None);
    for leader in [None, Some(1), None, Some(1), Some(2), Some(2)] {
        metrics.led_by(leader.map(NodeId));
    }
    assert_eq!(sample(&metrics, &State::new(), "atelier_raft_leader_changes_total"), 2.0);
}

#[test]
fn a_workers_attempts_count_on_its_node_within_limits() {
    use atelier_proto::peer::v1::AttemptTimes;
    let check = |finished: &[AttemptTimes], restarts, samples: &[&str]| {
        let metrics = Metrics::new(Path::new("/"), None);
        metrics.record_workers(finished, restarts);
        let text = metrics.render_engines(true);
        for sample in samples {
            assert!(text.lines().any(|line| line == *sample), "{sample} in\n{text}");
        }
    };
    let times = |images, steps, us| AttemptTimes {
        images,
        steps,
        encode_us: us,
        denoise_us: us,
        decode_us: us,
    };
    let honest = [
        "atelier_images_total 2",
        "atelier_steps_total 16",
        "atelier_step_duration_seconds_sum 0.5",
        "atelier_step_duration_seconds_count 2",
        "atelier_stage_duration_seconds_sum{stage=\"denoise\"} 4.0",
        "atelier_stage_duration_seconds_count{stage=\"vae\"} 2",
        "atelier_engine_restarts_total 1",
    ];
    check(&[times(2, 16, 4_000_000), times(0, 9, 9)], 1, &honest);
    let capped = [
        "atelier_images_total 1024",
        "atelier_steps_total 51200",
        "atelier_stage_duration_seconds_sum{stage=\"encode\"} 230400.0",
        "atelier_engine_restarts_total 64",
    ];
    check(&[times(u32::MAX, u32::MAX, u64::MAX); 100], u64::MAX, &capped);
    check(&[times(1, 0, 1)], 0, &["atelier_step_duration_seconds_count 0"]);
}
