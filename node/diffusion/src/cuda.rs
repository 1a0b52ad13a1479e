//! Finds CUDA's libraries and headers, and reports why a GPU cannot be used.
//!
//! ```text
//! sets ─ folders ─▶ trust ─▶ links: lib/, include/ ─▶ probe, in a child process ─▶ exec
//! ```
//!
//! cudarc loads libraries by name, and CubeCL reads headers from one folder. So each set of
//! libraries is presented as a toolkit of links, through `LD_LIBRARY_PATH` and `CUDA_PATH`. The
//! dynamic loader reads its path only at startup, which is why the program executes itself again.

mod links;
pub(crate) mod probe;
mod remedy;
mod search;
mod sets;
#[cfg(test)]
mod tests;
mod trust;

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;
use std::{env, io};

use serde::{Deserialize, Serialize};

pub use self::search::Search;
use self::sets::Machine;
use self::trust::Trust;

/// Passes the result of the search to the second execution, as JSON.
const RESULT_VARIABLE: &str = "ATELIERD_CUDA_SEARCH";

#[cfg(not(feature = "cuda"))]
pub(crate) const NO_SUPPORT: &str = "this build has no CUDA back end; install a package from \
    `make package`, or build with --features atelier-node/cuda";

static SEARCH: OnceLock<Search> = OnceLock::new();

/// Why this process cannot use a GPU.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Unusable {
    /// The kind of problem.
    pub cause: Cause,
    /// The details and the remedy, in one line.
    pub message: String,
}

impl Unusable {
    pub(crate) fn new(cause: Cause, message: impl Into<String>) -> Self {
        Self { cause, message: message.into() }
    }
}

/// A kind of problem that keeps a process from using a GPU.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// The program was built without CUDA.
    Build,
    /// The driver is missing, or does not open the GPU.
    Driver,
    /// The GPU cannot compute in BF16.
    OldGpu,
    /// No NVRTC with headers suits the driver and the GPU.
    Libraries,
    /// Anything else, such as a wrong result in a startup check.
    Failed,
}

impl Cause {
    /// Returns the stable name of the cause.
    #[must_use]
    pub fn code(self) -> &'static str {
        match self {
            Self::Build => "build",
            Self::Driver => "driver",
            Self::OldGpu => "old_gpu",
            Self::Libraries => "libraries",
            Self::Failed => "failed",
        }
    }
}

/// Searches for CUDA, and continues the program in an environment that has it.
///
/// Call it at the start of `main`: the program is executed again with the same arguments, so
/// whatever precedes the first call runs several times. Later calls only return the result, which
/// is `None` in a build without CUDA.
pub fn enter() -> Option<&'static Search> {
    if !cfg!(feature = "cuda") {
        return None;
    }

    probe::serve_if_asked();
    Some(SEARCH.get_or_init(|| inherited_search().unwrap_or_else(search_and_execute)))
}

/// Opens the GPU if it is not open yet, and returns why that failed.
#[must_use]
pub fn unusable() -> Option<Unusable> {
    #[cfg(feature = "cuda")]
    return crate::backend::Card::opened().err().cloned();
    #[cfg(not(feature = "cuda"))]
    Some(Unusable::new(Cause::Build, NO_SUPPORT))
}

/// Returns the folders with the driver's libraries that the dynamic loader may not know.
#[must_use]
pub fn driver_folders() -> Vec<PathBuf> {
    let trust = Trust::of_process();
    let mut folders = Machine::current().driver_folders();
    folders.retain(|folder| trust.libraries(folder).is_ok());
    folders
}

/// Returns why the search failed, if there was one. The process must then load no CUDA library,
/// since its environment may name the folders that were rejected.
#[cfg(feature = "cuda")]
pub(crate) fn search_failure() -> Option<&'static Unusable> {
    SEARCH.get()?.failure.as_ref()
}

fn inherited_search() -> Option<Search> {
    serde_json::from_str(&env::var(RESULT_VARIABLE).ok()?).ok()
}

/// Returns only if the search or the execution fails.
fn search_and_execute() -> Search {
    let (mut search, environment) = search::run(&Machine::current(), &mut probe::run);
    let Some(environment) = environment else { return search };

    let result = serde_json::to_string(&search).expect("a search holds only text");
    let error = match this_program(&environment) {
        Ok(mut program) => program.env(RESULT_VARIABLE, result).exec(),
        Err(error) => error,
    };
    let message = format!("cannot execute this program with CUDA's libraries: {error}; restart it");
    search.failure = Some(Unusable::new(Cause::Failed, message));
    search
}

fn this_program(environment: &search::Environment) -> io::Result<Command> {
    let library_path = env::join_paths(&environment.library_path).map_err(io::Error::other)?;

    let mut program = Command::new(env::current_exe()?);
    program.args(env::args_os().skip(1));
    program.env("CUDA_PATH", &environment.toolkit).env("LD_LIBRARY_PATH", library_path);
    Ok(program)
}
