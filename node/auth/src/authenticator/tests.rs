//! Decisions that depend on time and on how current the node's state is.

use super::*;
use atelier_ports::Log;
use atelier_ports::testing::{MemoryLog, TokioClock};
use atelier_proto::credentials::{KEY_RANDOM_BYTES, new_key};
use atelier_state::auth::{Anonymous, AuthChange};
use atelier_state::command::{ChangeAuth, RaiseFeatures};
use atelier_state::{Author, Command, features};
use tokio::time::{Instant, advance, timeout};

const JOBS: &str = "/atelier.client.v1.Atelier/ListJobs";
const QUEUE: &str = "/atelier.client.v1.Atelier/QueueStats";
const VOTE: &str = "/atelier.peer.v1.Raft/Vote";

fn fingerprint(seed: u8) -> Fingerprint {
    Fingerprint::of_key(&new_key(&[seed; KEY_RANDOM_BYTES])).expect("a key")
}

fn node(admin_key: Option<Fingerprint>) -> (MemoryLog, Authenticator) {
    let (log, clock) = (MemoryLog::led_by_itself(), Arc::new(TokioClock(Instant::now())));
    let parts = AuthenticatorParts { view: log.view(), clock, cluster_token: "token", admin_key };
    let authenticator = Authenticator::new(parts);
    log.apply(&[Command::RaiseFeatures(RaiseFeatures { level: features::API_KEYS })]);
    (log, authenticator)
}

fn change(log: &MemoryLog, change: AuthChange) {
    log.apply(&[Command::ChangeAuth(Box::new(ChangeAuth { change, author: Author::default() }))]);
}

fn check(node: &Authenticator, rpc: &str, key: Option<u8>) -> Result<Identity, Denial> {
    let credential = key.map(fingerprint).map_or(Credential::None, Credential::Key);
    node.check(&Attempt { credential, ..Attempt::new(Rule::of_rpc(rpc).expect("a row")) })
}

#[tokio::test(start_paused = true)]
async fn an_open_policy_is_trusted_for_jobs_only_after_catching_up() {
    let (_log, node) = node(None);
    assert_eq!(check(&node, JOBS, None), Err(Denial::NotCaughtUp));
    assert_eq!(check(&node, QUEUE, None), Err(Denial::NotCaughtUp), "its peers may be closed");
    node.note_peers_asked(false);
    assert!(check(&node, QUEUE, None).is_ok() && check(&node, VOTE, None).is_ok());
    node.note_caught_up();
    assert_eq!(check(&node, JOBS, None), Ok(Identity::Anonymous(Some(Role::Admin))));
    assert_eq!(check(&node, JOBS, Some(1)), Err(Denial::UnknownKey));
    assert_eq!(check(&node, "/atelier.client.v1.Auth/RecoverAdmin", None), Err(Denial::NotANode));
    assert_eq!(node.anonymous_uses().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_configured_key_holds_only_until_the_policy_is_replicated() {
    let (log, node) = node(Some(fingerprint(1)));
    assert_eq!(check(&node, QUEUE, None), Err(Denial::KeyRequired));
    assert_eq!(check(&node, VOTE, Some(1)), Err(Denial::NotANode));
    node.note_peers_asked(true);
    assert!(check(&node, QUEUE, Some(1)).is_ok());
    assert_eq!(check(&node, JOBS, Some(1)), Err(Denial::NotCaughtUp), "it may be revoked by now");
    node.note_keys_of_a_peer(&[fingerprint(2).id]);
    assert_eq!(check(&node, QUEUE, Some(1)), Err(Denial::WrongKey));
    change(&log, AuthChange::Init(first_admin(fingerprint(2))));
    assert_eq!(check(&node, JOBS, Some(1)), Err(Denial::UnknownKey));
}

#[tokio::test(start_paused = true)]
async fn a_cut_off_node_of_a_closed_cluster_serves_only_status() {
    let (_log, node) = node(Some(fingerprint(1)));
    node.note_caught_up();
    advance(CUT_OFF_AFTER + Duration::from_secs(1)).await;
    assert_eq!(check(&node, JOBS, Some(1)), Err(Denial::CutOff));
    assert!(check(&node, QUEUE, Some(1)).is_ok());
    node.note_caught_up();
    assert!(check(&node, JOBS, Some(1)).is_ok());
}

#[tokio::test(start_paused = true)]
async fn closing_and_expiry_end_requests_within_a_second() {
    let (log, node) = node(None);
    let rule = Rule::of_rpc(QUEUE).expect("a row");
    let ended =
        |identity| timeout(Duration::from_secs(1), node.clone().until_denied(identity, rule));
    let admin = first_admin(fingerprint(1));
    change(&log, AuthChange::Create(admin.clone()));
    let anonymous = Identity::Anonymous(Some(Role::Admin));
    assert!(ended(anonymous.clone()).await.is_err());
    change(&log, AuthChange::SetAnonymous(Anonymous::Generate));
    assert_eq!(ended(anonymous).await, Ok(Denial::KeyRequired));
    assert!(ended(Identity::Anonymous(Some(Role::Generate))).await.is_err());
    assert!(ended(Identity::Key(Arc::new(admin.clone()))).await.is_err());
    let expired = Identity::Key(Arc::new(ApiKey { expires_ms: 1, ..admin }));
    assert_eq!(ended(expired).await, Ok(Denial::ExpiredKey));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_serves_jobs_without_a_leader_only_if_its_cluster_never_had_a_key() {
    let (log, _) = node(None);
    let restarted = || {
        let (view, clock) = (log.view(), Arc::new(TokioClock(Instant::now())));
        let node = Authenticator::new(AuthenticatorParts {
            view,
            clock,
            cluster_token: "token",
            admin_key: None,
        });
        node.note_peers_asked(false);
        node
    };
    assert!(check(&restarted(), JOBS, None).is_ok());
    change(&log, AuthChange::Create(first_admin(fingerprint(1))));
    for key in [None, Some(1)] {
        assert_eq!(check(&restarted(), JOBS, key), Err(Denial::NotCaughtUp));
        assert!(check(&restarted(), QUEUE, key).is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_lost_its_state_is_closed_if_a_peer_is() {
    let (_log, node) = node(None);
    node.note_peers_asked(true);
    assert_eq!(check(&node, QUEUE, None), Err(Denial::KeyRequired));
    assert_eq!(check(&node, VOTE, None), Err(Denial::NotANode));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_was_never_checked_has_no_access_to_a_closed_cluster() {
    let (log, node) = node(None);
    node.note_caught_up();
    change(&log, AuthChange::Create(first_admin(fingerprint(1))));
    change(&log, AuthChange::SetAnonymous(Anonymous::Generate));
    assert!(!node.or_unchecked(None).may(Permission::Any));
    assert!(!Identity::default().may(Permission::Any));
}

#[tokio::test(start_paused = true)]
async fn an_expired_key_is_refused() {
    let (log, node) = node(None);
    let now_ms = node.0.clock.wall_ms();
    for (seed, expires_ms) in [(1, now_ms + 1), (2, now_ms)] {
        let key = ApiKey { name: seed.to_string(), expires_ms, ..first_admin(fingerprint(seed)) };
        change(&log, AuthChange::Create(key));
    }
    assert!(check(&node, QUEUE, Some(1)).is_ok());
    assert_eq!(check(&node, QUEUE, Some(2)), Err(Denial::ExpiredKey));
}

#[tokio::test(start_paused = true)]
async fn legacy_until_revoked_reports_an_expired_key() {
    let (log, node) = node(None);
    let admin = first_admin(fingerprint(1));
    change(&log, AuthChange::Create(admin.clone()));
    let valid = node.clone().until_revoked(Identity::Key(Arc::new(admin.clone())));
    assert!(timeout(Duration::from_secs(600), valid).await.is_err());
    let expired = Identity::Key(Arc::new(ApiKey { expires_ms: 1, ..admin }));
    assert_eq!(node.until_revoked(expired).await, Denial::ExpiredKey);
}
