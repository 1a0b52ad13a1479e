//! Builds the log entries that make a node the only voter of a new lineage.

use super::codec;
use super::recover::RecoverError;
use super::types::{Commands, Entry, LogId, Membership, Vote};
use atelier_ports::Batch;
use atelier_state::capacity::AWAITED_WORKER;
use atelier_state::cluster::ClusterChange;
use atelier_state::command::{RemoveNode, Revoke};
use atelier_state::ending::Ending;
use atelier_state::fleet::FleetChange;
use atelier_state::lease::RevokeReason;
use atelier_state::{Author, Command, NodeId, State, features};
use atelier_storage::log::{Hard, put_entry, put_hard};
use atelier_storage::{Identity, identity};
use openraft::EntryPayload;
use openraft::impls::leader_id_adv::LeaderId;
use std::collections::{BTreeMap, BTreeSet};

/// Commands of one entry that is written here; each has some dozens of bytes, and an author.
const ENTRY_COMMANDS: usize = 32;

/// A node that goes on alone.
pub(super) struct Alone<'a> {
    /// The node, and the cluster's name with the new lineage.
    pub(super) identity: &'a Identity,
    /// Where its gRPC is dialled.
    pub(super) address: &'a str,
    /// Where the voters that it gives up were; none of a backup, which may be restored for a drill beside them.
    pub(super) lost: &'a [String],
    /// As it is after the last entry.
    pub(super) state: &'a State,
    /// The last entry.
    pub(super) last: u64,
    /// The latest term that the log knows of.
    pub(super) term: u64,
    /// Who the trail names; at feature level 1 nobody.
    pub(super) author: Author,
}

impl Alone<'_> {
    /// The entries behind the log, the vote that they stand under, and the log's new lineage: all or nothing.
    ///
    /// # Errors
    /// [`RecoverError::Membership`]: this is a bug.
    pub(super) fn batch(&self) -> Result<Batch, RecoverError> {
        // As after a restore, committed entries may be lost.
        let restore = Command::ChangeCluster(ClusterChange::Restore(self.author.at_ms));
        let has_level = self.state.features() >= features::RESILIENCE;
        self.batch_after(Vec::from_iter(has_level.then_some(restore)))
    }

    /// As [`Alone::batch`], beginning with some commands.
    pub(super) fn batch_after(&self, mut commands: Vec<Command>) -> Result<Batch, RecoverError> {
        let (node, term) = (self.identity.node.0, self.term + 1);
        let alone = Membership::new(
            vec![BTreeSet::from([node])],
            BTreeMap::from([(node, self.address.to_owned())]),
        );
        let alone = alone.map_err(|error| RecoverError::Membership(error.to_string()))?;
        let mut payloads = vec![EntryPayload::Membership(alone)];
        commands.extend(self.commands());
        let chunks = commands.chunks(ENTRY_COMMANDS);
        payloads.extend(chunks.map(|chunk| EntryPayload::Normal(Commands::new(chunk.to_vec()))));
        let mut batch = Batch::new();
        for (index, payload) in (self.last + 1..).zip(payloads) {
            let log_id = LogId::new(LeaderId { term, node_id: node }, index);
            put_entry(&mut batch, index, &codec::encode_entry(&Entry { log_id, payload }));
        }
        let vote: Vote = Vote::new_committed(term, node);
        put_hard(&mut batch, Hard::Vote, &codec::encode_vote(&vote));
        identity::mark_untried(&mut batch, self.identity, self.lost);
        Ok(batch)
    }

    /// Gives back what this node held, and drops the others with what they held.
    fn commands(&self) -> Vec<Command> {
        let own = self.identity.node;
        let revokes = self.state.leases_of(own).map(|(job, lease)| {
            let revoke = Revoke { job, token: lease.token, reason: RevokeReason::Silent };
            Ending::Revoked(revoke).command_in(self.state)
        });
        // A restore may be given the id that a worker has in the backup.
        let is_other = |node: &NodeId| *node != own || self.state.is_ephemeral(own);
        let others = self.state.nodes().map(|(node, _)| node).filter(is_other);
        // Before feature level 2 an author would be refused, and the removal with it.
        let author = match self.state.features() {
            0 | 1 => Author::default(),
            _ => self.author.clone(),
        };
        let removals = others.map(|node| {
            // With an author, a large fleet would push everything else out of the audit log.
            // Without one, a pool's jobs wait for the worker.
            let is_in_pool =
                self.state.node(node).is_some_and(|it| self.state.pool_of(it).is_some());
            let is_noted = !self.state.is_ephemeral(node) && !is_in_pool;
            let author = if is_noted { author.clone() } else { Author::default() };
            Command::RemoveNode(RemoveNode { node, author })
        });
        // Jobs that need a larger worker must not fail before the others have joined again.
        let largest = self.state.fleet().memory.values().max_by_key(|it| it.spare_bytes);
        let awaited = largest.map(|memory| {
            Command::ChangeFleet(FleetChange::ReportMemory(AWAITED_WORKER, memory.clone()))
        });
        revokes.chain(removals).chain(awaited).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::capacity::WorkerMemory;
    use atelier_state::fleet::{Admission, Enrollment};
    use atelier_state::limits::{ENTRY_BYTES_MAX, WORKERS_MAX};
    use atelier_state::{LogIndex, RaiseFeatures, Reply, features};

    #[test]
    fn a_full_fleet_is_dropped_in_entries_that_fit_and_its_largest_worker_is_awaited() {
        let mut state = State::new();
        let level = features::WORKER_CLIENTS;
        state.apply(LogIndex(1), &Command::RaiseFeatures(RaiseFeatures { level }));
        for nonce in 0..WORKERS_MAX as u64 {
            let (admission, host) = (Admission::new(None, [0; 32]), "gpu".to_owned());
            let enroll =
                FleetChange::Enroll(Enrollment::new(admission, nonce, host, String::new()));
            state.apply(LogIndex(9), &Command::ChangeFleet(enroll));
        }
        assert_eq!(state.nodes().count(), WORKERS_MAX);
        let largest = WorkerMemory::new("", "", 900, 8);
        let report = FleetChange::ReportMemory(NodeId(77), largest.clone());
        state.apply(LogIndex(9), &Command::ChangeFleet(report));

        // The survivor has the id of a worker.
        let identity = Identity { node: NodeId(9), cluster: "test".to_owned() };
        let (address, author) = ("http://a:1", Author::default());
        let alone = Alone {
            identity: &identity,
            address,
            lost: &[],
            state: &state,
            last: 9,
            term: 1,
            author,
        };
        let commands = alone.commands();
        for chunk in commands.chunks(ENTRY_COMMANDS) {
            let log_id = LogId::new(LeaderId { term: 2, node_id: 9 }, 10);
            let payload = EntryPayload::Normal(Commands::new(chunk.to_vec()));
            assert!(codec::encode_entry(&Entry { log_id, payload }).len() <= ENTRY_BYTES_MAX);
        }
        for command in &commands {
            assert_eq!(state.apply(LogIndex(10), command), Reply::Done);
        }
        assert_eq!((state.nodes().count(), state.fleet().admissions.len()), (0, 0));
        assert_eq!(state.fleet().memory, [(AWAITED_WORKER, largest)].into());
    }
}
