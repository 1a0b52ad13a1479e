//! Sends spans to a collector by OTLP, over gRPC.
//!
//! Opt-in, by `otlp_endpoint` or OpenTelemetry's environment variables. No job waits for the
//! collector: spans that it does not accept are dropped, which is logged once.

mod sampler;
mod settings;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use atelier_peer::config::Config;
use atelier_ports::traces::{Attribute, Context, Side, Span, Traces};
use opentelemetry::trace::{
    Link, SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _, SpanLinks};
use sampler::Sampler;
use settings::{Settings, Variables};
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
struct Queue {
    sender: mpsc::Sender<Span>,
    sampler: Sampler,
}

/// The task that sends spans.
pub(crate) struct Collector {
    queue: Arc<Queue>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Traces for Queue {
    fn tell(&self, span: Span) {
        if self.sampler.keeps(span.context.trace) {
            // The queue fills up when the collector is unavailable, which the task logs.
            let _ = self.sender.try_send(span);
        }
    }

    fn samples(&self, trace: [u8; 16], parent_sampled: Option<bool>) -> bool {
        self.sampler.samples(trace, parent_sampled)
    }
}

/// Starts exporting spans if a collector is configured. Unusable settings are logged.
pub(crate) fn start(config: &Config) -> Option<Collector> {
    try_start(config).unwrap_or_else(|error| {
        tracing::warn!("cannot export traces: {error:#}");
        None
    })
}

fn try_start(config: &Config) -> Result<Option<Collector>> {
    let Some(settings) = Settings::read(config, &Variables::of_process())? else { return Ok(None) };
    let Settings { endpoint, tls, sampler, resource, warnings } = settings;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let mut builder = SpanExporter::builder().with_tonic().with_endpoint(&endpoint);
    if let Some(tls) = tls {
        builder = builder.with_tls_config(tls);
    }
    let mut exporter = builder.build().with_context(|| format!("collector {endpoint}"))?;
    let attributes = resource.into_iter().map(|(key, value)| KeyValue::new(key, value));
    exporter.set_resource(&Resource::builder().with_attributes(attributes).build());
    tracing::info!(endpoint, "exporting traces");
    let (sender, spans) = mpsc::channel(SPANS_WAITING_MAX);
    let stop = CancellationToken::new();
    let task = tokio::spawn(send_all(spans, exporter, endpoint, stop.clone()));
    Ok(Some(Collector { queue: Arc::new(Queue { sender, sampler }), stop, task }))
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
