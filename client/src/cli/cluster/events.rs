//! `atelier status --events`: one row for each of the cluster's last events.

use atelier_client::ClusterEvent;
use atelier_json::{list, views};

use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note, rfc3339};

const HEADER: [&str; 6] = ["time", "event", "subject", "ended", "count", "first"];

views! {
    EventView(event: &ClusterEvent) {
        kind: String,
        node: Option<u64>,
        region: Option<String>,
        cause: Option<String>,
        count: u32,
        first: String = rfc3339(event.first_ms),
        last: String = rfc3339(event.last_ms),
        ended: Option<String> = event.ended_ms.map(rfc3339),
    };
}

pub(crate) async fn run(context: &Context) -> Result<Exit, Failure> {
    let mut events = context.any_client(PATIENCE_ASK)?.cluster_events().await?;
    events.sort_by_key(|event| event.last_ms);

    if context.output.is_json() {
        let events = list(&events, EventView::new);
        context.output.document(&Document::from(Body::ClusterEvents { events }))?;
    } else if events.is_empty() {
        note("no events are recorded; a cluster records them from feature level 27 on");
    } else {
        let rows = Vec::from_iter(events.iter().map(row));
        context.output.table(&HEADER, &rows)?;
    }
    Ok(Exit::Ok)
}

/// The times are absolute in a terminal too, so that they can be matched with leases and logs.
fn row(event: &ClusterEvent) -> Vec<String> {
    let subject = match &event.region {
        Some(region) => format!("to {region} ({})", dash(event.cause.as_ref())),
        None => format!("node {}", dash(event.node)),
    };
    vec![
        rfc3339(event.last_ms),
        event.kind.clone(),
        subject,
        dash(event.ended_ms.map(rfc3339)),
        event.count.to_string(),
        dash((event.count > 1).then(|| rfc3339(event.first_ms))),
    ]
}
