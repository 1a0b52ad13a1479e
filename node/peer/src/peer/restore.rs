//! Restores a backup into the data directory that a configuration names.

use crate::config::Config;
use atelier_backup::{Backup, Restoration, RestoreError, RestoreTarget, restore_to};
use atelier_ports::Entropy;
use atelier_proto::credentials::{Fingerprint, KEY_RANDOM_BYTES, new_key};
use atelier_state::auth::{ApiKey, Role};
use atelier_state::{Digest, NodeId, features};

pub use crate::legacy::in_peer::restore;

/// Calls [`restore_to`] for the node of a configuration. Node 0 stands for the backup's own node.
///
/// # Errors
/// As [`restore_to`].
pub async fn restore_all(
    backup: &Backup,
    config: &Config,
    now_ms: u64,
    chance: [u8; 4],
) -> Result<Restoration, RestoreError> {
    let node = (config.node != 0).then_some(NodeId(config.node));
    let target = RestoreTarget { data: config.data.clone(), node, address: config.advertised() };
    restore_to(backup, &target, now_ms, chance).await
}

/// Replaces a backup's API keys with a new admin key, and returns that key. Returns `None` if the
/// backup is from before API keys. With `closes`, callers without a key get no access.
///
/// # Errors
/// As [`Backup::replace_keys`].
pub fn replace_keys(
    backup: &mut Backup,
    closes: bool,
    entropy: &dyn Entropy,
    now_ms: u64,
) -> Result<Option<String>, RestoreError> {
    if backup.state.features() < features::API_KEYS {
        return Ok(None);
    }
    let mut random = [0; KEY_RANDOM_BYTES];
    entropy.fill(&mut random);
    let secret = new_key(&random);
    let Some(Fingerprint { id, hash }) = Fingerprint::of_key(&secret) else { return Ok(None) };
    let (name, hash) = ("admin".to_owned(), Digest(*hash.as_bytes()));
    let (role, tenant) = (Role::Admin, String::new());
    let key = ApiKey { id, name, role, tenant, created_ms: now_ms, expires_ms: 0, hash };
    backup.replace_keys(key, closes)?;
    Ok(Some(secret))
}

#[cfg(test)]
mod tests {
    use crate::config::Config;
    use crate::peer::Outside;

    #[tokio::test]
    async fn a_node_does_not_start_from_an_interrupted_restore() {
        let data = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(data.path().join("restore-under-way"), "").expect("the marker is written");
        let config = Config { node: 5, data: data.path().into(), ..Config::default() };
        let refused = Outside::open(&config, None).await.err().expect("refused").to_string();
        assert!(refused.contains("empty the directory and restore again"), "{refused}");
    }
}
