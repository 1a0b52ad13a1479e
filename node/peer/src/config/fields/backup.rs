//! The keys of `[backup]`.

use super::{Field, Kind, path, path_text};
use atelier_backup::Recipients;

pub(super) const FIELDS: &[Field] = &[
    text!(
        "backup.directory",
        "a directory, or nothing",
        path,
        path_text,
        backup.directory,
        "The directory for backups. It must exist, and nodes may share it. Use a directory below\n\
         a mount point, so that nothing is written while the storage is unmounted. Empty\n\
         disables backups to a directory."
    ),
    number!(
        "backup.every_s",
        10..=2_592_000,
        " s",
        backup.every_s,
        "The interval between backups. Only new images are copied."
    ),
    number!(
        "backup.keep",
        1..=1_000_usize,
        " backups",
        backup.keep,
        "How many of this node's backups are kept in backup.directory, including manual ones."
    ),
    Field {
        key: "backup.storage",
        kind: Kind::Switch,
        expected: "true or false",
        doc: "Back up to storage.url. The default is true where storage.url is set and\n\
              backup.directory is not.",
        set: |config, text| {
            text.to_lowercase().parse().map(|value| config.backup.storage = Some(value)).is_ok()
        },
        get: |config| config.backup.storage.unwrap_or(config.backs_up_to_storage()).to_string(),
    },
    list!(
        "backup.recipients",
        "comma-separated age public keys such as age1…, or nothing",
        Recipients::parse,
        |recipients: &Recipients| recipients.keys().join(","),
        backup.recipients,
        "The keys that backups in object storage are encrypted to. Use the same on every node,\n\
         and keep the identities elsewhere. Empty disables encryption."
    ),
    number!(
        "backup.full_every_s",
        10..=31_536_000,
        " s",
        backup.full_every_s,
        "The interval between full backups in object storage. The others are incremental."
    ),
    number!(
        "backup.keep_full",
        1..=1_000_usize,
        " backups",
        backup.keep_full,
        "How many full backups are kept in object storage, each with its incremental ones."
    ),
];
