//! Signs webhooks as Standard Webhooks specifies.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;

/// Derives each tenant's secret from the cluster token, so that no log or backup contains one.
pub struct WebhookSigner(Vec<[u8; 32]>);

impl WebhookSigner {
    /// Returns `None` without a token, since anybody could derive the secrets of an empty one.
    pub(crate) fn new<'a>(tokens: impl Iterator<Item = &'a str>) -> Option<WebhookSigner> {
        let derive = |token: &str| blake3::derive_key("atelier webhook v1", token.as_bytes());
        let roots = Vec::from_iter(tokens.filter(|token| !token.is_empty()).map(derive));
        (!roots.is_empty()).then_some(WebhookSigner(roots))
    }

    /// Returns a signer with these versions of each secret, of which the first is the primary one.
    /// This signer has version 1.
    pub fn with_versions(&self, versions: &[u16]) -> WebhookSigner {
        // A tenant's name is UTF-8 and never has 0xff, so no secret reveals a later version.
        let derive = |root: &[u8; 32], version: u16| match version.to_be_bytes() {
            [0, 1] => *root,
            [high, low] => blake3::keyed_hash(root, &[0xff, high, low]).into(),
        };
        let roots = self.0.iter().flat_map(|root| versions.iter().map(move |it| derive(root, *it)));
        WebhookSigner(roots.collect())
    }

    /// Returns a tenant's secret for the primary token, in the form that verifiers take.
    pub fn secret(&self, tenant: &str) -> String {
        format!("whsec_{}", STANDARD.encode(key_of(&self.0[0], tenant)))
    }

    /// Returns the header `webhook-signature`, with one signature for each token and version.
    pub fn sign(&self, tenant: &str, id: &str, timestamp_s: u64, body: &[u8]) -> String {
        let sign = |root| signature(&key_of(root, tenant), id, timestamp_s, body);
        Vec::from_iter(self.0.iter().map(sign)).join(" ")
    }
}

fn key_of(root: &[u8; 32], tenant: &str) -> [u8; 32] {
    blake3::keyed_hash(root, tenant.as_bytes()).into()
}

fn signature(key: &[u8], id: &str, timestamp_s: u64, body: &[u8]) -> String {
    let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    mac.update(format!("{id}.{timestamp_s}.").as_bytes());
    mac.update(body);
    format!("v1,{}", STANDARD.encode(mac.sign()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signer(tokens: &[&str]) -> WebhookSigner {
        WebhookSigner::new(tokens.iter().copied()).expect("a token")
    }

    #[test]
    fn a_signature_equals_that_of_the_reference_library() {
        let (key, id) = (Vec::from_iter(0..32), "evt_01JGZ0000000000000000000AB");
        let signed = signature(&key, id, 1_798_550_000, br#"{"type":"job.succeeded"}"#);
        assert_eq!(signed, "v1,fk2qEFd3QqdRypfy8NmD5N2ijHA2Jh40vw5s+LhUqz0=");
    }

    #[test]
    fn a_secret_depends_on_the_tenant_and_needs_a_token() {
        assert_ne!(signer(&["one"]).secret("acme"), signer(&["one"]).secret("beta"));
        assert_ne!(signer(&["one"]).secret("acme"), signer(&["two"]).secret("acme"));
        assert!(WebhookSigner::new([""].into_iter()).is_none());
    }

    #[test]
    fn each_version_signs_and_the_first_is_the_released_secret() {
        let of = |versions: &[u16]| signer(&["one"]).with_versions(versions);
        let sign = |versions: &[u16]| of(versions).sign("acme", "evt_1", 7, b"{}");
        assert_eq!(of(&[1]).secret("acme"), signer(&["one"]).secret("acme"));
        assert_ne!(of(&[2]).secret("acme"), of(&[1]).secret("acme"));
        assert_eq!(of(&[2, 1]).secret("acme"), of(&[2]).secret("acme"));
        assert_eq!(sign(&[2, 1]), format!("{} {}", sign(&[2]), sign(&[1])));
    }

    #[test]
    fn both_tokens_sign_during_a_rotation() {
        let sign = |tokens: &[&str]| signer(tokens).sign("acme", "evt_1", 7, b"{}");
        assert_eq!(sign(&["new", "old"]), format!("{} {}", sign(&["new"]), sign(&["old"])));
        assert_eq!(signer(&["new", "old"]).secret("acme"), signer(&["new"]).secret("acme"));
    }
}
