//! The formats of API keys and of the credential that nodes present to each other.

use std::fmt;
use std::str::FromStr;

/// Every API key begins with this. Other credentials count as none, since many clients must send one.
pub const KEY_PREFIX: &str = "atk_";
/// Random bytes that a key is made from: 8 for the id and 32 for the secret.
pub const KEY_RANDOM_BYTES: usize = 40;
/// The gRPC metadata that carries [`node_credential`].
pub const NODE_CREDENTIAL: &str = "atelier-node-credential";

/// What the cluster stores of a key, written as `ID:HASH`. It is not a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// The public part of the key.
    pub id: u64,
    /// BLAKE3 of the whole key; compares in constant time. A slow hash would add nothing to 256
    /// random bits.
    pub hash: blake3::Hash,
}

/// A text that is not a [`Fingerprint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotAFingerprint;

/// Formats a key as `atk_ID_SECRET`, from cryptographically random bytes.
pub fn new_key(random: &[u8; KEY_RANDOM_BYTES]) -> String {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    format!("{KEY_PREFIX}{}_{}", hex(&random[..8]), hex(&random[8..]))
}

/// Derives the value with which a node proves that it knows the cluster token.
pub fn node_credential(cluster_token: &str) -> String {
    let derived = blake3::derive_key("atelier node credential v1", cluster_token.as_bytes());
    blake3::Hash::from_bytes(derived).to_string()
}

impl Fingerprint {
    /// Returns the fingerprint of a key, or `None` if the text does not have a key's format.
    pub fn of_key(key: &str) -> Option<Fingerprint> {
        let (id, secret) = key.strip_prefix(KEY_PREFIX)?.split_once('_')?;
        let id = parse_id(id).filter(|_| is_hex(secret, 64))?;
        Some(Fingerprint { id, hash: blake3::hash(key.as_bytes()) })
    }
}

/// Parses a key's id: 16 hexadecimal digits.
pub fn parse_id(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok().filter(|_| is_hex(text, 16))
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}:{}", self.id, self.hash)
    }
}

impl FromStr for Fingerprint {
    type Err = NotAFingerprint;

    fn from_str(text: &str) -> Result<Fingerprint, NotAFingerprint> {
        let (id, hash) = text.split_once(':').ok_or(NotAFingerprint)?;
        let hash = blake3::Hash::from_hex(hash).map_err(|_| NotAFingerprint)?;
        Ok(Fingerprint { id: parse_id(id).ok_or(NotAFingerprint)?, hash })
    }
}

impl fmt::Display for NotAFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("expected ID:HASH, of 16 and 64 hexadecimal digits")
    }
}

impl std::error::Error for NotAFingerprint {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_names_its_key_and_holds_no_secret() {
        let mut random = [0xab; KEY_RANDOM_BYTES];
        random[..8].copy_from_slice(&7u64.to_be_bytes());
        let key = new_key(&random);
        let fingerprint = Fingerprint::of_key(&key).expect("a key");
        assert_eq!(fingerprint.id, 7);
        assert_eq!(fingerprint.to_string().parse(), Ok(fingerprint));
        assert!(!fingerprint.to_string().contains("abababab"));
        for other in [&key[1..], &key[..key.len() - 1], "atk_", "none"] {
            assert_eq!(Fingerprint::of_key(other), None, "{other}");
        }
    }
}
