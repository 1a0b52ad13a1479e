//! The library and the command line against peers that do as they are told, on loopback.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]
#![forbid(unsafe_code)]

mod auth;
mod batch;
mod batch_files;
mod bundles;
mod commands;
mod demo;
mod fleet;
mod hand_over;
mod jobs;
mod library;
mod minority;
mod older_nodes;
mod operate;
mod operations;
mod pools;
mod released;
mod requests;
mod shared;
mod support;
mod terminal;
mod tls;
mod top;
mod upload;
mod workers;
mod workflows;
