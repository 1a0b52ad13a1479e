//! The errors of a node's start.

use super::OriginError;
use atelier_backup::RestoreError;
use atelier_net::tls::TlsError;
use atelier_ports::blob_store::ShelfError;
use atelier_storage::OpenError;
use std::net::SocketAddr;

/// Why a peer did not start. What is on the disk is as it was.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The directory of log and state cannot be used; the text says which tree and what to do.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// A restoration into the data directory was interrupted.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The directory of results cannot be used.
    #[error(transparent)]
    Shelf(#[from] ShelfError),
    /// The system has no randomness to give.
    #[error("cannot open /dev/urandom: {0}")]
    Entropy(std::io::Error),
    /// An address is taken, or not this machine's. Name another one in the configuration.
    #[error("cannot listen at {address} ({key}): {error}; is another process there?")]
    Listen {
        /// The setting.
        key: &'static str,
        /// The address.
        address: SocketAddr,
        /// What the system said.
        error: std::io::Error,
    },
    /// The files of TLS cannot be used. Correct the setting that the text names.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The `[storage]` section cannot be used. Correct the setting that the text names.
    #[error(transparent)]
    Storage(#[from] atelier_blobs::ConfigError),
    /// The upstream's client cannot be created.
    #[error(transparent)]
    Upstream(#[from] atelier_upstream::OpenError),
    /// The node's part in Raft did not start.
    #[error(transparent)]
    Raft(#[from] atelier_raft::StartError),
    /// This peer must not take part, or was not let in.
    #[error(transparent)]
    Origin(#[from] OriginError),
    /// A running node refused the credential, so it is unknown whether its cluster is lost.
    #[error(
        "the node at {0} is running and refused this node's credential; set cluster_token to \
         the token of its cluster, or stop that node"
    )]
    CredentialRefused(String),
    /// What was compiled in cannot be read; this is a bug.
    #[error("gRPC reflection: {0}")]
    Reflection(String),
    /// A thread died while it opened something.
    #[error("starting: {0}")]
    Thread(#[from] tokio::task::JoinError),
}
