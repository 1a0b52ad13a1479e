//! The checks of the backups in a directory and in object storage.

use super::{Diagnostics, FILE_SYSTEM_MAX};
use atelier_health::{Message, passed, text, warning};
use atelier_ports::backups::{Notices, Standing};
use atelier_proto::client::v1 as wire;

impl Diagnostics {
    pub(super) async fn check_backups(&self) -> Vec<wire::Finding> {
        let in_directory = async {
            let backups = self.directory_backups.as_ref()?;
            let place = backups.directory().display().to_string();
            let hangs = || Err(text::path_hangs(&place).to_string());
            let read =
                self.clock.timeout(FILE_SYSTEM_MAX, backups.refresh()).await.unwrap_or_else(hangs);
            let (mut standing, is_late) = backups.standing();
            standing.failed = read.err().or(standing.failed);
            let newest = newest(
                &place,
                (standing, is_late),
                text::fix_backup_directory(),
                self.clock.wall_ms(),
            );
            let public = backups.notices().public_folder.as_deref().map(super::public_folder);
            Some(
                [vec![newest], notices(&place, backups.notices()), Vec::from_iter(public)].concat(),
            )
        };
        let in_bucket = async {
            let backups = self.bucket_backups.as_ref()?;
            // A slow bucket leaves the last known status.
            self.clock.timeout(FILE_SYSTEM_MAX, backups.refresh()).await;
            let (place, now_ms) = (backups.location(), self.clock.wall_ms());
            let newest = newest(place, backups.standing(), text::fix_backup_storage(), now_ms);
            Some([vec![newest], notices(place, backups.notices())].concat())
        };
        let (in_directory, in_bucket) = tokio::join!(in_directory, in_bucket);
        in_directory.into_iter().chain(in_bucket).flatten().collect()
    }
}

/// How old the newest backup is, what it lacks, and why there is no newer one.
fn newest(
    place: &str,
    (Standing { newest_ms, missing, missing_model_files, failed }, is_late): (Standing, bool),
    fix: Message,
    now_ms: u64,
) -> wire::Finding {
    let found = match now_ms.saturating_sub(newest_ms) / 60_000 {
        _ if newest_ms == 0 => text::backup_none(place),
        minutes @ ..120 => text::backup_minutes_old(place, minutes),
        minutes @ ..2_880 => text::backup_hours_old(place, minutes / 60),
        minutes => text::backup_days_old(place, minutes / 1_440),
    };
    let check = text::check_backup();
    match failed {
        Some(why) => warning(check, vec![found, text::backup_attempt_failed(why)], fix),
        None if is_late => warning(check, found, fix),
        None if missing_model_files > 0 => {
            let found = vec![found, text::backup_lacks_model_files(missing_model_files)];
            warning(check, found, text::fix_backup_images())
        }
        None if missing > 0 => {
            warning(check, vec![found, text::backup_incomplete(missing)], text::fix_backup_images())
        }
        None => passed(check, found),
    }
}

fn notices(place: &str, notices: Notices) -> Vec<wire::Finding> {
    let others = notices.other_clusters.iter().map(|it| {
        let from =
            format!("{}{}", it.place, if it.is_encrypted { " --identity KEY_FILE" } else { "" });
        let found = text::backup_of_other_cluster(&it.place, it.log_index, it.images);
        (found, text::fix_backup_other_cluster(from))
    });
    let prune = notices.prune_failed.as_ref();
    let prune = prune.map(|why| (text::backup_prune_failed(place, why), text::fix_backup_prune()));
    let versions = notices
        .keeps_deleted
        .then(|| (text::backup_versions_kept(place), text::fix_backup_versions()));
    let all = others.chain(prune).chain(versions);
    all.map(|(found, fix)| warning(text::check_backup(), found, fix)).collect()
}
