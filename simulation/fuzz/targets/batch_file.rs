//! Fuzzes the files of `atelier job submit --file`. The entry point is in
//! `client/src/cli/job/submit/file/invariants.rs`.

#![no_main]

#[expect(dead_code, reason = "only the reader of batch files is called")]
#[path = "../../../client/src/cli/mod.rs"]
mod cli;
