//! Reports that a request is being retried, and why.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use atelier_client::{OnRepeat, Repeat};
use tokio::sync::Notify;

use crate::cli::output::progress::LiveLine;

/// An election is over by then, and worth no word.
pub(super) const ELECTION: Duration = Duration::from_secs(2);

/// Tells each reason once: that there is no room at once, that nobody can serve the call after the
/// time of an election.
pub(crate) fn told(line: LiveLine, on_unserved: Arc<Notify>) -> OnRepeat {
    let (full, unserved) = (AtomicBool::new(false), AtomicBool::new(false));
    OnRepeat::from_fn(move |repeat| {
        if !repeat.full {
            on_unserved.notify_one();
        }
        let told = if repeat.full { &full } else { &unserved };
        let is_worth_a_word = repeat.full || repeat.spent >= ELECTION;
        if is_worth_a_word && !told.swap(true, Ordering::Relaxed) {
            line.remark(&words(repeat));
        }
    })
}

fn words(repeat: &Repeat) -> String {
    let Repeat { last, full, left, .. } = repeat;
    let (what, why) = match full {
        true => ("a limit was reached", last.why.clone()),
        false => ("no node can serve the request yet", last.to_string()),
    };
    let seconds = left.as_secs_f64().round();
    format!("{what}; retrying for up to {seconds} s (set by --timeout): {why}")
}
