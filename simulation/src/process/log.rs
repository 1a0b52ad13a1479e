//! The log that a peer has left on its disk, for the checkers of the cluster rig.

use crate::checkers::raft::Change;
use crate::cluster::{decode, log};
use atelier_ports::{Batch, Store, Tree};
use atelier_raft::codec::entry_commands;
use atelier_storage::SledStore;
use std::path::Path;

/// Reads the entries up to an index from the directory of a peer that has ended; none where a snapshot has taken the place of
/// some.
///
/// # Errors
/// Says why the directory cannot be read.
pub(super) fn entries(directory: &Path, last: u64) -> Result<Option<Vec<log::Entry>>, String> {
    let store = SledStore::open(directory).map_err(|error| error.to_string())?;
    let pairs = store.scan(Tree::Log, b"e", b"f", usize::MAX).map_err(|error| error.to_string())?;
    let mut written = Batch::new();
    pairs.into_iter().for_each(|(key, value)| written.set(key, value));
    let mut entries = Vec::new();
    for change in decode::changes(&written) {
        let Change::Entry(entry) = change else { continue };
        if entry.id.index == 0 {
            // The first membership, which changes no state.
            continue;
        }
        if entry.id.index > last {
            break;
        }
        if entry.id.index != entries.len() as u64 + 1 {
            return Ok(None);
        }
        let commands = entry_commands(entry.body).map_err(|error| error.to_string())?;
        entries.push(log::Entry { leader: entry.id.leader, commands });
    }
    Ok((entries.len() as u64 == last).then_some(entries))
}
