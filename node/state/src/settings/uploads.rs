//! The limit of a tenant's uploaded images.

use super::{Field, Settings, number};

pub(super) static TENANT_MB_MAX: Field = number(
    "uploads.tenant_mb_max",
    20_000,
    (0, 100_000_000),
    "MB",
    "stored size of one tenant's input images on a node; 0: only the node's free space limits it",
);

impl Settings {
    /// Returns the bytes that one tenant's uploads may take on a node; 0: no fixed limit.
    pub fn uploads_tenant_bytes_max(&self) -> u64 {
        self.number(&TENANT_MB_MAX) * 1_000_000
    }
}
