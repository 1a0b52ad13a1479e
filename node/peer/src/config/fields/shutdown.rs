//! The keys of `[shutdown]`.

use super::Field;

pub(super) const FIELDS: &[Field] = &[
    number!(
        "shutdown.pause_ms",
        0..=60_000,
        " ms",
        shutdown.pause_ms,
        "The delay between failing /readyz and rejecting requests at shutdown. Use 5000 behind a\n\
         load balancer, so that its health checks notice first."
    ),
    number!(
        "shutdown.hold_ms",
        0..=600_000,
        " ms",
        shutdown.hold_ms,
        "How long a node that is shutting down keeps HTTP requests open for images that other\n\
         nodes are generating. Allow for it in the service manager's stop timeout."
    ),
];
