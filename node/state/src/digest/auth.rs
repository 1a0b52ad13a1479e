//! The canonical encoding of the access policy.

use super::Encoder;
use crate::auth::{ApiKey, Auth};

impl Encoder {
    pub(super) fn auth(&mut self, auth: &Auth) {
        let Auth { keys, anonymous, is_configured } = auth;
        self.tags(&[*anonymous as u64, u64::from(*is_configured)]);
        self.list(keys.values(), |out, key| {
            let ApiKey { id, name, role, tenant, created_ms, expires_ms, hash } = &**key;
            out.tags(&[*id, *role as u64, *created_ms, *expires_ms]);
            out.text(name);
            out.text(tenant);
            out.text(&hash.to_string());
        });
    }
}
