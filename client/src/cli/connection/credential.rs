//! Finds the API key: in a file, in the environment or in the context, in that order.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use atelier_client::ApiKey;
use atelier_proto::credentials::KEY_PREFIX;
use serde::{Deserialize, Serialize};

use crate::cli::failure::{Exit, Failure};
use crate::cli::output::format::HEADING;

const VARIABLE: &str = "ATELIER_API_KEY";
/// A longer file is not a key, and a device might never end.
const FILE_BYTES_MAX: u64 = 4096;

/// The sources of the API key. No flag takes the key itself, since other users can see arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Credential {
    /// Read the API key from this file [default: ATELIER_API_KEY, or the context's, or no key]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    api_key_file: Option<PathBuf>,
    /// The key of the context that supplied the endpoints.
    #[arg(skip)]
    pub(crate) of_context: Option<SavedKey>,
    /// The file may be a pipe, which can be read only once.
    #[arg(skip)]
    found: OnceLock<Option<ApiKey>>,
}

/// A key in the contexts file, not checked yet.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(transparent)]
pub(crate) struct SavedKey(String);

impl Credential {
    /// Returns the key, or `None` if no source has one.
    pub(crate) fn read(&self) -> Result<Option<&ApiKey>, Failure> {
        if let Some(found) = self.found.get() {
            return Ok(found.as_ref());
        }
        let found = self.find()?;
        Ok(self.found.get_or_init(|| found).as_ref())
    }

    fn find(&self) -> Result<Option<ApiKey>, Failure> {
        let variable = std::env::var_os(VARIABLE).unwrap_or_default();
        let variable = variable.to_string_lossy();
        let (source, text) = match (&self.api_key_file, &self.of_context) {
            (Some(path), _) => (path.display().to_string(), read_file(path)?),
            _ if !variable.trim().is_empty() => (VARIABLE.to_owned(), variable.into_owned()),
            (None, Some(saved)) => ("the context's api_key".to_owned(), saved.0.clone()),
            (None, None) => return Ok(None),
        };
        text.parse().map(Some).map_err(|error: atelier_client::ParseApiKeyError| {
            Failure::new(Exit::Usage, format!("{source} does not contain an API key"))
                .why([error.to_string()])
                .hint("use the line that `atelier key create` printed, and nothing else")
        })
    }
}

fn read_file(path: &Path) -> Result<String, Failure> {
    atelier_files::text::read_at_most(path, FILE_BYTES_MAX).map_err(|error| {
        let path = redact(&path.display().to_string());
        Failure::new(Exit::Usage, format!("cannot read {path}: {error}")).hint(format!(
            "--api-key-file takes the path of a file; to give the key itself, set {VARIABLE}"
        ))
    })
}

/// Cuts a line off where an API key begins.
pub(crate) fn redact(line: &str) -> String {
    match line.split_once(KEY_PREFIX) {
        Some((before, _)) => format!("{before}{KEY_PREFIX}(not shown)"),
        None => line.to_owned(),
    }
}

impl From<&ApiKey> for SavedKey {
    fn from(key: &ApiKey) -> Self {
        Self(key.expose_secret().to_owned())
    }
}

impl fmt::Debug for SavedKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("SavedKey(..)")
    }
}
