//! The cluster's last events, from feature level 27 on.

use crate::regions::SwitchCause;
use crate::roster::NodeId;
use crate::state::State;

/// The events that are kept. At the limit, the oldest of the most frequent kind is dropped, so that
/// a fleet of failing workers does not push out an election.
pub(crate) const EVENTS_MAX: usize = 256;
/// An event that recurs within this time is merged with the earlier one.
const MERGE_WITHIN_MS: u64 = 10 * 60 * 1_000;

/// Something that has happened once, or several times in quick succession. Times are milliseconds of
/// the wall clock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// What has happened.
    pub kind: EventKind,
    /// The node; 0 for a switch of region.
    pub node: NodeId,
    /// The region that has become active; else empty.
    pub region: String,
    /// The code of that switch's cause; else empty.
    pub cause: String,
    /// How often it has happened.
    pub count: u32,
    /// When it first happened.
    pub first_ms: u64,
    /// When it last happened.
    pub last_ms: u64,
    /// When the node was back or its breaker closed, after that; else 0.
    pub ended_ms: u64,
}

/// What an event is about. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// A node has become the leader.
    LeaderElected = 1,
    /// A member has failed the leader's health checks.
    NodeDown = 2,
    /// An ephemeral worker has.
    WorkerDown = 3,
    /// A member has restarted before it was missed.
    NodeRestarted = 4,
    /// A worker's circuit breaker has opened.
    BreakerOpened = 5,
    /// Another region has become active.
    RegionSwitched = 6,
}

impl EventKind {
    const CODES: [(EventKind, &str); 6] = [
        (EventKind::LeaderElected, "leader_elected"),
        (EventKind::NodeDown, "node_down"),
        (EventKind::WorkerDown, "worker_down"),
        (EventKind::NodeRestarted, "node_restarted"),
        (EventKind::BreakerOpened, "breaker_opened"),
        (EventKind::RegionSwitched, "region_switched"),
    ];

    /// Returns the kind that is stored as a number.
    pub fn from_number(number: u32) -> Option<EventKind> {
        EventKind::CODES.into_iter().map(|(kind, _)| kind).find(|kind| *kind as u32 == number)
    }

    /// Returns the word that the APIs use.
    pub fn code(self) -> &'static str {
        EventKind::CODES[self as usize - 1].1
    }
}

impl Event {
    /// Creates an event that has happened once.
    pub fn of_node(kind: EventKind, node: NodeId, at_ms: u64) -> Event {
        let (region, cause) = Default::default();
        Event { kind, node, region, cause, count: 1, first_ms: at_ms, last_ms: at_ms, ended_ms: 0 }
    }

    pub(crate) fn of_switch(region: &str, cause: SwitchCause, at_ms: u64) -> Event {
        let event = Event::of_node(EventKind::RegionSwitched, NodeId(0), at_ms);
        Event { region: region.to_owned(), cause: cause.code().to_owned(), ..event }
    }

    fn recurs_as(&self, later: &Event) -> bool {
        let pause_ms = later.first_ms.saturating_sub(self.last_ms.max(self.ended_ms));
        (self.kind, self.node) == (later.kind, later.node)
            && (&self.region, &self.cause) == (&later.region, &later.cause)
            && pause_ms <= MERGE_WITHIN_MS
    }
}

impl State {
    /// Walks the events in the order of their last occurrence.
    pub fn events(&self) -> impl DoubleEndedIterator<Item = &Event> {
        self.history.events.iter()
    }

    pub(crate) fn note_event(&mut self, mut event: Event) {
        if !self.records_facts() {
            return;
        }

        let events = &mut self.history.events;
        if let Some(at) = events.iter().rposition(|earlier| earlier.recurs_as(&event)) {
            let earlier = events.remove(at);
            event.first_ms = earlier.first_ms;
            event.count = earlier.count.saturating_add(1);
        }
        events.push_back(event);

        if events.len() > EVENTS_MAX {
            let count = |kind: &EventKind| events.iter().filter(|it| it.kind == *kind).count();
            let commonest = EventKind::CODES.into_iter().map(|(kind, _)| kind).max_by_key(count);
            let oldest = events.iter().position(|it| Some(it.kind) == commonest);
            events.remove(oldest.expect("the commonest kind has an event"));
        }
    }

    /// Records that a condition of a node has begun, or has ended.
    pub(crate) fn note_condition(&mut self, event: Event, has_begun: bool) {
        if has_begun {
            return self.note_event(event);
        }

        let is_same = |it: &Event| (it.kind, it.node) == (event.kind, event.node);
        let events = &mut self.history.events;
        if let Some(at) = events.iter().rposition(is_same) {
            events[at].ended_ms = event.first_ms;
        }
    }
}
