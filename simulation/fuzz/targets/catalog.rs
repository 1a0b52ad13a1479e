//! Fuzzes the union of the catalogs that a pool's workers report.

#![no_main]

#[expect(dead_code, reason = "only the classes of a union are checked")]
#[path = "../../../node/api/src/comfy"]
mod comfy {
    pub(crate) mod invariants;
    mod union;
}

use comfy::invariants;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| atelier_fuzz::within_memory(bytes, invariants::check));
