//! Sends spans to a collector by OTLP, over gRPC.
//!
//! Opt-in: by `otlp_endpoint`, or by the variables that OpenTelemetry has for it (`OTEL_EXPORTER_OTLP_ENDPOINT`,
//! `OTEL_SERVICE_NAME`, `OTEL_RESOURCE_ATTRIBUTES`, `OTEL_SDK_DISABLED`). Whatever becomes of the collector, no job
//! waits for it: spans that it does not take are dropped, and the log says so once.

use std::env;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, bail};
use atelier_peer::config::Config;
use atelier_peer::ports::traces::{Attribute, Context, Side, Span, Traces};
use opentelemetry::trace::{
    Link, SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _, SpanLinks};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Spans that wait for the collector. At the brim further ones are dropped.
const SPANS_WAITING_MAX: usize = 4_096;
/// Spans that are sent at a time.
const BATCH_MAX: usize = 512;
/// Between two batches.
const PAUSE: Duration = Duration::from_millis(500);
/// For one batch to be taken; then it is given up.
const EXPORT_MAX: Duration = Duration::from_secs(10);
/// For the last spans of a process that ends.
const FAREWELL_MAX: Duration = Duration::from_secs(1);
const SERVICE: &str = "atelier";

/// Hands spans over to the task that sends them.
struct Queue(mpsc::Sender<Span>);

/// The task that sends spans.
pub(crate) struct Collector {
    queue: Arc<Queue>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Traces for Queue {
    fn tell(&self, span: Span) {
        // A full queue is what an absent collector looks like, which the task tells.
        let _ = self.0.try_send(span);
    }
}

/// Begins to send spans where a collector is named; a name that is of no use is told, and no spans are sent.
pub(crate) fn start(config: &Config) -> Option<Collector> {
    let endpoint = endpoint(config, |name| env::var(name).ok())?;
    match exporter(config, &endpoint) {
        Ok(exporter) => {
            tracing::info!(endpoint, "exporting traces");
            let (sender, spans) = mpsc::channel(SPANS_WAITING_MAX);
            let stop = CancellationToken::new();
            let task = tokio::spawn(send_all(spans, exporter, endpoint, stop.clone()));
            Some(Collector { queue: Arc::new(Queue(sender)), stop, task })
        }
        Err(error) => {
            tracing::warn!("cannot export traces: {error:#}");
            None
        }
    }
}

impl Collector {
    pub(crate) fn traces(&self) -> Arc<dyn Traces> {
        self.queue.clone()
    }

    /// Sends what is left, not for long.
    pub(crate) async fn end(self) {
        self.stop.cancel();
        if tokio::time::timeout(FAREWELL_MAX, self.task).await.is_err() {
            tracing::debug!("timed out exporting the last spans");
        }
    }
}

/// Where the collector is: by the configuration, else by the environment.
fn endpoint(config: &Config, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let named = |name: &str| variable(name).filter(|value| !value.is_empty());
    let is_off = named("OTEL_SDK_DISABLED").is_some_and(|value| value == "true")
        || named("OTEL_TRACES_EXPORTER").is_some_and(|value| value == "none");
    let own = Some(config.otlp_endpoint.clone()).filter(|endpoint| !endpoint.is_empty());
    let standard = || named("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT");
    let general = || named("OTEL_EXPORTER_OTLP_ENDPOINT");
    own.or_else(|| if is_off { None } else { standard().or_else(general) })
}

fn exporter(config: &Config, endpoint: &str) -> Result<SpanExporter> {
    let protocol = env::var("OTEL_EXPORTER_OTLP_PROTOCOL").unwrap_or_default();
    if !protocol.is_empty() && protocol != "grpc" && config.otlp_endpoint.is_empty() {
        bail!(
            "OTEL_EXPORTER_OTLP_PROTOCOL: expected grpc, got {protocol}; name the collector's gRPC port"
        );
    }
    let builder = SpanExporter::builder().with_tonic().with_endpoint(endpoint);
    let mut exporter = builder.build().with_context(|| format!("collector {endpoint}"))?;
    let mut attributes = vec![
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", config.advertised()),
        KeyValue::new("atelier.cluster", config.cluster.clone()),
    ];
    let resource = Resource::builder();
    // The environment outranks our own name.
    let is_named = env::var("OTEL_SERVICE_NAME").is_ok_and(|name| !name.is_empty())
        || env::var("OTEL_RESOURCE_ATTRIBUTES").is_ok_and(|all| all.contains("service.name="));
    if !is_named {
        attributes.push(KeyValue::new("service.name", SERVICE));
    }
    exporter.set_resource(&resource.with_attributes(attributes).build());
    Ok(exporter)
}

async fn send_all(
    mut spans: mpsc::Receiver<Span>,
    exporter: SpanExporter,
    endpoint: String,
    stop: CancellationToken,
) {
    let scope = InstrumentationScope::builder(SERVICE).build();
    let mut is_away = false;
    loop {
        let mut batch = Vec::new();
        tokio::select! {
            _ = spans.recv_many(&mut batch, BATCH_MAX) => {}
            () = stop.cancelled() => {}
        }
        // More may come with them.
        tokio::select! {
            () = tokio::time::sleep(PAUSE) => {}
            () = stop.cancelled() => {}
        }
        while let Some(span) = (batch.len() < BATCH_MAX).then(|| spans.try_recv().ok()).flatten() {
            batch.push(span);
        }
        if batch.is_empty() {
            // Nobody will tell another one.
            if stop.is_cancelled() || spans.is_closed() {
                return;
            }
            continue;
        }
        let batch = batch.into_iter().map(|span| data(span, &scope)).collect();
        let sent = tokio::time::timeout(EXPORT_MAX, exporter.export(batch)).await;
        let error = match sent {
            Ok(sent) => sent.err().map(|error| error.to_string()),
            Err(_) => Some(format!("no answer within {} s", EXPORT_MAX.as_secs())),
        };
        match error {
            Some(error) if !is_away => {
                tracing::warn!(
                    endpoint,
                    error,
                    "the trace collector is unavailable; dropping traces"
                );
                is_away = true;
            }
            None if is_away => {
                tracing::info!(endpoint, "the trace collector is available again");
                is_away = false;
            }
            _ => {}
        }
    }
}

fn data(span: Span, scope: &InstrumentationScope) -> SpanData {
    let context = |id: [u8; 8]| named(&Context { span: id, ..span.context.clone() });
    let begun = SystemTime::UNIX_EPOCH + Duration::from_millis(span.begun_ms);
    let mut links = SpanLinks::default();
    links.links = span.links.iter().map(|id| Link::new(context(*id), Vec::new(), 0)).collect();
    let attribute = |(name, value)| match value {
        Attribute::Text(text) => KeyValue::new(name, text),
        Attribute::Number(number) => KeyValue::new(name, number),
    };
    SpanData {
        span_context: named(&span.context),
        parent_span_id: span.parent.map_or(SpanId::INVALID, SpanId::from_bytes),
        parent_span_is_remote: span.side != Side::Internal,
        span_kind: match span.side {
            Side::Server => SpanKind::Server,
            Side::Consumer => SpanKind::Consumer,
            Side::Internal => SpanKind::Internal,
        },
        name: span.name.into(),
        start_time: begun,
        end_time: begun + span.took,
        attributes: span.attributes.into_iter().map(attribute).collect(),
        dropped_attributes_count: 0,
        events: Default::default(),
        links,
        status: span.error.map_or(Status::Unset, Status::error),
        instrumentation_scope: scope.clone(),
    }
}

fn named(context: &Context) -> SpanContext {
    let (trace, span) = (TraceId::from_bytes(context.trace), SpanId::from_bytes(context.span));
    let flags = if context.sampled { TraceFlags::SAMPLED } else { TraceFlags::default() };
    let state = context.state.parse::<TraceState>().unwrap_or_default();
    SpanContext::new(trace, span, flags, false, state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_names_the_collector_before_the_environment() {
        let with = |own: &str, variables: &[(&str, &str)]| {
            let config = Config { otlp_endpoint: own.to_owned(), ..Config::default() };
            let find = |name: &str| {
                let found = variables.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| (*value).to_owned())
            };
            endpoint(&config, find)
        };
        let general = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://general:4317");
        let traces = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://traces:4317");
        assert_eq!(with("", &[]), None, "nobody asked for traces");
        assert_eq!(with("", &[general]).as_deref(), Some("http://general:4317"));
        assert_eq!(with("", &[general, traces]).as_deref(), Some("http://traces:4317"));
        assert_eq!(with("http://own:4317", &[general]).as_deref(), Some("http://own:4317"));
        assert_eq!(with("", &[general, ("OTEL_SDK_DISABLED", "true")]), None);
    }
}
