//! The table of settings: key, type, range, documentation, and how each is read and written.
//!
//! One definition serves the file, the environment, the flags, the printed default file and the
//! faults. Each TOML table has its own module in `fields/`.

use super::{Config, Member};
use atelier_ports::dial::address_of;

/// What a TOML value of this field must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Number,
    Switch,
    Text,
    /// Comma-separated text, or an array of strings.
    List,
    /// An array of strings, in TOML syntax in every source.
    Array,
    /// `[{ id = 1, address = "http://…" }]` in TOML; `1=http://…,2=http://…` elsewhere.
    Peers,
}

/// One setting.
pub(super) struct Field {
    pub(super) key: &'static str,
    pub(super) kind: Kind,
    /// The range, as a fault tells it.
    pub(super) expected: &'static str,
    /// What it is, its unit, and why one would change it.
    pub(super) doc: &'static str,
    /// Takes a text; `false` where it is not what is expected.
    pub(super) set: fn(&mut Config, &str) -> bool,
    /// The value in TOML syntax.
    pub(super) get: fn(&Config) -> String,
}

macro_rules! number {
    ($key:literal, $min:literal ..= $max:literal, $unit:literal, $($at:ident).+, $doc:literal) => {
        Field {
            key: $key,
            kind: super::Kind::Number,
            expected: concat!("an integer from ", $min, " to ", $max, $unit),
            doc: $doc,
            set: |config, text| {
                let value = text.parse().ok().filter(|value| ($min..=$max).contains(value));
                value.map(|value| config.$($at).+ = value).is_some()
            },
            get: |config| config.$($at).+.to_string(),
        }
    };
}

macro_rules! switch {
    ($key:literal, $($at:ident).+, $doc:literal) => {
        Field {
            key: $key,
            kind: super::Kind::Switch,
            expected: "true or false",
            doc: $doc,
            set: |config, text| {
                text.to_lowercase().parse().map(|value| config.$($at).+ = value).is_ok()
            },
            get: |config| config.$($at).+.to_string(),
        }
    };
}

macro_rules! text {
    ($key:literal, $expected:literal, $parse:expr, $print:expr, $($at:ident).+, $doc:literal) => {
        Field {
            key: $key,
            kind: super::Kind::Text,
            expected: $expected,
            doc: $doc,
            set: |config, text| $parse(text).map(|value| config.$($at).+ = value).is_some(),
            get: |config| super::quote(&$print(&config.$($at).+)),
        }
    };
}

macro_rules! list {
    ($($arguments:tt)+) => {
        Field { kind: super::Kind::List, ..text!($($arguments)+) }
    };
}

// Declared after the macros, which they use.
mod auth;
mod backup;
mod engine;
mod general;
mod jobs;
mod listen;
mod raft;
mod shutdown;
mod storage;
mod tls;
mod upstream;

/// The keys of `[engine]`, except those of an upstream.
pub(super) const ENGINE: &[Field] = engine::FIELDS;
/// The keys of an upstream.
pub(super) const UPSTREAM: &[Field] = upstream::FIELDS;
/// The value of `engine.protocol` for a served model.
pub(super) const RELAY: &str = "openai";

/// The sections, in the order of the printed file.
const SECTIONS: &[&[Field]] = &[
    general::FIELDS,
    listen::FIELDS,
    tls::FIELDS,
    auth::FIELDS,
    raft::FIELDS,
    jobs::FIELDS,
    ENGINE,
    UPSTREAM,
    shutdown::FIELDS,
    storage::FIELDS,
    backup::FIELDS,
];

/// Returns every setting.
pub(super) fn all() -> impl Iterator<Item = &'static Field> {
    SECTIONS.iter().copied().flatten()
}

/// Peers as environment and flags write them.
pub(super) fn peers_text(peers: &[Member]) -> String {
    let peer = |p: &Member| format!("{}={}", p.id, p.address);
    peers.iter().map(peer).collect::<Vec<_>>().join(",")
}

/// Reads a node's URL, and keeps its scheme, `http` or `https`, until the TLS settings are known.
fn node_url(text: &str) -> Option<String> {
    address_of(&text.replacen("https://", "http://", 1)).map(|_| text.to_owned())
}

fn address_or_nothing(text: &str) -> Option<String> {
    if text.is_empty() { Some(String::new()) } else { node_url(text) }
}

fn path(text: &str) -> Option<std::path::PathBuf> {
    Some(text.into())
}

fn path_text(path: &std::path::Path) -> String {
    path.display().to_string()
}

/// A TOML basic string.
fn quote(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}
