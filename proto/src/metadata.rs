//! The keys of gRPC metadata that clients and nodes exchange.

/// On an error: the leader's address, if it is known.
pub const LEADER: &str = "atelier-leader";
/// On an error: the seconds to wait before a retry.
pub const RETRY_AFTER: &str = "retry-after";
/// On RESOURCE_EXHAUSTED: which limit was reached, `tenant`, `queue` or `key`.
pub const BOUND: &str = "atelier-bound";
/// On a read, with any value: the node may respond without contacting the leader.
pub const STALE: &str = "atelier-stale";
/// On UNAVAILABLE, with any value: object storage failed, so an election will not end the failure.
pub const STORAGE: &str = "atelier-storage";
/// On UNAVAILABLE from the removal or replacement of a member: the copying so far, `DONE/TOTAL`.
pub const HAND_OVER: &str = "atelier-hand-over";
/// With [`HAND_OVER`]: what is being copied, in UTF-8; empty while the members are checked.
pub const HAND_OVER_ITEM: &str = "atelier-hand-over-item-bin";
/// On FAILED_PRECONDITION from the same requests, with any value: the change would lose data.
pub const DATA_AT_RISK: &str = "atelier-data-at-risk";
/// The label with the value `true` that a node reports for an ephemeral worker. Operators cannot set it.
pub const EPHEMERAL_LABEL: &str = "atelier/ephemeral";
/// On a request of the service `Workers`: the worker's key.
pub const WORKER_KEY: &str = "atelier-worker-key";
/// On a request of that service: `NODE:NONCE`, which the worker has enrolled with.
pub const WORKER: &str = "atelier-worker";
/// On `ListKeys`, with any value: also list the keys of workers, whose role 0.2.0 cannot parse.
pub const WITH_WORKER_KEYS: &str = "atelier-with-worker-keys";
/// On `Status`, with any value: include the cluster's events.
pub const WITH_EVENTS: &str = "atelier-with-events";
/// On `Status`, with any value: leave out the state's digest, which takes up to 20 ms.
pub const WITHOUT_DIGEST: &str = "atelier-without-digest";
/// On `ListMembers` and `Status`, with any value: leave out the ephemeral workers.
pub const WITHOUT_WORKERS: &str = "atelier-without-workers";
