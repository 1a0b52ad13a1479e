//! The registry of model versions, rollouts, and jobs that name a version.

use super::*;
use crate::messages::Messages;
use atelier_engine::text_to_image::blob_to_wire;
use atelier_metrics::metrics::Observed;
use atelier_state::registry::{
    Blob, Manifest, NodeModels, RegistryChange, Rollback, RollbackCause, RolloutStep, StorageFault,
    StorageFaultKind, VariantOrigin,
};
use atelier_state::{Fail, RegisterNode, SetNode, State, features};
use wire::rollout::Phase;

const NODE: NodeId = NodeId(1);

pub(super) fn manifest(weights: u8) -> Manifest {
    let file = |path: &str, byte| (path.to_owned(), Blob { digest: Digest([byte; 32]), bytes: 9 });
    Manifest::new("z-image-turbo", [file("config.json", 0), file("vae/weights", weights)])
        .expect("valid")
}

/// The commands with which the node loads its configured model.
fn load(own: Manifest) -> [Command; 2] {
    let register = RegisterNode {
        node: NODE,
        address: "http://127.0.0.1:1".to_owned(),
        incarnation: 1,
        slots: 1,
        class: "flex".to_owned(),
        model: own.label().to_string(),
        witness: false,
        serves: None,
    };
    let models = NodeModels { own: Some(own), ..NodeModels::default() };
    [
        Command::RegisterNode(register),
        Command::registry(RegistryChange::Report(NODE, Some(models)), 0),
    ]
}

pub(super) fn raise() -> Command {
    Command::RaiseFeatures(RaiseFeatures { level: features::MODEL_REGISTRY })
}

/// A state whose only node has loaded the active version.
pub(crate) fn cluster_state() -> State {
    let mut state = State::new();
    for command in [raise()].iter().chain(&load(manifest(1))) {
        assert!(!matches!(state.apply(LogIndex(1), command), Reply::Refused(_)));
    }
    state
}

pub(super) fn context() -> RequestContext {
    RequestContext::new(Principal::default())
}

/// Returns a refusal's status code and first message code.
pub(super) fn refusal<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.expect_err("must be refused");
    (status.code(), Messages::of(&status).coded()[0].code.clone())
}

fn conflict(code: &str) -> (Code, String) {
    (Code::FailedPrecondition, code.to_owned())
}

fn rollout_of(name: &str) -> wire::StartRolloutRequest {
    wire::StartRolloutRequest { name: name.to_owned(), ..Default::default() }
}

/// A node that serves `v1`, with `v2` registered.
async fn two_versions() -> World {
    let world = world();
    world.log.apply(&[raise()]);
    world.log.apply(&load(manifest(1)));
    world.adopt("v1").await.expect("accepted");
    world.add("v2", &manifest(2)).await.expect("accepted");
    world
}

type ModelsResult = Result<wire::ModelsReply, Status>;

impl World {
    async fn adopt(&self, name: &str) -> ModelsResult {
        let request = wire::AdoptModelRequest { name: name.to_owned(), author: None };
        self.gateway.models.adopt_version(&context(), request).await
    }

    pub(super) async fn add(&self, name: &str, manifest: &Manifest) -> ModelsResult {
        let files = manifest.files().iter().map(|(path, blob)| wire::VersionFile {
            path: path.clone(),
            content: Some(blob_to_wire(*blob)),
        });
        let (name, family) = (name.to_owned(), manifest.family().to_owned());
        let variant_origin = manifest.variant_origin().map_or("", VariantOrigin::code).to_owned();
        let request = wire::AddModelRequest {
            name,
            family,
            files: files.collect(),
            author: None,
            variant_origin,
        };
        self.gateway.models.add_version(&context(), request).await
    }

    async fn start(&self, request: wire::StartRolloutRequest) -> Result<wire::Rollout, Status> {
        Ok(self
            .gateway
            .models
            .start_rollout(&context(), request)
            .await?
            .rollout
            .expect("it exists"))
    }

    async fn roll_back(&self, rollout: u64, request_id: u64) -> Result<wire::Rollout, Status> {
        let request = wire::RollBackRequest { rollout, request_id, author: None };
        Ok(self.gateway.models.roll_back(&context(), request).await?.rollout.expect("it exists"))
    }

    async fn promote(&self, rollout: u64) -> Result<wire::Rollout, Status> {
        let request = wire::PromoteRolloutRequest { rollout, author: None };
        Ok(self
            .gateway
            .models
            .promote_rollout(&context(), request)
            .await?
            .rollout
            .expect("it exists"))
    }

    async fn submit_to(&self, version: &str, key: &str) -> Result<wire::SubmitReply, Status> {
        let (model_version, idempotency_key) = (version.to_owned(), key.to_owned());
        let request = wire::SubmitRequest { model_version, idempotency_key, ..cat() };
        self.gateway.submissions.submit_job(&context(), request).await
    }

    fn change(&self, change: RegistryChange) {
        let command = Command::registry(change, self.gateway.parts.clock.wall_ms());
        assert_eq!(self.log.apply(&[command]).replies, [Reply::Done]);
    }

    fn advance(&self, rollout: u64, step: RolloutStep) {
        self.change(RegistryChange::Advance(LogIndex(rollout), step));
    }

    /// Takes a rollout of `v2` to the canary phase.
    fn probe(&self, rollout: u64) {
        let image = ArtifactRef {
            digest: Digest([7; 32]),
            bytes: 1,
            media_type: "image/png".to_owned(),
            holders: [NODE].into(),
        };
        let run = atelier_state::registry::ProbeRun { work: 1, images: vec![(image, 5); 4] };
        self.advance(rollout, RolloutStep::ChooseCanary(NODE));
        self.advance(rollout, RolloutStep::Probed(NODE, manifest(2).id(), run));
    }

    async fn finding(&self, check: &str) -> wire::Finding {
        let findings = self.gateway.diagnostics.examine_self().await.findings;
        findings.into_iter().find(|finding| finding.check == check).expect(check)
    }

    fn assert_sample(&self, sample: &str) {
        let (state, raft) =
            (&self.gateway.replica.view().state, &self.gateway.replica.raft_status());
        let now_ms = self.gateway.parts.clock.wall_ms();
        let text =
            self.gateway.parts.metrics.render(&Observed { state, raft, ready: true, now_ms });
        assert!(text.lines().any(|line| line == sample), "{sample} in\n{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_a_new_cluster_but_not_for_an_old_one() {
    let world = world();
    assert_eq!(refusal(world.adopt("v1").await), conflict("registry_needs_level"));
    let start = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        world.log.apply(&[raise()]);
        tokio::time::sleep(Duration::from_secs(1)).await;
        world.log.apply(&load(manifest(1)));
    };
    let (adopted, ()) = tokio::join!(world.adopt("v1"), start);
    let adopted = adopted.expect("accepted");
    assert_eq!((adopted.pinned, adopted.active), (true, manifest(1).id().to_string()));
}

#[tokio::test]
async fn versions_are_added_once_and_removed_unless_in_use() {
    let world = two_versions().await;
    let remove = async |name: &str| {
        let request = wire::RemoveModelRequest { name: name.to_owned(), author: None };
        world.gateway.models.remove_version(&context(), request).await
    };
    assert_eq!(world.add("v2", &manifest(2)).await.expect("accepted").versions.len(), 2);
    assert_eq!(refusal(world.add("v2", &manifest(3)).await).1, "model_name_taken");
    assert_eq!(refusal(world.add("v3", &manifest(2)).await).1, "model_registered_as");
    assert_eq!(refusal(world.add("v 3", &manifest(3)).await).0, Code::InvalidArgument);
    assert_eq!(refusal(remove("v1").await), conflict("model_in_use"));
    let unknown = remove("v3").await.expect_err("refused");
    assert!(unknown.code() == Code::NotFound && unknown.message().ends_with("v1, v2"), "{unknown}");
    assert_eq!(
        remove(&manifest(2).id().to_string()[..8]).await.expect("accepted").versions.len(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn a_chosen_variant_needs_every_node_upgraded_and_other_origins_wait_for_that() {
    let world = two_versions().await;
    let add = async |origin| {
        let models = world.add("v3", &manifest(3).with_variant_origin(Some(origin))).await?;
        Ok(models.versions.into_iter().find(|it| it.name == "v3").expect("added").variant_origin)
    };
    assert_eq!(refusal(add(VariantOrigin::Setting).await), conflict("variant_needs_level"));
    assert_eq!(add(VariantOrigin::Guess).await.expect("accepted"), "");

    world.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level: features::RECORDED_FACTS })]);

    assert_eq!(add(VariantOrigin::Guess).await.expect("accepted"), "guess");
    assert_eq!(add(VariantOrigin::Setting).await.expect("accepted"), "setting");
}

#[tokio::test]
async fn a_node_with_other_files_is_reported_and_can_replace_a_lost_version() {
    let world = two_versions().await;
    world.assert_sample("atelier_model_version_mismatch{file=\"\"} 0");
    world.log.apply(&load(manifest(3)));
    let node =
        world.gateway.models.read_models(&context()).await.expect("accepted").nodes.remove(0);
    assert_eq!((node.eligible, node.differing_files), (false, vec!["vae/weights".to_owned()]));
    assert!(world.finding("model version").await.found.ends_with("vae/weights differs"));
    world.assert_sample("atelier_model_version_mismatch{file=\"vae/weights\"} 1");
    assert_eq!(world.gateway.models.newest_model(), **manifest(1).label());

    let adopted = world.adopt("v3").await.expect("accepted");
    assert_eq!(adopted.active, manifest(3).id().to_string());
    assert_eq!(world.finding("model version").await.level(), wire::FindingLevel::Ok);
}

#[tokio::test]
async fn a_rollout_starts_once_and_a_dry_run_changes_nothing() {
    let world = two_versions().await;
    let before = world.gateway.replica.view().applied;
    let planned = world.start(wire::StartRolloutRequest { dry_run: true, ..rollout_of("v2") });
    let wire::Rollout { number, canary, share_percent, soak_s, .. } =
        planned.await.expect("accepted");
    assert_eq!((number, canary, share_percent, soak_s), (0, 1, 10, 300));
    assert_eq!(world.gateway.replica.view().applied, before);
    assert_eq!(refusal(world.start(rollout_of("v1")).await), conflict("model_already_active"));
    let too_much = wire::StartRolloutRequest { share_percent: Some(101), ..rollout_of("v2") };
    assert_eq!(refusal(world.start(too_much).await).1, "share_out_of_range");

    let request = wire::StartRolloutRequest { request_id: 7, ..rollout_of("v2") };
    let started = world.start(request.clone()).await.expect("accepted");
    assert_eq!(world.start(request).await.expect("accepted"), started);
    assert_eq!(refusal(world.start(rollout_of("v2")).await), conflict("rollout_in_progress"));
    assert_eq!(refusal(world.promote(started.number).await), conflict("rollout_not_in_canary"));
    assert_eq!(refusal(world.roll_back(1, 0).await), conflict("rollout_not_current"));
    let aborted = world.roll_back(started.number, 0).await.expect("accepted");
    assert_eq!(aborted.phase(), Phase::RolledBack);
    assert_eq!(world.roll_back(started.number, 0).await.expect("accepted"), aborted);
}

#[tokio::test]
async fn a_successful_rollout_is_reverted_once() {
    let world = two_versions().await;
    let number = world.start(rollout_of("v2")).await.expect("accepted").number;
    world.probe(number);
    let promoted = world.promote(number).await.expect("accepted");
    assert_eq!((promoted.phase(), promoted.probes.len()), (Phase::Switching, 4));
    world.advance(number, RolloutStep::Finish);

    let revert = world.roll_back(number, 9).await.expect("accepted");
    assert_eq!((revert.reverts, &revert.to), (true, &manifest(1).id().to_string()));
    assert_eq!(world.roll_back(number, 9).await.expect("accepted"), revert, "a retry");
    world.advance(revert.number, RolloutStep::Promote);
    world.advance(revert.number, RolloutStep::Finish);
    let again = world.roll_back(revert.number, 0).await;
    assert_eq!(refusal(again), conflict("rollout_already_reverted"));
}

#[tokio::test]
async fn a_full_disk_is_reported_and_prevents_another_rollout() {
    let world = two_versions().await;
    let number = world.start(rollout_of("v2")).await.expect("accepted").number;
    world.assert_sample("atelier_model_rollout_phase{phase=\"fetching\"} 1");
    let (version, detail) = (manifest(2).id(), "9 bytes needed, 1 free".to_owned());
    let fault = StorageFault { version, kind: StorageFaultKind::Disk, detail: detail.clone() };
    let models = NodeModels { own: Some(manifest(1)), fault: Some(fault), ..NodeModels::default() };
    world.change(RegistryChange::Report(NODE, Some(models)));
    let rollback = Rollback { cause: RollbackCause::DiskFull, node: Some(NODE), detail };
    world.advance(number, RolloutStep::Abort(rollback));

    for check in ["model storage", "rollout"] {
        let finding = world.finding(check).await;
        assert_eq!(finding.level(), wire::FindingLevel::Warn);
        assert!(finding.found.contains("v2") && finding.found.ends_with("1 free"), "{finding:?}");
    }
    world.assert_sample("atelier_model_storage_fault 1");
    world.assert_sample("atelier_model_rolled_back{cause=\"disk_full\"} 1");
    for dry_run in [true, false] {
        let request = wire::StartRolloutRequest { dry_run, ..rollout_of("v2") };
        assert_eq!(refusal(world.start(request).await), conflict("rollout_disk_fault"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rollback_starts_beside_a_full_disk_only_if_a_live_worker_can_store_the_version() {
    let world = two_versions().await;
    let number = world.start(rollout_of("v2")).await.expect("accepted").number;
    world.probe(number);
    world.promote(number).await.expect("accepted");
    world.advance(number, RolloutStep::Finish);
    let report = |node, is_full: bool| {
        let (version, detail) = (manifest(1).id(), "9 bytes needed, 1 free".to_owned());
        let fault =
            is_full.then_some(StorageFault { version, kind: StorageFaultKind::Disk, detail });
        let models = NodeModels { fault, ..NodeModels::default() };
        world.change(RegistryChange::Report(node, Some(models)));
    };
    let drain = |node, draining| {
        let (labels_set, labels_removed, author) = Default::default();
        let set = SetNode { node, draining: Some(draining), labels_set, labels_removed, author };
        assert_eq!(world.log.apply(&[Command::SetNode(set)]).replies, [Reply::Done]);
    };
    let refused = conflict("rollout_disk_fault");

    let other = NodeId(2);
    world.log.status.send_modify(|status| status.learners.extend([other]));
    world.register(other.0);
    report(NODE, true);
    report(other, false);
    assert_eq!(refusal(world.roll_back(number, 0).await), refused, "the other is not alive");

    let (liveness, now) = (&world.gateway.parts.leader.liveness, world.gateway.parts.clock.now());
    let (running, vitals) = (Vec::new(), Vitals::default());
    let beat = Beat { node: other, incarnation: 1, running, features: 1, wall_ms: 0, vitals };
    liveness.lead(now, LogIndex(0));
    liveness.beat(now, beat);
    report(other, true);
    assert_eq!(refusal(world.roll_back(number, 0).await), refused, "both are full");

    report(other, false);
    drain(other, true);
    assert_eq!(refusal(world.roll_back(number, 0).await), refused, "the other is drained");

    drain(other, false);
    assert_eq!(refusal(world.start(rollout_of("v1")).await), refused, "a rollout is still refused");
    let revert = world.roll_back(number, 0).await.expect("accepted");
    assert_eq!((revert.reverts, &revert.to), (true, &manifest(1).id().to_string()));
}

#[tokio::test]
async fn a_job_gets_the_version_that_it_names_or_a_refusal() {
    let world = two_versions().await;
    let job = id(&world.submit_to("v1", "key").await.expect("accepted"));
    let pin = world.gateway.replica.view().state.job(job).expect("it exists").submit.model.clone();
    assert_eq!(pin.as_ref(), Some(manifest(1).label()));
    assert_eq!(refusal(world.submit_to("v2", "").await), conflict("model_version_inactive"));
    assert_eq!(refusal(world.submit_to("v3", "").await).0, Code::NotFound);
    assert_eq!(refusal(world.submit_to("v2", "key").await).1, "idempotency_conflict");
    let names = ["v2", "other@00ff", "dall-e-3", "me@example.com"];
    assert_eq!(
        names.map(|name| world.gateway.models.is_version_name(name)),
        [true, true, false, false]
    );

    let token = world.assign(job, NODE.0);
    let fail = Fail { job, token, error: "bad".to_owned(), permanent: true, finished_ms: 1 };
    world.log.apply(&[Command::Fail(fail)]);
    world.log.apply(&load(manifest(2)));
    world.adopt("v2").await.expect("accepted");
    assert!(world.submit_to("v1", "key").await.expect("accepted").duplicate);
    let retried = world.gateway.submissions.retry(&context(), &job.to_string()).await;
    assert_eq!(refusal(retried), conflict("model_version_inactive"));
}

#[tokio::test]
async fn an_old_cluster_accepts_a_version_only_if_every_engine_has_it() {
    let world = world();
    world.log.apply(&load(manifest(1))[..1]);
    let digits = &manifest(1).id().to_string()[..12];
    let job = id(&world.submit_to(digits, "").await.expect("accepted"));
    assert_eq!(world.gateway.replica.view().state.job(job).expect("it exists").submit.model, None);
    world.register(2);
    assert_eq!(refusal(world.submit_to(digits, "").await), conflict("pin_needs_level"));
}

#[tokio::test(start_paused = true)]
async fn probes_are_shown_only_to_callers_who_see_all_images() {
    use atelier_state::auth::Role;
    let world = two_versions().await;
    world.probe(world.start(rollout_of("v2")).await.expect("started").number);
    for (role, is_hidden) in [(Role::Operate, false), (Role::View, true), (Role::Generate, true)] {
        let reply =
            world.gateway.models.read_models(&tenants::keyed(role, "shop")).await.expect("read");
        assert_eq!(reply.rollout.expect("it exists").probes.is_empty(), is_hidden, "{role:?}");
    }
}
