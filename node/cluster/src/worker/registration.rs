//! Registers this process as a worker in the replicated state.
//!
//! Owns the incarnation and what the roster should say. Decides in [`Registration::wanted`], by
//! comparison with the part; [`register`] moves.

use super::{Link, SupervisorSettings};
use atelier_engine::pool::PoolRole;
use atelier_engine::port::EngineState;
use atelier_ports::Clock;
use atelier_state::command::{Command, RegisterNode};
use atelier_state::features;
use atelier_state::limits::{SLOTS_MAX, TEXT_BYTES_MAX};
use atelier_state::part::Part;
use atelier_state::pools::{PoolChange, PoolRefusal, Protocol};
use atelier_state::reply::{LogIndex, Refusal, Reply};
use atelier_state::roster::NodeId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Stands between the classes of a node whose engines are of several.
pub const BETWEEN_CLASSES: &str = ", ";
/// Before a registration that failed is tried again.
const RETRY: Duration = Duration::from_millis(500);
/// Lease times before a queue that has refused this worker is asked again. Each try is a log entry.
const REFUSED_TICKS: u32 = 10;

/// This process in the roster.
#[derive(Debug)]
pub(super) struct Registration {
    node: NodeId,
    address: String,
    // Of each engine.
    slots: u32,
    is_witness: bool,
    // Whether the cluster understands that yet.
    says_witness: bool,
    serves: Option<Arc<str>>,
    // Of the pool that `serves` names.
    protocol: Option<Protocol>,
    // Without its queue, a worker with an upstream has no slots: it would be given image jobs.
    has_queue: bool,
    awaits_level: bool,
    refusal: watch::Sender<Option<String>>,
    refused_ticks: u32,
    incarnation: u64,
    // Of all engines that were ready in this process, since pictures of one that is lost may be compared yet.
    classes: BTreeSet<String>,
    // Of the first engine that is ready, or was last.
    model: String,
    // The last that was applied, and where; the part may not show it yet.
    last: Option<(RegisterNode, LogIndex)>,
    superseded: bool,
}

/// How a registration ended.
#[derive(Debug)]
pub(super) enum Registered {
    At(RegisterNode, LogIndex),
    /// The roster knows a later process under this node's id.
    Stale(u64),
    /// A retry cannot succeed until an operator acts.
    Refused(PoolRefusal),
    Failed,
}

impl Registration {
    pub(super) fn new(settings: &SupervisorSettings, incarnation: u64) -> Registration {
        let SupervisorSettings { node, address, slots, witness: is_witness, .. } = settings.clone();
        let (classes, model) = (BTreeSet::new(), String::new());
        let (last, superseded) = (None, false);
        Registration {
            node,
            address,
            slots,
            is_witness,
            says_witness: false,
            serves: settings.serves.clone(),
            protocol: None,
            has_queue: false,
            awaits_level: false,
            refusal: watch::Sender::new(None),
            refused_ticks: 0,
            incarnation,
            classes,
            model,
            last,
            superseded,
        }
    }

    pub(super) fn in_pool(self, pool: Option<PoolRole>) -> Registration {
        let Some(PoolRole { name, protocol, .. }) = pool else { return self };
        Registration { serves: Some(name), protocol: Some(protocol), ..self }
    }

    pub(super) fn protocol(&self) -> Option<Protocol> {
        self.protocol
    }

    pub(super) fn refusal(&self) -> watch::Receiver<Option<String>> {
        self.refusal.subscribe()
    }

    /// Notes that a lease time has passed without an event.
    pub(super) fn tick(&mut self) {
        self.refused_ticks = self.refused_ticks.saturating_sub(1);
    }

    pub(super) fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Returns what to register, when the roster says something else.
    pub(super) fn wanted(&mut self, part: &Part, engines: &[EngineState]) -> Option<RegisterNode> {
        let ready = engines.iter().filter_map(|state| match state {
            EngineState::Ready(info) => Some(info),
            EngineState::Loading { .. } | EngineState::Unfit(_) => None,
        });
        if let Some(info) = ready.clone().next() {
            self.classes.extend(ready.clone().map(|info| info.class.clone()));
            if self.protocol.is_none() {
                self.serves.clone_from(&info.serves);
            }
            let is_understood = info.images.is_some()
                || (info.serves.is_some() && part.features >= features::SERVED_ROUTING);
            self.model = if is_understood { cut(&info.model) } else { String::new() };
        }
        // The first model becomes active once permanent nodes have it. A job that finished sooner
        // would let an autoscaler stop the only copy.
        let awaits_model = part.is_ephemeral
            && part.registry.active.is_none()
            && !part.allows_mixed
            && ready.clone().any(|info| info.files.manifest.is_some());
        // Leases beyond it stay; an engine that is lost may come back and finish them.
        let slots = ready.map(|_| self.slots).sum::<u32>().min(SLOTS_MAX);
        self.says_witness = self.is_witness && part.features >= features::SETTINGS;
        self.check_queue(part.features);
        let wanted = self.record(if self.has_queue && !awaits_model { slots } else { 0 });
        if let Some((last, index)) = &self.last
            && *last == wanted
            && part.applied < *index
        {
            return None;
        }
        let known = part.node.as_ref();
        // The roster keeps the last model of an upstream that is not ready yet.
        let keeps_model = wanted.serves.is_some() && wanted.model.is_empty();
        let is_known = known.is_some_and(|known| {
            known.address == wanted.address
                && known.incarnation == wanted.incarnation
                && known.slots == wanted.slots
                && known.class == wanted.class
                && (keeps_model || *known.model == *wanted.model)
                && known.witness == wanted.witness
                && known.serves == wanted.serves
        });
        let later = known.is_some_and(|known| known.incarnation > self.incarnation);
        if later && self.last.is_some() && !self.superseded {
            // Two processes that take the id from one another would never end.
            tracing::error!(node = %self.node, "another process runs under this node's id");
            self.superseded = true;
        }
        (!is_known && !self.superseded).then_some(wanted)
    }

    fn check_queue(&mut self, level: u32) {
        let needed =
            if self.protocol.is_some() { features::POOLS } else { features::SERVED_MODELS };
        self.has_queue = self.serves.is_none() || (level >= needed && self.refused_ticks == 0);
        // A new cluster is at the first level for a moment.
        let awaits_level =
            self.protocol.is_some() && (features::FIRST + 1..needed).contains(&level);
        if awaits_level && !self.awaits_level {
            tracing::warn!(
                node = %self.node, level, needed,
                "waiting for the feature level of pools; upgrade every node and worker"
            );
        }
        self.awaits_level = awaits_level;
    }

    /// Returns the last registration: no slots.
    pub(super) fn farewell(&self) -> RegisterNode {
        self.record(0)
    }

    pub(super) fn take(&mut self, registered: Registered) {
        let node = self.node;
        match registered {
            Registered::At(record, index) => {
                let (incarnation, slots) = (record.incarnation, record.slots);
                tracing::info!(%node, incarnation, slots, index = index.0, "registered");
                if record.serves.is_some() {
                    self.refusal.send_replace(None);
                }
                self.last = Some((record, index));
            }
            Registered::Refused(refusal) => {
                let error = Some(self.explain(refusal));
                if self.refusal.send_replace(error.clone()) != error {
                    tracing::error!(%node, error, "registration refused");
                }
                self.refused_ticks = REFUSED_TICKS;
            }
            Registered::Stale(known) => {
                // The wall clock went back between two starts.
                let incarnation = known.saturating_add(1).max(self.incarnation);
                tracing::warn!(%node, known, incarnation, "incarnation raised above the roster's");
                self.incarnation = incarnation;
            }
            Registered::Failed => {}
        }
    }

    fn explain(&self, refusal: PoolRefusal) -> String {
        match (&self.serves, self.protocol) {
            (Some(pool), Some(protocol)) => {
                format!("cannot join the pool {pool} with the protocol {protocol}: {refusal}")
            }
            (Some(model), None) => format!(
                "cannot serve the model {model}, because a pool has that name; choose another name \
                 with --serves, or give the pool's protocol with --protocol"
            ),
            (None, _) => format!(
                "cannot generate images: {refusal}, and its server with --upstream and --protocol"
            ),
        }
    }

    fn record(&self, slots: u32) -> RegisterNode {
        // Outside of its queue, a class or a model would make it look like an image worker.
        let is_outside = self.serves.is_some() && !self.has_queue;
        let classes = self.classes.iter().filter(|_| !is_outside);
        let classes: Vec<&str> = classes.map(String::as_str).collect();
        RegisterNode {
            node: self.node,
            address: self.address.clone(),
            incarnation: self.incarnation,
            slots,
            class: cut(&classes.join(BETWEEN_CLASSES)),
            model: if is_outside { String::new() } else { self.model.clone() },
            witness: self.says_witness,
            serves: self.serves.clone().filter(|_| self.has_queue),
        }
    }
}

/// Proposes a registration; after a failure it waits, so that the caller may call again at once.
pub(super) async fn register(
    link: Arc<dyn Link>,
    clock: Arc<dyn Clock>,
    record: RegisterNode,
    protocol: Option<Protocol>,
) -> Registered {
    let (node, mut failed) = (record.node, Registered::Failed);
    let command = match protocol.filter(|_| record.serves.is_some()) {
        Some(protocol) => Command::pools(PoolChange::Register(record.clone(), protocol)),
        None => Command::RegisterNode(record.clone()),
    };
    match link.propose(command).await {
        Ok((index, Reply::Done)) => return Registered::At(record, index),
        Ok((_, Reply::Refused(Refusal::StaleIncarnation(known)))) => {
            return Registered::Stale(known);
        }
        Ok((_, Reply::Refused(Refusal::Pool(refusal)))) => failed = Registered::Refused(refusal),
        Ok((_, reply)) => tracing::error!(%node, ?reply, "registration was refused"),
        Err(error) => tracing::warn!(%node, %error, "not registered, tries again"),
    }
    clock.sleep(RETRY).await;
    failed
}

/// Cuts a text to what the state takes. A node would refuse a server's control characters.
fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_engine::port::{EngineInfo, ImageDefaults};
    use atelier_state::state::State;

    fn ready() -> [EngineState; 1] {
        [EngineState::Ready(EngineInfo {
            class: "c".repeat(2 * TEXT_BYTES_MAX),
            model: "m".to_owned(),
            serves: None,
            images: Some(ImageDefaults { width: 64, height: 64, steps: 4, guided: false }),
            files: Arc::default(),
        })]
    }

    fn registration() -> Registration {
        Registration::new(&SupervisorSettings::new("c", NodeId(1), "http://a:1"), 5)
    }

    fn view(records: &[RegisterNode], applied: u64) -> Part {
        let mut state = State::new();
        for record in records {
            let reply = state.apply(LogIndex(1), &Command::RegisterNode(record.clone()));
            assert_eq!(reply, Reply::Done);
        }
        let mut part = state.part(NodeId(1), []);
        part.applied = LogIndex(applied);
        part
    }

    #[test]
    fn what_is_registered_is_not_said_again_while_the_view_is_behind() {
        let mut registration = registration();
        let record = registration.wanted(&view(&[], 3), &ready()).expect("nothing is known");
        assert_eq!((record.slots, record.class.len()), (1, TEXT_BYTES_MAX));
        registration.take(Registered::At(record.clone(), LogIndex(7)));
        assert_eq!(registration.wanted(&view(&[], 6), &ready()), None);
        // The view has passed it, and somebody has removed the node.
        assert_eq!(registration.wanted(&view(&[], 7), &ready()), Some(record.clone()));
        assert_eq!(registration.wanted(&view(&[record], 7), &ready()), None);
    }

    #[test]
    fn a_change_is_said_though_the_last_one_is_not_in_the_view_yet() {
        let mut registration = registration();
        let record = registration.wanted(&view(&[], 3), &ready()).expect("nothing is known");
        registration.take(Registered::At(record.clone(), LogIndex(7)));
        let unfit = [EngineState::Unfit(String::new())];
        let without = registration.wanted(&view(&[], 3), &unfit).expect("slots changed");
        // The engine's name stays: it is whose slots these were.
        assert_eq!(without, RegisterNode { slots: 0, ..record });
    }

    #[test]
    fn there_are_slots_for_each_engine_that_is_ready() {
        let check = |slots: u32, engines: &[EngineState], expected: u32| {
            let settings = SupervisorSettings {
                slots,
                ..SupervisorSettings::new("c", NodeId(1), "http://a:1")
            };
            let mut registration = Registration::new(&settings, 5);
            let record = registration.wanted(&view(&[], 3), engines).expect("nothing is known");
            assert_eq!(record.slots, expected);
        };
        let [one] = ready();
        let loading = EngineState::Loading { bytes: 0, total: 0 };
        let unfit = EngineState::Unfit(String::new());
        check(2, &[loading, one.clone(), unfit, one.clone()], 4);
        check(2, &[], 0);
        check(40, &[one.clone(), one], SLOTS_MAX);
    }

    #[test]
    fn a_node_with_engines_of_several_classes_says_so() {
        let engine = |class: &str| {
            let [EngineState::Ready(info)] = ready() else { unreachable!("it is ready") };
            EngineState::Ready(EngineInfo { class: class.to_owned(), ..info })
        };
        let engines = [engine("b"), engine("a"), engine("b")];
        let mut registration = registration();
        let record = registration.wanted(&view(&[], 3), &engines).expect("nothing is known");
        assert_eq!(record.class, "a, b");
        let record = registration.wanted(&view(&[], 3), &engines[..1]).expect("it has fewer slots");
        assert_eq!(record.class, "a, b", "the one that is lost has drawn");
    }

    #[test]
    fn a_served_model_has_no_slots_until_the_cluster_has_its_queue() {
        let [EngineState::Ready(info)] = ready() else { unreachable!("it is ready") };
        let serves = Some(Arc::from("chat"));
        let engines = [EngineState::Ready(EngineInfo { serves, images: None, ..info })];
        let record = registration().wanted(&view(&[], 3), &engines).expect("nothing is known");
        assert_eq!((record.slots, record.serves, &*record.model), (0, None, ""));
    }

    #[test]
    fn a_process_that_was_superseded_does_not_fight() {
        let mut registration = registration();
        let record = registration.wanted(&view(&[], 3), &ready()).expect("nothing is known");
        let later = RegisterNode { incarnation: 9, ..record.clone() };
        // Before it was ever registered, a later incarnation is a clock that went back.
        assert!(registration.wanted(&view(std::slice::from_ref(&later), 3), &ready()).is_some());
        registration.take(Registered::Stale(9));
        assert_eq!(registration.incarnation(), 10);
        registration.take(Registered::At(record, LogIndex(4)));
        let latest = RegisterNode { incarnation: 11, ..later };
        assert_eq!(registration.wanted(&view(&[latest], 5), &ready()), None);
        assert_eq!(registration.wanted(&view(&[], 6), &ready()), None);
    }
}
