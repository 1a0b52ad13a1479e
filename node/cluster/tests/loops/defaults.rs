//! A job that leaves its size to a model whose defaults are not stored. Time is paused.

use crate::support::*;
use atelier_engine::model_files::{Blob, Digest, Manifest, ModelFiles};
use atelier_engine::port::{EngineInfo, EngineState};
use atelier_state::command::RaiseFeatures;
use atelier_state::fleet::{FleetChange, ModelDefaults};
use atelier_state::registry::{NodeModels, RegistryChange};
use atelier_state::{Command, JobId, NodeId, Reply, features};
use std::sync::Arc;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_first_job_completes_only_once_the_defaults_of_its_model_are_stored() {
    let cluster = PerfectCluster::new(Leads::Everyone);
    cluster.apply(Command::RaiseFeatures(RaiseFeatures { level: features::LATEST }));
    let file = ("weights".to_owned(), Blob { digest: Digest([5; 32]), bytes: 1 });
    let manifest = Manifest::new("toy", [file]).unwrap();
    let model = manifest.label().to_string();
    let files = Arc::new(ModelFiles { manifest: Some(manifest.clone()), ..ModelFiles::default() });
    let engine = FakeEngine::new(4, ms(10));
    let loaded = EngineInfo { model: model.clone(), files, ..info() };
    engine.state.send_replace(EngineState::Ready(loaded));
    let peer = TestPeer::new(cluster.log(1));
    peer.lead();
    let _worker = peer.work(Some(engine.clone()));
    cluster.apply(Command::Submit(submit(1)));
    eventually("the attempt", || (engine.begun() == 1).then_some(())).await;

    // No model loops run here, so the test makes their two reports.
    let own = NodeModels { own: Some(manifest), ..NodeModels::default() };
    let defaults = FleetChange::SetDefaults(model, ModelDefaults::new(64, 64, 4, false));
    let version = Command::registry(RegistryChange::Report(NodeId(1), Some(own)), WALL_MS);
    for report in [version, Command::ChangeFleet(defaults)] {
        sleep(ms(1_000)).await;
        assert!(is_leased_to(&cluster.job(JobId(1)), 1), "the finished job waits");
        assert_eq!(cluster.apply(report), Reply::Done);
    }

    sleep(ms(200)).await;
    assert_eq!(cluster.job(JobId(1)).phase.name(), "succeeded");
}
