//! The canonical encoding of pools.

use super::Encoder;
use crate::pools::Pool;

impl Encoder {
    pub(super) fn pool(&mut self, name: &str, pool: &Pool) {
        let Pool { protocol, catalogs, engine_us_mean, .. } = pool;
        self.text(name);
        self.tags(&[*protocol as u64, *engine_us_mean]);
        self.list(catalogs.iter(), |out, (node, digest)| {
            out.number(node.0);
            out.bytes(&digest.0);
        });
    }
}
