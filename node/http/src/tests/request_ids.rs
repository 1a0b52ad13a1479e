//! Which requests share a job: a resend does, and no other request without an idempotency key.

use super::remote_waiters::{Beside, answers};
use super::tenants::{ADA, BOB, User, by, close, closed};
use super::*;
use atelier_ports::{Line, LineError};
use atelier_proto::credentials::{Fingerprint, new_key};
use atelier_state::Author;
use atelier_state::auth::{ApiKey, AuthChange, Role};
use atelier_state::command::ChangeAuth;

const JOBS: &str = "/api/v1/jobs";
const GENERATIONS: &str = "/v1/images/generations";
/// An id as nginx makes it.
const ID: &str = "0af7651916cd43dd8448eb211c80319c";
/// Ada's second API key.
const ROTATED: User = ("ada", 9);

type Call = (&'static str, Value);

/// A request of each API that waits for its image.
fn waiting_calls() -> [Call; 4] {
    let prompt = json!({ "name": "prompt", "datatype": "BYTES", "shape": [1], "data": ["a cat"] });
    [
        (JOBS, json!({ "prompt": "a cat", "wait": true })),
        (GENERATIONS, json!({ "prompt": "a cat" })),
        ("/sdapi/v1/txt2img", json!({ "prompt": "a cat" })),
        ("/v2/models/z-image-turbo/infer", json!({ "inputs": [prompt] })),
    ]
}

/// Also those that are answered at once.
fn all_calls() -> impl Iterator<Item = Call> {
    waiting_calls().into_iter().chain([
        (JOBS, json!({ "prompt": "a cat" })),
        (GENERATIONS, json!({ "prompt": "a cat", "async": true })),
    ])
}

fn traced((path, body): &Call) -> HttpRequest<Body> {
    with(post(path, body), "x-request-id", ID)
}

/// As the proxy files of 0.3 send it.
fn proxied(call: &Call) -> HttpRequest<Body> {
    with(traced(call), "x-forwarded-for", "10.0.0.9")
}

fn keyed(user: User, (path, body): &Call) -> HttpRequest<Body> {
    with(by(user, post(path, body)), "idempotency-key", "k")
}

/// What the first node is to the second.
#[derive(Clone, Copy, Debug)]
enum First {
    Alive,
    Dead,
    Frozen,
}

fn nodes(state: First) -> (Door, Door) {
    let first = door();
    let other = (NodeId(2), "http://first".to_owned());
    first.log.status.send_modify(|status| status.addresses.extend([other]));
    let silent = Line::new(tower::service_fn(move |_| async move {
        if matches!(state, First::Frozen) {
            std::future::pending::<()>().await;
        }
        Err(LineError::new(std::io::Error::from(std::io::ErrorKind::ConnectionRefused)))
    }));
    let dial =
        if matches!(state, First::Alive) { answers(&first) } else { Arc::new(Beside(silent)) };
    let second = door_of(world_of(first.log.clone(), dial));

    // Both count their random numbers from the same start.
    for _ in 0..100 {
        second.gateway.admission.new_job_id();
    }
    (first, second)
}

fn job_of(told: &Told) -> &str {
    assert!(told.status.is_success(), "{:?}", told.body);
    told.header("x-job-id")
}

async fn a_moment() {
    tokio::time::sleep(Duration::from_millis(100)).await;
}

#[tokio::test(start_paused = true)]
async fn calls_in_sequence_with_one_request_id_get_a_job_each() {
    for call in all_calls() {
        for request in [traced, proxied] {
            let (first, second) = nodes(First::Alive);
            let mut jobs = BTreeSet::new();
            for node in [&first, &second, &first, &second] {
                jobs.insert(job_of(&node.drawn(request(&call)).await).to_owned());
            }
            assert_eq!((jobs.len(), first.jobs()), (4, 4), "{call:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn simultaneous_calls_with_one_request_id_get_a_job_each() {
    for call in all_calls() {
        for request in [traced, proxied] {
            let (first, second) = nodes(First::Alive);
            let later = async |node: &Door| {
                a_moment().await;
                node.send(request(&call)).await
            };
            let (one, two, three) =
                tokio::join!(first.drawn_later(request(&call)), later(&second), async {
                    a_moment().await;
                    second.drawn_later(request(&call)).await
                });
            let jobs = BTreeSet::from([job_of(&one), job_of(&two), job_of(&three)]);
            assert_eq!((jobs.len(), first.jobs()), (3, 3), "{call:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_job_of_an_answered_call_stays_its_own_when_its_node_dies() {
    for call in all_calls() {
        for request in [traced, proxied] {
            let (first, second) = nodes(First::Dead);
            let (one, two) =
                (first.drawn(request(&call)).await, second.drawn(request(&call)).await);
            assert_ne!(job_of(&one), job_of(&two), "{call:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_id_adopts_a_job_only_if_its_call_is_surely_lost() {
    for call in waiting_calls() {
        for (state, jobs) in [(First::Alive, 2), (First::Frozen, 2), (First::Dead, 1)] {
            let (first, second) = nodes(state);
            let mut open = Box::pin(first.send(proxied(&call)));
            assert!(tokio::time::timeout(Duration::from_secs(20), &mut open).await.is_err());

            let resent = tokio::time::timeout(Duration::from_secs(20), second.send(proxied(&call)));
            assert!(resent.await.is_err(), "it waits for its job");
            assert_eq!(first.jobs(), jobs, "{state:?} {call:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_adopts_a_job_only_if_its_node_has_surely_lost_the_call() {
    for (state, jobs) in [(First::Alive, 2), (First::Frozen, 2), (First::Dead, 1)] {
        let (first, second) = nodes(state);
        let request = || post(GENERATIONS, &json!({ "prompt": "a cat" }));
        let mut open = Box::pin(first.send(request()));
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut open).await.is_err());

        let told = second.drawn_later(with(request(), "x-stainless-retry-count", "1")).await;
        assert_eq!((told.status, first.jobs()), (StatusCode::OK, jobs), "{state:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_job_was_deleted_is_refused_and_a_request_id_gets_a_new_job() {
    for call in all_calls() {
        let door = closed();
        let traced = || by(ADA, proxied(&call));
        let ids = [door.drawn(keyed(ADA, &call)).await, door.drawn(traced()).await];
        let ids = ids.each_ref().map(job_of);
        assert!(tokio::time::timeout(Duration::from_secs(1), door.draw()).await.is_err());
        door.send(by(ADA, post("/api/v1/jobs/delete", &json!({ "ids": ids })))).await;
        assert_eq!(door.jobs(), 0);

        let refused = door.drawn(keyed(ADA, &call)).await;
        assert_eq!(refused.status, StatusCode::NOT_FOUND, "{call:?}");
        assert!(String::from_utf8_lossy(&refused.body).contains("was deleted"), "{call:?}");

        // Its claim has lapsed by then.
        tokio::time::sleep(Duration::from_secs(90)).await;
        assert!(!ids.contains(&job_of(&door.drawn(traced()).await)), "{call:?}");
    }
}

fn rotate(door: &Door) {
    let Fingerprint { id, hash } = Fingerprint::of_key(&new_key(&[ROTATED.1; _])).expect("a key");
    let (name, tenant, hash) = ("ada-2".to_owned(), "ada".to_owned(), Digest(*hash.as_bytes()));
    let key = ApiKey { id, name, role: Role::Generate, tenant, created_ms: 1, expires_ms: 0, hash };
    let change = ChangeAuth { change: AuthChange::Create(key), author: Author::default() };
    door.log.apply(&[Command::ChangeAuth(change.into())]);
}

#[tokio::test(start_paused = true)]
async fn an_idempotency_key_survives_a_rotation_and_stays_with_its_tenant() {
    for call in all_calls() {
        let door = closed();
        let first = door.drawn(keyed(ADA, &call)).await;
        rotate(&door);
        assert_eq!(job_of(&door.drawn(keyed(ROTATED, &call)).await), job_of(&first), "{call:?}");
        assert_ne!(job_of(&door.drawn(keyed(BOB, &call)).await), job_of(&first), "{call:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idempotency_key_conflicts_only_with_the_requests_of_its_own_api_key() {
    for call in all_calls() {
        let with_prompt = |prompt| {
            let body = call.1.to_string().replace("a cat", prompt);
            (call.0, serde_json::from_str(&body).expect("JSON"))
        };
        let door = closed();
        rotate(&door);
        let first = door.drawn(keyed(ADA, &call)).await;

        let second = door.drawn(keyed(ROTATED, &with_prompt("a dog"))).await;

        assert_ne!(job_of(&second), job_of(&first), "{call:?}");
        for (user, prompt, told) in [(ADA, "a cat", &first), (ROTATED, "a dog", &second)] {
            let again = door.drawn(keyed(user, &with_prompt(prompt))).await;
            assert_eq!(job_of(&again), job_of(told), "{call:?}");
            let other = door.drawn(keyed(user, &with_prompt("a fox"))).await;
            assert!(other.status.is_client_error(), "{call:?}");
        }
        assert_eq!(door.jobs(), 2, "{call:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idempotency_key_from_before_an_upgrade_finds_its_job() {
    for call in all_calls() {
        let door = door();
        let level = atelier_state::features::RESILIENCE - 1;
        door.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level })]);
        let door = close(door);
        let first = door.drawn(keyed(ADA, &call)).await;
        let door = door.risen();
        assert_eq!(job_of(&door.drawn(keyed(ADA, &call)).await), job_of(&first), "{call:?}");
    }
}
