//! The model store, with real files and gRPC on loopback.

#![allow(clippy::unwrap_used)]

mod library;
mod storage;
mod support;
mod transfer;
