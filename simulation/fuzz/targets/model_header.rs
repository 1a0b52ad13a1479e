//! Fuzzes the headers of safetensors and GGUF files. The engine's modules are included one by one,
//! so that burn is not compiled.

#![no_main]
#![expect(dead_code, reason = "only the parsers of the included modules are called")]

#[path = "../../../node/diffusion/src/isa.rs"]
mod isa;
#[path = "../../../node/prompt/src/invariants.rs"]
mod prompt_invariants;
#[path = "../../../node/diffusion/src/weights"]
mod weights {
    mod blocks;
    mod encoding;
    mod gguf;
    pub(crate) mod invariants;
}

use atelier_prompt::{escaped, infotext, parse, safetensors};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| atelier_fuzz::within_memory(bytes, |bytes| {
    weights::invariants::check(bytes);
    prompt_invariants::check_safetensors(bytes);
}));
