//! `atelier cluster scaling`: how many slots the image queue or a pool needs.

use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::fleet::ScalingView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note};
use crate::cli::pool;

pub(super) async fn run(context: &Context, name: Option<String>) -> Result<Exit, Failure> {
    let client = context.any_client(PATIENCE_ASK)?;
    let scaling = match name {
        Some(name) => client.pool_scaling(&name).await.map_err(pool::refused)?,
        None => client.scaling().await?,
    };
    if scaling.stale {
        note(
            "warning: the signal is stale, because every node that responds is cut off or behind; \
             do not scale on it, and run `atelier doctor`",
        );
    }
    if context.output.is_json() {
        context.output.document(&Document::from(Body::Scaling(ScalingView::new(&scaling))))?;
        return Ok(Exit::Ok);
    }
    let rows = [
        ("slots needed", scaling.slots_needed.to_string()),
        ("ephemeral slots needed", scaling.ephemeral_slots_needed.to_string()),
        ("slots ready", scaling.slots.to_string()),
        ("ephemeral workers", scaling.ephemeral_workers.to_string()),
        ("unusable workers", scaling.unusable_workers.to_string()),
        ("jobs waiting", scaling.jobs_waiting.to_string()),
        ("jobs running", scaling.jobs_running.to_string()),
        ("oldest wait", format!("{} s", scaling.oldest_wait_s)),
        ("backlog", dash(scaling.backlog_s.map(|seconds| format!("{seconds:.1} s")))),
        ("drain time", format!("{} s", scaling.drain_s)),
        ("stale", if scaling.stale { "yes" } else { "no" }.to_owned()),
    ];
    let rows = rows.map(|(name, value)| vec![name.to_owned(), value]);
    context.output.table(&["field", "value"], &rows)?;
    Ok(Exit::Ok)
}
