//! A job's warnings: the parts of its request that were not applied as sent.

use crate::limits::{NAME_BYTES_MAX, TEXT_BYTES_MAX, WARNINGS_MAX};

/// A part of a request that was not applied as sent. The job runs all the same.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Warning {
    /// Stable, for example `prompt_truncated`.
    pub code: String,
    /// The request field that it is about; empty for none.
    pub field: String,
    /// In English.
    pub message: String,
}

/// Fits warnings into the limits: drops repeats, shortens texts to one bounded line, and replaces
/// those beyond [`WARNINGS_MAX`] with one that counts them.
pub fn bounded(warnings: impl IntoIterator<Item = Warning>) -> Vec<Warning> {
    let (mut kept, mut omitted) = (Vec::new(), 0_usize);
    for Warning { code, field, message } in warnings {
        let warning = Warning {
            code: one_line(&code, NAME_BYTES_MAX),
            field: one_line(&field, NAME_BYTES_MAX),
            message: one_line(&message, TEXT_BYTES_MAX),
        };
        match kept.contains(&warning) {
            true => {}
            false if kept.len() < WARNINGS_MAX => kept.push(warning),
            false => omitted += 1,
        }
    }
    if omitted > 0 {
        kept[WARNINGS_MAX - 1] = Warning {
            code: "warnings_omitted".to_owned(),
            field: String::new(),
            message: format!("{} more warnings were omitted", omitted + 1),
        };
    }
    kept
}

/// Returns an upper bound of the bytes that warnings take in a log entry or a snapshot.
pub fn encoded_bytes(warnings: &[Warning]) -> usize {
    const FRAMING: usize = 16;
    warnings.iter().map(|it| FRAMING + it.code.len() + it.field.len() + it.message.len()).sum()
}

fn one_line(text: &str, bytes_max: usize) -> String {
    const ELLIPSIS: &str = "...";
    let line = text.replace(char::is_control, " ");
    if line.len() <= bytes_max {
        return line;
    }
    [&line[..line.floor_char_boundary(bytes_max - ELLIPSIS.len())], ELLIPSIS].concat()
}
