//! `atelier queue`: statistics, pause, resume and limits.

pub(crate) mod args;
pub(crate) mod pause;

use atelier_client::{Client, QueueStats, SettingValue};

use crate::cli::config::args::{Assignment, ChangeArgs};
use crate::cli::config::change::{carry_out, cells, check_version, find, report};
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::Body;
use crate::cli::output::json::queue::{QueueView, SettingView};
use crate::cli::output::text::{dash, note};
use crate::cli::output::wording::Wording;
use crate::cli::pool;
use args::QueueCommand;
use pause::{PAUSED, authored, paused_by};

const QUEUE_PREFIX: &str = "queue.";

pub(crate) async fn run(context: &Context, command: QueueCommand) -> Result<Exit, Failure> {
    match command {
        QueueCommand::Stats { stale } => stats(context, &Reader::new(context, stale).await?).await,
        QueueCommand::Pause(change) => switch(context, true, &change).await,
        QueueCommand::Resume(change) => switch(context, false, &change).await,
        QueueCommand::Limits { jobs_max, tenant_jobs_max, weight, change, stale } => {
            let mut wanted = Vec::new();
            wanted.extend(jobs_max.map(|n| ("queue.jobs_max".to_owned(), n)));
            wanted.extend(tenant_jobs_max.map(|n| ("queue.tenant_jobs_max".to_owned(), n)));
            let weights = weight.into_iter();
            wanted.extend(weights.map(|(tenant, n)| (format!("queue.weight.{tenant}"), n)));
            if wanted.is_empty() {
                return limits(context, &Reader::new(context, stale).await?).await;
            }
            if stale.stale {
                return Err(Failure::new(
                    Exit::Usage,
                    "--stale applies only to reading the limits",
                )
                .hint("omit it to set them: a change needs a leader"));
            }
            let wanted: Vec<_> =
                wanted.iter().map(|(key, n)| (key.as_str(), n.to_string())).collect();
            set(context, &wanted, &change).await
        }
    }
}

/// Pauses the queue, or resumes it; where it is so already nothing is written.
async fn switch(context: &Context, pause: bool, change: &ChangeArgs) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let settings = client.settings().await?;
    let paused = find(&settings, PAUSED).map(|setting| setting.value);
    if paused != Some(SettingValue::Flag(pause)) {
        return set(context, &[(PAUSED, pause.to_string())], change).await;
    }
    check_version(&settings, change)?;
    note(&match pause {
        true => format!("the queue is already paused{}", since(context, &client).await),
        false => "the queue is not paused; nothing was changed".to_owned(),
    });
    report(context, settings.version, &[], change.dry_run)
}

/// When it was paused, by whom and why, as far as the history goes back.
async fn since(context: &Context, client: &Client) -> String {
    let history = client.settings_history().await.unwrap_or_default();
    let words = paused_by(&history).map(|author| authored(context.output, author));
    words.map(|words| format!(", {words}")).unwrap_or_default()
}

async fn set(
    context: &Context,
    wanted: &[(&str, String)],
    change: &ChangeArgs,
) -> Result<Exit, Failure> {
    let assignment =
        |(key, value): &(&str, String)| Assignment { key: (*key).to_owned(), value: value.clone() };
    let assignments: Vec<_> = wanted.iter().map(assignment).collect();
    carry_out(context, &context.client(PATIENCE_CHANGE)?, &assignments, change).await
}

async fn limits(context: &Context, reader: &Reader) -> Result<Exit, Failure> {
    let settings = reader.client.settings().await?;
    let bounds = settings.settings.iter().filter(|setting| setting.key.starts_with(QUEUE_PREFIX));
    if context.output.is_json() {
        let (settings_version, settings) =
            (settings.version, bounds.map(SettingView::new).collect());
        reader
            .document(context, Body::Settings { settings_version, settings, lists: Vec::new() })?;
        return Ok(Exit::Ok);
    }
    let rows: Vec<_> = bounds.map(cells).collect();
    context.output.table(&["key", "value", "default", "range", "description"], &rows)?;
    reader.told();
    Ok(Exit::Ok)
}

async fn stats(context: &Context, reader: &Reader) -> Result<Exit, Failure> {
    let stats = reader.client.queue_stats().await?;
    let served = reader.client.served_queues().await?;
    let pools = pool::list_if_supported(&reader.client).await?;
    if context.output.is_json() {
        reader.document(context, Body::Queue(QueueView::new(&stats, &served, &pools)))?;
        return Ok(Exit::Ok);
    }
    totals(context, &stats)?;
    let rows = stats.priorities.iter().map(|priority| {
        let oldest = priority.oldest_ms.map(|ms| context.output.moment(ms));
        vec![priority.priority.to_string(), priority.queued.to_string(), dash(oldest)]
    });
    let rows: Vec<_> = rows.collect();
    if !rows.is_empty() {
        context.output.line("")?;
        context.output.table(&["priority", "queued", "oldest"], &rows)?;
    }
    let rows: Vec<_> = stats
        .tenants
        .iter()
        .map(|of| {
            let numbers = [of.queued, of.leased, of.weight].map(|number| number.to_string());
            [vec![of.tenant.clone()], numbers.to_vec()].concat()
        })
        .collect();
    if !rows.is_empty() {
        context.output.line("")?;
        context.output.table(&["tenant", "queued", "leased", "weight"], &rows)?;
    }
    let rows = served.iter().map(|queue| {
        let numbers = [queue.queued, queue.leased, queue.slots.into(), queue.jobs_max];
        let oldest = dash(queue.oldest_ms.map(|ms| context.output.moment(ms)));
        [vec![queue.model.clone()], numbers.map(|it| it.to_string()).to_vec(), vec![oldest]]
            .concat()
    });
    if !served.is_empty() {
        context.output.line("")?;
        let header = ["served model", "queued", "leased", "slots", "limit", "oldest"];
        context.output.table(&header, &rows.collect::<Vec<_>>())?;
    }
    if !pools.is_empty() {
        context.output.line("")?;
        pool::table(context, &pools)?;
    }
    reader.told();
    Ok(Exit::Ok)
}

fn totals(context: &Context, stats: &QueueStats) -> Result<(), Failure> {
    let rows = [
        ("queued", stats.queued.to_string()),
        ("queued in backoff", stats.delayed.to_string()),
        (Wording::stdout().name("leased"), stats.leased.to_string()),
        ("succeeded", stats.succeeded.to_string()),
        ("failed", stats.failed.to_string()),
        ("cancelled", stats.cancelled.to_string()),
        ("deleted", stats.forgotten.to_string()),
        ("paused", if stats.paused { "yes" } else { "no" }.to_owned()),
        ("queue limit", stats.jobs_max.to_string()),
        ("tenant limit", dash(stats.tenant_jobs_max)),
    ];
    let rows: Vec<_> = rows.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect();
    context.output.table(&["field", "value"], &rows)
}
