//! JSON output for `cluster`, `doctor` and `context`.

use serde::Serialize;

/// Whether every peer has the same state at one entry.
#[derive(Debug, Serialize)]
pub(crate) struct VerifyView {
    /// The entry.
    pub(crate) log_index: u64,
    /// Null where fewer than two peers answered.
    pub(crate) consistent: Option<bool>,
    pub(crate) peers: Vec<VerifiedView>,
}

#[derive(Debug, Serialize)]
pub(crate) struct VerifiedView {
    pub(crate) node: u64,
    pub(crate) address: String,
    pub(crate) state_digest: Option<String>,
    pub(crate) why: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct TransferView {
    pub(crate) before: Option<u64>,
    pub(crate) leader: u64,
    /// Null in a dry run.
    pub(crate) milliseconds: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct SnapshotView {
    pub(crate) node: u64,
    pub(crate) address: String,
    pub(crate) log_index: Option<u64>,
    pub(crate) bytes: Option<u64>,
    pub(crate) why: Option<String>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct BackupView {
    pub(crate) node: u64,
    /// The file, as the peer sees it.
    pub(crate) place: Option<String>,
    pub(crate) log_index: Option<u64>,
    /// Of the file, without pictures.
    pub(crate) bytes: Option<u64>,
    pub(crate) pictures: Option<u64>,
    /// Of these, pictures that no peer could give.
    pub(crate) missing: Option<u64>,
    /// `full` or `incremental`; only for a backup in object storage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) missing_model_files: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) state_digest: Option<String>,
    pub(crate) why: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct InitView {
    pub(crate) cluster: String,
    /// Whoever has it may join. Keep it secret.
    pub(crate) token: String,
    pub(crate) files: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct DoctorView {
    pub(crate) level: &'static str,
    pub(crate) checks: Vec<CheckView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct CheckView {
    /// Null for what concerns the whole cluster.
    pub(crate) node: Option<u64>,
    pub(crate) check: String,
    pub(crate) level: &'static str,
    pub(crate) found: String,
    pub(crate) fix: Option<String>,
    /// The code of each message in `found`; none from a node that is too old to send them.
    pub(crate) codes: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct ContextView {
    pub(crate) name: String,
    pub(crate) endpoints: Vec<String>,
    pub(crate) region: Option<String>,
    pub(crate) in_use: bool,
}
