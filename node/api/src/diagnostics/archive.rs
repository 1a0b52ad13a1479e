//! The check of the jobs that await archiving.

use atelier_cluster::status::backlog_age_s;
use atelier_health::thresholds::ARCHIVE_WARN_S;
use atelier_health::{failure, passed, text, warning};
use atelier_ports::archive::ArchiveService;
use atelier_proto::client::v1 as wire;
use atelier_state::{State, features};

/// Returns nothing on a node without storage while no job waits.
pub(crate) fn check(
    state: &State,
    archive: Option<&dyn ArchiveService>,
    now_ms: u64,
) -> Option<wire::Finding> {
    let (check, count) = (text::check_archive(), state.archive_backlog_count());
    if count == 0 {
        return archive.map(|_| passed(check, text::archive_current()));
    }
    let (age_s, failed) = (backlog_age_s(state, now_ms), archive.and_then(|it| it.failure()));
    let mut found = vec![text::archive_backlog(count, age_s / 60)];
    found.extend(failed.as_ref().map(text::archive_attempt_failed));
    let lacks_level = state.features() < features::KEPT_BY_INDEX;
    found.extend(
        lacks_level.then(|| text::archive_needs_level(state.features(), features::KEPT_BY_INDEX)),
    );
    let fix = match archive {
        None => text::fix_archive_storage(),
        Some(_) if lacks_level => text::fix_archive_level(),
        Some(_) => text::fix_archive(),
    };
    Some(if count >= state.settings().archive_backlog_max() {
        found.push(text::archive_at_limit());
        failure(check, found, fix)
    } else if failed.is_some() || lacks_level || age_s > ARCHIVE_WARN_S {
        warning(check, found, fix)
    } else {
        passed(check, found)
    })
}
