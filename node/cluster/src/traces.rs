//! Creates the spans of a job: the request, the commit, each attempt and its stages.
//!
//! ```text
//!   client ─► POST /api/v1/jobs ─┬─► log                         at the peer that was called
//!                                ├─► attempt ─► encode, denoise, decode      at the first worker
//!                                └─► attempt ─► …                at the next one; links to the first
//! ```
//!
//! The job carries its place in the trace through the log. Attempts are named by the job and their number, so that a
//! worker can link to the attempt of one that died. Nothing is made where nobody collects traces.

use atelier_engine::pool::NODE_STAGE_PREFIX;
use atelier_engine::port::EngineStep;
use atelier_ports::traces::{Attribute, Context, Side, Span, Traces};
use atelier_ports::{Clock, Entropy};
use atelier_state::{Job, JobId, NodeId, Submit};
use std::sync::Arc;
use std::time::Duration;

/// Makes spans at one peer.
#[derive(Clone, Default)]
pub struct Tracer(Option<Arc<Parts>>);

/// What a tracer works with.
pub struct Parts {
    /// Where spans go.
    pub sink: Arc<dyn Traces>,
    /// For begin and length.
    pub clock: Arc<dyn Clock>,
    /// For ids.
    pub entropy: Arc<dyn Entropy>,
    /// This peer.
    pub node: NodeId,
}

/// A span that has begun. Dropped without an end it is not told.
pub struct Begun {
    parts: Arc<Parts>,
    span: Span,
    since: Duration,
}

/// The span of an attempt, and of the stage that it is in.
pub struct Attempt {
    begun: Begun,
    stage: Option<Stage>,
    /// When the last step ended.
    last: Duration,
}

/// Steps of one name for one picture.
struct Stage {
    name: String,
    image: u32,
    steps: u64,
    since: Duration,
}

impl Tracer {
    /// Makes a tracer that tells.
    #[must_use]
    pub fn new(parts: Parts) -> Tracer {
        Tracer(Some(Arc::new(parts)))
    }

    /// Whether anybody collects traces.
    pub(crate) fn is_heard(&self) -> bool {
        self.0.is_some()
    }

    /// Begins the answer to a call. Its trace is the client's, or a new one where that is worth it.
    pub fn call(
        &self,
        client: Option<Context>,
        is_worth_a_trace: bool,
        name: String,
    ) -> Option<Begun> {
        let parts = self.0.as_ref()?;
        let parent_sampled = client.as_ref().map(|context| context.sampled);
        let (trace, parent, state) = match client {
            Some(context) => (context.trace, Some(context.span), context.state),
            None if is_worth_a_trace => (parts.chance(), None, String::new()),
            None => return None,
        };
        if !parts.sink.samples(trace, parent_sampled) {
            return None;
        }
        let context = Context { trace, span: parts.chance(), sampled: true, state };
        Some(parts.begin(context, parent, name, Side::Server))
    }

    /// Begins a piece of what a submission belongs to.
    pub fn part(&self, of: &Submit, name: &str) -> Option<Begun> {
        let parts = self.0.as_ref()?;
        let parent = place_of(of).filter(|parent| parent.sampled)?;
        Some(parts.part(parent, name))
    }

    /// Begins an attempt: the so manyth lease of a job.
    pub fn attempt(&self, of: Option<Context>, job: JobId, number: u32) -> Option<Attempt> {
        let begun = self.attempted(of, job, number)?;
        let last = begun.since;
        Some(Attempt { begun, stage: None, last })
    }

    /// Tells the attempt of a worker that fell silent, which may never tell it itself, from its last sign of life on.
    pub(crate) fn lost(&self, job: &Job, silence: Duration) {
        let begun = self.attempted(place_of(&job.submit), job.id(), job.leases);
        let Some(mut begun) = begun else { return };
        let silence_ms = u64::try_from(silence.as_millis()).unwrap_or_default();
        begun.span.begun_ms = begun.span.begun_ms.saturating_sub(silence_ms);
        begun.since = begun.since.saturating_sub(silence);
        let worker = job.last_node.map_or(0, |node| node.0);
        begun.say("atelier.worker", worker);
        begun.end(Some("the worker stopped responding, and its lease was revoked".to_owned()));
    }

    fn attempted(&self, of: Option<Context>, job: JobId, number: u32) -> Option<Begun> {
        let parts = self.0.as_ref()?;
        let parent = of.filter(|parent| parent.sampled)?;
        let by = Some(parent.span);
        let context = Context { span: attempt_id(job, number), ..parent };
        let mut begun = parts.begin(context, by, "attempt".to_owned(), Side::Consumer);
        begun.span.links = (1..number).rev().take(LINKS_MAX).map(|n| attempt_id(job, n)).collect();
        begun.say("atelier.job", &*job.to_string());
        begun.say("atelier.attempt", u64::from(number));
        Some(begun)
    }
}

/// Where a job belongs in its client's trace.
pub(crate) fn place_of(submit: &Submit) -> Option<Context> {
    Context::read(&submit.traceparent, &submit.tracestate)
}

/// Earlier attempts that one links to, newest first.
const LINKS_MAX: usize = 8;

/// The name of an attempt, which every peer finds for itself.
fn attempt_id(job: JobId, number: u32) -> [u8; 8] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(b"attempt").update(&job.to_bytes()).update(&number.to_be_bytes());
    let mut id = [0; 8];
    id.copy_from_slice(&hasher.finalize().as_bytes()[..8]);
    id
}

impl Parts {
    fn chance<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.entropy.fill(&mut bytes);
        // All zeros name nothing.
        bytes[0] |= u8::from(bytes == [0; N]);
        bytes
    }

    fn part(self: &Arc<Self>, parent: Context, name: &str) -> Begun {
        let by = Some(parent.span);
        let context = Context { span: self.chance(), ..parent };
        self.begin(context, by, name.to_owned(), Side::Internal)
    }

    fn begin(
        self: &Arc<Self>,
        context: Context,
        parent: Option<[u8; 8]>,
        name: String,
        side: Side,
    ) -> Begun {
        let span = Span {
            context,
            parent,
            links: Vec::new(),
            name,
            side,
            begun_ms: self.clock.wall_ms(),
            took: Duration::ZERO,
            attributes: vec![("atelier.node", self.node.0.into())],
            error: None,
        };
        Begun { parts: self.clone(), span, since: self.clock.now() }
    }
}

impl Begun {
    /// Returns the span's trace context.
    pub fn context(&self) -> Context {
        self.span.context.clone()
    }

    /// Sets an attribute.
    pub fn say(&mut self, name: &'static str, value: impl Into<Attribute>) {
        self.span.attributes.push((name, value.into()));
    }

    /// Tells the span, with what went wrong.
    pub fn end(self, error: Option<String>) {
        let now = self.parts.clock.now();
        self.end_at(now, error);
    }

    fn end_at(mut self, now: Duration, error: Option<String>) {
        self.span.took = now.saturating_sub(self.since);
        self.span.error = error;
        self.parts.sink.tell(self.span);
    }
}

impl Attempt {
    /// Notes a finished step.
    pub fn step(&mut self, step: &EngineStep) {
        match &mut self.stage {
            Some(stage) if stage.name == step.stage && stage.image == step.image => {
                stage.steps += 1;
            }
            _ => {
                self.end_stage();
                let (name, image, since) = (step.stage.clone(), step.image, self.last);
                self.stage = Some(Stage { name, image, steps: 1, since });
            }
        }
        self.last = self.begun.parts.clock.now();
    }

    /// Tells how the attempt went.
    pub fn end(mut self, error: Option<String>) {
        self.end_stage();
        self.begun.end(error);
    }

    fn end_stage(&mut self) {
        let Some(Stage { name, image, steps, since }) = self.stage.take() else { return };
        let node = name.strip_prefix(NODE_STAGE_PREFIX);
        let mut part = self.begun.parts.part(self.begun.context(), node.map_or(&*name, |_| "node"));
        if let Some(node) = node {
            part.say("atelier.workflow_node", node);
            // A workflow reports when a node begins, so this one has run until now.
            self.last = self.begun.parts.clock.now();
        }
        let before = since.saturating_sub(self.begun.since).as_millis();
        part.span.begun_ms = self.begun.span.begun_ms + u64::try_from(before).unwrap_or_default();
        part.since = since;
        part.say("atelier.image", u64::from(image));
        part.say("atelier.steps", steps);
        part.end_at(self.last, None);
    }
}
