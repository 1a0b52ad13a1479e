//! Fuzzes the message in which nodes exchange a job's checkpoint.

#![no_main]

#[path = "../../../node/artifacts/src/checkpoints"]
mod checkpoints {
    pub(crate) mod invariants;
    #[expect(dead_code, reason = "the invariants call `encode` and `decode` directly")]
    mod message;

    use atelier_engine::port::Point;
    use atelier_state::job::{ArtifactRef, Digest, JobId};
    use atelier_state::lease::FencingToken;

    /// `message` adds methods to this type, so it cannot come from another crate.
    #[derive(Clone, Debug, PartialEq)]
    struct Checkpoint {
        job: JobId,
        token: FencingToken,
        class: String,
        order: Digest,
        point: Point,
        pictures: Vec<ArtifactRef>,
    }
}

use atelier_artifacts::digest_of;
use checkpoints::invariants::check;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| atelier_fuzz::within_memory(bytes, check));
