//! Builds every released struct with a literal that names all its fields.
//!
//! NEVER EDIT THIS FILE TO MAKE IT COMPILE. It is a user's program, written against the release at
//! commit d53dda1. If it stops compiling, the library has broken its users: change the library, by
//! adding methods and types instead of fields and variants. Test new API elsewhere.

use std::collections::BTreeMap;
use std::time::Duration;

use atelier_client::{
    Accepted, Answer, Artifact, Author, Backup, BatchRefusal, Entropy, Event, Examination,
    FailedAttempt, Finding, FindingLevel, Generated, Guidance, Image, Job, JobId, JobPage, Lora,
    MarkDigest, Member, MemberChange, MemberUpdate, OnRepeat, Options, Phase, Preview,
    PriorityStats, Progress, Purged, QueueStats, RefusalKind, Repeat, Role, Setting, SettingChange,
    SettingValue, Settings, SettingsVersion, Snapshot, Source, Stage, Status, Submission, Survey,
    TenantStats, TextToImage, Tls, TrailRecord, Tried,
};

pub(super) const ID: JobId = JobId::from_parts(1_u64, 1_u128);

pub(super) fn text() -> String {
    "text".to_owned()
}

pub(super) fn options() -> Options {
    let second = Duration::from_secs(1);
    Options {
        connect_timeout: 10 * second,
        attempt_timeout: 10 * second,
        deadline: 30 * second,
        watch_deadline: Some(30 * second),
        watch_silence: 10 * second,
        previews: true,
        retries_max: 3_u32,
        backoff_min: second / 1_000,
        backoff_max: second / 100,
        keep_alive_interval: 10 * second,
        keep_alive_timeout: 10 * second,
        learn_members: false,
        leader_confirmed: false,
        stale_reads: false,
        region: Some(text()),
        who: text(),
        tls: None::<Tls>,
        on_repeat: OnRepeat::from_fn(|_: &Repeat| ()),
        entropy: Entropy::os(),
    }
}

pub(super) fn submission(job: JobId) -> Submission {
    let parameters = TextToImage {
        prompt: text(),
        width: 64_u32,
        height: 64_u32,
        steps: 3_u32,
        seed: 7_u64,
        images: 1_u32,
        guidance: Some(Guidance { scale: 4.0_f32, negative_prompt: text() }),
        source: Some(Source { image: text(), strength: Some(0.5_f64), mask: Some(text()) }),
        loras: vec![Lora { name: text(), weight: 0.5_f64 }],
    };
    Submission {
        job,
        tenant: text(),
        idempotency_key: String::new(),
        priority: Some(5_u8),
        traceparent: String::new(),
        deadline_s: Some(60_u32),
        max_runtime_s: Some(60_u32),
        parameters,
    }
}

pub(super) fn author() -> Author {
    Author { who: text(), why: text(), at_ms: 0_u64 }
}

pub(super) fn accepted() -> Accepted {
    Accepted { job: ID, duplicate: false, log_index: 1_u64 }
}

pub(super) fn tried() -> Tried {
    Tried { address: text(), why: text() }
}

pub(super) fn refusal() -> BatchRefusal {
    BatchRefusal { job: ID, kind: RefusalKind::Full, message: text() }
}

pub(super) fn member_change() -> MemberChange<'static> {
    MemberChange { why: "text", force: false, accept_two_voters: true }
}

pub(super) fn member_update() -> MemberUpdate {
    MemberUpdate {
        draining: Some(true),
        labels_set: BTreeMap::from([(text(), text())]),
        labels_removed: vec![text()],
        why: text(),
    }
}

pub(super) fn setting_change() -> SettingChange {
    SettingChange { key: "jobs.attempts_max".to_owned(), value: Some(SettingValue::Number(5_u64)) }
}

fn artifact() -> Artifact {
    Artifact { digest: text(), bytes: 1_u64, media_type: text() }
}

pub(super) fn job() -> Job {
    let attempt =
        FailedAttempt { node: Some(1_u64), token: 1_u64, error: text(), failed_ms: Some(1_u64) };
    Job {
        job: ID,
        phase: Phase::Failed,
        tenant: text(),
        priority: 5_u32,
        submitted_ms: 1_u64,
        finished_ms: Some(2_u64),
        log_index: 1_u64,
        attempts: 1_u32,
        leases: 1_u32,
        node: Some(1_u64),
        model: text(),
        token: 1_u64,
        position: Some(1_u64),
        error: text(),
        artifacts: vec![artifact()],
        failed_attempts: vec![attempt],
        retry_at_ms: Some(1_u64),
        deadline_ms: Some(1_u64),
        max_runtime_s: Some(1_u32),
        retry_of: Some(ID),
        parameters: Some(submission(ID).parameters),
    }
}

#[test]
fn job_structs_can_be_built() {
    let progress = Progress {
        node: 1_u64,
        token: 1_u64,
        stage: Stage::Denoise,
        step: 1_u32,
        steps: 3_u32,
        image: 0_u32,
        encode: Duration::ZERO,
        denoise: Duration::ZERO,
        decode: Duration::ZERO,
    };
    let preview = Some(Preview { png: vec![1_u8] });
    let event = Event { job: job(), log_index: 1_u64, progress: Some(progress), preview };
    let page = JobPage { jobs: vec![job()], total: 1_u64, next: Some(text()) };
    let images = vec![Image { artifact: artifact(), bytes: vec![1_u8] }];
    let generated = Generated { accepted: accepted(), job: job(), images };
    let all = (event, page, generated, Purged { purged: 1_u32, left: 0_u64 }, refusal());
    assert_eq!(all.clone(), all);
    assert_eq!(Source::new(&artifact()), Source { image: text(), strength: None, mask: None });
}

#[test]
fn cluster_structs_can_be_built() {
    let member = Member {
        node: 1_u64,
        address: text(),
        role: Role::Voter,
        leader: true,
        alive: true,
        slots: 1_u32,
        leases: 0_u32,
        engine: text(),
        model: text(),
        matched_index: Some(1_u64),
        witness: false,
        draining: false,
        labels: BTreeMap::from([(text(), text())]),
        features: 1_u32,
    };
    let status = Status {
        node: 1_u64,
        leader: Some(1_u64),
        term: 1_u64,
        last_log_index: 1_u64,
        commit_index: 1_u64,
        applied_index: 1_u64,
        queued: 0_u64,
        leased: 0_u64,
        terminal: 0_u64,
        version: text(),
        state_digest: text(),
        members: vec![member.clone()],
        features: 1_u32,
        paused: false,
        cluster: text(),
        stopped: false,
    };
    let answers = vec![Answer { address: text(), status: Ok(status.clone()) }];
    let survey = Survey { answers, members: vec![member] };
    assert_eq!(survey.statuses().collect::<Vec<&Status>>(), [&status]);
    assert_eq!(survey.of(1_u64), Some(&status));
    assert_eq!((survey.leader(), survey.consistent()), (Some(1_u64), None::<bool>));
}

#[test]
fn admin_structs_can_be_built() {
    let finding = Finding { check: text(), level: FindingLevel::Ok, found: text(), fix: text() };
    let all = (
        Examination { node: 1_u64, findings: vec![finding], wall_ms: 1_u64 },
        Snapshot { log_index: 1_u64, bytes: 1_u64 },
        Backup { place: text(), log_index: 1_u64, bytes: 1_u64, pictures: 1_u64, missing: 0_u64 },
        MarkDigest { node: 1_u64, state_digest: text() },
        TrailRecord { log_index: 1_u64, act: text(), author: author() },
    );
    assert_eq!(all.clone(), all);
}

#[test]
fn queue_and_settings_structs_can_be_built() {
    let stats = QueueStats {
        queued: 1_u64,
        delayed: 0_u64,
        leased: 0_u64,
        succeeded: 0_u64,
        failed: 0_u64,
        cancelled: 0_u64,
        forgotten: 0_u64,
        paused: false,
        priorities: vec![PriorityStats { priority: 5_u32, queued: 1_u64, oldest_ms: Some(1_u64) }],
        tenants: vec![TenantStats { tenant: text(), queued: 1_u64, leased: 0_u64, weight: 1_u64 }],
        jobs_max: 1_u64,
        tenant_jobs_max: Some(1_u64),
    };
    let setting = Setting {
        key: text(),
        value: SettingValue::Flag(true),
        default: SettingValue::Flag(false),
        least: 0_u64,
        most: 1_u64,
        unit: text(),
        about: text(),
        version: Some(1_u64),
    };
    let (before, after) = (vec![setting_change()], vec![setting_change()]);
    let version = SettingsVersion { version: 1_u64, before, after, author: author() };
    let all = (stats, Settings { version: 1_u64, settings: vec![setting] }, version);
    assert_eq!(all.clone(), all);
}

#[test]
fn connection_structs_can_be_built() {
    let identity = Some((vec![1_u8], vec![2_u8]));
    let tls = Tls { ca: vec![0_u8], identity, domain: Some(text()) };
    assert!(format!("{tls:?}").starts_with("Tls"));
    let time = Duration::ZERO;
    let repeat = Repeat { last: tried(), full: false, pause: time, spent: time, left: time };
    assert_eq!(repeat.last.to_string(), "text: text");
    assert_eq!(Entropy::from_fn(|| 7_u64).draw(), 7_u64);
    assert_eq!(MemberChange::from("text").why, member_change().why);
}
