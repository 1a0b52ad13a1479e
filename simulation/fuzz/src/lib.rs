//! Limits the memory of a fuzz target.
//!
//! ```text
//!   libFuzzer ──► targets/NAME.rs ──► within_memory ──► invariants.rs beside the parser
//! ```
//!
//! libFuzzer's `-malloc_limit_mb` sees allocations only through a sanitizer, and these targets have
//! none: the parsers are safe Rust, and sanitizers need a nightly compiler.

#![forbid(unsafe_code)]

use cap::Cap;
use std::alloc::System;

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

/// Runs `check`, and aborts if it needs more than 20 times the input's size plus 64 MiB.
pub fn within_memory(input: &[u8], check: impl FnOnce(&[u8])) {
    let limit = ALLOCATOR.allocated() + 20 * input.len() + (64 << 20);
    ALLOCATOR.set_limit(limit).expect("the limit is above what is allocated");
    check(input);
    ALLOCATOR.set_limit(usize::MAX).expect("any use is below this limit");
}
