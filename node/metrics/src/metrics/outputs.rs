//! Counts whether equal requests produce equal images.
//!
//! Within one determinism class it must: a job that moves to another worker would else become another picture. Nothing
//! is drawn to find out. Orders repeat by themselves, since people have the same drawn again, and the log names what
//! came of each, so every peer compares what all of them drew.

use super::Scrape;
use atelier_artifacts::checkpoints::order_digest;
use atelier_cluster::worker::BETWEEN_CLASSES;
use atelier_state::job::Digest;
use atelier_state::{Job, JobId, Phase, State};
use prometheus_client::metrics::counter::Counter;
use std::collections::{BTreeMap, VecDeque};

/// Orders that are remembered, some 100 bytes each. Filled by jobs that succeed; at the brim the one that came first is
/// forgotten.
const ORDERS_MAX: usize = 10_000;
/// The time that a change of the settings may take to commit, with a margin for the clocks.
const SETTINGS_DELAY_MS: u64 = 60_000;

#[derive(Default)]
pub(super) struct Outputs {
    mismatches: Counter,
    drawn: BTreeMap<Digest, Drawn>,
    oldest: VecDeque<Digest>,
}

/// What an order became first.
struct Drawn {
    job: JobId,
    pictures: Vec<Digest>,
}

impl Outputs {
    pub(super) fn report(&self, scrape: &mut Scrape) {
        scrape.add(
            "output_hash_mismatch",
            "Jobs whose images differ from an earlier job with the same parameters, model and determinism class",
            self.mismatches.clone(),
        );
    }

    /// Compares a job that has ended with an earlier one of the same order.
    pub(super) fn compare(&mut self, state: &State, id: JobId, job: &Job) {
        let Some(order) = order_of(state, job) else { return };
        let pictures: Vec<Digest> = job.artifacts.iter().map(|picture| picture.digest).collect();
        if let Some(first) = self.drawn.get(&order) {
            if first.pictures != pictures {
                self.mismatches.inc();
                let (job, first) = (id, first.job);
                tracing::warn!(%job, %first, "same request and determinism class, images differ");
            }
            return;
        }
        self.remember(order, Drawn { job: id, pictures });
    }

    fn remember(&mut self, order: Digest, drawn: Drawn) {
        if self.oldest.len() == ORDERS_MAX
            && let Some(forgotten) = self.oldest.pop_front()
        {
            self.drawn.remove(&forgotten);
        }
        self.oldest.push_back(order);
        self.drawn.insert(order, drawn);
    }
}

/// Names what was drawn, by which model and in which class; none where that cannot be known.
fn order_of(state: &State, job: &Job) -> Option<Digest> {
    let worker = state.node(job.last_node?)?;
    // The roster tells of the process that runs now; an earlier one may have been of another build.
    let is_known = worker.incarnation <= job.finished_ms && !worker.class.is_empty();
    // Nor does it tell which of several cards drew.
    let is_single = !worker.class.contains(BETWEEN_CLASSES);
    let labels = (state.settings().labels_generated(), state.settings().labels_producer());
    let by = format!("{} {} {labels:?}", worker.class, worker.model);
    let submit = &job.submit;
    let succeeded = job.phase == Phase::Succeeded;
    (succeeded && is_known && is_single && !may_have_earlier_labels(state, job))
        .then(|| order_digest(&submit.kind, &submit.parameters, &by))
}

fn may_have_earlier_labels(state: &State, job: &Job) -> bool {
    let since_ms = job.submit.submitted_ms.saturating_sub(SETTINGS_DELAY_MS);
    let recent = state.settings_history().filter(|record| record.author.at_ms >= since_ms);
    recent.flat_map(|record| &record.after).any(|change| change.key.starts_with("labels."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::{
        ArtifactRef, Assign, Command, Complete, LogIndex, NodeId, RaiseFeatures, RegisterNode,
        Reply, SetSettings, SettingChange, SettingValue, Submit,
    };

    /// A cluster of two workers, and what is compared there.
    #[derive(Default)]
    struct World {
        state: State,
        outputs: Outputs,
        now_ms: u64,
    }

    impl World {
        fn apply(&mut self, command: Command) -> Reply {
            self.state.apply(LogIndex(self.state.applied().0 + 1), &command)
        }

        fn register(&mut self, node: u64, class: &str, incarnation: u64) {
            let reply = self.apply(Command::RegisterNode(RegisterNode {
                node: NodeId(node),
                address: format!("http://{node}:1"),
                incarnation,
                slots: 1,
                class: class.to_owned(),
                model: "m".to_owned(),
                witness: false,
                serves: None,
            }));
            assert_eq!(reply, Reply::Done);
        }

        /// Has a node draw an order to such a picture at the time 100, and returns what was counted by then.
        fn draw(&mut self, node: u64, order: &'static str, picture: u8) -> u64 {
            let job = JobId(u128::from(self.state.applied().0));
            let submit = Submit::new(job, "k", order.as_bytes().into());
            self.apply(Command::Submit(Submit { submitted_ms: self.now_ms, ..submit }));
            let incarnation = self.state.node(NodeId(node)).expect("it is registered").incarnation;
            let assign = Assign { job, node: NodeId(node), incarnation };
            let Reply::Assigned { token, .. } = self.apply(Command::Assign(assign)) else {
                panic!("there is a free slot");
            };
            let artifacts = vec![ArtifactRef {
                digest: Digest([picture; 32]),
                bytes: 1,
                media_type: "image/png".to_owned(),
                holders: vec![NodeId(node)],
            }];
            self.apply(Command::Complete(Complete {
                job,
                token,
                artifacts,
                finished_ms: 100,
                warnings: Vec::new(),
            }));
            self.outputs.compare(&self.state, job, self.state.job(job).expect("it was submitted"));
            self.outputs.mismatches.get()
        }
    }

    #[test]
    fn an_order_that_becomes_another_picture_in_its_class_is_counted() {
        let mut world = World::default();
        world.register(1, "a", 1);
        world.register(2, "a", 1);
        assert_eq!(world.draw(1, "a cat", 7), 0);
        assert_eq!(world.draw(2, "a cat", 7), 0);
        assert_eq!(world.draw(2, "a dog", 8), 0);
        assert_eq!(world.draw(2, "a cat", 9), 1);
        assert_eq!(world.draw(1, "a cat", 7), 1);
    }

    #[test]
    fn images_are_compared_only_under_the_same_label_settings() {
        let mut world = World::default();
        world.apply(Command::RaiseFeatures(RaiseFeatures { level: 25 }));
        world.register(1, "a", 1);
        world.draw(1, "a cat", 7);
        let (key, value) = ("labels.generated".to_owned(), Some(SettingValue::Flag(true)));
        let (changes, author) = (vec![SettingChange { key, value }], Default::default());
        world.apply(Command::SetSettings(SetSettings { expected_version: 0, changes, author }));
        assert_eq!(world.draw(1, "a cat", 7), 0, "it was running during the change");
        world.now_ms = 2 * SETTINGS_DELAY_MS;
        assert_eq!([8, 8, 9].map(|image| world.draw(1, "a cat", image)), [0, 0, 1]);
    }

    #[test]
    fn other_bytes_of_another_class_or_of_nobody_known_are_none() {
        let mut world = World::default();
        world.register(1, "a", 1);
        assert_eq!(world.draw(1, "a cat", 7), 0);
        for (class, incarnation) in [("b", 2), (&format!("a{BETWEEN_CLASSES}b"), 3), ("a", 101)] {
            world.register(1, class, incarnation);
            assert_eq!(world.draw(1, "a cat", 9), 0, "{class} {incarnation}");
        }
    }

    #[test]
    fn the_order_that_came_first_is_forgotten_at_the_brim() {
        let mut world = World::default();
        world.register(1, "a", 1);
        world.draw(1, "a cat", 7);
        for number in 0..ORDERS_MAX as u64 {
            let order = Digest(*blake3::hash(&number.to_le_bytes()).as_bytes());
            world.outputs.remember(order, Drawn { job: JobId(1), pictures: Vec::new() });
        }
        assert_eq!(world.outputs.drawn.len(), ORDERS_MAX);
        assert_eq!(world.draw(1, "a cat", 9), 0);
    }
}
