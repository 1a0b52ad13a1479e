//! Fuzzes ComfyUI's requests, a server's outputs, and a worker's manifests.

#![no_main]

#[path = "../../../node/workflow/src/invariants.rs"]
mod invariants;

use atelier_workflow::*;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| atelier_fuzz::within_memory(bytes, |bytes| {
    invariants::check_request(bytes);
    invariants::check_manifest(bytes);
}));
