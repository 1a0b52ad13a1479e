//! `atelier context`: named connection settings in `~/.config/atelier/contexts.toml`.

pub(crate) mod args;
mod text;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use atelier_files::atomic::{self, Durability};
use serde::{Deserialize, Serialize};

use crate::cli::address::{node_url, of_member};
use crate::cli::connection::args::{Connection, ENDPOINT_DEFAULT};
use crate::cli::connection::context::Context;
use crate::cli::connection::credential::{SavedKey, redact};
use crate::cli::connection::tls::TlsFiles;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::cluster::ContextView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note};
use args::ContextCommand;

/// What the file holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Contexts {
    /// Which one is used where none is named.
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    #[serde(default)]
    contexts: BTreeMap<String, Named>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Named {
    endpoints: Vec<String>,
    /// Where this machine stands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    region: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    api_key: Option<SavedKey>,
    #[serde(default, skip_serializing_if = "TlsFiles::are_none")]
    tls: TlsFiles,
}

/// Fills in the endpoints: those named, else those of the context, else a peer on this machine. A
/// context brings its region and its certificates along, unless others are named. One that is named and unknown is never
/// passed over, whatever else the environment names.
pub(crate) fn resolve(connection: &mut Connection) -> Result<(), Failure> {
    if !connection.endpoints.is_empty() && connection.context.is_none() {
        return Ok(());
    }
    let known = match file() {
        Some(path) => load(&path)?,
        None => Contexts::default(),
    };
    if !connection.endpoints.is_empty() {
        let stray = connection.context.as_ref().filter(|name| !known.contexts.contains_key(*name));
        return stray.map_or(Ok(()), |name| Err(unknown(name)));
    }
    let Some(name) = connection.context.clone().or(known.current) else {
        connection.endpoints = vec![ENDPOINT_DEFAULT.to_owned()];
        return Ok(());
    };
    let named = known.contexts.get(&name).ok_or_else(|| unknown(&name))?;
    connection.endpoints.clone_from(&named.endpoints);
    connection.region = connection.region.take().or_else(|| named.region.clone());
    connection.credential.of_context.clone_from(&named.api_key);
    if connection.tls.are_none() {
        let copy = ca_copy(&name).filter(|copy| copy.exists());
        connection.tls = named.tls.clone().with_fallback_ca(copy);
    }
    Ok(())
}

pub(crate) fn run(context: &Context, command: ContextCommand) -> Result<Exit, Failure> {
    let path = required_file()?;
    let mut known = load(&path)?;
    match command {
        ContextCommand::List => return list(context, &known),
        ContextCommand::Add { name, endpoints } => {
            // Checked now, not when they are used.
            let speaks_tls = context.connection.tls.read()?.is_some();
            check_endpoints(&endpoints, speaks_tls)?;
            let region = context.connection.region.clone();
            let api_key = context.connection.credential.read()?.map(SavedKey::from);
            let tls = context.connection.tls.absolute()?;
            let named = Named { endpoints, region, api_key, tls };
            note_key(&name, &named, known.contexts.get(&name));
            let told = named.endpoints.join(",");
            if let Some(before) = known.contexts.insert(name.clone(), named) {
                let before = before.endpoints.join(",");
                note(&format!(
                    "replaced context {name}: endpoints changed from {before} to {told}"
                ));
            }
            known.current.get_or_insert(name);
        }
        ContextCommand::Use { name } => {
            if !known.contexts.contains_key(&name) {
                return Err(unknown(&name));
            }
            known.current = Some(name);
        }
        ContextCommand::Remove { name } => {
            known.contexts.remove(&name).ok_or_else(|| unknown(&name))?;
            known.current = known.current.filter(|current| *current != name);
            drop(ca_copy(&name).map(std::fs::remove_file));
        }
    }
    save(&path, &known)?;
    match &known.current {
        Some(current) => note(&format!("current context: {current}")),
        None => note(&format!("no current context: commands use {ENDPOINT_DEFAULT}")),
    }
    if let Ok(endpoints) = std::env::var("ATELIER_ENDPOINTS")
        && !endpoints.trim().is_empty()
    {
        note(&format!(
            "ATELIER_ENDPOINTS takes precedence: commands use {endpoints} until it is unset"
        ));
    }
    Ok(Exit::Ok)
}

/// Fails if a context has this name, since it may hold the only copy of another cluster's key.
pub(crate) fn check_unused(name: &str) -> Result<(), Failure> {
    if !load(&required_file()?)?.contexts.contains_key(name) {
        return Ok(());
    }
    Err(Failure::new(Exit::Conflict, format!("the context {name} already exists")).hint(format!(
        "choose another name, or delete it and its key with `atelier context remove {name}`"
    )))
}

/// Saves a new cluster's context, after [`check_unused`]. It becomes current only if no other is.
pub(crate) fn add_admin(
    name: &str,
    nodes: &[String],
    ca: &Path,
    key: SavedKey,
) -> Result<(), Failure> {
    let path = required_file()?;
    let mut known = load(&path)?;
    let endpoints = nodes.iter().map(|it| it.replacen("http://", "https://", 1)).collect();
    let tls = TlsFiles::of_ca(ca).absolute()?;
    let named = Named { endpoints, region: None, api_key: Some(key), tls };
    known.contexts.insert(name.to_owned(), named);
    let current = known.current.get_or_insert_with(|| name.to_owned()).clone();
    save(&path, &known).map_err(|failure| {
        Failure::new(Exit::Failed, format!("cannot write {}: {}", path.display(), failure.what))
            .hint("the cluster's files are complete; save its context with `atelier context add`")
    })?;
    if let Some(copy) = ca_copy(name) {
        std::fs::copy(ca, copy)?;
    }
    note(&format!("saved context {name} with the admin key; current context: {current}"));
    if current != name {
        note(&format!("warning: commands use {current} until you run: atelier context use {name}"));
    }
    for variable in ["ATELIER_ENDPOINTS", "ATELIER_CONTEXT", "ATELIER_CA", "ATELIER_API_KEY"] {
        if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
            note(&format!("warning: {variable} takes precedence until it is unset"));
        }
    }
    Ok(())
}

/// The key may come from the environment, so saving or dropping one is never silent.
fn note_key(name: &str, named: &Named, before: Option<&Named>) {
    if named.api_key.is_some() {
        note(&format!("context {name} includes the API key"));
    } else if before.is_some_and(|before| before.api_key.is_some()) {
        note(&format!("context {name} no longer has an API key; --api-key-file saves one"));
    }
}

fn list(context: &Context, known: &Contexts) -> Result<Exit, Failure> {
    let view = |(name, named): (&String, &Named)| ContextView {
        name: name.clone(),
        endpoints: named.endpoints.clone(),
        region: named.region.clone(),
        in_use: known.current.as_ref() == Some(name),
    };
    let contexts: Vec<_> = known.contexts.iter().map(view).collect();
    if context.output.is_json() {
        context.output.document(&Document::from(Body::Contexts { contexts }))?;
        return Ok(Exit::Ok);
    }
    let row = |one: &ContextView| {
        let used = if one.in_use { "yes" } else { "no" };
        let region = dash(one.region.as_ref());
        vec![one.name.clone(), used.to_owned(), one.endpoints.join(","), region]
    };
    let rows: Vec<_> = contexts.iter().map(row).collect();
    context.output.table(&["name", "current", "endpoints", "region"], &rows)?;
    Ok(Exit::Ok)
}

fn check_endpoints(endpoints: &[String], speaks_tls: bool) -> Result<(), Failure> {
    for endpoint in endpoints {
        node_url(endpoint).map_err(|expected| {
            Failure::new(Exit::Usage, format!("{endpoint:?} is not a valid endpoint: {expected}"))
        })?;
        of_member(endpoint, speaks_tls, "--ca FILE")?;
    }
    Ok(())
}

fn unknown(name: &str) -> Failure {
    Failure::new(Exit::NotFound, format!("there is no context {name:?}"))
        .hint("`atelier context list` lists the contexts")
}

fn required_file() -> Result<PathBuf, Failure> {
    file().ok_or_else(|| {
        Failure::new(Exit::Failed, "cannot locate the contexts file")
            .hint("set XDG_CONFIG_HOME or HOME")
    })
}

fn file() -> Option<PathBuf> {
    let filled = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let config = filled("XDG_CONFIG_HOME").map(PathBuf::from);
    let config = config.or_else(|| Some(PathBuf::from(filled("HOME")?).join(".config")));
    Some(config?.join("atelier/contexts.toml"))
}

/// Where `cluster init` leaves a copy of a context's CA, in case its directory is moved.
fn ca_copy(name: &str) -> Option<PathBuf> {
    file()
        .filter(|_| crate::cli::cluster::is_name(name))
        .map(|it| it.with_file_name(format!("{name}.ca.pem")))
}

fn load(path: &Path) -> Result<Contexts, Failure> {
    let text = match atelier_files::text::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        Err(error) => {
            let what = format!("cannot read {}: {error}", path.display());
            return Err(Failure::new(Exit::Failed, what));
        }
    };
    text::parse(&text).map_err(|reason| {
        Failure::new(Exit::Failed, format!("cannot read {}", path.display()))
            .why(reason.lines().map(redact))
            .hint("fix or delete the file")
    })
}

/// Replaces the file atomically. It holds API keys, so only its owner can read it.
fn save(path: &Path, contexts: &Contexts) -> Result<(), Failure> {
    std::fs::create_dir_all(atomic::directory_of(path))?;
    let text = toml::to_string(contexts).map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot write the contexts: {error}"))
    })?;
    Ok(atomic::write(path, text.as_bytes(), atomic::SECRET, Durability::Contents)?)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;

    #[test]
    fn what_is_saved_is_loaded() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("deep/contexts.toml");
        assert_eq!(load(&path).unwrap(), Contexts::default());
        let endpoints = vec!["http://a:1".into(), "http://b:1".into()];
        let named = Named {
            endpoints,
            region: Some("north".into()),
            api_key: None,
            tls: TlsFiles::default(),
        };
        let contexts =
            Contexts { current: Some("home".into()), contexts: [("home".into(), named)].into() };
        save(&path, &contexts).unwrap();
        save(&path, &contexts).unwrap();
        assert_eq!(load(&path).unwrap(), contexts);
        std::fs::write(&path, "curent = 1").unwrap();
        assert!(load(&path).unwrap_err().why.iter().any(|line| line.contains("curent")));
    }
}
