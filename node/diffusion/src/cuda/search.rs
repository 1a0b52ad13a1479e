//! Takes the first set of CUDA libraries that is trusted and passes the probe.

use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::links::{self, LIBRARIES, Links, NVRTC, OPTIONAL};
use super::probe::Outcome;
use super::sets::{Machine, Set, entries};
use super::trust::Trust;
use super::{Cause, Unusable, remedy};

/// What the search for CUDA found and rejected. It displays as one line for each fact.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Search {
    found: Option<Found>,
    rejected: Vec<Rejection>,
    pub(super) failure: Option<Unusable>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Found {
    origin: String,
    nvrtc: String,
    /// The libraries, and the folders of headers.
    paths: Vec<String>,
    /// The optional libraries that it lacks.
    missing: Vec<String>,
    /// How to install a complete set.
    remedy: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Rejection {
    origin: String,
    reason: String,
    /// Whether it was rejected for its place or its permissions, without a probe.
    is_untrusted: bool,
}

/// The values of `CUDA_PATH` and `LD_LIBRARY_PATH` that select a set.
pub(super) struct Environment {
    pub(super) toolkit: PathBuf,
    pub(super) library_path: Vec<PathBuf>,
}

type Prober<'a> = &'a mut dyn FnMut(&Environment) -> Outcome;

pub(super) fn run(machine: &Machine, probe: Prober) -> (Search, Option<Environment>) {
    // A user whose folder the operator names is not an unrelated one.
    let mut trust = Trust::of_process();
    for folder in [machine.paths("CUDA_PATH"), machine.library_path()].concat() {
        trust.add_owner(&folder);
    }

    let mut search = Search::default();
    let mut failure = match search.choose(machine, &trust, probe) {
        Ok(environment) => return (search, Some(environment)),
        Err(failure) => failure,
    };

    // What seems to be missing may only have the wrong permissions.
    if matches!(failure.cause, Cause::Driver | Cause::Libraries)
        && let Some(ignored) = search.rejected.iter().find(|it| it.is_untrusted)
    {
        failure.message += &format!(" ({} was ignored: {})", ignored.origin, ignored.reason);
    }
    (Search { failure: Some(failure), ..search }, None)
}

impl Search {
    fn choose(
        &mut self,
        machine: &Machine,
        trust: &Trust,
        probe: Prober,
    ) -> Result<Environment, Unusable> {
        let mut driver_path = Vec::new();
        for folder in [machine.library_path(), machine.driver_folders()].concat() {
            if self.accepts(&folder, trust.libraries(&folder)) {
                driver_path.push(folder);
            }
        }

        let mut driver_release = None;
        for (origin, links) in self.candidates(machine, trust) {
            let toolkit =
                links.create(machine, trust).map_err(|it| Unusable::new(Cause::Failed, it))?;
            let library_path = [vec![toolkit.join("lib")], driver_path.clone()].concat();
            let environment = Environment { toolkit, library_path };

            let probed = probe(&environment)?;
            driver_release = probed.driver_release.or(driver_release);
            match probed.nvrtc {
                Ok(nvrtc) => {
                    let remedy = remedy::for_driver(driver_release, machine);
                    self.found = Some(Found::new(origin, nvrtc, &links, remedy));
                    return Ok(environment);
                }
                Err(reason) => self.reject(Rejection { origin, reason, is_untrusted: false }),
            }
        }

        let message = format!(
            "no installed NVRTC with CUDA's headers suits this driver and GPU (`atelierd plan` \
             lists what was rejected); {}",
            remedy::for_driver(driver_release, machine)
        );
        Err(Unusable::new(Cause::Libraries, message))
    }

    /// Returns the trusted parts of each set with its origin, in the order in which they are probed.
    fn candidates(&mut self, machine: &Machine, trust: &Trust) -> Vec<(String, Links)> {
        let mut candidates = Vec::new();
        for set in machine.sets() {
            if let Some(links) = self.trusted_parts(&set, trust) {
                candidates.push((set.origin, links));
            }
        }

        // CUDA 11 can pass the probe, but the engine is not tested with it.
        candidates.sort_by_key(|(_, links)| matches!(links.release(), Some(..12)));

        // A toolkit has no cuDNN, but a PyTorch beside it does.
        for (_, other) in candidates.clone() {
            let of_release =
                candidates.iter_mut().filter(|(_, it)| it.release() == other.release());
            for (_, links) in of_release {
                for (library, file) in &other.libraries {
                    links.libraries.entry(library).or_insert_with(|| file.clone());
                }
            }
        }
        candidates
    }

    /// Returns `None` for a set that is not worth a probe.
    fn trusted_parts(&mut self, set: &Set, trust: &Trust) -> Option<Links> {
        let mut links = Links::default();
        for folder in &set.libraries {
            let files = entries(folder);
            for library in LIBRARIES {
                if !links.libraries.contains_key(library)
                    && let Some(file) = links::find(library, &files)
                    && self.accepts(folder, trust.libraries(folder))
                {
                    links.libraries.insert(library, file);
                }
            }
        }
        if !set.is_default && !links.libraries.contains_key(NVRTC) {
            return None;
        }

        for folder in &set.headers {
            if self.accepts(folder, trust.tree(folder)) {
                links.headers.push(folder.clone());
            }
        }
        Some(links)
    }

    /// Returns whether a folder passed its check, and records the reason if not.
    fn accepts(&mut self, folder: &Path, check: Result<(), String>) -> bool {
        let Err(reason) = check else { return true };
        self.reject(Rejection { origin: folder.display().to_string(), reason, is_untrusted: true });
        false
    }

    fn reject(&mut self, rejection: Rejection) {
        if !self.rejected.contains(&rejection) {
            self.rejected.push(rejection);
        }
    }
}

impl Found {
    fn new(origin: String, nvrtc: String, links: &Links, remedy: String) -> Self {
        let paths = links.libraries.values().chain(&links.headers);
        let missing = OPTIONAL.into_iter().filter(|name| !links.libraries.contains_key(name));
        Self {
            origin,
            nvrtc,
            paths: paths.map(|path| path.display().to_string()).collect(),
            missing: missing.map(str::to_owned).collect(),
            remedy,
        }
    }
}

impl fmt::Display for Search {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        for Rejection { origin, reason, .. } in &self.rejected {
            writeln!(f, "rejected {origin}: {reason}")?;
        }

        if let Some(Found { origin, nvrtc, paths, missing, remedy }) = &self.found {
            writeln!(f, "found NVRTC {nvrtc} in {origin}")?;
            for path in paths {
                writeln!(f, "  {path}")?;
            }
            if !missing.is_empty() {
                writeln!(f, "found no {}; for full speed, {remedy}", missing.join(" or "))?;
            }
        }

        match &self.failure {
            Some(failure) => writeln!(f, "{failure}"),
            None => Ok(()),
        }
    }
}
