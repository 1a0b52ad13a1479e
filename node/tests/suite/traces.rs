//! Traces over OTLP, as a collector receives them from real peers: one from the client's call through the log to the
//! engine, whichever peers are on the way.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::support::{Cluster, PATIENCE, Setup, denoising, free_ports, picture, until};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CALLER: &str = "b7ad6b7169203331";

/// What a collector was sent, with the name of the service that sent it.
#[derive(Clone, Default)]
struct Collected(Arc<Mutex<Vec<(String, Span)>>>);

#[tonic::async_trait]
impl TraceService for Collected {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let mut all = self.0.lock().unwrap();
        for sent in request.into_inner().resource_spans {
            let attributes = sent.resource.unwrap().attributes;
            let name = attributes.iter().find(|it| it.key == "service.name").unwrap();
            let Some(Value::StringValue(name)) = name.value.clone().unwrap().value else {
                panic!()
            };
            let spans = sent.scope_spans.into_iter().flat_map(|scope| scope.spans);
            all.extend(spans.map(|span| (name.clone(), span)));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collected {
    /// The spans of a trace.
    fn of(&self, trace: &str) -> Vec<Span> {
        let all = self.0.lock().unwrap();
        let own = all.iter().filter(|(service, span)| {
            assert_eq!(service, "atelier");
            hex(&span.trace_id) == trace
        });
        own.map(|(_, span)| span.clone()).collect()
    }

    /// Waits until a trace has what is wanted.
    async fn has<T>(&self, trace: &str, what: &str, wanted: impl Fn(&[Span]) -> Option<T>) -> T {
        let begun = Instant::now();
        loop {
            let spans = self.of(trace);
            if let Some(found) = wanted(&spans) {
                return found;
            }
            let names: Vec<_> = spans.iter().map(|span| (&span.name, node(span))).collect();
            assert!(begun.elapsed() < PATIENCE, "{what}: {names:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

async fn collector() -> (Collected, u16) {
    let collected = Collected::default();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let service = TraceServiceServer::new(collected.clone());
    let server = Server::builder().add_service(service);
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    (collected, port)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn number(span: &Span, name: &str) -> Option<i64> {
    let value = span.attributes.iter().find(|it| it.key == name)?.value.clone()?.value?;
    if let Value::IntValue(number) = value { Some(number) } else { None }
}

/// The peer that told a span.
fn node(span: &Span) -> i64 {
    number(span, "atelier.node").unwrap()
}

fn named(spans: &[Span], name: &str) -> Option<Span> {
    spans.iter().find(|span| span.name == name).cloned()
}

/// The attempt of a number.
fn attempt(spans: &[Span], count: i64) -> Option<Span> {
    let is_it = |span: &&Span| number(span, "atelier.attempt") == Some(count);
    spans.iter().find(is_it).cloned()
}

/// Submits a job by HTTP within a trace, and returns its id and the trace that the answer names.
async fn submit(port: u16, prompt: &str, steps: u32) -> (String, String) {
    // Large, so that it is still drawn when its first spans have come.
    let body = format!(
        "{{\"prompt\": \"{prompt}\", \"seed\": 7, \"steps\": {steps}, \"width\": 384, \"height\": 384}}"
    );
    let call = format!(
        "POST /api/v1/jobs HTTP/1.0\r\nHost: test\r\nContent-Length: {}\r\ntraceparent: 00-{TRACE}-{CALLER}-01\r\n\r\n{body}",
        body.len()
    );
    let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    socket.write_all(call.as_bytes()).await.unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await.unwrap();
    let header = |name: &str| {
        let line = answer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        line.unwrap_or_else(|| panic!("{name} in {answer}")).to_owned()
    };
    (header("x-job-id"), header("traceparent"))
}

#[tokio::test(flavor = "multi_thread")]
async fn one_trace_leads_from_the_client_through_the_log_to_the_engines_of_two_peers() {
    let (collected, port) = collector().await;
    let more = format!("otlp_endpoint = \"http://127.0.0.1:{port}\"");
    let mut cluster = Cluster::start(Setup { more, ..Setup::default() });
    let client = cluster.client();

    let (job, told) = submit(cluster.peers[&1].http, "a cat on a blue background", 50).await;
    let call = collected.has(TRACE, "the call", |all| named(all, "POST /api/v1/jobs")).await;
    assert_eq!(hex(&call.parent_span_id), CALLER);
    assert_eq!(told, format!("00-{TRACE}-{}-01", hex(&call.span_id)));
    let log = collected.has(TRACE, "the log", |all| named(all, "log")).await;
    assert_eq!((&log.parent_span_id, node(&log)), (&call.span_id, 1));

    let job = job.parse().unwrap();
    let running = until(&client, job, |event| denoising(event, 3)).await;
    let lost = running.job.node.unwrap();
    cluster.kill(lost);
    client.follow(job, |_, _| ()).await.unwrap();
    let first = collected.has(TRACE, "the lost attempt", |all| attempt(all, 1)).await;
    let second = collected.has(TRACE, "the second attempt", |all| attempt(all, 2)).await;
    assert_eq!(number(&first, "atelier.worker"), Some(lost as i64), "told by whoever leads");
    assert!(first.status.unwrap().message.contains("stopped responding"));
    assert_ne!(node(&second), lost as i64);
    assert!([&first.parent_span_id, &second.parent_span_id].iter().all(|id| **id == call.span_id));
    assert_eq!(second.links.len(), 1, "siblings know one another");
    assert_eq!(second.links[0].span_id, first.span_id);
    let stages: BTreeSet<String> = collected
        .of(TRACE)
        .into_iter()
        .filter(|span| span.parent_span_id == second.span_id)
        .map(|span| span.name)
        .collect();
    assert_eq!(stages.into_iter().collect::<Vec<_>>(), ["decode", "denoise", "encode"]);

    // The same by gRPC.
    let trace = TRACE.replace('0', "1");
    let traceparent = format!("00-{trace}-{CALLER}-01");
    let wanted = picture("a dog on a red background", 1, 2).trace(traceparent, "");
    client.submit_request(&wanted).await.unwrap();
    client.follow(wanted.get_job_id(), |_, _| ()).await.unwrap();
    let call = "atelier.client.v1.Atelier/Submit";
    let call = collected.has(&trace, "the call", |all| named(all, call)).await;
    let drawn = collected.has(&trace, "the attempt", |all| attempt(all, 1)).await;
    assert_eq!(
        (hex(&call.parent_span_id), drawn.parent_span_id),
        (CALLER.to_owned(), call.span_id)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collector_that_is_away_stops_nothing_and_is_told_of_once() {
    let port = free_ports(1)[0];
    let more = format!("otlp_endpoint = \"http://127.0.0.1:{port}\"");
    let cluster = Cluster::start(Setup { more, peers: 1, ..Setup::default() });
    let client = cluster.client();
    let complaints = || cluster.log_of(1).matches("the trace collector is unavailable").count();
    let begun = Instant::now();
    let mut drawn = 0;
    // Batches go out twice a second: several fail.
    while complaints() == 0 || drawn < 5 {
        assert!(begun.elapsed() < PATIENCE, "{drawn} pictures, {} complaints", complaints());
        submit(cluster.peers[&1].http, "a cat on a blue background", 2).await;
        let wanted = picture("a cat on a blue background", drawn, 2);
        client.submit_request(&wanted).await.unwrap();
        client.follow(wanted.get_job_id(), |_, _| ()).await.unwrap();
        drawn += 1;
    }
    assert_eq!(complaints(), 1, "{}", cluster.log_of(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_standard_variables_configure_a_tls_collector_with_an_api_key() {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(ca.path(), issued.cert.pem()).unwrap();
    let identity = Identity::from_pem(issued.cert.pem(), issued.signing_key.serialize_pem());
    let collected = Collected::default();
    let service = TraceServiceServer::with_interceptor(collected.clone(), |request: Request<()>| {
        let is_known = request.metadata().get("authorization").is_some_and(|it| it == "Bearer k");
        if is_known { Ok(request) } else { Err(Status::unauthenticated("no key")) }
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let environment = vec![
        ("OTEL_EXPORTER_OTLP_ENDPOINT", listener.local_addr().unwrap().to_string()),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", ca.path().display().to_string()),
        ("OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Bearer%20k".to_owned()),
        ("OTEL_TRACES_SAMPLER", "parentbased_always_off".to_owned()),
    ];
    let mut server =
        Server::builder().tls_config(ServerTlsConfig::new().identity(identity)).unwrap();
    tokio::spawn(server.add_service(service).serve_with_incoming(TcpListenerStream::new(listener)));
    let cluster = Cluster::start(Setup { environment, peers: 1, ..Setup::default() });

    let (client, unsampled) = (cluster.client(), picture("a dog on a red background", 1, 1));
    client.submit_request(&unsampled).await.unwrap();
    client.follow(unsampled.get_job_id(), |_, _| ()).await.unwrap();
    submit(cluster.peers[&1].http, "a cat on a blue background", 1).await;
    collected.has(TRACE, "the request", |all| named(all, "POST /api/v1/jobs")).await;
    let all = collected.0.lock().unwrap();
    assert!(all.iter().all(|(_, span)| hex(&span.trace_id) == TRACE), "only the client's trace");
}
