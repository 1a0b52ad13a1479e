//! The `atelier` CLI: operates a cluster, or starts a local one for a demo.
//!
//! ```text
//!   args ──► cli::run ──► job │ queue │ config │ member │ cluster │ doctor │ top │ demo │ bench
//!                                               │                 │
//!                                                ▼                 ▼
//!            any node ◄── atelier_client ◄── connection ──► output (stdout, stderr, files)
//! ```
//!
//! Imports follow the arrows, and no module imports from its parent.

#![forbid(unsafe_code)]

mod cli;

use std::process::ExitCode;

const _: () = assert!(!atelier_client::mutants::ARE_IN, "what ships has no planted bugs");

fn main() -> ExitCode {
    cli::run()
}
