//! The keys of `[auth]`.

use super::Field;
use atelier_proto::credentials::Fingerprint;

pub(super) const FIELDS: &[Field] = &[text!(
    "auth.admin_key",
    "a key's fingerprint (ID:HASH, not the key itself), or nothing",
    fingerprint,
    fingerprint_text,
    auth.admin_key,
    "Closes a new cluster from its first request, with this admin key. It is ignored once keys\n\
     or anonymous access were changed. Needs cluster_token. `atelier cluster init --secure`\n\
     generates both."
)];

fn fingerprint(text: &str) -> Option<Option<Fingerprint>> {
    if text.is_empty() { Some(None) } else { text.parse().ok().map(Some) }
}

fn fingerprint_text(key: &Option<Fingerprint>) -> String {
    key.map(|key| key.to_string()).unwrap_or_default()
}
