//! The cryptography with which the CLI checks certificates and keys itself.

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

/// Returns the provider that the nodes use too.
#[expect(deprecated, reason = "ring has no post-quantum key exchange")]
pub(super) fn provider() -> CryptoProvider {
    ring::default_provider()
}
