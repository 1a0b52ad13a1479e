//! Fuzzes the event streams and buffered responses of upstreams.

#![no_main]

#[path = "../../../node/openai/src/invariants.rs"]
mod invariants;

use atelier_openai::*;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| atelier_fuzz::within_memory(bytes, invariants::check));
