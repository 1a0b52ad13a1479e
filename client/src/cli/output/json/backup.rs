//! The JSON of `atelier backup list`.

use atelier_client::StoredBackup;
use atelier_json::views;

use crate::cli::output::text::rfc3339;

views! {
    StoredBackupView(backup: &StoredBackup) {
        pub(crate) name: String = name_of(&backup.place).to_owned(),
        pub(crate) place: String,
        /// `full`, `incremental` or `damaged`.
        pub(crate) kind: &'static str = kind_of(backup),
        node: u64,
        made_at: String = rfc3339(backup.made_ms),
        made_ms: u64,
        log_index: u64,
        bytes: u64,
        images: u64,
        missing_images: u64,
        missing_model_files: u64,
        encrypted: bool,
        state_digest: Option<String>,
        damage: Option<String>,
    };
}

impl From<&StoredBackup> for StoredBackupView {
    fn from(backup: &StoredBackup) -> Self {
        Self {
            name: name_of(&backup.place).to_owned(),
            place: backup.place.clone(),
            kind: kind_of(backup),
            node: backup.node,
            made_at: rfc3339(backup.made_ms),
            made_ms: backup.made_ms,
            log_index: backup.log_index,
            bytes: backup.bytes,
            images: backup.images,
            missing_images: backup.missing_images,
            missing_model_files: backup.missing_model_files,
            encrypted: backup.encrypted,
            state_digest: backup.state_digest.clone(),
            damage: backup.damage.clone(),
        }
    }
}

pub(crate) fn name_of(place: &str) -> &str {
    place.rsplit('/').next().unwrap_or(place)
}

pub(crate) const fn kind_of(backup: &StoredBackup) -> &'static str {
    match (&backup.damage, backup.full) {
        (Some(_), _) => "damaged",
        (None, true) => "full",
        (None, false) => "incremental",
    }
}
