//! Fuzzes the message in which nodes exchange a job's checkpoint.

#![no_main]

#[path = "../../../node/artifacts/src/checkpoints"]
mod checkpoints {
    pub(crate) mod invariants;
    mod message;

    use atelier_artifacts::checkpoints::Checkpoint;
}

use atelier_artifacts::digest_of;
use checkpoints::invariants::check;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| atelier_fuzz::within_memory(bytes, check));
