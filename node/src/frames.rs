//! Keeps the output of native libraries out of the engine's frames.
//!
//! The node reads frames from the pipe that is the engine's standard output. Libraries such as
//! cuDNN print there too, so the engine moves the pipe to another descriptor and points standard
//! output at standard error, which the node logs.
//!
//! A library in `LD_PRELOAD` can print before `main`. The node therefore starts the engine without
//! it, and the engine executes itself again with it once the pipe is moved.

use std::env;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

const PRELOAD: &str = "LD_PRELOAD";
/// Holds [`PRELOAD`] until the pipe is moved.
const DEFERRED: &str = "ATELIERD_PRELOAD";
/// The pipe's descriptor after the second execution.
const MOVED: &str = "ATELIERD_FRAMES_FD";

/// Makes an engine load this process's preloaded libraries only after [`take_stdout`].
pub(crate) fn defer_preload(engine: &mut Command) {
    if let Some(libraries) = env::var_os(PRELOAD) {
        engine.env_remove(PRELOAD).env(DEFERRED, libraries);
    }
}

/// Returns the pipe to the node and redirects standard output.
///
/// The pipe stays open until the process ends. The node takes its end for the engine's, and must
/// still receive the last error message.
///
/// # Errors
/// A descriptor cannot be duplicated, or this program cannot be executed again.
pub(crate) fn take_stdout() -> io::Result<&'static File> {
    if let Some(descriptor) = env::var_os(MOVED) {
        let pipe = File::options().write(true).open(Path::new("/proc/self/fd").join(descriptor))?;
        return Ok(Box::leak(Box::new(pipe)));
    }
    let pipe = io::stdout().as_fd().try_clone_to_owned()?;
    rustix::stdio::dup2_stdout(io::stderr())?;
    let Some(libraries) = env::var_os(DEFERRED) else {
        return Ok(Box::leak(Box::new(File::from(pipe))));
    };
    // Unlike `pipe`, this duplicate stays open across `exec`.
    let inherited = rustix::io::dup(&pipe)?;
    let mut again = Command::new(env::current_exe()?);
    again.args(env::args_os().skip(1)).env_remove(DEFERRED).env(PRELOAD, libraries);
    Err(again.env(MOVED, inherited.as_raw_fd().to_string()).exec())
}
