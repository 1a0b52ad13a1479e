//! The three sources of settings, and what is told of those that do not fit.

use super::Config;
use super::fields::{self, Field, Kind};
use atelier_files::hints::{syntax_hint, value_hint};
use atelier_state::settings;
use atelier_suggest::is_typo;
use std::collections::BTreeSet;
use std::fmt;
use toml::Value;

/// What every environment variable of ours begins with.
const PREFIX: &str = "ATELIER_";

/// More keys than these are not suggested.
const MEANT_MAX: usize = 3;

/// Variables of the prefix that are not settings of a peer: where the file is, what its engines
/// read, and what the command line client and the build scripts read in the same shell.
const FOREIGN: &[&str] = &[
    "ATELIER_CONFIG",
    "ATELIER_API_KEY",
    "ATELIER_CA",
    "ATELIER_CERTIFICATE",
    "ATELIER_CONTEXT",
    "ATELIER_CPU_MAX_ISA",
    "ATELIER_CUDA_WITHOUT",
    "ATELIER_ENDPOINTS",
    "ATELIER_KEY",
    "ATELIER_METADATA",
    "ATELIER_PROGRAMS",
    "ATELIER_REGION",
    "ATELIER_TIMEOUT",
    "ATELIER_URL",
    "ATELIER_WORKER_TOKEN",
];
/// The keys whose values are never shown.
pub(super) const SECRETS: [&str; 2] = ["cluster_token", "cluster_token_secondary"];

/// The client's name for the model directory, which `atelier demo` reads, means the same here; its
/// full name outranks it.
const MODEL_ALIAS: (&str, &str) = ("ATELIER_MODEL", "ATELIER_ENGINE_MODEL");

/// Where settings come from, in rising rank.
#[derive(Clone, Default)]
pub struct Sources {
    /// Name and text of the TOML file.
    pub file: Option<(String, String)>,
    /// The whole environment; what does not begin with `ATELIER_` is passed over.
    pub environment: Vec<(String, String)>,
    /// Settings from the command line.
    pub flags: Vec<Setting>,
}

/// One setting from the command line.
#[derive(Clone)]
pub struct Setting {
    /// How the user wrote it, for example `--http`.
    pub flag: String,
    /// The key, for example `listen.http`.
    pub key: String,
    /// The value as text.
    pub value: String,
}

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The setting, in dotted form.
    pub key: String,
    /// What is wrong, expected and got.
    pub text: String,
    /// Which source said it; empty where it is the whole that does not fit.
    pub origin: String,
}

/// Every fault of a configuration, one a line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Faults(pub Vec<Fault>);

impl fmt::Debug for Sources {
    /// Omits the values, which may include the cluster token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.file.as_ref().map(|(name, _)| name);
        f.debug_struct("Sources")
            .field("file", &file)
            .field("flags", &self.flags)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Setting {
    /// Omits the value, which may be the cluster token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setting").field("key", &self.key).finish_non_exhaustive()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.text)?;
        if self.origin.is_empty() { Ok(()) } else { write!(f, " (from {})", self.origin) }
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.0.len() == 1 { "error" } else { "errors" };
        write!(f, "the configuration has {} {noun}", self.0.len())?;
        self.0.iter().try_for_each(|fault| write!(f, "\n  {fault}"))
    }
}

impl Fault {
    /// A fault of the whole, not of one source.
    pub(super) fn relation(key: &str, expected: &str, got: String) -> Self {
        let text = format!("expected {expected}, got {got}");
        Self { key: key.to_owned(), text, origin: String::new() }
    }

    fn syntax(file: &str, content: &str, error: &toml::de::Error) -> Self {
        let hint = error.span().and_then(|span| syntax_hint(content, span.start));
        let hint = hint.map(|hint| format!("\nhint: {hint}")).unwrap_or_default();
        let text = format!("invalid TOML: {}{hint}", error.to_string().trim_end());
        Self { key: file.to_owned(), text, origin: String::new() }
    }

    fn value(field: &Field, got: &str, origin: &str) -> Self {
        // An invalid fingerprint may be the key itself, and a URL may have keys before an `@`.
        let is_secret = SECRETS.contains(&field.key)
            || ["auth.admin_key", "storage.credentials"].contains(&field.key)
            || got.to_ascii_uppercase().contains("AGE-SECRET-KEY-")
            || ["storage.url", "storage.endpoint", "engine.upstream"].contains(&field.key)
                && got.contains(['@', '?', '…']);
        let got = if is_secret { "an invalid value (not shown)" } else { got };
        let text = format!("expected {}, got {got}", field.expected);
        Self { key: field.key.to_owned(), text, origin: origin.to_owned() }
    }
}

/// Applies all sources in rising rank, and answers what did not fit.
pub(super) fn apply_all(config: &mut Config, sources: &Sources) -> Vec<Fault> {
    let mut faults = Vec::new();
    if let Some((name, text)) = &sources.file {
        let bundled = bundled_config(text);
        let text = bundled.as_ref().unwrap_or(text);
        match text.parse::<toml::Table>() {
            Ok(table) => apply_table(config, "", &table, name, &mut faults),
            Err(error) => faults.push(Fault::syntax(name, text, &error)),
        }
    }
    let own_name_is_set = sources.environment.iter().any(|(name, _)| name == MODEL_ALIAS.1);
    for (variable, value) in &sources.environment {
        let ours = variable.starts_with(PREFIX) && !FOREIGN.contains(&variable.as_str());
        let is_alias = variable == MODEL_ALIAS.0;
        if !ours || is_alias && own_name_is_set {
            continue;
        }
        let name = if is_alias { MODEL_ALIAS.1 } else { variable };
        match fields::all().find(|field| variable_of(field.key) == name) {
            Some(field) => apply_text(config, field, value, variable, &mut faults),
            None if is_service_link(variable, value) => {}
            None => {
                let known = fields::all().map(|field| variable_of(field.key));
                faults.push(unknown(variable, "variable", known, ""));
            }
        }
    }
    for Setting { flag, key, value } in &sources.flags {
        match fields::all().find(|field| field.key == *key) {
            Some(field) => apply_text(config, field, value, flag, &mut faults),
            None => faults.push(unknown(key, "key", keys(), flag)),
        }
    }
    faults
}

/// Whether Kubernetes sets this variable in every pod, for a Service such as `atelier` or
/// `atelier-voters`: `NAME_SERVICE_HOST`, `NAME_SERVICE_PORT[_PORTNAME]`, `NAME_PORT=tcp://…` and
/// `NAME_PORT_7860_TCP[_…]`.
fn is_service_link(variable: &str, value: &str) -> bool {
    let is_protocol = |word: &str| ["TCP", "UDP", "SCTP"].contains(&word);
    let words = Vec::from_iter(variable.split('_'));
    (1..words.len()).any(|start| match words[start..] {
        ["SERVICE", "HOST"] | ["SERVICE", "PORT", ..] => true,
        ["PORT"] => value.split_once("://").is_some_and(|it| is_protocol(&it.0.to_uppercase())),
        ["PORT", port, protocol, ..] => port.parse::<u16>().is_ok() && is_protocol(protocol),
        _ => false,
    })
}

/// The environment variable of a key.
fn variable_of(key: &str) -> String {
    format!("{PREFIX}{}", key.replace('.', "_").to_uppercase())
}

fn apply_text(
    config: &mut Config,
    field: &Field,
    text: &str,
    origin: &str,
    faults: &mut Vec<Fault>,
) {
    if text.ends_with('\r') {
        let text = "the value ends with a carriage return; save the script or environment file \
                    with LF line endings"
            .to_owned();
        faults.push(Fault { key: field.key.to_owned(), text, origin: origin.to_owned() });
    } else if !(field.set)(config, text) {
        faults.push(Fault::value(field, &format!("`{text}`"), origin));
    }
}

/// Returns the configuration in a bundle of `atelier cluster init`; `None` for any other file.
fn bundled_config(text: &str) -> Option<String> {
    let bundle = text.parse::<toml::Table>().ok().filter(|it| it.contains_key("certificate"))?;
    Some(bundle.get("config")?.as_str()?.to_owned())
}

fn apply_table(
    config: &mut Config,
    parent: &str,
    table: &toml::Table,
    origin: &str,
    faults: &mut Vec<Fault>,
) {
    for (name, value) in table {
        let key = if parent.is_empty() { name.clone() } else { format!("{parent}.{name}") };
        let field = fields::all().find(|field| field.key == key);
        let is_table = fields::all().any(|field| field.key.starts_with(&format!("{key}.")));
        if let Some(text) = field.and(value.as_str()).and_then(value_hint) {
            faults.push(Fault { key, text, origin: origin.to_owned() });
            continue;
        }
        match (field, value) {
            (Some(field), value) => match text_of(field.kind, value) {
                Some(text) if (field.set)(config, &text) => {}
                _ => faults.push(Fault::value(field, &shown(value), origin)),
            },
            (None, Value::Table(table)) if is_table => {
                apply_table(config, &key, table, origin, faults);
            }
            (None, value) if is_table => faults.push(Fault {
                text: format!("expected a table [{key}], got {}", shown(value)),
                key,
                origin: origin.to_owned(),
            }),
            (None, Value::Table(_)) => faults.push(unknown(&key, "table", tables(), origin)),
            (None, _) => faults.push(unknown(&key, "key", keys(), origin)),
        }
    }
}

/// A TOML value as the text that `Field::set` reads; none where its type is not the field's.
fn text_of(kind: Kind, value: &Value) -> Option<String> {
    match (kind, value) {
        (Kind::Number, Value::Integer(number)) => Some(number.to_string()),
        (Kind::Switch, Value::Boolean(switch)) => Some(switch.to_string()),
        (Kind::Text | Kind::List, Value::String(text)) => Some(text.clone()),
        (Kind::List, Value::Array(entries)) => {
            let entries: Option<Vec<&str>> = entries.iter().map(Value::as_str).collect();
            Some(entries?.join(","))
        }
        (Kind::Array, Value::Array(_)) => Some(value.to_string()),
        (Kind::Peers, Value::Array(peers)) => {
            let peers: Option<Vec<String>> = peers.iter().map(peer_text).collect();
            Some(peers?.join(","))
        }
        _ => None,
    }
}

fn peer_text(value: &Value) -> Option<String> {
    let table = value.as_table().filter(|table| table.len() == 2)?;
    let id = table.get("id")?.as_integer()?;
    let address = table.get("address")?.as_str().filter(|address| !address.contains(','))?;
    Some(format!("{id}={address}"))
}

/// How a value is shown in a fault: its TOML text, in one line and not too long.
fn shown(value: &Value) -> String {
    const SHOWN_CHARS_MAX: usize = 120;
    let text = value.to_string().replace('\n', " ");
    let cut: String = text.chars().take(SHOWN_CHARS_MAX).collect();
    if cut.len() < text.len() { format!("`{cut}…`") } else { format!("`{cut}`") }
}

fn keys() -> impl Iterator<Item = String> {
    fields::all().map(|field| field.key.to_owned())
}

fn tables() -> impl Iterator<Item = String> {
    keys().filter_map(|key| Some(key.rsplit_once('.')?.0.to_owned()))
}

fn unknown(key: &str, noun: &str, known: impl Iterator<Item = String>, origin: &str) -> Fault {
    let known = BTreeSet::from_iter(known);
    let typos = known.iter().filter(|known| is_typo(key, known));
    let mut meant = Vec::from_iter(typos.map(String::as_str));
    if meant.is_empty() {
        meant.extend(known.iter().map(String::as_str).filter(|known| is_misplaced(key, known)));
    }

    let hint = match meant.len() {
        _ if is_cluster_setting(key) => {
            "; cluster settings are changed with `atelier config set`".to_owned()
        }
        1..=MEANT_MAX => format!("; did you mean {}?", meant.join(" or ")),
        _ => String::new(),
    };
    let text = format!("unknown {noun}{hint}");
    Fault { key: key.to_owned(), text, origin: origin.to_owned() }
}

/// Whether `key` is a known key in another table, or a known variable without its table.
fn is_misplaced(key: &str, known: &str) -> bool {
    match key.strip_prefix(PREFIX) {
        Some(name) => known.ends_with(&format!("_{name}")),
        None => key.rsplit('.').next() == known.rsplit('.').next(),
    }
}

/// Whether a key, a table or a variable names something that the cluster replicates.
fn is_cluster_setting(name: &str) -> bool {
    settings::fields().any(|field| {
        let table = field.key.split('.').next();
        field.key == name || table == Some(name) || variable_of(field.key) == name
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(variable: &str, value: &str) -> usize {
        let environment = vec![(variable.to_owned(), value.to_owned())];
        apply_all(&mut Config::default(), &Sources { environment, ..Sources::default() }).len()
    }

    #[test]
    fn an_unknown_key_gets_the_right_hint_or_none() {
        for (text, expected) in [
            ("model = '/srv/model'", "did you mean engine.model?"),
            ("[retention]\nage_s = 60", "atelier config set"),
            ("[jobs]\ndeadline_s = 2", "atelier config set"),
            ("[server]\nport = 1", "unknown table"),
        ] {
            let sources = Sources { file: Some(("f".into(), text.into())), ..Sources::default() };
            let faults = apply_all(&mut Config::default(), &sources);
            assert!(faults[0].text.trim_end_matches('`').ends_with(expected), "{text}: {faults:?}");
        }
    }

    #[test]
    fn a_switch_is_read_in_any_case() {
        for field in fields::all().filter(|field| matches!(field.kind, Kind::Switch)) {
            assert_eq!(faults(&variable_of(field.key), "FALSE"), 0, "{}", field.key);
        }
    }

    #[test]
    fn the_variables_of_kubernetes_services_are_ignored() {
        for service in ["ATELIER", "ATELIER_VOTERS"] {
            for (suffix, value) in [
                ("SERVICE_HOST", "10.0.0.9"),
                ("SERVICE_PORT", "7860"),
                ("SERVICE_PORT_GRPC", "7861"),
                ("PORT", "tcp://10.0.0.9:7860"),
                ("PORT_7860_TCP", "tcp://10.0.0.9:7860"),
                ("PORT_7860_TCP_ADDR", "10.0.0.9"),
            ] {
                assert_eq!(faults(&format!("{service}_{suffix}"), value), 0, "{service}_{suffix}");
            }
        }
        assert_eq!(faults("ATELIER_PORT", "8000"), 1, "a user expects this to have an effect");
    }
}
