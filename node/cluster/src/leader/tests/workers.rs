//! The deciders with ephemeral workers, whose heartbeats member 1 relays.

use super::*;
use atelier_proto::peer::v1::{RelayedHeartbeat, RunningLease};
use atelier_state::fleet::{Admission, Enrollment, FleetChange};
use atelier_state::limits::WORKERS_MAX;
use atelier_state::regions::RegionsChange;
use atelier_state::{RaiseFeatures, RemoveNode, SetNode, features};

const MEMBER: NodeId = NodeId(1);

pub(super) struct Fleet {
    pub(super) world: World,
    /// The members and workers that send heartbeats.
    pub(super) live: BTreeSet<NodeId>,
    nonce: u64,
}

impl Fleet {
    pub(super) fn new() -> Fleet {
        let mut world = World::new();
        let level = features::WORKER_CLIENTS;
        world.apply(&[Command::RaiseFeatures(RaiseFeatures { level }), register(1, 1, 0)]);
        // The low ids are left to the members.
        world.state.mark_applied(atelier_state::LogIndex(9));
        Fleet { world, live: [MEMBER].into(), nonce: 0 }
    }

    pub(super) fn enroll(&mut self) -> NodeId {
        self.nonce += 1;
        let (admission, region) = (Admission::new(None, [0; 32]), "north".to_owned());
        let enrollment = Enrollment::new(admission, self.nonce, "gpu".to_owned(), region);
        match self.world.apply(&[Command::ChangeFleet(FleetChange::Enroll(enrollment))])[..] {
            [Reply::NodeAllocated { node }] => node,
            ref replies => panic!("{replies:?}"),
        }
    }

    /// Adds a live worker with one slot.
    fn start(&mut self) -> NodeId {
        let id = self.enroll();
        self.world.apply(&[register(id.0, 1, 1)]);
        self.live.insert(id);
        self.hear(id);
        id
    }

    fn hear(&mut self, id: NodeId) {
        let World { state, liveness, now, .. } = &mut self.world;
        if state.admission(id).is_none() {
            return self.world.beat(id, 1, true);
        }
        let running = state.leases_of(id).map(|(job, lease)| RunningLease {
            job: job.to_bytes().to_vec().into(),
            token: lease.token.0,
        });
        let (node, running) = (id.0, running.collect());
        let beat =
            RelayedHeartbeat { node, incarnation: 1, running, features: 20, ..Default::default() };
        liveness.hear_worker(*now, MEMBER, beat);
    }

    fn detach(&mut self, id: NodeId) {
        self.live.remove(&id);
        let beat = RelayedHeartbeat { node: id.0, detached: true, ..Default::default() };
        self.world.liveness.hear_worker(self.world.now, MEMBER, beat);
    }

    fn elect(&mut self) {
        self.world.liveness.lead(self.world.now);
        self.world.deciders = Deciders::default();
    }

    fn view(&self) -> View {
        View { state: self.world.state.clone(), applied: self.world.state.applied() }
    }

    /// Lets time pass, hears the live nodes, and decides and applies a full round.
    pub(super) fn round_after(&mut self, ms: u64) -> Vec<Command> {
        self.world.now += Duration::from_millis(ms);
        self.live.clone().into_iter().for_each(|id| self.hear(id));
        let (at, view) = (self.world.at(), self.view());
        let members = view.state.nodes().map(|(id, _)| id).filter(|id| id.0 < 9).collect();
        let commands = self.world.deciders.decide(at, &view, &self.world.liveness, &members);
        for (command, reply) in commands.iter().zip(self.world.apply(&commands)) {
            assert!(!matches!(reply, Reply::Refused(_)), "{reply:?} to {command:?}");
        }
        commands
    }

    fn serve_queue(&mut self) -> Vec<Command> {
        let (at, view) = (self.world.at(), self.view());
        let commands = self.world.deciders.serve_queue(at, &view, &self.world.liveness);
        self.world.apply(&commands);
        commands
    }

    /// One worker, which runs job 1.
    fn busy() -> (Fleet, NodeId) {
        let mut fleet = Fleet::new();
        let worker = fleet.start();
        fleet.world.apply(&[Command::Submit(submit(1))]);
        fleet.round_after(0);
        fleet.round_after(0);
        assert_eq!(fleet.world.state.leased_count_of(worker), 1);
        (fleet, worker)
    }

    fn leases_after(&mut self, ms: u64) -> usize {
        self.round_after(ms);
        self.world.state.leased_count()
    }

    fn workers_after(&mut self, ms: u64) -> usize {
        self.round_after(ms);
        self.world.state.fleet().admissions.len()
    }
}

#[test]
fn a_worker_keeps_its_job_for_three_lease_times_even_in_a_silent_region() {
    for has_new_leader in [false, true] {
        let (mut fleet, worker) = Fleet::busy();
        fleet.live.remove(&worker);
        if has_new_leader {
            fleet.elect();
        }
        assert_eq!([0, 6_000, 1].map(|ms| fleet.leases_after(ms)), [1, 1, 0]);
    }
}

#[test]
fn a_detached_worker_gets_no_job_and_keeps_its_own_for_one_lease_time() {
    let (mut fleet, worker) = Fleet::busy();
    let idle = fleet.start();
    fleet.round_after(500);
    [worker, idle].into_iter().for_each(|id| fleet.detach(id));
    fleet.world.apply(&[Command::Submit(submit(2))]);
    assert_eq!([0, 2_000, 1].map(|ms| fleet.leases_after(ms)), [1, 1, 0]);
    fleet.live.extend([worker, idle]);
    assert_eq!(fleet.leases_after(0), 2, "neither is shunned");
}

#[test]
fn a_workers_heartbeat_does_not_speak_for_the_members_of_its_region() {
    let mut fleet = Fleet::new();
    let labels_set = [("region".to_owned(), "north".to_owned())].into();
    let (node, labels_removed, author) = (NodeId(2), Vec::new(), Default::default());
    let set = SetNode { node, draining: None, labels_set, labels_removed, author };
    let assign = Command::Assign(Assign { job: JobId(1), node, incarnation: 1 });
    fleet.world.apply(&[
        register(2, 1, 1),
        Command::SetNode(set),
        Command::Submit(submit(1)),
        assign,
    ]);
    let worker = fleet.enroll();
    fleet.live.insert(worker);
    assert_eq!([0, 667].map(|ms| fleet.leases_after(ms)), [1, 0]);
}

#[test]
fn a_worker_expires_after_an_unbroken_silence_under_one_leader() {
    let mut fleet = Fleet::new();
    let (_healthy, killed, _never_attached) = (fleet.start(), fleet.start(), fleet.enroll());
    assert_eq!([0, 30_000].map(|ms| fleet.workers_after(ms)), [3, 3]);
    fleet.live.remove(&killed);
    assert_eq!([30_000, 1].map(|ms| fleet.workers_after(ms)), [3, 2]);
    fleet.elect();
    assert_eq!([0, 60_000, 1, 600_000].map(|ms| fleet.workers_after(ms)), [2, 2, 1, 1]);
}

#[test]
fn a_short_time_to_live_removes_no_worker_between_two_of_its_heartbeats() {
    let mut fleet = Fleet::new();
    fleet.world.liveness = Liveness::new(Duration::from_secs(200));
    fleet.elect();
    let worker = fleet.start();
    fleet.live.remove(&worker);
    assert_eq!([0, 600_000, 1].map(|ms| fleet.workers_after(ms)), [1, 1, 0]);
}

#[test]
fn a_vanished_fleet_goes_in_a_few_entries_and_a_member_does_not_wait_for_it() {
    let mut fleet = Fleet::new();
    let workers = Vec::from_iter((1..WORKERS_MAX).map(|_| fleet.start()));
    // Its id is above those of the workers.
    let member = NodeId(9_000);
    fleet.world.apply(&[register(member.0, 1, 0)]);
    fleet.live = [MEMBER].into();
    let members = [MEMBER, member].into();
    // Nothing is applied, so that the member and the workers are due in the same round.
    let mut unresponsive = Vec::new();
    for _ in 0..9 {
        fleet.world.now += Duration::from_secs(1);
        fleet.hear(MEMBER);
        let (at, view) = (fleet.world.at(), fleet.view());
        unresponsive = fleet.world.deciders.decide(at, &view, &fleet.world.liveness, &members);
    }
    let first =
        Command::regions(RegionsChange::SetUnresponsive(member, true), fleet.world.at().wall_ms);
    assert_eq!((&unresponsive[0], unresponsive.len()), (&first, ENTRY_COMMANDS_MAX));
    let bytes = |it: &Command| prost::Message::encoded_len(&atelier_codec::command_to_proto(it));
    assert!(unresponsive.iter().all(|command| bytes(command) + 4 <= WORKER_BYTES));

    fleet
        .world
        .apply(&[Command::RemoveNode(RemoveNode { node: member, author: Default::default() })]);
    for _ in 0..8 {
        fleet.round_after(0);
    }
    assert_eq!(fleet.world.state.regions().unresponsive.len(), workers.len());
    let left = [60_000, 0, 0, 0, 0, 0, 0, 0].map(|ms| fleet.workers_after(ms));
    assert_eq!((left[0], left[7]), (workers.len() - ENTRY_COMMANDS_MAX, 0));
}

#[test]
fn a_new_leader_takes_no_worker_out_of_rotation_that_may_still_be_moving() {
    let (mut fleet, worker) = Fleet::busy();
    fleet.live.remove(&worker);
    fleet.elect();
    let mut is_in_rotation_after = |seconds| {
        (0..seconds).for_each(|_| drop(fleet.round_after(1_000)));
        fleet.world.state.regions().is_in_rotation(worker)
    };
    assert_eq!([is_in_rotation_after(8), is_in_rotation_after(1)], [true, false]);
}

#[test]
fn only_live_workers_and_old_learners_hold_back_the_level() {
    let mut fleet = Fleet::new();
    let understood = |fleet: &mut Fleet| {
        let (running, vitals) = (Vec::new(), Vitals::default());
        let beat = Beat { node: MEMBER, incarnation: 1, running, features: 21, wall_ms: 0, vitals };
        let World { state, liveness, now, .. } = &mut fleet.world;
        liveness.beat(*now, beat);
        upgrader::understood(*now, state, liveness, &[MEMBER].into())
    };
    fleet.enroll();
    assert_eq!(understood(&mut fleet), Some(21));
    fleet.start();
    assert_eq!(understood(&mut fleet), Some(20));
    fleet.elect();
    assert_eq!(understood(&mut fleet), None, "a new leader has not heard it yet");
    fleet.world.now += 3 * LEASE + Duration::from_millis(1);
    assert_eq!(understood(&mut fleet), Some(21));
    let join = FleetChange::Join { address: "http://a:1".into(), region: String::new(), nonce: 0 };
    fleet.world.apply(&[Command::ChangeFleet(join)]);
    assert_eq!(understood(&mut fleet), None);
}

#[test]
fn a_round_between_full_ones_fills_free_slots_and_passes_over_an_engine_that_is_held() {
    let (mut fleet, worker) = Fleet::busy();
    let assign = |job| [Command::Assign(Assign { job: JobId(job), node: worker, incarnation: 1 })];
    fleet.world.apply(&[Command::Submit(submit(2)), Command::Submit(submit(3))]);
    assert_eq!(fleet.serve_queue(), []);
    fleet.world.complete(JobId(1));
    assert_eq!(fleet.serve_queue(), assign(2));
    fleet.hear(worker);
    assert_eq!(fleet.serve_queue(), []);
    let (reason, finished_ms) = (String::new(), fleet.world.at().wall_ms);
    fleet.world.apply(&[Command::Cancel(Cancel { job: JobId(2), reason, finished_ms })]);
    assert_eq!(fleet.serve_queue(), []);
    assert_eq!(fleet.round_after(0), assign(3));
}

#[test]
fn full_rounds_get_rarer_as_the_fleet_grows_unless_one_has_found_a_fault() {
    let routine = [Command::Assign(Assign { job: JobId(1), node: MEMBER, incarnation: 1 })];
    let pauses = [0, 32, 1_000, 2_048].map(|workers| full_pause(&routine, workers, LEASE / 8));
    assert_eq!(pauses, [0, 8, 250, 250].map(Duration::from_millis));
    let removal = Command::RemoveNode(RemoveNode { node: MEMBER, author: Default::default() });
    assert_eq!(full_pause(&[removal], 1_000, LEASE / 8), Duration::ZERO);
}
