//! Lists the places that may hold CUDA, in the order of preference. Nothing is loaded or executed.

use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::{env, fs};

/// The targets of the suggested `pip install`, below the root and below the home directory.
pub(super) const SYSTEM_FOLDER: &str = "opt/atelier/cuda";
pub(super) const USER_FOLDER: &str = ".local/share/atelier/cuda";

/// GKE mounts the driver without running `ldconfig`, and WSL2 can be configured so.
const DRIVERS: [&str; 3] = ["usr/local/nvidia/lib64", "usr/local/nvidia/lib", "usr/lib/wsl/lib"];
/// The first of these that exists is the machine's default toolkit, as for CubeCL.
const DEFAULT_TOOLKITS: [&str; 2] = ["usr/local/cuda", "opt/cuda"];
const TOOLKITS: [&str; 3] = ["usr/local/cuda*", "opt/cuda*", "usr/local/nvidia"];
/// Python installations that a service's `PATH` does not name.
const SYSTEM_PYTHONS: [&str; 6] = ["usr/local", "usr", "opt/*", "opt/*/envs/*", "venv", "venv/*"];
const USER_PYTHONS: [&str; 7] = [
    ".local",
    ".pyenv/versions/*",
    ".conda/envs/*",
    "*conda3",
    "*conda3/envs/*",
    "miniforge3",
    "miniforge3/envs/*",
];

/// What the search knows of the machine.
pub(super) struct Machine {
    pub(super) root: PathBuf,
    pub(super) user: u32,
    pub(super) variables: HashMap<OsString, OsString>,
}

/// Folders that belong to one CUDA installation. Earlier ones take precedence.
pub(super) struct Set {
    pub(super) origin: String,
    pub(super) libraries: Vec<PathBuf>,
    pub(super) headers: Vec<PathBuf>,
    /// Whether it is tried even without an NVRTC of its own, since the dynamic loader may know one.
    pub(super) is_default: bool,
}

impl Machine {
    pub(super) fn current() -> Self {
        let user = rustix::process::geteuid().as_raw();
        Self { root: "/".into(), user, variables: env::vars_os().collect() }
    }

    /// Returns the paths in a variable, without empty ones.
    pub(super) fn paths(&self, variable: &str) -> Vec<PathBuf> {
        let value = self.variables.get(OsStr::new(variable));
        let paths = value.into_iter().flat_map(env::split_paths);
        paths.filter(|path| !path.as_os_str().is_empty()).collect()
    }

    /// Returns `LD_LIBRARY_PATH` without a toolkit's stubs, whose `libcuda.so` would hide the driver.
    pub(super) fn library_path(&self) -> Vec<PathBuf> {
        let mut folders = self.paths("LD_LIBRARY_PATH");
        folders.retain(|folder| folder.is_dir() && !folder.ends_with("stubs"));
        folders
    }

    pub(super) fn driver_folders(&self) -> Vec<PathBuf> {
        matching(&self.root, &DRIVERS)
    }

    pub(super) fn sets(&self) -> Vec<Set> {
        let own = [matching(&self.root, &[SYSTEM_FOLDER]), self.in_home(&[USER_FOLDER])].concat();
        let mut sets: Vec<Set> = own.iter().flat_map(|folder| wheels(folder)).collect();

        // Images set CUDA_HOME and LD_LIBRARY_PATH by themselves. Only CUDA_PATH is a choice.
        let chosen = self.paths("CUDA_PATH");
        let position = if chosen.is_empty() { sets.len() } else { 0 };
        sets.insert(position, self.default_set());

        let prefixes = self.prefixes();
        let installed = matching(&self.root, &TOOLKITS);
        let toolkits = [chosen, self.paths("CUDA_HOME"), installed, prefixes.clone()].concat();
        sets.extend(distinct(toolkits).iter().map(|root| toolkit(root)));

        let mut sites = self.paths("PYTHONPATH");
        for prefix in &prefixes {
            sites.extend(matching(prefix, &["lib*/python3*/*-packages"]));
        }
        sets.extend(distinct(sites).iter().flat_map(|site| wheels(site)));
        sets
    }

    /// What cudarc and CubeCL would use without a search.
    fn default_set(&self) -> Set {
        let roots = [self.paths("CUDA_PATH"), matching(&self.root, &DEFAULT_TOOLKITS)].concat();
        let system = self.root.join("usr");
        let root = roots.first().unwrap_or(&system);

        let own = toolkit(root);
        Set {
            origin: format!("the library path with {}", root.display()),
            libraries: [self.library_path(), own.libraries, toolkit(&system).libraries].concat(),
            headers: own.headers,
            is_default: true,
        }
    }

    /// Returns the folders that may have Python or a toolkit in their `bin` and `lib`.
    fn prefixes(&self) -> Vec<PathBuf> {
        let mut prefixes = [self.paths("VIRTUAL_ENV"), self.paths("CONDA_PREFIX")].concat();
        for folder in self.paths("PATH") {
            if folder.ends_with("bin") {
                prefixes.extend(folder.parent().map(Path::to_owned));
            }
        }
        prefixes.extend(self.in_home(&USER_PYTHONS));
        prefixes.extend(matching(&self.root, &SYSTEM_PYTHONS));
        distinct(prefixes)
    }

    fn in_home(&self, patterns: &[&str]) -> Vec<PathBuf> {
        self.paths("HOME").iter().flat_map(|home| matching(home, patterns)).collect()
    }
}

/// The layouts of NVIDIA's installer, of conda and of Debian.
fn toolkit(root: &Path) -> Set {
    let multiarch = format!("lib/{}-linux-gnu", env::consts::ARCH);
    let mut headers = distinct(matching(root, &["include", "targets/*/include"]));
    headers.retain(|folder| folder.join("cuda_runtime.h").exists());
    Set {
        origin: root.display().to_string(),
        libraries: matching(root, &["lib64", "lib", "targets/*/lib", &multiarch]),
        headers,
        is_default: false,
    }
}

/// CUDA 13's wheels share one folder, and earlier ones have a folder each. Both can be installed.
fn wheels(site: &Path) -> [Set; 2] {
    let set = |packages: &[&str], foreign_cudnn: &str| {
        let mut packages = matching(&site.join("nvidia"), packages);
        if matching(site, &[foreign_cudnn]).is_empty() {
            packages.push(site.join("nvidia/cudnn"));
        }
        // PyTorch installs no wheel of NVIDIA's with `crt/mma.h`, but Triton has a copy.
        packages.push(site.join("triton/backends/nvidia"));

        let below = |name| packages.iter().flat_map(|it| matching(it, &[name])).collect();
        let origin = site.display().to_string();
        Set { origin, libraries: below("lib"), headers: below("include"), is_default: false }
    };

    let separate = ["cuda_nvrtc", "cuda_runtime", "cuda_nvcc", "cuda_cccl", "cublas", "nvjitlink"];
    [set(&["cu13"], "nvidia_cudnn_cu12-*"), set(&separate, "nvidia_cudnn_cu13-*")]
}

/// Returns the existing paths below `base` that match a pattern, with at most one `*` in a name.
fn matching(base: &Path, patterns: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for pattern in patterns {
        let mut paths = vec![base.to_owned()];
        for name in pattern.split('/') {
            paths = match name.split_once('*') {
                None => paths.iter().map(|path| path.join(name)).collect(),
                // In reverse, so that higher versions tend to come first.
                Some((start, end)) => paths
                    .iter()
                    .flat_map(|path| entries(path).into_iter().rev())
                    .filter(|it| file_name(it).starts_with(start) && file_name(it).ends_with(end))
                    .collect(),
            };
        }
        found.extend(paths.into_iter().filter(|path| path.exists()));
    }
    found
}

/// Drops the paths that do not exist, or that lead to the same place as an earlier one.
fn distinct(paths: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut seen = HashSet::new();
    let mut kept = Vec::new();
    for path in paths {
        let Ok(target) = path.canonicalize() else { continue };
        // A relative path will be rejected, so it must not hide an absolute one.
        if path.is_relative() || seen.insert(target) {
            kept.push(path);
        }
    }
    kept
}

/// Returns a folder's entries, sorted; none if it cannot be read.
pub(super) fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

pub(super) fn file_name(path: &Path) -> &str {
    path.file_name().and_then(OsStr::to_str).unwrap_or_default()
}
