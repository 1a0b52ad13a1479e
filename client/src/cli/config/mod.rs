//! `atelier config`: cluster settings, their history and the audit log.

pub(crate) mod args;
pub(crate) mod change;
mod lists;

use std::collections::BTreeMap;

use atelier_client::{Setting, SettingChange, SettingValue, Settings, SettingsVersion};

use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::Body;
use crate::cli::output::json::queue::{
    AuthorView, ListView, SettingDifference, SettingView, TrailView, VersionView,
};
use crate::cli::output::text::{dash, note};
use args::{ChangeArgs, ConfigCommand};
use change::{Changes, carry_out, cells, find, submit, table};

pub(crate) async fn run(context: &Context, command: ConfigCommand) -> Result<Exit, Failure> {
    match command {
        ConfigCommand::Get { keys, stale } => {
            get(context, &Reader::new(context, stale).await?, &keys).await
        }
        ConfigCommand::Set { assignments, change } => {
            let client = context.client(PATIENCE_CHANGE)?;
            carry_out(context, &client, &assignments, &change).await
        }
        ConfigCommand::Diff { from, to, stale } => {
            diff(context, &Reader::new(context, stale).await?, from, to).await
        }
        ConfigCommand::History { stale } => {
            history(context, &Reader::new(context, stale).await?).await
        }
        ConfigCommand::Undo(change) => undo(context, change).await,
        ConfigCommand::Trail { limit, stale } => {
            trail(context, &Reader::new(context, stale).await?, limit).await
        }
    }
}

async fn get(context: &Context, reader: &Reader, keys: &[String]) -> Result<Exit, Failure> {
    let (settings, all_lists) = reader.client.settings_and_lists().await?;
    let (mut shown, mut lists): (Vec<&Setting>, _) = match keys {
        [] => (settings.settings.iter().collect(), all_lists.clone()),
        _ => (Vec::new(), Vec::new()),
    };
    for key in keys {
        if lists::is_list(&all_lists, key) {
            lists.push(lists::get(&all_lists, key)?);
            continue;
        }
        shown.push(find(&settings, key).ok_or_else(|| {
            Failure::new(Exit::NotFound, format!("there is no setting {key}"))
                .hint("`atelier config get` lists them")
        })?);
    }
    if context.output.is_json() {
        let settings_version = settings.version;
        let settings = shown.into_iter().map(SettingView::new).collect();
        let lists = lists.iter().map(ListView::new).collect();
        reader.document(context, Body::Settings { settings_version, settings, lists })?;
        return Ok(Exit::Ok);
    }
    if let [key] = keys {
        let value = shown.first().map(|setting| setting.value.to_string());
        context.output.line(&value.unwrap_or_else(|| lists::items(&lists, key).join(",")))?;
        reader.told();
        return Ok(Exit::Ok);
    }
    let mut rows: Vec<_> = shown.into_iter().map(cells).collect();
    rows.extend(lists.iter().map(lists::cells));
    context.output.table(&["key", "value", "default", "range", "description"], &rows)?;
    note(&format!("version {}", settings.version));
    reader.told();
    Ok(Exit::Ok)
}

async fn diff(
    context: &Context,
    reader: &Reader,
    from: Option<u64>,
    to: Option<u64>,
) -> Result<Exit, Failure> {
    let (settings, lists) = reader.client.settings_and_lists().await?;
    let differences = match from {
        None => [from_defaults(&settings), lists::from_defaults(&lists)].concat(),
        Some(from) => {
            let history = reader.client.settings_history().await?;
            let to = to.unwrap_or(settings.version);
            let of_values = between(&settings, &history, from, to)?;
            [of_values, lists::between(&lists, &history, from, to)].concat()
        }
    };
    if context.output.is_json() {
        let body = Body::SettingsDiff {
            settings_version: settings.version,
            from,
            to,
            changes: differences,
        };
        reader.document(context, body)?;
        return Ok(Exit::Ok);
    }
    table(context, &differences)?;
    reader.told();
    Ok(Exit::Ok)
}

fn from_defaults(settings: &Settings) -> Vec<SettingDifference> {
    let changed = settings.settings.iter().filter(|setting| setting.value != setting.default);
    changed.map(|s| SettingDifference::new(&s.key, s.default, s.value)).collect()
}

/// What differs between two versions, from the history of what lies between them.
fn between(
    settings: &Settings,
    history: &[SettingsVersion],
    from: u64,
    to: u64,
) -> Result<Vec<SettingDifference>, Failure> {
    let oldest = history.last().map_or(settings.version, |oldest| oldest.version - 1);
    for version in [from, to] {
        if !(oldest..=settings.version).contains(&version) {
            let newest = settings.version;
            let what = format!(
                "version {version} is not in the history, which has versions {oldest} to {newest}"
            );
            return Err(Failure::new(Exit::NotFound, what)
                .hint("`atelier config history` lists the versions"));
        }
    }
    let (low, high) = (from.min(to), from.max(to));
    let mut ends: BTreeMap<&str, (Option<SettingValue>, Option<SettingValue>)> = BTreeMap::new();
    // Oldest first, so that the first `before` and the last `after` stay.
    for version in history.iter().rev().filter(|v| v.version > low && v.version <= high) {
        for (before, after) in pairs(version) {
            ends.entry(&before.key).or_insert((before.value, None)).1 = after;
        }
    }
    let known = |key: &str| find(settings, key).map(|setting| setting.default);
    let values = ends.into_iter().map(|(key, (before, after))| {
        let default = known(key).unwrap_or(SettingValue::Number(1));
        (key, before.unwrap_or(default), after.unwrap_or(default))
    });
    // One that was set to its default differs from one that was never set in no way that counts.
    let differs = values.filter(|(_, before, after)| before != after);
    let difference = |(key, before, after)| match from <= to {
        true => SettingDifference::new(key, before, after),
        false => SettingDifference::new(key, after, before),
    };
    Ok(differs.map(difference).collect())
}

/// What held before beside what held after, key by key, without the items of lists.
fn pairs(
    version: &SettingsVersion,
) -> impl Iterator<Item = (&SettingChange, Option<SettingValue>)> {
    version.before.iter().filter(|before| !lists::is_item(before)).map(|before| {
        let after = version.after.iter().find(|after| after.key == before.key);
        (before, after.and_then(|after| after.value))
    })
}

async fn history(context: &Context, reader: &Reader) -> Result<Exit, Failure> {
    // Read first, so that the history leads back from them.
    let (_, lists) = reader.client.settings_and_lists().await?;
    let history = reader.client.settings_history().await?;
    if context.output.is_json() {
        let versions = history.iter().map(VersionView::new).collect();
        reader.document(context, Body::SettingsHistory { versions })?;
        return Ok(Exit::Ok);
    }
    let mut rows = Vec::new();
    for version in &history {
        let of_values = pairs(version)
            .map(|(before, after)| vec![before.key.clone(), word(before.value), word(after)]);
        let of_lists = lists::between(&lists, &history, version.version - 1, version.version);
        for cells in of_values.chain(of_lists.iter().map(SettingDifference::cells)) {
            let mut row = vec![
                version.version.to_string(),
                context.output.moment(version.author.at_ms),
                dash(filled(&version.author.who)),
            ];
            row.extend(cells);
            row.push(dash(filled(&version.author.why)));
            rows.push(row);
        }
    }
    let header = ["version", "time", "user", "key", "before", "after", "reason"];
    context.output.table(&header, &rows)?;
    reader.told();
    Ok(Exit::Ok)
}

async fn undo(context: &Context, mut change: ChangeArgs) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let (settings, lists) = client.settings_and_lists().await?;
    let history = client.settings_history().await?;
    let Some(last) = history.first() else {
        return Err(Failure::new(Exit::Conflict, "there is no change to revert")
            .hint("`atelier config diff` shows what differs from the defaults"));
    };
    if last.version != settings.version {
        let what = format!(
            "the settings changed concurrently, to version {}",
            last.version.max(settings.version)
        );
        return Err(Failure::new(Exit::Conflict, what)
            .hint("`atelier config history` shows that change; review it, then retry"));
    }
    if change.reason.is_empty() {
        change.reason = format!("takes version {} back", last.version);
    }
    let values = last.before.iter().filter(|it| !lists::is_item(it)).cloned().collect();
    let changes = Changes { values, lists: lists::before(&lists, last) };
    submit(context, &client, &settings, &lists, &changes, &change).await
}

async fn trail(context: &Context, reader: &Reader, limit: u32) -> Result<Exit, Failure> {
    let records = reader.client.trail(limit).await?;
    if context.output.is_json() {
        let records = records.iter().map(TrailView::new).collect();
        reader.document(context, Body::Trail { records })?;
        return Ok(Exit::Ok);
    }
    let row = |record: &atelier_client::TrailRecord| {
        let author = AuthorView::new(&record.author);
        let when = Some(record.author.at_ms).filter(|ms| *ms > 0);
        vec![
            record.log_index.to_string(),
            dash(when.map(|ms| context.output.moment(ms))),
            dash(author.who),
            record.act.clone(),
            dash(author.why),
        ]
    };
    let rows: Vec<_> = records.iter().map(row).collect();
    context.output.table(&["log index", "time", "user", "action", "reason"], &rows)?;
    reader.told();
    Ok(Exit::Ok)
}

fn filled(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

fn word(value: Option<SettingValue>) -> String {
    value.map_or_else(|| "default".to_owned(), |value| value.to_string())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;
    use atelier_client::Author;

    fn version(number: u64, key: &str, before: Option<u64>, after: Option<u64>) -> SettingsVersion {
        let change = |value: Option<u64>| {
            vec![SettingChange { key: key.to_owned(), value: value.map(SettingValue::Number) }]
        };
        let (before, after) = (change(before), change(after));
        SettingsVersion { version: number, before, after, author: Author::default() }
    }

    fn told(from: u64, to: u64) -> Result<Vec<String>, String> {
        let settings = Settings { version: 4, settings: Vec::new() };
        let history = [
            version(4, "b", None, Some(9)),
            version(3, "a", Some(5), Some(7)),
            version(2, "a", None, Some(5)),
        ];
        let differences = between(&settings, &history, from, to).map_err(|failure| failure.what)?;
        Ok(differences.iter().map(|difference| difference.cells().join(" ")).collect())
    }

    #[test]
    fn versions_are_compared_over_what_lies_between_them() {
        assert_eq!(told(1, 4).unwrap(), ["a 1 7", "b 1 9"]);
        assert_eq!(told(2, 3).unwrap(), ["a 5 7"]);
        assert_eq!(told(3, 2).unwrap(), ["a 7 5"]);
        assert_eq!(told(4, 4).unwrap(), [] as [&str; 0]);
        assert_eq!(
            told(0, 4).unwrap_err(),
            "version 0 is not in the history, which has versions 1 to 4"
        );
        assert!(told(1, 5).is_err());
    }
}
