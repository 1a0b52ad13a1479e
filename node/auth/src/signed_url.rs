//! Signed URLs, with which a browser loads images and event streams without sending a header.

use atelier_proto::credentials::parse_id;
use atelier_state::auth::ApiKey;
use std::fmt;

/// The longest that a signed URL is valid.
const LIFETIME_S: u64 = 3_600;
/// A URL stays the same for this long, so that browsers can cache its image.
const STABLE_S: u64 = 600;

/// The query parameters `key`, `expires` and `signature`. `Debug` omits the signature.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Signature {
    pub(crate) key: u64,
    pub(crate) expires_s: u64,
    /// Compares in constant time.
    mac: blake3::Hash,
}

/// Signs with a secret derived from the cluster token, which backups do not contain.
pub(crate) struct Signer([u8; 32]);

impl Signature {
    /// Finds a signature in a query string, and returns it with the other parameters.
    pub fn split_from(query: &str) -> Option<(Signature, String)> {
        let (mut key, mut expires_s, mut mac, mut rest) = (None, None, None, Vec::new());
        for pair in query.split('&') {
            match pair.split_once('=') {
                Some(("key", value)) => key = parse_id(value),
                Some(("expires", value)) => expires_s = value.parse().ok(),
                Some(("signature", value)) => mac = blake3::Hash::from_hex(value).ok(),
                _ => rest.push(pair),
            }
        }
        Some((Signature { key: key?, expires_s: expires_s?, mac: mac? }, rest.join("&")))
    }
}

impl fmt::Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signature").field("key", &self.key).finish_non_exhaustive()
    }
}

impl Signer {
    pub(crate) fn new(cluster_token: &str) -> Signer {
        Signer(blake3::derive_key("atelier signed URL v1", cluster_token.as_bytes()))
    }

    /// Returns the query string, with its `?`, that lets a GET of `path` act as `key`. It does not
    /// outlive the key.
    pub(crate) fn sign(&self, key: &ApiKey, path: &str, now_ms: u64) -> String {
        let expires_s = now_ms / 1_000 / STABLE_S * STABLE_S + LIFETIME_S;
        let expires_s = match key.expires_ms {
            0 => expires_s,
            key_expires_ms => expires_s.min(key_expires_ms.div_ceil(1_000)),
        };
        let mac = self.mac(key, path, expires_s);
        format!("?key={:016x}&expires={expires_s}&signature={mac}", key.id)
    }

    pub(crate) fn verify(&self, signed: &Signature, key: &ApiKey, path: &str, now_ms: u64) -> bool {
        now_ms / 1_000 < signed.expires_s && self.mac(key, path, signed.expires_s) == signed.mac
    }

    fn mac(&self, key: &ApiKey, path: &str, expires_s: u64) -> blake3::Hash {
        // Only the last part varies in length, so the encoding is unambiguous.
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&key.hash.0).update(&expires_s.to_be_bytes()).update(path.as_bytes());
        hasher.finalize()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::Digest;
    use atelier_state::auth::Role;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn key(hash: u8) -> ApiKey {
        let (name, tenant, hash) = ("app".to_owned(), "app".to_owned(), Digest([hash; 32]));
        ApiKey { id: 7, name, role: Role::Generate, tenant, created_ms: 0, expires_ms: 0, hash }
    }

    #[test]
    fn a_signature_is_bound_to_its_path_key_expiry_and_cluster() {
        let signer = Signer::new("token");
        let query = signer.sign(&key(1), "/a", NOW_MS);
        let (signed, _) = Signature::split_from(&query[1..]).expect("a signature");
        assert!(signer.verify(&signed, &key(1), "/a", NOW_MS + 3_599_999));
        assert!(!signer.verify(&signed, &key(1), "/a", NOW_MS + 3_600_000));
        assert!(!signer.verify(&signed, &key(1), "/b", NOW_MS));
        assert!(!signer.verify(&signed, &key(2), "/a", NOW_MS));
        assert!(!Signer::new("other").verify(&signed, &key(1), "/a", NOW_MS));
        let extended = Signature { expires_s: signed.expires_s + 1, ..signed };
        assert!(!signer.verify(&extended, &key(1), "/a", NOW_MS));
    }

    #[test]
    fn a_url_is_stable_for_minutes_and_keeps_its_other_parameters() {
        let signer = Signer::new("token");
        let query = signer.sign(&key(1), "/a", NOW_MS);
        assert_eq!(query, signer.sign(&key(1), "/a", NOW_MS + 599_000));
        let (signed, rest) =
            Signature::split_from(&format!("stale&{}&format=png", &query[1..])).expect("signed");
        assert_eq!(rest, "stale&format=png");
        assert!(!format!("{signed:?}").contains(&signed.mac.to_string()));
        assert_eq!(Signature::split_from("key=7&format=png"), None);
    }
}
