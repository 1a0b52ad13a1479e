//! Everything that the CLI prints or writes: results, progress, errors and image files.

mod error;
pub(crate) mod files;
pub(crate) mod format;
pub(crate) mod json;
pub(crate) mod metadata;
pub(crate) mod printer;
pub(crate) mod progress;
pub(crate) mod spreadsheet;
pub(crate) mod text;
pub(crate) mod wording;
pub(crate) mod yaml;
