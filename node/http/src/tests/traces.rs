//! What a collector of traces is told, and what a client is.

use super::*;
use atelier_cluster::traces::{Parts, Tracer};
use atelier_engine::port::EngineStep;
use atelier_ports::traces::{Context, Side, Span, Traces};
use std::sync::Mutex;

const CLIENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const JOBS: &str = "/api/v1/jobs";

#[derive(Default)]
struct Heard(Mutex<Vec<Span>>);

impl Traces for Heard {
    fn tell(&self, span: Span) {
        self.0.lock().expect("whole").push(span);
    }
}

impl Heard {
    fn named(&self, name: &str) -> Vec<Span> {
        let all = self.0.lock().expect("whole");
        all.iter().filter(|span| span.name == name).cloned().collect()
    }
}

fn heard() -> (Arc<Heard>, Door) {
    let (heard, mut world) = (Arc::<Heard>::default(), world());
    let (clock, entropy) = (world.gateway.clock().clone(), world.gateway.entropy().clone());
    let sink = heard.clone();
    world.gateway.set_tracer(Tracer::new(Parts { sink, clock, entropy, node: NodeId(1) }));
    (heard, door_of(world))
}

#[tokio::test(start_paused = true)]
async fn a_call_is_a_span_of_its_clients_trace_and_the_parent_of_its_job() {
    let (heard, door) = heard();
    let call = with(post(JOBS, &json!({ "prompt": "a cat" })), "traceparent", CLIENT);
    let told = door.send(call).await;
    let client = Context::read(CLIENT, "").expect("well-formed");
    let [call] = heard.named("POST /api/v1/jobs").try_into().expect("one");
    assert_eq!((call.context.trace, call.parent), (client.trace, Some(client.span)));
    assert_eq!(told.header("traceparent"), call.context.to_string());
    let state = door.log.view.borrow().state.clone();
    let (_, job) = state.jobs().next().expect("accepted");
    assert_eq!(job.submit.traceparent, call.context.to_string());
    assert_eq!(heard.named("log")[0].parent, Some(call.context.span));
}

#[tokio::test(start_paused = true)]
async fn only_calls_that_submit_begin_a_trace_and_unsampled_ones_pass_by() {
    let (heard, door) = heard();
    assert_eq!(door.get(JOBS).await.header("traceparent"), "");
    assert!(!door.post(JOBS, &json!({ "prompt": "a cat" })).await.header("traceparent").is_empty());
    assert_eq!(heard.named("POST /api/v1/jobs")[0].parent, None);
    let unsampled = CLIENT.replace("-01", "-00");
    let call = HttpRequest::get(JOBS).body(Body::empty()).expect("a call");
    let told = door.send(with(call, "traceparent", &unsampled)).await;
    assert_eq!(told.header("traceparent"), unsampled);
    assert!(heard.named("GET").is_empty());
}

#[tokio::test(start_paused = true)]
async fn attempts_are_siblings_that_link_to_the_ones_before() {
    let (heard, door) = heard();
    let job = JobId(7);
    let tracer = door.gateway.tracer();
    for number in [1, 2] {
        let place = Context::read(CLIENT, "congo=t61rcWkgMzE");
        let mut attempt = tracer.attempt(place, job, number).expect("somebody listens");
        for name in ["encode", "denoise", "denoise", "decode"] {
            attempt.step(&EngineStep { stage: name.to_owned(), ..step(1) });
        }
        attempt.end((number == 1).then(|| "the engine died".to_owned()));
    }
    let [first, second] = heard.named("attempt").try_into().expect("two");
    assert_eq!((first.parent, first.side), (second.parent, Side::Consumer));
    assert_eq!((first.links.len(), &second.links[..]), (0, &[first.context.span][..]));
    assert_eq!(first.error.as_deref(), Some("the engine died"));
    let stages = heard.named("denoise");
    assert_eq!(stages.len(), 2, "steps of one stage are one span");
    assert_eq!(stages[1].parent, Some(second.context.span));
    assert_eq!(stages[1].context.state, "congo=t61rcWkgMzE");
    assert!(tracer.attempt(None, job, 3).is_none(), "a job without a trace has no spans");
}

#[tokio::test(start_paused = true)]
async fn what_others_noted_of_a_trace_goes_with_the_job() {
    let (heard, door) = heard();
    let door = door.risen();
    let call =
        || with(post(JOBS, &json!({ "prompt": "a cat" })), "tracestate", "congo=t61rcWkgMzE");
    let mut traced = with(call(), "traceparent", CLIENT);
    traced.headers_mut().append("tracestate", "rojo=00f067aa0ba902b7".parse().expect("a value"));
    door.send(traced).await;
    door.send(call()).await;
    let state = door.log.view.borrow().state.clone();
    let states: Vec<_> = state.jobs().map(|(_, job)| &*job.submit.tracestate).collect();
    assert_eq!(states, ["congo=t61rcWkgMzE,rojo=00f067aa0ba902b7", ""], "it is of a trace");
    assert_eq!(heard.named("log")[0].context.state, states[0]);
}
