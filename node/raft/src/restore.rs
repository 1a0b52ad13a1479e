//! Serialises the state for a backup, and writes it into an empty directory.
//!
//! ```text
//!   state ──► put_state: snapshot, mark ──► whatever else belongs to it ──► begin_log: one batch, with the log's mark
//! ```
//!
//! The order is what makes an interrupted restoration harmless: a directory whose state is marked and whose log is not is
//! refused by every start.

use super::codec;
use super::force_new_cluster::Alone;
use super::recover::RecoverError;
use super::types::{LogId, SnapshotMeta, StoredMembership};
use atelier_ports::{Batch, Store, Tree};
use atelier_state::cluster::ClusterChange;
use atelier_state::registry::{RegistryChange, Rollback, RollbackCause, RolloutStep};
use atelier_state::{
    Author, ChangeRegistry, Command, NodeId, RaiseFeatures, SetNode, State, features,
};
use atelier_storage::log::{Hard, put_hard};
use atelier_storage::snapshots::Snapshots;
use atelier_storage::{Identity, LoadError, identity};
use bytes::Bytes;
use openraft::impls::leader_id_adv::LeaderId;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::num::NonZeroU64;

/// Encodes a state as a snapshot, and hands it out in parts. Blocks for as long as that takes.
///
/// # Errors
/// As `put`.
pub fn encode_state<E>(state: &State, put: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
    codec::encode_snapshot(&meta_of(state), state, put)
}

/// Decodes what [`encode_state`] has encoded.
///
/// # Errors
/// When it is damaged, or of a later version.
pub fn decode_state(bytes: &Bytes) -> Result<State, codec::DecodeError> {
    codec::decode_snapshot(vec![bytes.clone()]).map(|(_, state)| state)
}

/// Puts a state into an empty store, as the snapshot that its node will start from. Blocks.
///
/// # Errors
/// When the store fails.
pub fn put_state(store: &dyn Store, state: &State, identity: &Identity) -> Result<(), LoadError> {
    let mut mark = Batch::new();
    identity::mark(&mut mark, identity);
    store.write(Tree::State, mark)?;
    let (mut snapshots, _) = Snapshots::load(store)?;
    snapshots.save_parts(store, |put| encode_state(state, put))?;
    Ok(())
}

/// Begins the log after a state that was put. The node is the only voter, and leased jobs are
/// queued again. Blocks.
///
/// A state without an id gets `later_id`, the one that its cluster got afterwards, or a new one.
///
/// # Errors
/// When the store fails.
pub fn begin_log(
    store: &dyn Store,
    state: &State,
    later_id: Option<NonZeroU64>,
    identity: &Identity,
    address: &str,
    author: Author,
) -> Result<(), RecoverError> {
    let last = last_of(state);
    let mut first = note_restore(state, later_id, identity, &author);
    first.extend(ready_to_serve(state, identity.node, &author));
    let alone = Alone { identity, address, lost: &[], state, last: last.index(), term: 0, author };
    let mut batch = alone.batch_after(first)?;
    put_hard(&mut batch, Hard::Purged, &codec::encode_log_id(&last));
    store.write(Tree::Log, batch)?;
    Ok(())
}

/// Records the time of the restore, which suspends the age limit of jobs. That needs feature level
/// 26, to which the only member would rise at its start anyway.
fn note_restore(
    state: &State,
    later_id: Option<NonZeroU64>,
    identity: &Identity,
    author: &Author,
) -> Vec<Command> {
    let mut commands = Vec::new();
    if state.features() < features::RESILIENCE {
        commands.push(Command::RaiseFeatures(RaiseFeatures { level: features::RESILIENCE }));
    }

    // No node may see that level without an id. The name ends with the lineage, which is random.
    if state.cluster().id == 0 {
        let new_id =
            BuildHasherDefault::<DefaultHasher>::new().hash_one((&identity.cluster, author.at_ms));
        let id = later_id.map_or(new_id.max(1), NonZeroU64::get);
        let identify = ClusterChange::Identify { id, is_upgraded: true };
        commands.push(Command::ChangeCluster(identify));
    }

    commands.push(Command::ChangeCluster(ClusterChange::Restore(author.at_ms)));
    commands
}

/// Ends a rollout, whose candidate is not restored, and a drain: the node is the only worker.
fn ready_to_serve(state: &State, node: NodeId, author: &Author) -> Vec<Command> {
    let abort = state.registry().rollout_in_progress().map(|rollout| {
        let detail = "the cluster was restored from a backup".to_owned();
        let rollback = Rollback { cause: RollbackCause::Requested, node: None, detail };
        let change = RegistryChange::Advance(rollout.number, RolloutStep::Abort(rollback));
        Command::ChangeRegistry(Box::new(ChangeRegistry { change, author: author.clone() }))
    });
    let undrain = state.node(node).filter(|it| it.draining).map(|_| {
        let (labels_set, labels_removed) = Default::default();
        let (draining, author) = (Some(false), author.clone());
        Command::SetNode(SetNode { node, draining, labels_set, labels_removed, author })
    });
    let abort = abort.filter(|_| !atelier_state::mutants::FeatureBug::RestoreKeepsRollout.is_on());
    abort.into_iter().chain(undrain).collect()
}

/// Nobody is a member: whoever goes on from here says anew who is.
fn meta_of(state: &State) -> SnapshotMeta {
    SnapshotMeta { last_log_id: Some(last_of(state)), last_membership: StoredMembership::default() }
}

/// Of no term: no leader of the new lineage has written it.
fn last_of(state: &State) -> LogId {
    LogId::new(LeaderId { term: 0, node_id: 0 }, state.applied().0)
}
