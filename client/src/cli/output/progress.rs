//! Shows a job's progress: one live line on a terminal, plain lines elsewhere.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use atelier_client::{Event, NodeId, Phase, Stage};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::text::{note, plain};

/// How often the live line moves while nothing happens.
const TICK: Duration = Duration::from_millis(120);
const SPINNER: &str = "{spinner} {elapsed:>4} {wide_msg}";
const BAR: &str = "{spinner} {elapsed:>4} {bar:20} {wide_msg}";

/// The live line of this process while there is one, for whoever has something to say meanwhile.
#[derive(Clone, Default)]
pub(crate) struct LiveLine(Arc<Mutex<Option<ProgressBar>>>);

impl LiveLine {
    /// Says something that stays to be read.
    pub(crate) fn remark(&self, text: &str) {
        match &*self.bar() {
            Some(bar) => bar.println(plain(text)),
            None => note(text),
        }
    }

    fn bar(&self) -> MutexGuard<'_, Option<ProgressBar>> {
        // It is only replaced as a whole, so a panic cannot have left it half done.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Where the words go.
pub(crate) struct Progress {
    narrator: RefCell<Narrator>,
    line: LiveLine,
}

impl Progress {
    pub(crate) fn new(line: &LiveLine) -> Self {
        // A bar is also hidden on a dumb terminal, where it would swallow warnings.
        let is_visible = !ProgressDrawTarget::stderr().is_hidden();
        let bar = is_visible.then(|| {
            let bar = ProgressBar::new_spinner();
            set_template(&bar, SPINNER);
            bar.enable_steady_tick(TICK);
            bar
        });
        *line.bar() = bar;
        Self { narrator: RefCell::default(), line: line.clone() }
    }

    /// Gives the nodes of a workflow their titles, by id.
    pub(crate) fn with_titles(self, titles: BTreeMap<String, String>) -> Self {
        self.narrator.borrow_mut().titles = titles;
        self
    }

    pub(crate) fn say(&self, text: &str) {
        match &*self.line.bar() {
            Some(bar) => bar.set_message(plain(text)),
            None => note(text),
        }
    }

    /// Whether messages replace each other on a terminal, instead of taking a line each.
    pub(crate) fn is_live(&self) -> bool {
        self.line.bar().is_some()
    }

    /// Shows a bar of `(done, total)` before the message on a terminal; `None` hides it.
    pub(crate) fn fill(&self, part: Option<(u64, u64)>) {
        let Some(bar) = &*self.line.bar() else { return };
        if let Some((done, total)) = part {
            bar.set_length(total);
            bar.set_position(done);
        }
        set_template(bar, if part.is_some() { BAR } else { SPINNER });
    }

    /// Says something that stays to be read.
    pub(crate) fn remark(&self, text: &str) {
        self.line.remark(text);
    }

    pub(crate) fn tell(&self, event: &Event) {
        for line in self.narrator.borrow_mut().tell(event).iter().map(|line| plain(line)) {
            match &*self.line.bar() {
                // A move is worth a line that stays; the rest lives in one line.
                Some(bar) if line.starts_with("moved") => bar.println(line),
                Some(bar) => bar.set_message(line),
                None => note(&line),
            }
        }
    }
}

fn set_template(bar: &ProgressBar, template: &str) {
    // A fixed template of known keys; without it the bar would only look plainer.
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = self.line.bar().take() {
            bar.finish_and_clear();
        }
    }
}

/// Turns events into words; says nothing twice.
#[derive(Debug, Default)]
struct Narrator {
    last: String,
    node: Option<NodeId>,
    titles: BTreeMap<String, String>,
}

impl Narrator {
    fn tell(&mut self, event: &Event) -> Vec<String> {
        let mut lines = Vec::new();
        let job = &event.job;
        if let (Phase::Leased, Some(node)) = (job.phase, job.node) {
            if let Some(before) = self.node.filter(|before| *before != node) {
                lines.push(format!("moved from node {before} to node {node}"));
            }
            self.node = Some(node);
        }
        let line = match job.phase {
            Phase::Queued => match job.position {
                Some(position) => format!("queued at position {position}"),
                None => "queued".to_owned(),
            },
            Phase::Leased => self.drawing(event),
            Phase::Succeeded => "done".to_owned(),
            Phase::Failed => "failed".to_owned(),
            Phase::Cancelled => "cancelled".to_owned(),
        };
        if line != self.last {
            self.last.clone_from(&line);
            lines.push(line);
        }
        lines
    }

    fn drawing(&self, event: &Event) -> String {
        let peer = match event.job.node {
            Some(node) => format!("on node {node}"),
            None => "on a node".to_owned(),
        };
        let Some(at) = event.progress.as_ref().filter(|at| at.token == event.job.token) else {
            return peer;
        };
        if let Some(id) = at.stage.workflow_node() {
            let title = self.titles.get(id).map(|title| format!(" ({title})")).unwrap_or_default();
            return match at.steps {
                0 => format!("{peer}, workflow node {id}{title}"),
                steps => format!("{peer}, workflow node {id}{title}, step {} of {steps}", at.step),
            };
        }
        let images = event.job.parameters.as_ref().map_or(1, |parameters| parameters.images);
        let image = match images {
            0 | 1 => String::new(),
            _ => format!("image {} of {images}, ", at.image + 1),
        };
        match &at.stage {
            Stage::Denoise => format!("{peer}, {image}step {} of {}", at.step, at.steps),
            stage => format!("{peer}, {image}{}", stage.word()),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;
    use atelier_client::{Job, JobId, Progress as At};

    fn event(phase: Phase, node: u64, position: u64, at: Option<(Stage, u32)>) -> Event {
        let job = Job {
            job: JobId::from_parts(1, 1),
            phase,
            tenant: "default".into(),
            priority: 5,
            submitted_ms: 1,
            finished_ms: None,
            log_index: 1,
            attempts: 0,
            leases: 1,
            node: (node > 0).then_some(node),
            model: String::new(),
            token: node,
            position: (position > 0).then_some(position),
            error: String::new(),
            artifacts: Vec::new(),
            failed_attempts: Vec::new(),
            retry_at_ms: None,
            deadline_ms: None,
            max_runtime_s: None,
            retry_of: None,
            parameters: None,
        };
        let progress = at.map(|(stage, step)| At {
            node,
            token: node,
            stage,
            step,
            steps: 8,
            image: 0,
            encode: Duration::ZERO,
            denoise: Duration::ZERO,
            decode: Duration::ZERO,
        });
        Event { job, log_index: 1, progress, preview: None }
    }

    #[test]
    fn a_job_that_moves_is_told_as_one_story() {
        let mut narrator = Narrator::default();
        let told: Vec<String> = [
            event(Phase::Queued, 0, 3, None),
            event(Phase::Queued, 0, 1, None),
            event(Phase::Leased, 2, 0, None),
            event(Phase::Leased, 2, 0, Some((Stage::Encode, 0))),
            event(Phase::Leased, 2, 0, Some((Stage::Denoise, 5))),
            event(Phase::Leased, 2, 0, Some((Stage::Denoise, 5))),
            event(Phase::Queued, 0, 1, None),
            event(Phase::Leased, 3, 0, None),
            event(Phase::Leased, 3, 0, Some((Stage::Decode, 8))),
            event(Phase::Succeeded, 3, 0, None),
        ]
        .iter()
        .flat_map(|event| narrator.tell(event))
        .collect();
        assert_eq!(
            told,
            [
                "queued at position 3",
                "queued at position 1",
                "on node 2",
                "on node 2, encode",
                "on node 2, step 5 of 8",
                "queued at position 1",
                "moved from node 2 to node 3",
                "on node 3",
                "on node 3, decode",
                "done",
            ]
        );
    }
}
