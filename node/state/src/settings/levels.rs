//! Lists every setting with the feature level that introduced it.
//!
//! These tables are the only way to find a setting, so none can lack a level. A node below that level
//! would refuse the setting's key. `tests/setting_levels.txt` pins the levels.

use super::*;
use crate::features::{
    ARCHIVE, CAUSES, CLUSTER_ID, FLEET, JOB_OPTIONS, MODEL_REGISTRY, POOLS, RECORDED_FACTS,
    REGIONS, RESILIENCE, SETTINGS, STARS, WEBHOOKS,
};
use std::slice::from_ref;

type Table = &'static [(u32, &'static [Field])];

/// The settings with a fixed key, in the order in which they are listed.
pub(super) static PLAIN: Table = &[
    (SETTINGS, &[JOBS_MAX, TENANT_JOBS_MAX, PAUSED, AGEING_JOBS, BACKOFF_MS_BASE, BACKOFF_MS_MAX]),
    (SETTINGS, &[DEADLINE_S, MAX_RUNTIME_S, ATTEMPTS_MAX, RETENTION_JOBS, RETENTION_AGE_S]),
    (MODEL_REGISTRY, &[ALLOW_MIXED, TRANSFER_MB_PER_S, SLOWDOWN_PERCENT_MAX]),
    (REGIONS, &[health::CHECK_INTERVAL_MS, health::FAILED_CHECKS, health::RESPONSE_MS_MAX]),
    (REGIONS, &[health::RESPONSE_WINDOW_S, health::BREAKER_FAILURES, health::BREAKER_SUCCESSES]),
    (REGIONS, &[health::BREAKER_OPEN_S, health::SLOW_FACTOR]),
    (REGIONS, &[health::FAILBACK_S, health::VOTE_MOVE_S]),
    (ARCHIVE, &[archive::BACKLOG_MAX]),
    (CLUSTER_ID, &rollout::FIELDS),
    (JOB_OPTIONS, from_ref(&TORCH_NOISE)),
    (FLEET, &fleet::FIELDS),
    (CAUSES, from_ref(&uploads::TENANT_MB_MAX)),
    (STARS, &stars::FIELDS),
    (WEBHOOKS, from_ref(&webhooks::TENANT_PENDING_MAX)),
    (WEBHOOKS, from_ref(&labels::GENERATED)),
    (RESILIENCE, from_ref(&HIDE_PROMPTS)),
];

/// The settings of one tenant or API key, whose name replaces the `<…>` of the key.
pub(super) static NAMED: Table = &[
    (SETTINGS, &[WEIGHT]),
    (ARCHIVE, from_ref(&archive::KEEP)),
    (FLEET, from_ref(&fleet::LIMITS[0].1)),
    (FLEET, from_ref(&fleet::LIMITS[1].1)),
];

/// The settings that are lists.
pub(super) static LISTS: Table = &[
    (POOLS, LIST_FIELDS.split_at(2).0),
    (WEBHOOKS, LIST_FIELDS.split_at(2).1),
    (RESILIENCE, &lists::OF_LEVEL_26),
    (RECORDED_FACTS, &lists::OF_LEVEL_27),
];

/// Walks the settings of a table.
pub(super) fn fields_of(table: Table) -> impl Iterator<Item = &'static Field> {
    table.iter().flat_map(|(_, fields)| *fields)
}

/// Returns the feature level that introduced a setting.
///
/// A key that names no setting is refused at every level, and gets the first that has settings.
pub fn level_of(key: &str) -> u32 {
    let Some(field) = field(key).or_else(|| list_field(key)) else { return SETTINGS };
    let mut rows = [PLAIN, NAMED, LISTS].into_iter().flatten();
    rows.find(|(_, fields)| fields.contains(field)).expect("it is from these tables").0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_levels_are_those_of_the_golden_file() {
        let line = |field: &Field| {
            let key =
                field.key.split_once('<').map_or(field.key.to_owned(), |it| format!("{}a", it.0));
            format!("{} {}\n", field.key, level_of(&key))
        };

        let listed: String =
            [PLAIN, NAMED, LISTS].into_iter().flat_map(fields_of).map(line).collect();

        // A released line never changes. A new setting adds one, with the level of its release.
        assert_eq!(listed, include_str!("../../tests/setting_levels.txt"));
        assert!(fields().take(FIELDS.len()).eq(&FIELDS));
    }
}
