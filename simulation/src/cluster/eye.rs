//! Shows the eye of `checkers::raft` what happens: disks when they sync, peers when their status or
//! their view changes.
//!
//! Whoever looks at a process is no part of it, so a peer that stands still or dies is seen as it was
//! last. A violation is kept until the rig asks for it.

use super::chronicle::{Chronicle, Event};
use super::rest::Broken;
use super::{decode, log};
use crate::checkers::raft::{Change, Eye, Glance, LogId};
use crate::differences;
use crate::world::SimulatedDisk;
use atelier_peer::peer::Peer;
use atelier_ports::view::View;
use atelier_ports::{Batch, Log, RaftStatus, Tree};
use atelier_raft::INVARIANT_BROKEN;
use atelier_raft::codec::entry_commands;
use atelier_state::{LogIndex, NodeId, State, audit};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// What a peer says of a value that nobody can have written so (`LoadError::Corrupt`).
pub(super) const CORRUPTED: &str = "is corrupted at";

/// The eye of a run. Clones are the same.
#[derive(Clone)]
pub(crate) struct Onlooker {
    looking: Arc<Mutex<Looking>>,
    chronicle: Chronicle,
}

#[derive(Default)]
struct Looking {
    eye: Eye,
    /// The states that peers had, by index: one each, or something is broken.
    states: BTreeMap<u64, Vec<State>>,
    /// The newest state that anybody had, where changes are told.
    newest: Option<View>,
    /// The nodes of machines, where they are others than the machines' numbers: a newcomer is given its id.
    nodes: BTreeMap<u64, u64>,
    /// The machine of every node that has run. An ephemeral worker's machine has many.
    machines: BTreeMap<u64, u64>,
    /// What the engines of ephemeral workers that have ended began.
    begun: Vec<log::Begun>,
    /// Why the last process of a machine did not start, where it did not.
    refusals: BTreeMap<u64, String>,
    /// Every set of voters that reached a disk. A joint membership has two.
    voter_sets: BTreeSet<BTreeSet<u64>>,
    /// The sets of voters in the last membership that reached each machine's disk.
    memberships: BTreeMap<u64, Vec<BTreeSet<u64>>>,
    glances: Vec<Glance>,
    broken: Option<(&'static str, String)>,
}

impl Onlooker {
    pub(crate) fn new(chronicle: Chronicle) -> Onlooker {
        Onlooker { looking: Arc::default(), chronicle }
    }

    /// Notes in the chronicle what entries change, from now on.
    pub(crate) fn tell_changes(&self) {
        self.looking().newest = Some(View::default());
    }

    /// Shows it something; after a violation it looks away.
    pub(crate) fn see(&self, glance: Glance) {
        let looking = &mut *self.looking();
        if looking.broken.is_none() {
            if let Err((property, detail)) = looking.eye.see(&glance) {
                self.condemn(looking, property, detail);
            }
            looking.glances.push(glance);
        }
    }

    /// Up to where a machine's log is in its snapshot.
    pub(crate) fn purged(&self, machine: u64) -> u64 {
        let node = self.node_of(machine);
        self.looking().eye.purged(node)
    }

    /// Notes something for people.
    pub(crate) fn tell(&self, event: Event) {
        self.chronicle.note(event);
    }

    /// Notes a property that is broken and that no glance shows.
    pub(crate) fn accuse(&self, property: &'static str, detail: String) {
        self.condemn(&mut self.looking(), property, detail);
    }

    /// Notes that a process has started.
    pub(super) fn see_start(&self, machine: u64) {
        self.tell(Event::Starts { machine });
        self.looking().refusals.remove(&machine);
    }

    /// Notes that a process did not start. Whatever is spoilt on purpose is put back before anybody is to start from it, so who
    /// finds an entry damaged, or an invariant broken, tells of a bug.
    pub(crate) fn see_refusal(&self, machine: u64, error: &impl Display) {
        let why = error.to_string();
        self.tell(Event::DoesNotStart { machine, why: why.clone() });
        for (property, text) in [("invariant", INVARIANT_BROKEN), ("corruption", CORRUPTED)] {
            if why.contains(text) {
                self.accuse(property, format!("machine {machine} does not start: {why}"));
            }
        }
        self.looking().refusals.insert(machine, why);
    }

    /// Says why a cluster does not come to rest, with what kept machines from starting.
    pub(crate) fn explained(&self, mut why: String) -> String {
        for (machine, refusal) in &self.looking().refusals {
            why += &format!("; machine {machine} does not start: {refusal}");
        }
        why
    }

    /// Keeps the first violation, and notes its moment.
    fn condemn(&self, looking: &mut Looking, property: &'static str, detail: String) {
        if looking.broken.is_none() {
            self.chronicle.note(Event::Broken { text: format!("{property}: {detail}") });
            looking.broken = Some((property, detail));
        }
    }

    /// Looks at what a machine's disk makes durable.
    pub(crate) fn watch_disk(&self, machine: u64, disk: &SimulatedDisk) {
        let onlooker = self.clone();
        disk.on_sync(move |tree: Tree, batches: &[Batch]| {
            let changes: Vec<_> = match tree {
                Tree::Log => batches.iter().flat_map(decode::changes).collect(),
                Tree::State => Vec::new(),
            };
            for change in &changes {
                if let Change::Entry(entry) = change
                    && let Some(members) = &entry.members
                {
                    let mut looking = onlooker.looking();
                    looking.voter_sets.extend(members.iter().cloned());
                    looking.memberships.insert(machine, members.clone());
                }
            }
            if !changes.is_empty() {
                // A newcomer writes its first entry after it was given its id.
                let peer = onlooker.node_of(machine);
                onlooker.see(Glance::Synced { peer, changes });
            }
        });
    }

    /// Notes which node a machine is. An id is given once, whatever became of whoever had it.
    pub(super) fn name(&self, machine: u64, id: u64) {
        let looking = &mut *self.looking();
        if let Some(other) = looking.machines.insert(id, machine).filter(|it| *it != machine) {
            let detail = format!("machine {machine} is node {id}, and so was machine {other}");
            self.condemn(looking, "member ids", detail);
        }
        looking.nodes.insert(machine, id);
    }

    /// The machine that is a node; a peer of the first day has its machine's number.
    pub(crate) fn machine_of(&self, node: u64) -> u64 {
        self.looking().machines.get(&node).copied().unwrap_or(node)
    }

    /// Records what a machine's engine has begun, before the machine becomes another node.
    pub(super) fn note_begun(&self, machine: u64, jobs: Vec<Bytes>) {
        let node = self.node_of(machine);
        let begun = jobs.into_iter().map(|parameters| log::Begun { node, parameters });
        self.looking().begun.extend(begun);
    }

    pub(super) fn node_of(&self, machine: u64) -> u64 {
        self.looking().nodes.get(&machine).copied().unwrap_or(machine)
    }

    /// Looks at a process for as long as it publishes anything. Call it before anybody can reach the process.
    pub(crate) fn watch_process(&self, (machine, life, level): (u64, u64, u32), peer: &Peer) {
        let id = peer.raft().status().borrow().node.0;
        self.name(machine, id);
        self.looking().refusals.remove(&machine);
        let (onlooker, mut status, mut view) =
            (self.clone(), peer.raft().status(), peer.raft().view());
        // What there is already counts as a change.
        view.mark_changed();
        status.mark_changed();
        let mut reigned = None;
        tokio::spawn(async move {
            loop {
                let changed = tokio::select! {
                    biased;
                    changed = view.changed() => changed.map(|()| {
                        onlooker.see_view((id, life, level), &view.borrow_and_update().clone());
                    }),
                    changed = status.changed() => changed.map(|()| {
                        let now = status.borrow();
                        let reign = now.is_leader.then_some(now.term);
                        drop(now);
                        if reign != reigned {
                            onlooker.tell_reign(machine, reign);
                            reigned = reign;
                        }
                        onlooker.see_status(id, life, &status.borrow_and_update().clone());
                    }),
                };
                if changed.is_err() {
                    return;
                }
            }
        });
    }

    fn tell_reign(&self, machine: u64, term: Option<u64>) {
        self.chronicle.note(Event::Follows { machine });
        if let Some(term) = term {
            self.chronicle.note(Event::Leads { machine, term });
        }
    }

    fn see_view(&self, (peer, life, level): (u64, u64, u32), view: &View) {
        let reached = view.state.features();
        if reached > level {
            let detail =
                format!("peer {peer} understands level {level}, the cluster has {reached}");
            self.accuse("feature level", detail);
        }
        self.tell_change(view);
        let (index, state) = (view.applied.0, self.number_of(view));
        self.see(Glance::Applied { peer, life, index, state });
    }

    /// Which of the states at its index a state is. To compare two is quicker than to digest them; only what a low feature
    /// level leaves out of a snapshot may differ between equal ones.
    fn number_of(&self, view: &View) -> usize {
        let looking = &mut *self.looking();
        let states = looking.states.entry(view.applied.0).or_default();
        let is_same = |state: &State| *state == view.state || state.digest() == view.state.digest();
        if let Some(known) = states.iter().position(is_same) {
            return known;
        }
        states.push(view.state.clone());
        let number = states.len() - 1;
        if let Err(violation) = audit::check(&view.state) {
            self.condemn(looking, "audit", violation.to_string());
        }
        number
    }

    fn tell_change(&self, view: &View) {
        let mut looking = self.looking();
        let Some(newest) = looking.newest.as_mut().filter(|it| it.applied < view.applied) else {
            return;
        };
        let changes =
            differences::between(&newest.state, &view.state, super::diary::number_in_state);
        *newest = view.clone();
        self.chronicle.note(Event::Applied { index: view.applied.0, changes });
    }

    fn see_status(&self, peer: u64, life: u64, status: &RaftStatus) {
        // Told at once: a later fault may start the peer anew.
        if let Some(reason) = status.stopped.as_ref().filter(|it| it.contains(INVARIANT_BROKEN)) {
            self.accuse("invariant", format!("peer {peer} has stopped: {reason}"));
        }
        let glance = Glance::Status {
            peer,
            life,
            term: status.term,
            leads: status.is_leader,
            last: status.last_log.0,
            // What its log does not reach it has only heard of.
            committed: status.committed.min(status.last_log).0,
            voters: status.voters.iter().map(|voter| voter.0).collect(),
        };
        self.see(glance);
    }

    /// Returns the first property that was broken, and how.
    ///
    /// # Errors
    /// That.
    pub(crate) fn verdict(&self) -> Result<(), (&'static str, String)> {
        self.looking().broken.clone().map_or(Ok(()), Err)
    }

    /// The highest index that any peer knew as committed.
    pub(crate) fn committed(&self) -> u64 {
        self.looking().eye.committed()
    }

    /// Whether the newest state that any peer has had contains a node.
    pub(super) fn has_node(&self, node: NodeId) -> bool {
        let looking = self.looking();
        let mut newest = looking.states.values().next_back().into_iter().flatten();
        newest.any(|state| state.node(node).is_some())
    }

    /// Returns every set of voters that reached a disk, committed or not.
    pub(super) fn voter_sets(&self) -> BTreeSet<BTreeSet<u64>> {
        self.looking().voter_sets.clone()
    }

    /// Returns a machine's set of voters, or both sets of a joint configuration.
    pub(super) fn membership(&self, machine: u64, status: &RaftStatus) -> Vec<BTreeSet<u64>> {
        // A membership that came with a snapshot was in no entry here, and shows only in the status.
        let voters: BTreeSet<u64> = status.voters.iter().map(|voter| voter.0).collect();
        let written = self.looking().memberships.get(&machine).cloned();
        let is_current = |sets: &Vec<BTreeSet<u64>>| {
            sets.iter().flatten().copied().collect::<BTreeSet<_>>() == voters
        };
        written.filter(is_current).unwrap_or_else(|| vec![voters.clone()])
    }

    /// The committed entries up to an index.
    pub(super) fn log(&self, last: LogIndex) -> Vec<log::Entry> {
        let looking = self.looking();
        let entries = looking.eye.log().take_while(|(id, _)| id.index <= last.0);
        let read = |(id, body): (LogId, &Bytes)| log::Entry {
            leader: id.leader,
            commands: entry_commands(body.clone()).expect("a peer of this version wrote it"),
        };
        entries.map(read).collect()
    }

    /// Judges the log that peers have written, by the state that one of them has now and what all engines have begun.
    ///
    /// # Errors
    /// The first property that is broken, and how.
    pub(crate) fn judge_log(
        &self,
        peer: &Peer,
        begun: impl Iterator<Item = (u64, Bytes)>,
    ) -> Result<BTreeMap<String, u64>, Broken> {
        let view = peer.raft().view().borrow().clone();
        let at = |(machine, parameters)| log::Begun { node: self.node_of(machine), parameters };
        let earlier = self.looking().begun.clone();
        let begun: Vec<_> = begun.map(at).chain(earlier).collect();
        log::judge(&self.log(view.applied), &begun, &view.state.digest().to_string())
    }

    /// Hands over everything that was seen.
    pub(crate) fn glances(&self) -> Vec<Glance> {
        std::mem::take(&mut self.looking().glances)
    }

    fn looking(&self) -> MutexGuard<'_, Looking> {
        self.looking.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
