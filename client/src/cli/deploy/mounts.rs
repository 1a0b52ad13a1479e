//! Finds out whether a directory belongs on a file system that is not mounted.
//!
//! Its absence would otherwise look like a lost disk, and the node would replace itself.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the mount point at or above a path that `/etc/fstab` or a mount unit has, and that is bare.
pub(super) fn missing_mount(path: &Path) -> Option<PathBuf> {
    let units = fs::read_dir("/etc/systemd/system").into_iter().flatten().flatten();
    let units =
        units.map(|it| it.path()).filter(|it| it.extension().is_some_and(|it| it == "mount"));
    let units = String::from_iter(units.filter_map(|it| Some(fs::read_to_string(it).ok()? + "\n")));

    let fstab = fs::read_to_string("/etc/fstab").unwrap_or_default();
    first_missing(path, &fstab, &units, &fs::read_to_string("/proc/self/mounts").ok()?)
}

fn first_missing(path: &Path, fstab: &str, units: &str, mounted: &str) -> Option<PathBuf> {
    let of_units =
        units.lines().filter_map(|line| line.trim().strip_prefix("Where=")).map(PathBuf::from);
    let mut expected = mount_points(fstab).chain(of_units).filter(|point| path.starts_with(point));
    expected.find(|point| {
        let real = point.canonicalize().unwrap_or_else(|_| point.clone());
        point.parent().is_some() && !mount_points(mounted).any(|it| it == real)
    })
}

/// Walks the second field of a table in the format of `fstab(5)`.
fn mount_points(table: &str) -> impl Iterator<Item = PathBuf> {
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    entries.filter_map(|line| Some(line.split_whitespace().nth(1)?.replace("\\040", " ").into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_below_a_bare_mount_point_is_found() {
        let fstab = "# /dev/x /old xfs\nUUID=1 / ext4 defaults\n/dev/y /my\\040data/ xfs nofail\n";
        let missing =
            |path: &str, mounted| first_missing(path.as_ref(), fstab, "Where=/unit\n", mounted);

        assert_eq!(missing("/my data/atelier", ""), Some("/my data".into()));
        assert_eq!(missing("/my data/atelier", "/dev/y /my\\040data xfs rw 0 0"), None);
        assert_eq!(missing("/unit", ""), Some("/unit".into()));
        assert_eq!([missing("/old/atelier", ""), missing("/my database", "")], [None, None]);
    }
}
