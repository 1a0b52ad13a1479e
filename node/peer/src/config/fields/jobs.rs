//! The keys of `[jobs]`.

use super::Field;
use atelier_state::limits;

pub(super) const FIELDS: &[Field] = &[
    number!(
        "jobs.lease_ms",
        100..=600_000,
        " ms",
        jobs.lease_ms,
        "How long a worker may be unresponsive before its jobs are reassigned. A shorter time\n\
         recovers sooner; a longer one tolerates overloaded machines."
    ),
    number!(
        "jobs.attempts_max",
        1..=10,
        " attempts",
        jobs.attempts_max,
        "Failed attempts after which a job fails. Used only while a member is too old for\n\
         cluster settings; otherwise use `atelier config set jobs.attempts_max=3`."
    ),
    number!(
        "jobs.artifact_copies",
        1..=8,
        " nodes",
        jobs.artifact_copies,
        "How many nodes store each image before its job completes; every node, in a smaller\n\
         cluster. 2 survives the loss of any one machine."
    ),
    number!(
        "jobs.image_store_mb_max",
        0..=1000000000,
        " MB",
        jobs.image_store_mb_max,
        "The size limit of this node's image store; 0 for none. At the limit, the node evicts\n\
         expired images, and those in object storage. If it has none, it refuses new jobs."
    ),
    number!(
        "jobs.checkpoint_steps",
        0..=100,
        " steps",
        jobs.checkpoint_steps,
        "Denoising steps between checkpoints, from which another node resumes a job if this one\n\
         fails. 0 checkpoints after every step that takes over 250 ms. Raise it on a slow\n\
         network."
    ),
];

// Ranges are literals so that errors can quote them. They must match the state machine's limits.
const _: () = assert!(limits::ATTEMPTS_MAX == 10);
const _: () = assert!(limits::HOLDERS_MAX == 8);
