//! Finds who paused the queue, when and why.

use atelier_client::{Author, SettingValue, SettingsVersion};

use crate::cli::output::printer::Output;

/// The setting that gives out no more jobs.
pub(crate) const PAUSED: &str = "queue.paused";

/// Whose change paused the queue.
pub(crate) fn paused_by(history: &[SettingsVersion]) -> Option<&Author> {
    let pauses = |version: &&SettingsVersion| {
        let mut after = version.after.iter();
        after.any(|change| change.key == PAUSED && change.value == Some(SettingValue::Flag(true)))
    };
    history.iter().find(pauses).map(|version| &version.author)
}

/// Since when, by whom and why.
pub(crate) fn authored(output: Output, author: &Author) -> String {
    let mut words = format!("since {}", output.moment(author.at_ms));
    if !author.who.is_empty() {
        words += &format!(" by {}", author.who);
    }
    if !author.why.is_empty() {
        words += &format!(": {}", author.why);
    }
    words
}
