//! What happens to the data of a leaving member: the progress of copying it, or its loss.

use std::time::Duration;

use atelier_client::{CopyCondition, HandOverProgress, Inventory, InventoryScope, NodeId};
use tokio::time::Instant;

use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Failure, reason};
use crate::cli::output::json::member::{LossView, LostItemView};
use crate::cli::output::progress::Progress;
use crate::cli::output::text::{named, note, plain};

/// Between two lines of progress, if standard error is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// Returns a callback that shows the progress on standard error.
pub(super) fn show_progress(context: &Context, node: NodeId) -> impl FnMut(&HandOverProgress) {
    let mut shown: Option<Progress> = None;
    let mut last_line: Option<Instant> = None;
    move |progress| {
        let shown = shown.get_or_insert_with(|| {
            let hint = format!("run the command again if member {node} is still listed");
            context.say_on_interrupt(hint);
            Progress::new(&context.line)
        });
        if shown.is_live() || last_line.is_none_or(|at| at.elapsed() >= LINE_EVERY) {
            shown.fill((progress.total > 0).then_some((progress.done, progress.total)));
            shown.say(&describe_progress(progress));
            last_line = Some(Instant::now());
        }
    }
}

fn describe_progress(HandOverProgress { done, total, item, .. }: &HandOverProgress) -> String {
    let percent = (u128::from(*done) * 100).checked_div(u128::from(*total));
    let item = if item.is_empty() { String::new() } else { format!(" ({})", plain(item)) };
    match percent {
        Some(percent) if item.is_empty() => format!("verifying the staying copies: {percent}%"),
        Some(percent) => format!("copying data to the staying members: {percent}%{item}"),
        None => "checking what the staying members store".to_owned(),
    }
}

/// Finds and prints what only a member stores. A failure to find out does not stop the command.
pub(super) async fn announce_loss(context: &Context, node: NodeId) -> Result<LossView, Failure> {
    let client = context.any_client(PATIENCE_CHANGE)?;
    let loss = match client.inventory(InventoryScope::Without(node)).await {
        Ok(Some(inventory)) => loss_of(&inventory, node),
        Ok(None) => unknown("the responding node is too old to report it".to_owned()),
        Err(error) => unknown(reason(&Failure::from(error))),
    };
    note(&describe_loss(&loss, node));
    Ok(loss)
}

/// For a dry run: prints what the hand-over would have to copy, or else refuse.
pub(super) async fn announce_risk(context: &Context, node: NodeId) -> Result<(), Failure> {
    let client = context.any_client(PATIENCE_CHANGE)?;
    let inventory = client.inventory(InventoryScope::Without(node)).await.ok().flatten();
    let loss = inventory.map(|inventory| loss_of(&inventory, node));
    if let Some(loss) = loss.filter(|loss| loss.count > 0) {
        note(&describe_loss(&loss, node));
        note(&format!(
            "the command first copies this from member {node}, and refuses if it cannot"
        ));
    }
    Ok(())
}

fn loss_of(inventory: &Inventory, node: NodeId) -> LossView {
    let missing = inventory.items.iter().filter(|item| item.condition == CopyCondition::Missing);
    LossView {
        count: inventory.missing,
        items: missing.map(LostItemView::new).collect(),
        unresponsive: inventory.unresponsive.iter().copied().filter(|it| *it != node).collect(),
        incomplete: (!inventory.complete).then(|| "the check timed out".to_owned()),
    }
}

fn unknown(why: String) -> LossView {
    LossView { incomplete: Some(why), ..LossView::default() }
}

fn describe_loss(loss: &LossView, node: NodeId) -> String {
    let mut lines = Vec::new();
    if loss.count > 0 {
        lines.push(format!("warning: without member {node}, the following will be lost:"));
        lines.extend(loss.items.iter().map(|item| format!("  {}", plain(&item.description))));
        let unnamed = loss.count.saturating_sub(loss.items.len() as u64);
        lines.extend((unnamed > 0).then(|| format!("  and {unnamed} more")));
        if !loss.unresponsive.is_empty() {
            let nodes = named(&loss.unresponsive);
            lines.push(format!("{nodes} did not report, and may have copies"));
        }
    }
    match &loss.incomplete {
        Some(why) => lines.push(format!("warning: cannot list all that will be lost: {why}")),
        None if lines.is_empty() => lines.push(format!("no data is lost with member {node}")),
        None => {}
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_that_is_unknown_is_not_reported_as_none() {
        assert_eq!(describe_loss(&LossView::default(), 3), "no data is lost with member 3");
        let text = describe_loss(&loss_of(&Inventory::default(), 3), 3);
        assert_eq!(text, "warning: cannot list all that will be lost: the check timed out");
    }
}
