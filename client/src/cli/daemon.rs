//! Locates the server program, `atelierd`, for the commands that run it.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::cli::failure::{Exit, Failure};

const PROGRAM: &str = "atelierd";

/// Finds `atelierd` next to this program, or else on `PATH`. Fails with `exit` if there is none.
pub(crate) fn locate(exit: Exit) -> Result<PathBuf, Failure> {
    let beside = std::env::current_exe()?.with_file_name(PROGRAM);
    let path = std::env::var_os("PATH").unwrap_or_default();
    // An empty entry would mean the working directory, which is not searched.
    let directories = std::env::split_paths(&path).filter(|entry| !entry.as_os_str().is_empty());
    let on_path = directories.map(|directory| directory.join(PROGRAM));
    let found = std::iter::once(beside.clone()).chain(on_path).find(|file| is_executable(file));
    let what = format!("cannot find the server: no {PROGRAM} at {} or on PATH", beside.display());
    found.ok_or_else(|| missing(exit, what))
}

/// The failure for a missing server, with the ways to get one.
pub(crate) fn missing(exit: Exit, what: String) -> Failure {
    Failure::new(exit, what)
        .hint("build it with `cargo build --release -p atelier-node`, or install that crate too")
        .hint("or give its path with --atelierd PATH")
}

fn is_executable(file: &Path) -> bool {
    file.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
}
