//! Fuzzes the union of the catalogs that a pool's workers report.

#![no_main]

#[expect(dead_code, reason = "only the classes of a union are checked")]
#[path = "../../../node/api/src/comfy"]
mod comfy {
    pub(crate) mod invariants;
    mod union;
}
#[expect(dead_code, reason = "a catalog has its own limit of values")]
#[allow(unfulfilled_lint_expectations, reason = "only the serving crates disallow methods")]
#[path = "../../../node/api/src/json.rs"]
mod json;

use comfy::invariants;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| atelier_fuzz::within_memory(bytes, invariants::check));
