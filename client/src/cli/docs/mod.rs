//! Tests that keep the manual consistent with the CLI and the repository.
//!
//! They are unit tests of the binary because they read its command tree.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod commands;
mod links;
mod pages;
mod reference;
mod words;
