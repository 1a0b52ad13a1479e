//! Parses the credential of a request.

use crate::Signature;
use atelier_proto::credentials::{Fingerprint, KEY_PREFIX};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// What a client presents, before it is verified. It holds no API key, only its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credential {
    /// Nothing, or a placeholder such as `api_key="none"`.
    None,
    /// Text that begins like an API key but does not have the format of one.
    Malformed,
    /// An API key.
    Key(Fingerprint),
    /// The signature of a URL.
    Signed(Signature),
}

impl Credential {
    /// Parses an `Authorization` header: a Bearer token, Basic's password, or a bare key.
    pub fn of_header(value: &[u8]) -> Credential {
        let value = String::from_utf8_lossy(value);
        let (scheme, rest) = value.trim().split_once(' ').unwrap_or(("", &value));
        if !scheme.eq_ignore_ascii_case("basic") {
            return Credential::of_secret(rest);
        }
        let pair = STANDARD.decode(rest.trim()).unwrap_or_default();
        let pair = String::from_utf8_lossy(&pair);
        pair.split_once(':').map_or(Credential::None, |(_, secret)| Credential::of_secret(secret))
    }

    fn of_secret(secret: &str) -> Credential {
        let secret = secret.trim();
        if !secret.starts_with(KEY_PREFIX) {
            return Credential::None;
        }
        Fingerprint::of_key(secret).map_or(Credential::Malformed, Credential::Key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_proto::credentials::{KEY_RANDOM_BYTES, new_key};

    #[test]
    fn a_key_is_found_in_every_scheme_and_placeholders_are_anonymous() {
        let key = new_key(&[7; KEY_RANDOM_BYTES]);
        let expected = Credential::Key(Fingerprint::of_key(&key).expect("a key"));
        let basic = format!("Basic {}", STANDARD.encode(format!("anyone:{key}")));
        for header in [format!("Bearer {key}"), format!("bearer  {key} "), basic, key.clone()] {
            assert_eq!(Credential::of_header(header.as_bytes()), expected);
        }
        for header in ["", "Bearer", "Bearer none", "Basic !", "Basic dTpw"] {
            assert_eq!(Credential::of_header(header.as_bytes()), Credential::None, "{header}");
        }
        assert_eq!(Credential::of_header(b"Bearer atk_\xff"), Credential::Malformed);
    }
}
