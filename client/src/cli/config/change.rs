//! Changes settings: validates values, shows the difference and checks the expected version.

use atelier_client::{
    Author, Client, Error, ListSetting, Setting, SettingChange, SettingValue, Settings,
};

use super::args::{Assignment, ChangeArgs};
use super::lists;
use crate::cli::auth::limits;
use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::operator::who;
use crate::cli::output::json::queue::SettingDifference;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note};
use crate::cli::parse::milliseconds;

/// The value of a setting that goes back to its default.
pub(super) const DEFAULT_WORD: &str = "default";
/// Settings of this prefix exist for every tenant, whether or not anybody has set them.
const WEIGHT_PREFIX: &str = "queue.weight.";
/// Likewise for the tenants whose jobs are all kept.
const KEEP_PREFIX: &str = "archive.keep.";
/// The greatest weight. The cluster tells the range only of those that are set, and a dry run does not ask it.
const WEIGHT_MAX: u64 = 100;
const UNCHANGED: &str = "nothing was changed: the settings already have these values";

/// What one version of the settings changes.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) values: Vec<SettingChange>,
    pub(super) lists: Vec<ListSetting>,
}

/// Changes settings as flags say, and shows what changed.
///
/// Without an expected version the one that was just read is expected: what was shown as "before"
/// is what was changed.
pub(crate) async fn carry_out(
    context: &Context,
    client: &Client,
    assignments: &[Assignment],
    args: &ChangeArgs,
) -> Result<Exit, Failure> {
    let (settings, lists) = client.settings_and_lists().await?;
    let mut changes = Changes::default();
    for assignment in assignments {
        match lists::is_list(&lists, &assignment.key) {
            true => changes.lists.push(lists::read(&lists, assignment)?),
            false => changes.values.push(read(&settings, assignment)?),
        }
    }
    check_version(&settings, args)?;
    lists::warn_of_mistakes(client, assignments).await;
    changes.lists.retain(|list| list.items != lists::items(&lists, &list.key));
    if changes.lists.is_empty() && changes.values.iter().all(|change| holds(&settings, change)) {
        note(UNCHANGED);
        return report(context, settings.version, &[], args.dry_run);
    }
    submit(context, client, &settings, &lists, &changes, args).await
}

/// Whether a change would leave a setting as it is. One that is set to its default is as one that nobody set.
fn holds(settings: &Settings, change: &SettingChange) -> bool {
    let known = find(settings, &change.key);
    match change.value {
        None => known.is_none_or(|setting| setting.version.is_none()),
        Some(value) => known.is_some_and(|setting| setting.value == value),
    }
}

/// Refuses to change settings that are not those that the caller expects; returns their version.
pub(crate) fn check_version(settings: &Settings, args: &ChangeArgs) -> Result<u64, Failure> {
    let expected = args.expect_version.unwrap_or(settings.version);
    if expected == settings.version {
        return Ok(expected);
    }
    let what = format!("the settings are at version {}, not {expected}", settings.version);
    Err(Failure::new(Exit::Conflict, what)
        .hint("`atelier config history` shows what changed; review it, then retry"))
}

/// Proposes changes against settings that were read, and shows what changed.
pub(super) async fn submit(
    context: &Context,
    client: &Client,
    settings: &Settings,
    lists: &[ListSetting],
    changes: &Changes,
    args: &ChangeArgs,
) -> Result<Exit, Failure> {
    let expected = check_version(settings, args)?;
    let differences = |lists_after: &[ListSetting]| {
        let of_values = changes.values.iter().map(|change| difference(settings, change));
        let of_list = |ListSetting { key, .. }: &ListSetting| {
            let (before, after) = (lists::items(lists, key), lists::items(lists_after, key));
            (before != after).then(|| SettingDifference::of_list(key, before, after))
        };
        Vec::from_iter(of_values.chain(changes.lists.iter().filter_map(of_list)))
    };
    if args.dry_run {
        note("dry run: nothing was changed");
        return report(context, settings.version, &differences(&changes.lists), true);
    }
    let author = Author { who: who(), why: args.reason.clone(), at_ms: 0 };
    let set =
        client.set_settings_and_lists(Some(expected), &changes.values, &changes.lists, &author);
    let (after, lists_after) = set.await.map_err(|error| {
        // A missing cluster token or feature level is a conflict too.
        let is_conflict =
            matches!(&error, Error::Conflict { message, .. } if message.contains("version"));
        let failure = Failure::from(error);
        let hint = "`atelier config history` shows the concurrent change; review it, then retry";
        if is_conflict { failure.hinted([hint.to_owned()]) } else { failure }
    })?;
    // The node normalises URLs, so the stored items may differ from those that were sent.
    let differences = differences(&lists_after);
    if differences.is_empty() {
        note(UNCHANGED);
    }
    report(context, after.version, &differences, false)
}

/// Tells what changed, or would.
pub(crate) fn report(
    context: &Context,
    settings_version: u64,
    differences: &[SettingDifference],
    dry_run: bool,
) -> Result<Exit, Failure> {
    if context.output.is_json() {
        let changes = differences.to_vec();
        let body = Body::SettingsChange { settings_version, dry_run, changes };
        context.output.document(&Document::from(body))?;
        return Ok(Exit::Ok);
    }
    if differences.is_empty() {
        return Ok(Exit::Ok);
    }
    table(context, differences)?;
    if !dry_run {
        note(&format!("version {settings_version}; revert with: atelier config undo"));
    }
    Ok(Exit::Ok)
}

/// Prints what differs, key by key.
pub(crate) fn table(context: &Context, differences: &[SettingDifference]) -> Result<(), Failure> {
    let rows: Vec<_> = differences.iter().map(SettingDifference::cells).collect();
    context.output.table(&["key", "before", "after"], &rows)
}

fn difference(settings: &Settings, change: &SettingChange) -> SettingDifference {
    let known = find(settings, &change.key);
    let is_flag = change.key.starts_with(KEEP_PREFIX);
    let unset = match limits::maximum(&change.key) {
        _ if is_flag => SettingValue::Flag(false),
        Some(_) => SettingValue::Number(0),
        None => SettingValue::Number(1),
    };
    let before = known.map_or(unset, |setting| setting.value);
    let default = known.map_or(unset, |setting| setting.default);
    SettingDifference::new(&change.key, before, change.value.unwrap_or(default))
}

/// Reads an assignment as the setting's type wants it.
fn read(settings: &Settings, assignment: &Assignment) -> Result<SettingChange, Failure> {
    let Assignment { key, value } = assignment;
    let known = find(settings, key);
    let is_of_tenant = key.starts_with(WEIGHT_PREFIX) || key.starts_with(KEEP_PREFIX);
    if known.is_none() && !is_of_tenant && limits::maximum(key).is_none() {
        return Err(Failure::new(Exit::Usage, format!("there is no setting {key}"))
            .why(nearest(settings, key).map(|near| format!("did you mean {near}?")))
            .hint("`atelier config get` lists them"));
    }
    if value == DEFAULT_WORD {
        return Ok(SettingChange { key: key.clone(), value: None });
    }
    let wrong = |expected: String| {
        let what = format!("{key}: expected {expected}, got {value:?}");
        Failure::new(Exit::Usage, what)
            .hint(format!("`atelier config set {key}=default` restores the default"))
    };
    let is_flag = key.starts_with(KEEP_PREFIX)
        || matches!(known, Some(Setting { default: SettingValue::Flag(_), .. }));
    let value = match known {
        _ if is_flag => {
            let flag = value.parse().map_err(|_| wrong("true or false".to_owned()))?;
            SettingValue::Flag(flag)
        }
        Some(Setting { most, unit, .. }) if may_mean_months(value, *most, unit) => {
            return Err(wrong("a time in s, min, h or d, since m could mean months".to_owned()));
        }
        Some(Setting { least, most, unit, .. }) => {
            let or_time =
                if unit_ms(unit).is_some() { ", or a time such as 90s or 30d" } else { "" };
            let expected = || format!("a whole number from {least} to {most} {unit}{or_time}");
            let fits = |number: &u64| (*least..=*most).contains(number);
            let number = value.parse().ok().or_else(|| time_in(unit, value)).filter(fits);
            SettingValue::Number(number.ok_or_else(|| wrong(expected().trim_end().to_owned()))?)
        }
        None => {
            let (least, most) = limits::maximum(key).map_or((1, WEIGHT_MAX), |most| (0, most));
            let number = value.parse().ok().filter(|number| (least..=most).contains(number));
            SettingValue::Number(
                number.ok_or_else(|| wrong(format!("a whole number from {least} to {most}")))?,
            )
        }
    };
    Ok(SettingChange { key: key.clone(), value: Some(value) })
}

fn unit_ms(unit: &str) -> Option<u64> {
    match unit {
        "ms" => Some(1),
        "s" => Some(1_000),
        _ => None,
    }
}

/// Read as minutes, `6m` would delete what was meant to stay for six months.
fn may_mean_months(text: &str, most: u64, unit: &str) -> bool {
    text.ends_with('m') && time_in(unit, "30d").is_some_and(|month| month <= most)
}

/// Converts a time such as `30d` to a setting's unit, if that is exact.
fn time_in(unit: &str, text: &str) -> Option<u64> {
    let (ms, unit_ms) = (milliseconds(text).ok()?, unit_ms(unit)?);
    ms.is_multiple_of(unit_ms).then_some(ms / unit_ms)
}

/// Finds a setting by its key.
pub(crate) fn find<'a>(settings: &'a Settings, key: &str) -> Option<&'a Setting> {
    settings.settings.iter().find(|setting| setting.key == key)
}

/// The key that begins or ends like the one that was typed.
fn nearest<'a>(settings: &'a Settings, key: &str) -> Option<&'a str> {
    let plain = |key: &str| key.replace('_', "");
    let last = plain(key.rsplit('.').next().unwrap_or(key));
    let keys = || settings.settings.iter().map(|setting| setting.key.as_str());
    let ends = keys().find(|known| plain(known).ends_with(&last));
    ends.or_else(|| keys().find(|known| plain(known).contains(&last) || last.contains(known)))
}

/// The cells of a setting in a table: key, value, default, range, what it does.
pub(crate) fn cells(setting: &Setting) -> Vec<String> {
    let range = match setting.default {
        SettingValue::Flag(_) => "true or false".to_owned(),
        SettingValue::Number(_) => {
            format!("{} to {} {}", setting.least, setting.most, setting.unit).trim_end().to_owned()
        }
    };
    vec![
        setting.key.clone(),
        setting.value.to_string(),
        setting.default.to_string(),
        range,
        dash((!setting.about.is_empty()).then_some(&setting.about)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_converted_exactly_and_only_for_a_setting_that_is_one() {
        assert_eq!(time_in("s", "30d"), Some(2_592_000));
        assert_eq!(time_in("s", "3650d"), Some(315_360_000));
        assert_eq!(time_in("ms", "2s"), Some(2_000));
        assert_eq!([time_in("s", "1500ms"), time_in("jobs", "30d"), time_in("s", "1w")], [None; 3]);
    }
}
