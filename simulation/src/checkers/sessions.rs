//! Whoever asks one process of one peer twice never sees the past after the present: monotonic reads,
//! and with them the reading of one's own writes there.
//!
//! That is as much as is promised. A peer answers from its own view, which only goes forward while it
//! runs (`node/ports/src/view.rs`); another peer's, or that of its next process, may be behind.

use super::ensure;
use super::linear::job::{follows, is_further};
use crate::operations::{Answer, Key, Operation, Phase, Seen, Server};
use std::collections::BTreeMap;

/// Judges a history.
///
/// # Errors
/// The first pair of answers that goes back.
pub fn check(history: &[Operation]) -> Result<(), String> {
    let mut served: BTreeMap<(Server, Key), Vec<&Operation>> = BTreeMap::new();
    for operation in history {
        if let Some(server) = operation.server.filter(|_| tells(operation)) {
            served.entry((server, operation.key)).or_default().push(operation);
        }
    }
    for mut asked in served.into_values() {
        let mut told = asked.clone();
        told.sort_by_key(|operation| operation.returned);
        asked.sort_by_key(|operation| operation.called);
        let (mut told, mut newest) = (told.into_iter().peekable(), None);
        for operation in asked {
            // Of answers that overlap the newer one counts; whoever goes back behind any goes back behind it.
            while let Some(before) = told.next_if(|before| before.precedes(operation)) {
                if newest.is_none_or(|newest| is_forward(newest, before)) {
                    newest = Some(before);
                }
            }
            if let Some(newest) = newest {
                ensure(is_forward(newest, operation), || {
                    format!("{newest}; after that {operation}")
                })?;
            }
        }
    }
    Ok(())
}

/// Whether an answer shows how far the process had come.
fn tells(operation: &Operation) -> bool {
    let answer = operation.answer().filter(|_| operation.returned.is_some());
    matches!(answer, Some(Answer::Job(_) | Answer::NoJob | Answer::Settings { .. }))
}

fn is_forward(before: &Operation, after: &Operation) -> bool {
    match (before.answer(), after.answer()) {
        (Some(Answer::Job(before)), Some(Answer::Job(after))) => is_later(before, after),
        (Some(Answer::Job(_)), Some(Answer::NoJob)) => false,
        (
            Some(Answer::Settings { version: before, .. }),
            Some(Answer::Settings { version: after, .. }),
        ) => before <= after,
        _ => true,
    }
}

fn is_later(before: &Seen, after: &Seen) -> bool {
    let is_called_off = after.phase == Phase::Cancelled && !before.phase.is_terminal();
    follows(before, after) || (is_called_off && is_further(before, after))
}
