//! The one string that starts an ephemeral worker: `atw_`, then a protobuf message and its checksum
//! in URL-safe Base64.

use crate::client::v1::WorkerTokenContent;
use crate::credentials::{KEY_RANDOM_BYTES, new_key};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;
use prost::bytes::Bytes;
use std::fmt;
use std::str::FromStr;

/// Every worker token begins with this.
pub const PREFIX: &str = "atw_";
const CHECKSUM_BYTES: usize = 4;

/// Where a worker finds its cluster, how it recognises it, and its key.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkerToken {
    /// The nodes' gRPC ports, as `host:port`.
    pub addresses: Vec<String>,
    /// Other host names that the nodes' certificates may have.
    pub names: Vec<String>,
    /// Whether the nodes use TLS.
    pub tls: bool,
    /// The SHA-256 of each trusted certificate.
    pub ca_sha256: Vec<[u8; 32]>,
    key: [u8; KEY_RANDOM_BYTES],
}

/// Why a text is not a [`WorkerToken`]. The message never repeats the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TokenError {
    /// It is something else, such as an API key or the cluster token.
    Prefix,
    /// It was cut off or changed.
    Damaged,
}

impl WorkerToken {
    /// Creates a token without TLS, for the key that [`new_key`] makes of these bytes.
    pub fn new(addresses: Vec<String>, key: [u8; KEY_RANDOM_BYTES]) -> WorkerToken {
        WorkerToken { addresses, names: Vec::new(), tls: false, ca_sha256: Vec::new(), key }
    }

    /// Returns the key, which is a secret.
    pub fn key(&self) -> String {
        new_key(&self.key)
    }

    /// Returns the token's text, which is a secret.
    pub fn encode(&self) -> String {
        let content = WorkerTokenContent {
            addresses: self.addresses.clone(),
            names: self.names.clone(),
            tls: self.tls,
            ca_sha256: self.ca_sha256.iter().map(|it| Bytes::copy_from_slice(it)).collect(),
            key: Bytes::copy_from_slice(&self.key),
        };
        let mut bytes = content.encode_to_vec();
        bytes.extend(checksum(&bytes));
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    fn decode(text: &str) -> Option<WorkerToken> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (content, sum) = bytes.split_last_chunk()?;
        let content =
            WorkerTokenContent::decode(content).ok().filter(|_| checksum(content) == *sum);
        let WorkerTokenContent { addresses, names, tls, ca_sha256, key } = content?;
        let ca_sha256 = ca_sha256.iter().map(|it| it[..].try_into().ok()).collect::<Option<_>>()?;
        let key = key[..].try_into().ok().filter(|_| !addresses.is_empty())?;
        Some(WorkerToken { addresses, names, tls, ca_sha256, key })
    }
}

fn checksum(content: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let hash = blake3::hash(content);
    std::array::from_fn(|at| hash.as_bytes()[at])
}

impl FromStr for WorkerToken {
    type Err = TokenError;

    /// Ignores what editors and forms add: white space, quotes and a byte order mark.
    fn from_str(text: &str) -> Result<WorkerToken, TokenError> {
        let text = text.replace(|c: char| c.is_whitespace() || "\u{feff}\"'“”‘’".contains(c), "");
        let encoded = text.strip_prefix(PREFIX).ok_or(TokenError::Prefix)?;
        WorkerToken::decode(encoded).ok_or(TokenError::Damaged)
    }
}

impl fmt::Debug for WorkerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerToken").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

impl fmt::Display for TokenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TokenError::Prefix => {
                "a worker token begins with atw_; create one with `atelier worker token NAME`"
            }
            TokenError::Damaged => "the worker token is cut off or changed; copy all of it again",
        })
    }
}

impl std::error::Error for TokenError {}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> WorkerToken {
        let plain = WorkerToken::new(vec!["peer-1:7861".into(), "[::1]:7861".into()], [7; 40]);
        WorkerToken { tls: true, ca_sha256: vec![[9; 32]], names: vec!["peer-2".into()], ..plain }
    }

    #[test]
    fn a_token_survives_quotes_and_line_breaks() {
        let text = token().encode();
        let saved = format!("\u{feff}“{}\r\n {}\"\n", &text[..50], &text[50..]);
        assert_eq!([text.parse(), saved.parse()], [Ok(token()), Ok(token())]);
    }

    #[test]
    fn a_token_that_is_cut_off_anywhere_is_refused() {
        let text = token().encode();
        for length in PREFIX.len()..text.len() {
            assert_eq!(text[..length].parse::<WorkerToken>(), Err(TokenError::Damaged));
        }
        assert_eq!(token().key().parse::<WorkerToken>(), Err(TokenError::Prefix));
    }

    #[test]
    fn debug_output_hides_the_key() {
        assert!(!format!("{:?}", token()).contains("key"));
    }
}
