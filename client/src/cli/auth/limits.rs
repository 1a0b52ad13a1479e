//! The limits of API keys. They are cluster settings, named after the key.

use atelier_client::{Author, Client, Error, SettingChange, SettingValue, Settings};

use super::args::LimitArgs;
use crate::cli::config::change::find;
use crate::cli::output::json::auth::LimitsView;
use crate::cli::output::wording::Wording;

pub(super) const JOBS_PER_MINUTE_MAX: u64 = 10_000_000;
pub(super) const IMAGES_PER_DAY_MAX: u64 = 1_000_000_000;
const JOBS_PREFIX: &str = "limits.jobs_per_minute.";
const IMAGES_PREFIX: &str = "limits.images_per_day.";

/// Returns the largest value of a setting that limits a key; `None` for any other setting.
pub(crate) fn maximum(setting: &str) -> Option<u64> {
    let limits = [(JOBS_PREFIX, JOBS_PER_MINUTE_MAX), (IMAGES_PREFIX, IMAGES_PER_DAY_MAX)];
    limits.into_iter().find_map(|(prefix, max)| setting.starts_with(prefix).then_some(max))
}

/// Returns the limits of the key with this name.
pub(super) fn of(settings: &Settings, name: &str) -> LimitsView {
    let limit = |prefix: &str| match find(settings, &format!("{prefix}{name}"))?.value {
        SettingValue::Number(limit @ 1..) => Some(limit),
        _ => None,
    };
    LimitsView { jobs_per_minute: limit(JOBS_PREFIX), images_per_day: limit(IMAGES_PREFIX) }
}

/// Sets the limits that `args` has in one change, and returns all limits of the key.
pub(super) async fn set(
    client: &Client,
    name: &str,
    args: LimitArgs,
    author: &Author,
) -> Result<LimitsView, Error> {
    let change = |(prefix, limit): (&str, Option<u64>)| {
        let value = Some(limit?).filter(|limit| *limit > 0).map(SettingValue::Number);
        Some(SettingChange { key: format!("{prefix}{name}"), value })
    };
    let limits = [(JOBS_PREFIX, args.jobs_per_minute), (IMAGES_PREFIX, args.images_per_day)];
    let changes: Vec<_> = limits.into_iter().filter_map(change).collect();
    Ok(of(&client.set_settings(None, &changes, author).await?, name))
}

/// Describes the limits; `None` if there are none.
pub(super) fn describe(limits: LimitsView) -> Option<String> {
    let jobs = limits.jobs_per_minute.map(|limit| Wording::stdout().jobs(limit) + " a minute");
    let images = limits
        .images_per_day
        .map(|limit| Wording::stdout().count(limit, "image", "images") + " a day");
    jobs.into_iter().chain(images).reduce(|jobs, images| format!("{jobs} and {images}"))
}
