//! The worker keys, enrollments and parts of feature level 20: golden bytes and round trips.

use super::level::{author, check_format, state_after};
use super::*;
use atelier_codec::part::{part_from_proto, part_to_proto};
use atelier_state::RaiseFeatures;
use atelier_state::auth::Caller;
use atelier_state::capacity::WorkerMemory;
use atelier_state::fleet::{Admission, Enrollment, FleetChange, ModelDefaults, WorkerKey};
use atelier_state::part::{Outcome, Peers};
use atelier_state::regions::{RegionsChange, WorkerHealth};
use atelier_state::registry::{Blob, Manifest, NodeModels, RegistryChange};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry20.txt");
const GOLDEN_PART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry20-part.txt");
const WORKER: NodeId = NodeId(4);
const JOB: JobId = JobId(0x20);

/// In an order in which each is accepted.
fn commands() -> Vec<(&'static str, Command)> {
    let key = |id: u8, name: &str| {
        let key = WorkerKey::new(id.into(), name.to_owned(), 1, 9, Digest([id; 32]));
        Command::ChangeFleet(FleetChange::CreateKey(key, author()))
    };
    let enroll = |key, nonce, region: &str| {
        let admission = Admission::new(key, [3; 32]);
        let enrollment = Enrollment::new(admission, nonce, "gpu-1".to_owned(), region.to_owned());
        Command::ChangeFleet(FleetChange::Enroll(enrollment))
    };
    let own = |command| Command::OnBehalfOf(Caller::Worker(WORKER), Box::new(command));
    let files = [("model.gguf".to_owned(), Blob { digest: Digest([1; 32]), bytes: 1_000 })];
    let manifest = Manifest::new("z-image-turbo", files).expect("the path is valid");
    let label = manifest.label().to_string();
    let models = NodeModels { stored: [manifest.id()].into(), ..NodeModels::default() };
    let register = RegisterNode {
        node: WORKER,
        address: "worker://gpu-1".to_owned(),
        incarnation: 3,
        slots: 1,
        class: "cpu".to_owned(),
        model: label.clone(),
        witness: false,
        serves: None,
    };
    let add = RegistryChange::Add { name: "first".into(), manifest, activates: true };
    let memory = FleetChange::ReportMemory(WORKER, WorkerMemory::new("cpu", &label, 5_000, 8_500));
    let defaults = FleetChange::SetDefaults(label, ModelDefaults::new(1024, 768, 8, true));
    let health = WorkerHealth { cost_ns: 7, breaker_open: false, responds_slowly: true };
    let traced = Submit { tracestate: "a=1".to_owned(), ..submit(JOB.0) };
    vec![
        ("raise to 20", Command::RaiseFeatures(RaiseFeatures { level: 20 })),
        ("create a key", key(1, "rented")),
        ("create another", key(2, "spot")),
        ("enroll", enroll(Some(1), 77, "north")),
        ("enroll with the cluster token", enroll(None, 78, "")),
        ("enroll with the other key", enroll(Some(2), 79, "")),
        ("revoke it", Command::ChangeFleet(FleetChange::RevokeKey(2, author()))),
        ("add a version", Command::registry(add, 9)),
        ("register", own(Command::RegisterNode(register))),
        ("report models", own(Command::registry(RegistryChange::Report(WORKER, Some(models)), 9))),
        ("report memory", own(Command::ChangeFleet(memory))),
        ("report defaults", own(Command::ChangeFleet(defaults))),
        ("report health", own(Command::regions(RegionsChange::Report(WORKER, health), 9))),
        ("submit", Command::Submit(traced)),
        ("assign", Command::Assign(Assign { job: JOB, node: WORKER, incarnation: 3 })),
    ]
}

#[test]
fn bytes_of_format_20_are_those_of_the_golden_file() {
    let state = check_format(GOLDEN, &[], &commands());
    let fleet = state.fleet();
    assert_eq!((fleet.keys.len(), fleet.admissions.len(), fleet.last_id), (1, 2, 6));
    assert_eq!((state.worker_key(WORKER), state.leases_of(WORKER).count()), (Some(1), 1));
}

#[test]
fn the_digest_and_a_part_of_level_20_are_those_of_the_golden_file() {
    let (_, state) = state_after(&commands());
    let part = part_to_proto(WORKER, &state.part(WORKER, [JOB])).encode_to_vec();
    let hex: String = part.iter().map(|byte| format!("{byte:02x}")).collect();
    check_golden(GOLDEN_PART, &format!("digest: {}\npart: {hex}\n", state.digest()));
}

#[test]
fn commands_of_format_20_are_refused_in_an_earlier_format() {
    let new: Vec<_> = commands().into_iter().filter(|(_, it)| it.features() == 20).collect();
    assert_eq!(new.len(), 11);
    for (name, command) in new {
        let early = pb::Command { format: 19, ..command_to_proto(&command) };
        assert_eq!(command_from_proto(early).expect_err(name).what, "command.format");
    }
}

#[test]
fn a_part_comes_back() {
    let mut part = state_after(&commands()).1.part(WORKER, []);
    assert!(part.memory.is_some() && part.target.is_some() && !part.defaults.is_empty());
    let outcomes = [
        Outcome::Unknown,
        Outcome::Unfinished,
        Outcome::SucceededElsewhere,
        Outcome::SucceededHere(FencingToken(9)),
        Outcome::Ended,
    ];
    part.outcomes = (1..).map(JobId).zip(outcomes).collect();
    (part.leases[0].failures, part.leases[0].is_on_candidate) = (2, true);
    let settings = &mut part.settings;
    (settings.breaker_failures, settings.breaker_successes, settings.breaker_open_s) = (1, 2, 3);
    (settings.response_ms_max, settings.response_window_s) = (4, 5);
    (settings.transfer_mb_per_s, settings.ttl_s) = (6, 7);
    for (flag, peers) in [Peers::Unmeasured, Peers::Measured, Peers::Faster].into_iter().enumerate()
    {
        part.peers = peers;
        (part.may_probe, part.allows_mixed, part.may_add_model) = (flag == 0, flag == 1, flag == 2);
        assert_eq!(part_from_proto(part_to_proto(WORKER, &part)).as_ref(), Ok(&part));
    }
}

#[test]
fn a_removed_worker_is_sent_no_registry() {
    let (_, state) = state_after(&commands());
    let removed = NodeId(6);
    let part = part_from_proto(part_to_proto(removed, &state.part(removed, []))).expect("decode");
    assert_eq!((part.node, &*part.registry), (None, &Default::default()));
}
