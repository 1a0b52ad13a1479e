//! The names and labels of the metrics, which rules and dashboards rely on.

use super::served_queues::register;
use crate::testing::families;
use atelier_engine::gpu::{Card, Cards};
use atelier_engine::port::Engine as _;
use atelier_engine::port::EngineState;
use atelier_engine::testing::PaperEngine;
use atelier_metrics::metrics::{Answer, Metrics, Observed};
use atelier_net::tls::Ending;
use atelier_ports::RaftStatus;
use atelier_proto::peer::v1::RelayTicket;
use atelier_state::auth::{ApiKey, AuthChange, Role};
use atelier_state::{ChangeAuth, Command, Digest, LogIndex, NodeId, RaiseFeatures, State};
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

fn rendered(metrics: &Metrics) -> String {
    rendered_with(metrics, &EngineState::Loading { bytes: 1, total: 2 })
}

/// A machine with a card that says everything but what it takes.
struct OneCard;

impl Cards for OneCard {
    fn look(&self) -> Vec<Card> {
        let (uuid, utilization, celsius) = ("GPU-7".to_owned(), Some(0.5), Some(61.0));
        let (memory_used, memory_total) = (3, 8);
        vec![Card { index: 0, uuid, memory_used, memory_total, utilization, celsius, watts: None }]
    }
}

/// Everything there is, of a peer that draws and was called.
fn complete() -> String {
    let metrics = Metrics::new(Path::new("/"), Some(Arc::new(OneCard)));
    metrics.backed_up(Path::new("/backups"), 1);
    metrics.took_over(NodeId(2), Duration::from_millis(800));
    metrics.submitted("accepted");
    metrics.called("Submit", "ok", Duration::from_millis(3));
    let api = "/v1/images/generations".to_owned();
    metrics.answered(&Answer { method: "POST", api, status: 200 }, Duration::from_secs(1));
    metrics.staged("vae", Duration::from_secs(1));
    metrics.certificates_end(&[Ending { setting: "tls.certificate", unix_s: 1_800_000_000 }]);
    let engine = PaperEngine::new(Duration::ZERO).ready().borrow().clone();
    rendered_with(&metrics, &engine)
}

fn rendered_with(metrics: &Metrics, engine: &EngineState) -> String {
    let matched = BTreeMap::from([(NodeId(2), LogIndex(0))]);
    let (node, is_leader, quorum_acked) = (NodeId(1), true, true);
    let raft = RaftStatus { node, is_leader, quorum_acked, matched, ..Default::default() };
    let mut state = crate::tests::models::cluster_state();
    crate::tests::regions::make_primary(&mut state);
    let (name, tenant, hash) = ("shop".to_owned(), "shop".to_owned(), Digest([1; 32]));
    let key =
        ApiKey { id: 1, name, role: Role::Generate, tenant, created_ms: 1, expires_ms: 9, hash };
    let create = ChangeAuth { change: AuthChange::Create(key), author: Default::default() };
    let raise = RaiseFeatures { level: atelier_state::features::API_KEYS };
    for command in [Command::RaiseFeatures(raise), Command::ChangeAuth(Box::new(create))] {
        assert_eq!(state.apply(state.applied(), &command), atelier_state::Reply::Done);
    }
    metrics.engines_are(vec![engine.clone()]);
    metrics.render(&Observed { state: &state, raft: &raft, ready: false, now_ms: 9 })
}

/// What the metrics say of who leads, and of who votes.
fn part_of(raft: &RaftStatus) -> [bool; 2] {
    let metrics = Metrics::new(Path::new("/"), None);
    let state = State::new();
    let text = metrics.render(&Observed { state: &state, raft, ready: false, now_ms: 9 });
    let tells = |name: &str| text.lines().any(|line| line == format!("atelier_raft_{name} 1"));
    ["is_leader", "is_voter"].map(tells)
}

#[test]
fn whoever_takes_no_part_counts_as_nobody() {
    let (node, is_leader, quorum_acked) = (NodeId(1), true, true);
    let (leader, voters) = (Some(node), BTreeSet::from([node]));
    let leads =
        RaftStatus { node, leader, voters, is_leader, quorum_acked, ..RaftStatus::default() };
    assert_eq!(part_of(&leads), [true, true]);
    let alone = RaftStatus { quorum_acked: false, ..leads.clone() };
    assert_eq!(part_of(&alone), [false, true], "it decides nothing");
    let follows = RaftStatus { is_leader: false, ..leads };
    assert_eq!(part_of(&follows), [false, true]);
    let cut_off = RaftStatus { leader: None, ..follows.clone() };
    assert_eq!(part_of(&cut_off), [false, false]);
    let stopped = RaftStatus { stopped: Some("disk full".to_owned()), ..follows };
    assert_eq!(part_of(&stopped), [false, false]);
}

/// The name and the type of every metric.
const FAMILIES: &[(&str, &str)] = &[
    ("atelier_archive_backlog_jobs", "gauge"),
    ("atelier_archive_oldest_age_seconds", "gauge"),
    ("atelier_artifact_bytes", "gauge"),
    ("atelier_artifacts", "gauge"),
    ("atelier_artifacts_corrupt", "counter"),
    ("atelier_artifacts_in_one_region", "gauge"),
    ("atelier_attached_cpu_fallbacks", "gauge"),
    ("atelier_attached_self_test_warnings", "gauge"),
    ("atelier_attached_workers", "gauge"),
    ("atelier_backup_other_clusters", "gauge"),
    ("atelier_backup_prune_failing", "gauge"),
    ("atelier_batch_size", "histogram"),
    ("atelier_build", "info"),
    ("atelier_certificate_expiry_timestamp_seconds", "gauge"),
    ("atelier_disk_free_bytes", "gauge"),
    ("atelier_disk_size_bytes", "gauge"),
    ("atelier_engine_cpu_fallback", "gauge"),
    ("atelier_engine_restarts", "counter"),
    ("atelier_engine_self_test_warning", "gauge"),
    ("atelier_engine_state", "gauge"),
    ("atelier_ephemeral_breakers_open", "gauge"),
    ("atelier_ephemeral_slots_needed", "gauge"),
    ("atelier_ephemeral_workers", "gauge"),
    ("atelier_gpu_memory_total_bytes", "gauge"),
    ("atelier_gpu_memory_used_bytes", "gauge"),
    ("atelier_gpu_temperature_celsius", "gauge"),
    ("atelier_gpu_utilization_ratio", "gauge"),
    ("atelier_http_request_duration_seconds", "histogram"),
    ("atelier_idempotency_keys", "gauge"),
    ("atelier_image_pixels", "histogram"),
    ("atelier_image_store_limit_bytes", "gauge"),
    ("atelier_image_store_used_bytes", "gauge"),
    ("atelier_images", "counter"),
    ("atelier_inventory_missing", "gauge"),
    ("atelier_inventory_short", "gauge"),
    ("atelier_job_attempts", "counter"),
    ("atelier_job_duration_seconds", "histogram"),
    ("atelier_jobs", "counter"),
    ("atelier_jobs_remembered", "gauge"),
    ("atelier_jobs_running", "gauge"),
    ("atelier_jobs_too_large", "counter"),
    ("atelier_key_expiry_timestamp_seconds", "gauge"),
    ("atelier_last_backup_timestamp_seconds", "gauge"),
    ("atelier_last_drill_timestamp_seconds", "gauge"),
    ("atelier_last_failover_seconds", "gauge"),
    ("atelier_model_active_info", "gauge"),
    ("atelier_model_info", "gauge"),
    ("atelier_model_rolled_back", "gauge"),
    ("atelier_model_rollout_phase", "gauge"),
    ("atelier_model_rollout_stalled", "gauge"),
    ("atelier_model_storage_fault", "gauge"),
    ("atelier_model_version_mismatch", "gauge"),
    ("atelier_output_hash_mismatch", "counter"),
    ("atelier_queue_depth", "gauge"),
    ("atelier_queue_oldest_age_seconds", "gauge"),
    ("atelier_queue_paused", "gauge"),
    ("atelier_queue_wait_seconds", "histogram"),
    ("atelier_raft_applied_index", "gauge"),
    ("atelier_raft_commit_index", "gauge"),
    ("atelier_raft_follower_lag_entries", "gauge"),
    ("atelier_raft_fsync_seconds", "histogram"),
    ("atelier_raft_is_leader", "gauge"),
    ("atelier_raft_is_voter", "gauge"),
    ("atelier_raft_leader_changes", "counter"),
    ("atelier_raft_members", "gauge"),
    ("atelier_raft_snapshot_index", "gauge"),
    ("atelier_raft_term", "gauge"),
    ("atelier_ready", "gauge"),
    ("atelier_refused_keys", "counter"),
    ("atelier_region_active", "gauge"),
    ("atelier_region_relapses", "gauge"),
    ("atelier_request_duration_seconds", "histogram"),
    ("atelier_slots_needed", "gauge"),
    ("atelier_slots_ready", "gauge"),
    ("atelier_stage_duration_seconds", "histogram"),
    ("atelier_standby_capacity_ratio", "gauge"),
    ("atelier_standby_model_mismatch", "gauge"),
    ("atelier_starred_bytes", "gauge"),
    ("atelier_starred_jobs", "gauge"),
    ("atelier_step_duration_seconds", "histogram"),
    ("atelier_steps", "counter"),
    ("atelier_storage_backup_failing", "gauge"),
    ("atelier_storage_backup_missing", "gauge"),
    ("atelier_submissions", "counter"),
    ("atelier_unusable_workers", "gauge"),
    ("atelier_uploads_bytes", "gauge"),
    ("atelier_uploads_refused", "counter"),
    ("atelier_webhook_attempts", "counter"),
    ("atelier_webhook_backlog_jobs", "gauge"),
    ("atelier_webhook_oldest_age_seconds", "gauge"),
    ("atelier_worker_breaker_open", "gauge"),
    ("atelier_worker_in_rotation", "gauge"),
    ("atelier_worker_slow", "gauge"),
];

#[test]
fn every_name_has_help_and_a_type() {
    let families = families(&complete());
    let told: Vec<(&str, &str)> =
        families.iter().map(|(name, kind)| (name.as_str(), kind.as_str())).collect();
    assert_eq!(told, FAMILIES);
}

/// The metrics of a cluster whose two workers have different models under one name, after a
/// request has ended.
fn with_served_models() -> String {
    use atelier_state::{Cancel, Command, JobId, RaiseFeatures, Submit};
    let (mut state, raft) = (State::new(), RaftStatus::default());
    let raise = Command::RaiseFeatures(RaiseFeatures { level: atelier_state::features::LATEST });
    let ticket = RelayTicket { origin: 1, relay: 1, path: "/v1/embeddings".to_owned() };
    let submit = Submit::new(JobId(1), "openai/v1", ticket.encode_to_vec().into());
    let submit = Command::Submit(Submit { queue: Some("chat".into()), ..submit });
    let cancel = Command::Cancel(Cancel { job: JobId(1), reason: String::new(), finished_ms: 1 });
    for (index, command) in (1..).zip([raise, register(7, "a"), register(8, "b"), submit, cancel]) {
        state.apply(LogIndex(index), &command);
    }
    let metrics = Metrics::new(Path::new("/"), None);
    metrics.count_from(LogIndex(0));
    metrics.render(&Observed { state: &state, raft: &raft, ready: false, now_ms: 9 })
}

#[test]
fn a_worker_with_another_served_model_is_counted() {
    assert!(with_served_models().contains("atelier_served_workers_mismatched{model=\"chat\"} 1"));
}

/// The metrics after one of a pool's two jobs was cancelled, and another pool was removed.
fn with_pools() -> String {
    use atelier_state::pools::{PoolChange, Protocol};
    use atelier_state::{Cancel, Command, JobId, RaiseFeatures, Submit};
    let (mut state, raft, protocol) = (State::new(), RaftStatus::default(), Protocol::OpenAiImages);
    let add =
        |name: &str| Command::pools(PoolChange::Add(name.into(), protocol, Default::default()));
    let submit = |id| {
        let submit = Submit::new(JobId(id), protocol.kind(), Default::default());
        Command::Submit(Submit { queue: Some("fast".into()), ..submit })
    };
    let raise = Command::RaiseFeatures(RaiseFeatures { level: atelier_state::features::LATEST });
    let cancel = Command::Cancel(Cancel { job: JobId(1), reason: String::new(), finished_ms: 1 });
    let remove = Command::pools(PoolChange::Remove("old".into(), Default::default()));
    let (metrics, mut text) = (Metrics::new(Path::new("/"), None), String::new());
    metrics.count_from(LogIndex(0));
    let commands = [raise, add("fast"), add("old"), submit(1), submit(2), cancel, remove];
    for (index, command) in (1..).zip(commands) {
        state.apply(LogIndex(index), &command);
        text = metrics.render(&Observed { state: &state, raft: &raft, ready: false, now_ms: 9 });
    }
    text
}

#[test]
fn a_pools_jobs_have_their_own_series_which_end_with_the_pool() {
    let text = with_pools();
    for sample in [
        "atelier_pool_queue_depth{pool=\"fast\"} 1",
        "atelier_pool_slots_ready{pool=\"fast\"} 0",
        "atelier_pool_ephemeral_slots_needed{pool=\"fast\"} 1",
        "atelier_pool_jobs_total{pool=\"fast\",outcome=\"cancelled\"} 1",
        "atelier_jobs_total{outcome=\"cancelled\"} 0",
        "atelier_slots_needed 0",
    ] {
        assert!(text.lines().any(|line| line == sample), "{sample} in\n{text}");
    }
    assert!(!text.contains("pool=\"old\""), "{text}");
}

/// The metrics of a day on which each of 60 tenants has finished a job.
fn with_usage() -> String {
    use atelier_state::usage::Consumption;
    use atelier_state::{Assign, Command, Complete, JobId, RaiseFeatures, Reply, Submit};
    let (mut state, raft) = (State::new(), RaftStatus::default());
    let mut apply = |command| state.apply(LogIndex(state.applied().0 + 1), &command);
    apply(Command::RaiseFeatures(RaiseFeatures { level: atelier_state::features::LATEST }));
    apply(register(7, "a"));
    for number in 1..=60 {
        let (job, tenant) = (JobId(number.into()), format!("t{number}").into());
        let submit = Submit::new(job, "openai/v1", Default::default());
        apply(Command::Submit(Submit { queue: Some("chat".into()), tenant, ..submit }));
        let assign = Command::Assign(Assign { job, node: NodeId(7), incarnation: u64::MAX });
        let Reply::Assigned { token } = apply(assign) else { panic!("it is not assigned") };
        let (artifacts, warnings) = Default::default();
        let done = Command::Complete(Complete { job, token, artifacts, warnings, finished_ms: 1 });
        apply(Command::Metered(Consumption::new(0, number, 3), Box::new(done)));
    }
    let metrics = Metrics::new(Path::new("/"), None);
    metrics.render(&Observed { state: &state, raft: &raft, ready: false, now_ms: 9 })
}

#[test]
fn the_tenants_with_the_least_usage_share_a_series() {
    let text = with_usage();
    let series = Vec::from_iter(text.lines().filter(|it| it.starts_with("atelier_usage_tokens")));
    assert_eq!(series.len(), 51);
    for sample in ["{tenant=\"t11\"} 3.0", "{tenant=\"(other)\"} 30.0"] {
        assert!(series.iter().any(|line| line.ends_with(sample)), "{sample} in {series:?}");
    }
}

/// The metrics of a node with attached workers: one unfit, one that lies, and healthy ones.
fn with_workers(count: u64, is_current: bool) -> String {
    use atelier_cluster::liveness::LivenessTable;
    use atelier_ports::{Clock, testing::StillClock};
    use atelier_proto::peer::v1::{RelayedHeartbeat, Vitals, WorkerStatus};
    use atelier_state::fleet::{Admission, Enrollment, FleetChange, worker_address};
    use atelier_state::{Command, RaiseFeatures, RegisterNode, Reply};
    let (mut state, raft) = (crate::tests::models::cluster_state(), RaftStatus::default());
    let active = state.registry().active_version().expect("one is loaded").manifest.label().clone();
    let mut apply = |command| state.apply(LogIndex(state.applied().0 + 1), &command);
    apply(Command::RaiseFeatures(RaiseFeatures { level: atelier_state::features::LATEST }));
    let liveness = Arc::new(LivenessTable::new(Duration::from_secs(3)));
    for number in 1..=count {
        let (admission, host) = (Admission::new(None, [9; 32]), format!("gpu-{number}"));
        let enrollment = Enrollment::new(admission, number, host.clone(), String::new());
        let reply = apply(Command::ChangeFleet(FleetChange::Enroll(enrollment)));
        let Reply::NodeAllocated { node } = reply else { panic!("not enrolled: {reply:?}") };
        let (engine, model, celsius, memory_bytes) = match number {
            1 => (3, String::new(), None, 0),
            2 => (9, "invented@1".to_owned(), Some(i32::MAX), u64::MAX),
            _ => (2, active.to_string(), Some(60), 1),
        };
        apply(Command::RegisterNode(RegisterNode {
            node,
            address: worker_address(&host),
            incarnation: 1,
            slots: u32::from(!model.is_empty()),
            class: host.clone(),
            model,
            witness: false,
            serves: None,
        }));
        let vitals = Some(Vitals { memory_bytes, memory_total_bytes: 8, celsius });
        let status = Some(WorkerStatus { engine, gpu: host, vitals, ..Default::default() });
        liveness.relay(RelayedHeartbeat { node: node.0, status, ..Default::default() });
    }
    let clock: Arc<dyn Clock> = Arc::new(StillClock);
    if is_current {
        liveness.confirm(clock.now(), state.applied(), state.applied());
    }
    let metrics = Metrics::new(Path::new("/"), None);
    metrics.observe_workers(&liveness, &clock);
    metrics.render(&Observed { state: &state, raft: &raft, ready: false, now_ms: 9 })
}

#[test]
fn a_thousand_workers_have_as_many_series_as_three() {
    let text = with_workers(1_000, true);
    for sample in [
        "atelier_attached_workers{engine=\"unfit\"} 1",
        "atelier_attached_workers{engine=\"ready\"} 998",
        "atelier_attached_worker_models{version=\"other\"} 1",
        "atelier_attached_gpu_temperature_max_celsius 200",
        "atelier_attached_gpu_memory_total_bytes 8000",
        "atelier_ephemeral_workers 1000",
        "atelier_scaling_drain_seconds 120",
    ] {
        assert!(text.lines().any(|line| line == sample), "{sample} in\n{text}");
    }
    assert_eq!(text.lines().count(), with_workers(3, true).lines().count());
}

#[test]
fn a_node_that_is_not_current_omits_the_scaling_signal() {
    let (current, stale) = (with_workers(3, true), with_workers(3, false));
    for name in ["slots_needed", "ephemeral_slots_needed", "slots_ready", "ephemeral_workers"] {
        let name = format!("atelier_{name}");
        assert!(current.contains(&name) && !stale.contains(&name), "{name}");
    }
}

/// The names that a query can select, with the suffixes of each metric's type.
fn series_names() -> BTreeSet<String> {
    // The second has samples only on a leader that lacks copies; a test with processes checks it.
    let mut names = BTreeSet::from(["up", "atelier_inventory_at_risk"].map(str::to_owned));
    let texts =
        [complete(), with_served_models(), with_pools(), with_usage(), with_workers(3, true)];
    for (family, kind) in texts.iter().flat_map(|text| families(text)) {
        let suffixes: &[&str] = match kind.as_str() {
            "counter" => &["_total"],
            "histogram" => &["_bucket", "_count", "_sum"],
            "info" => &["_info"],
            _ => &[""],
        };
        names.extend(suffixes.iter().map(|suffix| format!("{family}{suffix}")));
    }
    names
}

/// The words that begin with `atelier_`, or that a label selector follows.
fn metrics_named(text: &str) -> Vec<&str> {
    let is_boundary = |letter: char| !letter.is_ascii_alphanumeric() && letter != '_';
    let words = text.split_inclusive(is_boundary);
    let named = words.filter(|word| word.starts_with("atelier_") || word.ends_with('{'));
    named.map(|word| word.trim_end_matches(is_boundary)).filter(|name| !name.is_empty()).collect()
}

/// A rule over a metric that does not exist never fires, and a panel stays empty.
#[test]
fn rules_and_dashboard_name_metrics_that_exist() {
    let dashboard = include_str!("../../../deploy/monitoring/grafana.json");
    let mut queries = vec![include_str!("../../../deploy/monitoring/rules.yml")];
    queries.extend(dashboard.split("\"expr\":").skip(1).filter_map(|rest| rest.lines().next()));
    queries.extend(dashboard.lines().filter(|line| line.contains("label_values(")));
    assert!(queries.len() > 70, "only {} queries were found", queries.len());
    let names = series_names();
    let mut unknown = BTreeSet::new();
    for query in queries {
        let named = metrics_named(query);
        assert!(!named.is_empty(), "no metric in {query}");
        unknown.extend(named.into_iter().filter(|name| !names.contains(*name)));
    }
    assert!(unknown.is_empty(), "no such metrics: {unknown:?}");
}

#[test]
fn samples_carry_bounded_labels() {
    let metrics = Metrics::new(Path::new("/"), None);
    metrics.staged("other", Duration::from_secs(1));
    metrics.submitted("accepted");
    let text = rendered(&metrics);
    for sample in [
        "atelier_submissions_total{outcome=\"accepted\"} 1",
        "atelier_stage_duration_seconds_count{stage=\"other\"} 1",
        "atelier_engine_state{state=\"loading\"} 1",
        "atelier_engine_state{state=\"ready\"} 0",
        "atelier_queue_depth{priority=\"9\"} 0",
        "atelier_queue_paused 0",
        "atelier_jobs_total{outcome=\"failed\"} 0",
    ] {
        assert!(text.lines().any(|line| line == sample), "{sample} in\n{text}");
    }
}

#[tokio::test]
async fn only_a_fault_of_the_server_counts_as_internal() {
    let context = crate::RequestContext::new(crate::Principal::default());
    for code in (1..=16).map(tonic::Code::from) {
        let gateway = crate::testing::world().gateway;
        let failing = async { Err::<(), _>(tonic::Status::new(code, "")) };
        gateway.requests.measured(&context, "Submit", failing).await.expect_err("it fails");

        let is_internal = rendered(gateway.metrics()).contains(r#"outcome="internal""#);
        assert_eq!(
            is_internal,
            matches!(code, tonic::Code::Internal | tonic::Code::Unknown),
            "{code:?}"
        );
    }
}

#[test]
fn the_alert_on_failed_requests_names_rpcs_and_covers_every_submission() {
    use prost::Message;

    let contract =
        prost_types::FileDescriptorSet::decode(atelier_proto::DESCRIPTORS).expect("descriptors");
    let files = contract.file.iter().filter(|file| file.package() == "atelier.client.v1");
    let rpcs: Vec<_> = files.flat_map(|file| &file.service).flat_map(|it| &it.method).collect();

    let rules = include_str!("../../../deploy/monitoring/rules.yml");
    let selectors: Vec<_> =
        rules.split("atelier_request_duration_seconds_count{api=~\"").skip(1).collect();
    assert_eq!(selectors.len(), 2, "the failed requests, and all of them");
    for selector in selectors {
        let labels: Vec<_> = selector.split('"').next().expect("a label").split('|').collect();
        for label in &labels {
            assert!(rpcs.iter().any(|rpc| rpc.name() == *label), "{label} is no RPC");
        }
        for rpc in rpcs.iter().filter(|rpc| rpc.output_type().contains(".Submit")) {
            assert!(labels.contains(&rpc.name()), "{} is missing", rpc.name());
        }
    }
}
