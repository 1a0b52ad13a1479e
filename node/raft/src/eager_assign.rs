//! Assigns a job in the same entry that accepts it, when no other job waits in its queue.
//!
//! A job that meets a free worker would else cost three entries one after another: accepted, given, ended. The leader's
//! loop says whom it trusts, `placement` picks, and `apply` judges the guess as any other: where it was wrong the job
//! waits for the scheduler. Owns what entries under way do that the view does not show yet: slots that they give away,
//! and jobs that they may leave waiting, whose turn comes first.

use super::types::Commands;
use atelier_ports::view::ViewHandle;
use atelier_state::{Assign, Command, JobId, NodeId, State, place_at_once};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;

/// Bounds what one Assign takes in an entry.
const ASSIGN_BYTES: usize = 64;

/// What is known of workers and of entries under way.
pub(super) struct AtOnce {
    view: ViewHandle,
    trusted: watch::Receiver<BTreeSet<NodeId>>,
    under_way: BTreeMap<u64, Effect>,
    entries: u64,
}

/// What an entry does that matters to the next one.
#[derive(Debug, Default)]
struct Effect {
    given: BTreeMap<NodeId, usize>,
    // The queues in which a job may wait for a slot after it.
    leaves_waiting: BTreeSet<QueueName>,
    // It may requeue a job that the view does not show yet, in any queue.
    requeues_unknown: bool,
}

/// A served model, or `None` for the image queue.
type QueueName = Option<Arc<str>>;

/// What is left of an entry's bounds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub(super) commands: usize,
    pub(super) bytes: usize,
}

impl AtOnce {
    pub(super) fn new(view: ViewHandle, trusted: watch::Receiver<BTreeSet<NodeId>>) -> AtOnce {
        AtOnce { view, trusted, under_way: BTreeMap::new(), entries: 0 }
    }

    /// Notes an entry that is about to be written, and returns its number and what shall go along behind its commands.
    pub(super) fn begin<'a>(
        &mut self,
        commands: impl Iterator<Item = &'a Commands>,
        room: Room,
    ) -> (u64, Option<Commands>) {
        let state = &self.view.state();
        let mut effect = Effect::default();
        let mut queues = BTreeMap::<QueueName, Vec<JobId>>::new();
        for command in commands.flat_map(|commands| commands.iter()) {
            match command.action() {
                Command::Submit(it) => queues.entry(it.queue.clone()).or_default().push(it.job),
                Command::Assign(assign) => *effect.given.entry(assign.node).or_default() += 1,
                Command::Release(release) => {
                    release.jobs.iter().for_each(|job| effect.note_requeued(state, *job));
                }
                other => {
                    if let Some(ending) = other.ending() {
                        effect.note_requeued(state, ending.lease().0);
                    }
                }
            }
        }
        let (mut assigns, most) = (Vec::new(), room.commands.min(room.bytes / ASSIGN_BYTES));
        for (queue, jobs) in queues {
            let fits = assigns.len() + jobs.len() <= most;
            let placed = if fits { self.place(state, &effect, &queue, &jobs) } else { Vec::new() };
            if placed.is_empty() {
                effect.leaves_waiting.insert(queue);
            }
            assigns.extend(placed);
        }
        for assign in &assigns {
            *effect.given.entry(assign.node).or_default() += 1;
        }
        self.entries += 1;
        self.under_way.insert(self.entries, effect);
        let assigns: Vec<_> = assigns.into_iter().map(Command::Assign).collect();
        (self.entries, (!assigns.is_empty()).then(|| Commands::new(assigns)))
    }

    /// Notes that the view shows an entry, or that nobody waits for it any more.
    pub(super) fn ended(&mut self, entry: u64) {
        self.under_way.remove(&entry);
    }

    /// Notes that nothing is under way any more, as far as anybody knows.
    pub(super) fn all_ended(&mut self) {
        self.under_way.clear();
    }

    fn place(
        &self,
        state: &State,
        effect: &Effect,
        queue: &QueueName,
        jobs: &[JobId],
    ) -> Vec<Assign> {
        let mut before = self.under_way.values().chain([effect]);
        let trusted = self.trusted.borrow();
        let blocks =
            |entry: &Effect| entry.requeues_unknown || entry.leaves_waiting.contains(queue);
        if trusted.is_empty() || before.any(blocks) {
            return Vec::new();
        }
        let mut taken = BTreeMap::new();
        for (node, count) in self.under_way.values().chain([effect]).flat_map(|entry| &entry.given)
        {
            *taken.entry(*node).or_default() += count;
        }
        place_at_once(state, queue.as_deref(), &trusted, &taken, jobs)
    }
}

impl Effect {
    fn note_requeued(&mut self, state: &State, job: JobId) {
        match state.job(job) {
            Some(job) => self.leaves_waiting.extend([job.submit.queue.clone()]),
            None => self.requeues_unknown = true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_ports::view::View;
    use atelier_state::{
        FencingToken, LogIndex, RegisterNode, Reply, Revoke, RevokeReason, State, Submit,
    };

    const ROOM: Room = Room { commands: 200, bytes: 40_000 };

    struct World {
        at_once: AtOnce,
        view: watch::Sender<View>,
        trusted: watch::Sender<BTreeSet<NodeId>>,
    }

    impl World {
        /// Two workers with two slots each, both trusted.
        fn new() -> World {
            let (view, seen) = watch::channel(View::default());
            let (trusted, known) = watch::channel(BTreeSet::from([NodeId(1), NodeId(2)]));
            let mut world = World { at_once: AtOnce::new(seen.into(), known), view, trusted };
            world.apply(&[worker(1), worker(2)]);
            world
        }

        fn apply(&mut self, commands: &[Command]) -> Vec<Reply> {
            let mut state: State = self.view.borrow().state.clone();
            let applied = LogIndex(state.applied().0 + 1);
            let replies = commands.iter().map(|command| state.apply(applied, command)).collect();
            self.view.send_replace(View { state, applied });
            replies
        }

        /// Begins an entry, and gives its number with whom its jobs go to.
        fn begin(&mut self, commands: &[Command], room: Room) -> (u64, Vec<(u128, u64)>) {
            let commands = [Commands::new(commands.to_vec())];
            let (entry, more) = self.at_once.begin(commands.iter(), room);
            let given = more.iter().flat_map(|more| more.iter()).map(|command| match command {
                Command::Assign(assign) => (assign.job.0, assign.node.0),
                other => panic!("{other:?}"),
            });
            (entry, given.collect())
        }
    }

    fn worker(node: u64) -> Command {
        Command::RegisterNode(RegisterNode {
            node: NodeId(node),
            address: "http://a:1".to_owned(),
            incarnation: 1,
            slots: 2,
            class: String::new(),
            model: String::new(),
            witness: false,
            serves: None,
        })
    }

    fn submit(job: u128) -> Command {
        Command::Submit(Submit::new(JobId(job), "k", bytes::Bytes::new()))
    }

    #[test]
    fn jobs_that_find_free_workers_are_given_to_them_and_apply_agrees() {
        let mut world = World::new();
        let (_, given) = world.begin(&[submit(1), submit(2), submit(3)], ROOM);
        assert_eq!(given, [(1, 1), (2, 2), (3, 1)]);
        let mut entry = vec![submit(1), submit(2), submit(3)];
        entry.extend(given.iter().map(|(job, node)| {
            Command::Assign(Assign { job: JobId(*job), node: NodeId(*node), incarnation: 1 })
        }));
        let replies = world.apply(&entry);
        assert!(replies[3..].iter().all(|reply| matches!(reply, Reply::Assigned { .. })));
    }

    #[test]
    fn slots_that_entries_under_way_give_away_are_not_given_twice() {
        let mut world = World::new();
        let (first, given) = world.begin(&[submit(1), submit(2), submit(3)], ROOM);
        assert_eq!(given.len(), 3);
        assert_eq!(world.begin(&[submit(4)], ROOM).1, [(4, 2)]);
        // None is left, and whoever comes after that one waits behind it.
        let (waits, given) = world.begin(&[submit(5)], ROOM);
        assert_eq!(given, []);
        world.at_once.ended(first);
        assert_eq!(world.begin(&[submit(6)], ROOM).1, [], "5 waits");
        world.at_once.ended(waits);
        world.at_once.all_ended();
        assert_eq!(world.begin(&[submit(7)], ROOM).1.len(), 1);
    }

    #[test]
    fn a_request_gets_a_free_slot_whatever_waits_in_other_queues() {
        let mut world = World::new();
        let Command::RegisterNode(second) = worker(2) else { unreachable!("it registers") };
        let level = atelier_state::features::SERVED_MODELS;
        world.apply(&[
            Command::RaiseFeatures(atelier_state::RaiseFeatures { level }),
            Command::RegisterNode(RegisterNode { serves: Some("chat".into()), ..second }),
            submit(1),
        ]);
        let request = |job| {
            let submit = Submit::new(JobId(job), "k", bytes::Bytes::new());
            Command::Submit(Submit { queue: Some("chat".into()), ..submit })
        };
        assert_eq!(world.begin(&[submit(2), request(3)], ROOM).1, [(3, 2)]);
        assert_eq!(world.begin(&[request(4)], ROOM).1, [(4, 2)]);
        assert_eq!(world.begin(&[request(5)], ROOM).1, []);
    }

    #[test]
    fn whoever_waits_goes_first() {
        let mut world = World::new();
        world.apply(&[submit(1)]);
        assert_eq!(world.begin(&[submit(2)], ROOM).1, [], "one waits in the view");
        let mut world = World::new();
        let (job, token, reason) = (JobId(9), FencingToken(1), RevokeReason::Silent);
        let revoke = Command::Revoke(Revoke { job, token, reason });
        let (entry, given) = world.begin(&[submit(2), revoke], ROOM);
        assert_eq!(given, [], "one comes back in the same entry");
        assert_eq!(world.begin(&[submit(3)], ROOM).1, [], "one comes back in an entry under way");
        world.at_once.ended(entry);
    }

    #[test]
    fn nobody_is_given_work_who_is_not_trusted_and_no_entry_grows_too_large() {
        let mut world = World::new();
        for room in [Room { commands: 1, ..ROOM }, Room { bytes: 127, ..ROOM }] {
            let (entry, given) = world.begin(&[submit(1), submit(2)], room);
            assert_eq!(given, []);
            world.at_once.ended(entry);
        }
        world.trusted.send_replace(BTreeSet::from([NodeId(2)]));
        assert_eq!(world.begin(&[submit(1), submit(2)], ROOM).1, [(1, 2), (2, 2)]);
        world.at_once.all_ended();
        world.trusted.send_replace(BTreeSet::new());
        assert_eq!(world.begin(&[submit(1)], ROOM).1, []);
    }
}
