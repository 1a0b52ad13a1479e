//! The configuration of an upstream.

use reqwest::Url;
use std::path::PathBuf;

/// The server that a node forwards requests to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamSettings {
    /// As [`base_url`] returns it; empty on a node without an upstream.
    pub url: String,
    /// The name that clients request.
    pub serves: String,
    /// The upstream's own name for the model; empty to find it in the upstream's list.
    pub model: String,
    /// Holds the upstream's API key; empty for none.
    pub key_file: PathBuf,
    /// Whether the upstream can continue an interrupted response.
    pub continuation: Continuation,
    /// How long the upstream may send nothing during a request.
    pub timeout_ms: u64,
    /// The program and its arguments; empty if something else starts the server.
    pub command: Vec<String>,
}

/// Whether an upstream continues a final assistant message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuation {
    /// If it passes a probe.
    Auto,
    /// It does.
    Always,
    /// It does not.
    Never,
}

impl Default for UpstreamSettings {
    fn default() -> Self {
        UpstreamSettings {
            url: String::new(),
            serves: String::new(),
            model: String::new(),
            key_file: PathBuf::new(),
            continuation: Continuation::Auto,
            timeout_ms: 600_000,
            command: Vec::new(),
        }
    }
}

impl UpstreamSettings {
    /// Returns whether an upstream is configured.
    #[must_use]
    pub fn is_set(&self) -> bool {
        !self.url.is_empty()
    }
}

impl Continuation {
    /// Parses the word that the configuration uses.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Auto, Self::Always, Self::Never].into_iter().find(|it| it.as_str() == text)
    }

    /// Returns the word that the configuration uses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Always => "always",
            Self::Never => "never",
        }
    }
}

/// Removes a final `/v1` and slash from an HTTP or HTTPS URL.
///
/// Returns `None` for any other text, and for a URL with credentials, a query or a fragment.
#[must_use]
pub fn base_url(text: &str) -> Option<String> {
    let mut url = Url::parse(text).ok()?;
    let is_valid = ["http", "https"].contains(&url.scheme())
        && url.username().is_empty()
        && url.password().or(url.query()).or(url.fragment()).is_none();
    let path = url.path().trim_end_matches('/').trim_end_matches("/v1").to_owned();
    url.set_path(&path);
    is_valid.then(|| url.as_str().trim_end_matches('/').to_owned())
}
