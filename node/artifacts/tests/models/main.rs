//! The model store, with real files and gRPC on loopback.

#![allow(clippy::unwrap_used)]

mod bucket;
mod library;
mod origin;
mod replicate;
mod storage;
mod support;
mod transfer;
