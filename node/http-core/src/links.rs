//! URLs of images and event streams, signed for callers with a key.
//!
//! `<img>`, `EventSource` and the OpenAI libraries fetch such URLs without credentials.

use super::HttpState;
use super::forwarded::public_path;
use atelier_auth::{Authenticator, Identity};

/// Makes the URLs for one caller. By default they are not signed.
#[derive(Default)]
pub struct Links(Option<(Authenticator, Identity)>);

impl HttpState {
    pub fn links(&self, identity: &Identity) -> Links {
        Links(identity.key().map(|_| (self.gateway.authenticator().clone(), identity.clone())))
    }
}

impl Links {
    /// Returns a path with its signature and a `query` that is empty or begins with `?`.
    pub fn signed(&self, path: &str, query: &str) -> String {
        let signed = self.0.as_ref().map(|(signer, identity)| signer.sign(identity, path));
        let signature = signed.unwrap_or_default();
        match (query, signature.strip_prefix('?')) {
            ("", _) | (_, None) => format!("{path}{query}{signature}"),
            (_, Some(signature)) => format!("{path}{query}&{signature}"),
        }
    }

    /// Returns a signed path behind the proxy's prefix, for a response body.
    pub fn public(&self, path: &str) -> String {
        public_path(&self.signed(path, ""))
    }
}
