//! What the benchmarks share beyond the tests' harness. It is no API, and changes with them.

#![forbid(unsafe_code)]
#![doc(hidden)]

pub mod peer;
pub mod report;
