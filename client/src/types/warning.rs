//! A job's warnings.

use std::fmt;

/// A part of a request that was not applied as sent. The job still runs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Warning {
    /// Stable, such as `prompt_truncated`.
    pub code: String,
    /// The request field that it is about; empty for none.
    pub field: String,
    /// In English.
    pub message: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.field.as_str() {
            "" => out.write_str(&self.message),
            field => write!(out, "{} (field: {field})", self.message),
        }
    }
}
