//! What administrators and clients see of ephemeral workers, and their keys.

use super::models::{context, manifest, refusal};
use super::tenants::keyed;
use super::*;
use crate::members::Roster;
use atelier_proto::client::v1::auth_server::Auth;
use atelier_proto::peer::v1::{RelayedHeartbeat, WorkerStatus};
use atelier_state::auth::Role;
use atelier_state::fleet::{Admission, Enrollment, FleetChange, ModelDefaults};
use atelier_state::regions::RegionsChange;
use atelier_state::registry::RegistryChange;
use atelier_state::{RegisterNode, SetNode, SetSettings, SettingChange, SettingValue, features};

fn model() -> String {
    manifest(1).label().to_string()
}

fn at_level(level: u32) -> World {
    let world = world();
    world.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level })]);
    world
}

async fn create(world: &World, name: &str, role: &str) -> Result<wire::Key, Status> {
    let (name, role) = (name.to_owned(), role.to_owned());
    let request = wire::CreateKeyRequest { name, role, ..Default::default() };
    Ok(world.gateway.access.generate_key(&context(), request).await?.0)
}

fn register(node: NodeId, address: &str, witness: bool) -> Command {
    let (address, class, model) = (address.to_owned(), "flex".to_owned(), model());
    let (incarnation, slots, serves) = (1, u32::from(!witness), None);
    let it = RegisterNode { node, address, incarnation, slots, class, model, witness, serves };
    Command::RegisterNode(it)
}

/// A cluster with one worker, which has the key `rented`.
async fn with_worker() -> (World, NodeId) {
    let world = at_level(features::WORKER_CLIENTS);
    let key = create(&world, "rented", "worker").await.expect("created");
    let admission = Admission::new(u64::from_str_radix(&key.id, 16).ok(), [0; 32]);
    let enroll = FleetChange::Enroll(Enrollment::new(admission, 1, "gpu".into(), "north".into()));
    let reply = world.log.apply(&[Command::ChangeFleet(enroll)]).replies.remove(0);
    let Reply::NodeAllocated { node } = reply else { panic!("{reply:?}") };
    world.log.apply(&[register(node, "worker://gpu", false)]);
    (world, node)
}

async fn members(world: &World, context: &RequestContext) -> Vec<wire::Member> {
    world.gateway.members.list_members(context, Roster::All).await.expect("listed").members
}

#[tokio::test(start_paused = true)]
async fn both_kinds_of_key_share_their_names_and_older_clients_see_only_api_keys() {
    let (world, worker) = with_worker().await;
    create(&world, "shop", "generate").await.expect("created");
    for (name, role) in [("rented", "view"), ("rented", "worker"), ("shop", "worker")] {
        assert_eq!(refusal(create(&world, name, role).await).0, Code::AlreadyExists);
    }
    let roles = async |request| {
        let keys = world.gateway.list_keys(request).await.expect("listed").into_inner().keys;
        Vec::from_iter(keys.into_iter().map(|key| key.role))
    };
    let mut request = Request::new(wire::ListKeysRequest {});
    request.metadata_mut().insert(metadata::WITH_WORKER_KEYS, "yes".parse().expect("valid"));
    assert_eq!(roles(request).await, ["worker", "generate"]);
    assert_eq!(roles(Request::new(wire::ListKeysRequest {})).await, ["generate"]);

    let revoke = wire::RevokeKeyRequest { name: "rented".to_owned(), ..Default::default() };
    assert_eq!(
        world.gateway.access.remove_key(&context(), revoke).await.expect("revoked").role,
        "worker"
    );
    assert!(world.gateway.replica.view().state.node(worker).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_worker_key_needs_its_feature_level() {
    let world = at_level(features::WORKER_CLIENTS - 1);
    let (gateway, context) = (&world.gateway, context());
    let expected = (Code::FailedPrecondition, "worker_keys_need_level".to_owned());
    assert_eq!(refusal(gateway.access.read_worker_access(&context).await), expected);
    assert_eq!(refusal(create(&world, "rented", "worker").await), expected);
}

#[tokio::test(start_paused = true)]
async fn a_token_names_the_active_regions_voters_first_and_no_witness() {
    let (world, _) = with_worker().await;
    for id in [101, 102, 103] {
        let (node, address) = (NodeId(id), format!("http://peer-{id}:1"));
        let (labels_set, author) = ([("region".into(), "north".into())].into(), Author::default());
        let label = SetNode { node, draining: None, labels_set, labels_removed: vec![], author };
        world.log.apply(&[register(node, &address, id == 103), Command::SetNode(label)]);
        world.log.status.send_modify(|status| {
            status.addresses.insert(node, address);
            let role = if id == 101 { &mut status.learners } else { &mut status.voters };
            role.insert(node);
        });
    }
    world.log.apply(&[Command::regions(RegionsChange::SetPrimary("north".to_owned()), 0)]);
    let access = world.gateway.access.read_worker_access(&context()).await.expect("read");
    assert_eq!(access.addresses, ["peer-102:1", "peer-101:1", "127.0.0.1:7861"]);
    assert!(!access.tls && access.ca_sha256.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_worker_is_listed_as_a_learner_with_its_report() {
    let (world, node) = with_worker().await;
    let status = WorkerStatus { engine: 3, detail: "no CUDA".to_owned(), ..Default::default() };
    let heartbeat = RelayedHeartbeat {
        node: node.0,
        incarnation: 1,
        status: Some(status),
        ..Default::default()
    };
    let (liveness, now) = (&world.gateway.parts.leader.liveness, world.gateway.clock().now());
    liveness.lead(now, LogIndex(0));
    liveness.hear_workers(now, NodeId(1), vec![heartbeat]);

    let worker = members(&world, &context()).await.remove(1);
    assert_eq!((worker.role(), worker.alive, worker.slots), (wire::MemberRole::Learner, true, 1));
    assert_eq!(worker.labels[metadata::EPHEMERAL_LABEL], "true");
    let wire::WorkerReport { key, attached_to, engine, detail, .. } = worker.worker.expect("set");
    assert_eq!((&*key, attached_to, &*engine, &*detail), ("rented", 1, "unfit", "no CUDA"));
    assert_eq!(members(&world, &keyed(Role::Generate, "shop")).await[1].worker, None);
    let regions = world.gateway.regions.read_regions(&context()).await.expect("read");
    assert_eq!((&regions.regions[0].nodes, regions.regions[0].ready_slots), (&vec![node.0], 1));

    let mut request = Request::new(wire::ListMembersRequest {});
    request.metadata_mut().insert(metadata::WITHOUT_WORKERS, "yes".parse().expect("valid"));
    let listed = Atelier::list_members(&world.gateway, request).await.expect("listed");
    assert_eq!(listed.into_inner().members.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_a_probe_gets_a_status_without_the_digest() {
    let (world, _) = with_worker().await;
    for (flag, has_digest) in [(metadata::WITHOUT_WORKERS, true), (metadata::WITHOUT_DIGEST, false)]
    {
        let mut request = Request::new(wire::StatusRequest {});
        request.metadata_mut().insert(flag, "yes".parse().expect("valid"));
        let status = Atelier::status(&world.gateway, request).await.expect("read").into_inner();
        assert_eq!(!status.state_digest.is_empty(), has_digest, "{flag}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_learns_the_cause_of_a_cpu_fallback_but_not_its_message() {
    let (world, NodeId(node)) = with_worker().await;
    let message = "/home/ada/cuda is too old".to_owned();
    let fallback = wire::CpuFallback { cause: "libraries".to_owned(), message, gpus: 1 };
    let status = Some(WorkerStatus { cpu_fallback: Some(fallback.clone()), ..Default::default() });
    let heartbeat = RelayedHeartbeat { node, incarnation: 1, status, ..Default::default() };

    let liveness = &world.gateway.parts.leader.liveness;
    let now = world.gateway.clock().now();
    liveness.lead(now, LogIndex(0));
    liveness.hear_workers(now, NodeId(1), vec![heartbeat]);

    assert_eq!(members(&world, &context()).await[1].cpu_fallback, Some(fallback.clone()));
    let confined = members(&world, &keyed(Role::Generate, "shop")).await.remove(1);
    assert_eq!(
        confined.cpu_fallback,
        Some(wire::CpuFallback { message: String::new(), ..fallback })
    );
}

#[tokio::test(start_paused = true)]
async fn a_worker_is_drained_and_removed_but_gets_no_part_in_raft() {
    let (world, NodeId(node)) = with_worker().await;
    let (gateway, context) = (&world.gateway, &context());
    let promote = wire::PromoteMemberRequest { node, ..Default::default() };
    let demote = wire::DemoteMemberRequest { node, ..Default::default() };
    let replace = |node, comes| wire::ReplaceMemberRequest { node, comes, ..Default::default() };
    for refused in [
        refusal(gateway.members.promote_member(context, promote).await),
        refusal(gateway.members.demote_member(context, demote).await),
        refusal(gateway.members.replace_member(context, replace(1, node)).await),
        refusal(gateway.members.replace_member(context, replace(node, 1)).await),
        refusal(gateway.members.transfer_leadership(context, node, None).await),
    ] {
        assert_eq!(refused, (Code::FailedPrecondition, "member_is_worker".to_owned()));
    }
    let drain = wire::SetMemberRequest { node, draining: Some(true), ..Default::default() };
    assert!(gateway.members.change_member(context, drain).await.expect("drained").draining);
    let remove = wire::RemoveMemberRequest { node, ..Default::default() };
    gateway.members.remove_member(context, remove).await.expect("removed");
    assert_eq!(members(&world, context).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn with_mixed_versions_a_workers_defaults_come_from_the_state() {
    let (world, _) = with_worker().await;
    let add = RegistryChange::Add { name: "v1".into(), manifest: manifest(1), activates: true };
    assert_eq!(world.log.apply(&[Command::registry(add, 1)]).replies, [Reply::Done]);
    let defaults = FleetChange::SetDefaults(model(), ModelDefaults::new(64, 32, 4, false));
    let key = "models.allow_mixed".into();
    let changes = vec![SettingChange { key, value: Some(SettingValue::Flag(true)) }];
    let mixed = SetSettings { expected_version: 0, changes, author: Author::default() };
    world.log.apply(&[Command::SetSettings(mixed), Command::ChangeFleet(defaults)]);
    assert_eq!(world.gateway.models.model_defaults().await.width, 64);
}

#[tokio::test(start_paused = true)]
async fn the_signal_is_stale_unless_this_node_is_current() {
    let is_stale = async |world: &World| {
        world.gateway.usage.read_scaling(&context()).await.expect("read").stale
    };
    let world = at_level(features::WORKER_CLIENTS);
    assert!(is_stale(&world).await, "no leader has answered");
    let (liveness, now) = (&world.gateway.parts.leader.liveness, world.gateway.clock().now());
    liveness.confirm(now, LogIndex(1), LogIndex(1));
    assert!(!is_stale(&world).await);

    let older = at_level(features::FLEET);
    assert!(!is_stale(&older).await);
    older.log.status.send_modify(|status| status.quorum_acked = false);
    assert!(is_stale(&older).await);
}
