//! The state of feature level 27: golden bytes and round trips.

use super::level::{check_format, state_after};
use super::*;
use atelier_state::RaiseFeatures;
use atelier_state::cluster::ClusterChange;
use atelier_state::erasure::{ErasureStep, Scope};
use atelier_state::file_names::NameFile;
use atelier_state::history::HistoryChange;
use atelier_state::pools::PoolChange;
use atelier_state::registry::{Blob, Manifest, NodeModels, RegistryChange, VariantOrigin};
use atelier_state::requests::RequestId;
use atelier_state::space::SpaceClaim;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry27.txt");
const GOLDEN_DIGEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry27-digest.txt");

fn manifest(family: &str, origin: VariantOrigin) -> Manifest {
    let files = [("weights".to_owned(), Blob { digest: Digest([1; 32]), bytes: 9 })];
    Manifest::new(family, files).expect("a valid path").with_variant_origin(Some(origin))
}

/// A node has guessed Turbo, and the same files are added as the base model.
fn commands() -> Vec<(&'static str, Command)> {
    let own = manifest("z-image-turbo", VariantOrigin::Guess);
    let register = RegisterNode {
        node: NodeId(1),
        address: "http://a:1".to_owned(),
        incarnation: 1,
        slots: 1,
        class: "cpu".to_owned(),
        model: own.label().to_string(),
        witness: false,
        serves: None,
    };
    let models = NodeModels { own: Some(own), ..NodeModels::default() };
    let manifest = manifest("z-image", VariantOrigin::Setting);
    let add = RegistryChange::Add { name: "base".to_owned(), manifest, activates: false };

    vec![
        ("raise to 27", Command::RaiseFeatures(RaiseFeatures { level: 27 })),
        ("register", Command::RegisterNode(register)),
        ("report a guess", Command::registry(RegistryChange::Report(NodeId(1), Some(models)), 7)),
        ("add with a setting", Command::registry(add, 8)),
        (
            "with a request id",
            Command::Identified(RequestId::new(LogIndex(3), 9), Box::new(Command::Mark)),
        ),
    ]
    .into_iter()
    .chain(history())
    .chain(files())
    .collect()
}

/// A job resumes, and loses its engine.
fn history() -> [(&'static str, Command); 5] {
    let (job, node, token) = (JobId(1), NodeId(1), FencingToken(7));
    let fail = Fail { job, token, error: "killed".to_owned(), permanent: false, finished_ms: 11 };
    [
        ("submit", Command::Submit(Submit::new(job, "kind", "parameters".into()))),
        ("assign", Command::Assign(Assign { job, node, incarnation: 1 })),
        ("date", Command::ChangeHistory(HistoryChange::Date { leader: node, term: 2, at_ms: 10 })),
        ("resume", Command::ChangeHistory(HistoryChange::Resume { job, token, image: 1, step: 4 })),
        ("lose the lease", Command::LoseLease(fail)),
    ]
}

/// A storage is marked, a name is used and erased, and the job's next lease reserves space.
fn files() -> Vec<(&'static str, Command)> {
    let (job, node, token) = (JobId(1), NodeId(1), FencingToken(15));
    let input = format!("{}-0000000000000000.png", Digest([2; 32]));
    let name = NameFile::new("shop".into(), "input/a.png".into(), input, 9);
    let erase = |step| Command::erase(&Scope::new("shop", Some(JobId(2))), step);
    vec![
        ("mark", Command::ChangeCluster(ClusterChange::MarkStorage(node, "file:///nas".into()))),
        ("name", Command::pools(PoolChange::NameFile(name.clone()))),
        ("use the name", Command::pools(PoolChange::UseName(name))),
        ("release", Command::Release(atelier_state::Release { jobs: vec![job] })),
        ("assign again", Command::Assign(Assign { job, node, incarnation: 1 })),
        ("await space", Command::ClaimSpace(job, token, SpaceClaim::Await(8))),
        ("reserve space", Command::ClaimSpace(job, token, SpaceClaim::Reserve(9))),
        ("erase", erase(ErasureStep::Begin(12, Author::default()))),
        ("drop names", erase(ErasureStep::DropNames(vec![Digest([2; 32])]))),
    ]
}

#[test]
fn bytes_of_format_27_are_those_of_the_golden_file() {
    let state = check_format(GOLDEN, &[], &commands());

    let origins = state.registry().versions.iter().map(|it| it.manifest.variant_origin());
    assert!(origins.eq([VariantOrigin::Guess, VariantOrigin::Setting].map(Some)));
    assert_eq!((state.lease_history(JobId(1))[0].resumed, state.events().count()), ((1, 4), 1));
    assert_eq!(state.reserved_bytes(JobId(1)), 9);
    assert_eq!(state.named_file("shop", "input/a.png").map(|it| it.bytes), Some(0));
}

#[test]
fn the_digest_of_level_27_is_that_of_the_golden_file() {
    check_golden(GOLDEN_DIGEST, &format!("digest: {}\n", state_after(&commands()).1.digest()));
}
