//! The keys of `[shutdown]`.

use super::Field;

pub(super) const FIELDS: &[Field] = &[
    number!(
        "shutdown.pause_ms",
        0..=60_000,
        " ms",
        shutdown.pause_ms,
        "The delay between failing /readyz and rejecting requests at shutdown. Use 5000 behind a\n\
         load balancer, so that its health checks notice first. At least 2000 applies in a\n\
         cluster with language or speech models."
    ),
    number!(
        "shutdown.hold_ms",
        0..=600_000,
        " ms",
        shutdown.hold_ms,
        "How long a node that is shutting down lets language and speech requests and a pool's\n\
         jobs finish, and keeps HTTP requests open for images that other nodes are generating.\n\
         Allow for it in the service manager's stop timeout."
    ),
    number!(
        "shutdown.sockets_ms",
        0..=3_600_000,
        " ms",
        shutdown_sockets_ms,
        "How long a node that is shutting down stays while a ComfyUI WebSocket follows a waiting or\n\
         running prompt. shutdown.hold_ms begins after that, so allow for both in the service\n\
         manager's stop timeout."
    ),
];
