//! The keys of `[backup]`.

use super::{Field, path, path_text};

pub(super) const FIELDS: &[Field] = &[
    text!(
        "backup.directory",
        "a directory, or nothing",
        path,
        path_text,
        backup.directory,
        "The directory for backups. It must exist, and nodes may share it. Use a directory below\n\
         a mount point, so that nothing is written while the storage is unmounted. Empty\n\
         disables backups."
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
        "How many of this node's backups are kept, including manual ones."
    ),
];
