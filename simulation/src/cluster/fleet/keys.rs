//! The worker keys that the operator issues and revokes.

use crate::checkers::pools::POOL;
use crate::cluster::clients::Reach;
use crate::cluster::context::Context;
use crate::cluster::features::Feature;
use atelier_client::Line;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::auth_client::AuthClient;
use atelier_proto::credentials::{Fingerprint, KEY_RANDOM_BYTES, new_key};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tonic::Code;

/// How long the operator waits for one request.
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// Between two attempts. A key may have to wait for an upgrade.
const PAUSE: Duration = Duration::from_secs(2);

/// The number of the key that is confined to the pool.
pub(in crate::cluster) const POOL_KEY: u64 = 999_999;

/// The key that the supervisor passes to the workers.
#[derive(Default)]
pub(crate) struct Keyring {
    number: AtomicU64,
    /// Held while a key is issued.
    operator: Mutex<()>,
}

impl Keyring {
    /// Returns the key that was issued last. The cluster may not have it yet, or not any more.
    pub(crate) fn secret(&self) -> String {
        secret(self.number.load(Ordering::SeqCst))
    }
}

/// Returns a different key for each number.
pub(in crate::cluster) fn secret(number: u64) -> String {
    let mut random = [0; KEY_RANDOM_BYTES];
    blake3::Hasher::new().update(name(number).as_bytes()).finalize_xof().fill(&mut random);
    new_key(&random)
}

fn name(number: u64) -> String {
    format!("workers-{number}")
}

/// Issues the first key if the plan has worker keys, and the pool's if it has one.
pub(super) async fn issue(context: Arc<Context>) {
    if context.setup.has(Feature::WorkerKeys) {
        let _turn = context.setup.keyring.operator.lock().await;
        create(&context, 0).await;
    }
    if context.setup.has(Feature::Pool) {
        create(&context, POOL_KEY).await;
    }
}

/// Revokes the workers' key, and issues the next.
pub(in crate::cluster) async fn replace(context: &Context) {
    let keyring = &context.setup.keyring;
    let _turn = keyring.operator.lock().await;
    let number = keyring.number.load(Ordering::SeqCst);
    revoke(context, number).await;
    create(context, number + 1).await;
    keyring.number.store(number + 1, Ordering::SeqCst);
}

pub(super) async fn create(context: &Context, number: u64) {
    let fingerprint = Fingerprint::of_key(&secret(number)).expect("a new key is valid");
    let request = wire::CreateKeyRequest {
        name: name(number),
        role: "worker".to_owned(),
        fingerprint: fingerprint.to_string(),
        pool: if number == POOL_KEY { POOL.to_owned() } else { String::new() },
        ..Default::default()
    };
    for attempt in 0.. {
        let mut client = client(context, attempt);
        if let Ok(Ok(_)) = timeout(REQUEST_MAX, client.create_key(request.clone())).await {
            return;
        }
        sleep(PAUSE).await;
    }
}

pub(super) async fn revoke(context: &Context, number: u64) {
    for attempt in 0.. {
        let request = wire::RevokeKeyRequest { name: name(number), ..Default::default() };
        match timeout(REQUEST_MAX, client(context, attempt).revoke_key(request)).await {
            Ok(Ok(_)) => return,
            // An earlier attempt may have succeeded without a response.
            Ok(Err(status)) if status.code() == Code::NotFound => return,
            _ => {}
        }
        sleep(PAUSE).await;
    }
}

fn client(context: &Context, attempt: u64) -> AuthClient<Line> {
    let (caller, machine) = (&context.operator, 1 + attempt % context.plan.shape.endpoints());
    AuthClient::new(caller.line("operator", &caller.address(machine)).expect("it is in memory"))
}
