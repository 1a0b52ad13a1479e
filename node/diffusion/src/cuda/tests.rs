//! The search on generated file trees. `make card` runs it with NVIDIA's wheels and the real probe.
#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use super::probe::{Outcome, Probe};
use super::search::{self, Environment};
use super::sets::Machine;
use super::{Cause, Unusable, remedy};

const SITE: &str = "home/env/lib/python3.8/site-packages";

/// A machine whose driver supports CUDA 12.4. Each file holds the CUDA release that it belongs to.
struct World {
    machine: Machine,
    _root: tempfile::TempDir,
}

impl World {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let machine = Machine { root: root.path().into(), user: 0, variables: [].into() };
        let mut world = Self { machine, _root: root };
        world.set("HOME", "home");
        world.set("PATH", "home/env/bin");
        world
    }

    fn path(&self, path: &str) -> PathBuf {
        self.machine.root.join(path)
    }

    fn set(&mut self, variable: &str, path: &str) {
        self.machine.variables.insert(variable.into(), self.path(path).into());
    }

    fn write(&self, folder: &str, files: &[&str], release: &str) {
        for file in files {
            let path = self.path(folder).join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, release).unwrap();
        }
    }

    fn toolkit(&self, folder: &str, release: &str) {
        let nvrtc = format!("lib64/libnvrtc.so.{release}");
        self.write(folder, &[&nvrtc, "include/cuda_runtime.h", "include/crt/mma.h"], release);
    }

    fn pytorch(&self, site: &str, release: &str) {
        let files = [
            "nvidia/cuda_nvrtc/lib/libnvrtc.so.12",
            "nvidia/cuda_nvrtc/lib/libnvrtc-builtins.so.12.1",
            "nvidia/cuda_runtime/include/cuda_runtime.h",
            "nvidia/cudnn/lib/libcudnn.so.9",
        ];
        self.write(site, &files, release);
        let triton = format!("{site}/triton/backends/nvidia/include");
        self.write(&triton, &["cuda_runtime.h", "crt/mma.h"], "triton");
    }

    fn open_to_all(&self, path: &str) {
        fs::set_permissions(self.path(path), Permissions::from_mode(0o777)).unwrap();
    }

    fn environment(&self) -> Option<Environment> {
        search::run(&self.machine, &mut probe).1
    }

    /// Returns the release of a file in the chosen toolkit.
    fn chosen(&self, file: &str) -> Option<String> {
        fs::read_to_string(self.environment()?.toolkit.join(file)).ok()
    }

    fn nvrtc(&self) -> Option<String> {
        self.chosen("lib/libnvrtc.so")
    }

    #[track_caller]
    fn assert_reports(&self, expected: &str) {
        let report = search::run(&self.machine, &mut probe).0.to_string();
        assert!(report.contains(expected), "expected {expected} in {report}");
    }
}

fn probe(environment: &Environment) -> Outcome {
    let mut files = environment.library_path.iter().map(|folder| folder.join("libnvrtc.so"));
    let nvrtc = match files.find_map(|file| fs::read_to_string(file).ok()) {
        None => Err("no NVRTC"),
        Some(release) if release.as_str() > "12.4" => Err("too new"),
        Some(_) if !environment.toolkit.join("include/crt/mma.h").exists() => Err("no headers"),
        Some(release) => Ok(release),
    };
    Ok(Probe { driver_release: Some((12, 4)), nvrtc: nvrtc.map_err(str::to_owned) })
}

#[test]
fn pytorchs_wheels_are_completed_with_tritons_headers() {
    for site in
        [SITE, "usr/local/lib/python3.8/dist-packages", "opt/conda/lib/python3.11/site-packages"]
    {
        let world = World::new();
        world.pytorch(site, "12.1");

        assert_eq!(world.chosen("lib/libnvrtc-builtins.so.12.1").unwrap(), "12.1");
        assert_eq!(world.chosen("include/cuda_runtime.h").unwrap(), "12.1");
        assert_eq!(world.chosen("include/crt/mma.h").unwrap(), "triton");
        world.assert_reports("found no libcublas; for full speed, run `umask 022 && pip install");
    }
}

#[test]
fn each_source_takes_precedence_over_the_previous_one() {
    let mut world = World::new();
    world.toolkit("usr/local/cuda", "11.8");
    assert_eq!(world.nvrtc().unwrap(), "11.8");

    world.pytorch(SITE, "12.1");
    assert_eq!(world.nvrtc().unwrap(), "12.1");

    world.toolkit("usr/local/cuda-12.2", "12.2");
    assert_eq!(world.nvrtc().unwrap(), "12.2");

    world.pytorch("opt/atelier/cuda", "12.4");
    assert_eq!(world.nvrtc().unwrap(), "12.4");

    world.toolkit("mine", "12.0");
    world.set("CUDA_PATH", "mine");
    assert_eq!(world.nvrtc().unwrap(), "12.0");
}

#[test]
fn a_set_that_fails_the_probe_is_reported_and_skipped() {
    let world = World::new();
    world.toolkit("usr/local/cuda", "13.0");
    world.assert_reports(
        "--target /opt/atelier/cuda --upgrade --no-deps nvidia-cuda-nvrtc-cu12~=12.4.0",
    );
    assert_eq!(world.nvrtc(), None);

    world.pytorch(SITE, "12.1");
    world.assert_reports("usr/local/cuda: too new");
    assert_eq!(world.nvrtc().unwrap(), "12.1");
}

#[test]
fn a_toolkit_borrows_cudnn_only_from_its_own_release() {
    let world = World::new();
    world.toolkit("usr/local/cuda", "12.2");
    world.write("usr/local/cuda/lib64", &["libcudnn.so.8"], "old");
    let wheels = ["nvidia/cu13/lib/libnvrtc.so.13", "nvidia/cudnn/lib/libcudnn.so.9"];
    world.write(SITE, &wheels, "13.0");
    assert_eq!(world.chosen("lib/libcudnn.so"), None);

    world.pytorch("usr/lib/python3/dist-packages", "12.1");
    assert_eq!(world.nvrtc().unwrap(), "12.2");
    assert_eq!(world.chosen("lib/libcudnn.so").unwrap(), "12.1");
}

#[test]
fn nothing_that_other_users_can_change_is_loaded() {
    for path in [
        "..",
        "nvidia/cuda_nvrtc/lib",
        "nvidia/cuda_nvrtc/lib/libnvrtc-builtins.so.12.1",
        "triton/backends/nvidia/include/crt/mma.h",
    ] {
        let world = World::new();
        world.pytorch(SITE, "12.1");
        world.open_to_all(&format!("{SITE}/{path}"));

        assert_eq!(world.nvrtc(), None, "{path}");
        world.assert_reports("was ignored: other users can write to");
    }
}

#[test]
fn the_outermost_public_folder_is_named() {
    let world = World::new();
    world.pytorch(SITE, "12.1");
    world.open_to_all("home/env");
    world.open_to_all(&format!("{SITE}/nvidia/cuda_nvrtc/lib"));

    world.assert_reports("home/env; use chmod -R go-w");
}

#[test]
fn a_link_through_a_public_folder_is_not_followed() {
    let mut world = World::new();
    world.toolkit("real", "12.1");
    fs::create_dir(world.path("public")).unwrap();
    symlink("../real", world.path("public/hop")).unwrap();
    symlink(world.path("public/hop"), world.path("cuda")).unwrap();
    world.set("CUDA_PATH", "cuda/");
    assert_eq!(world.nvrtc().unwrap(), "12.1");

    world.open_to_all("public");
    assert_eq!(world.nvrtc(), None);
}

#[test]
fn the_library_path_gains_the_driver_and_loses_stubs_and_the_working_directory() {
    let mut world = World::new();
    world.pytorch(SITE, "12.1");
    let folders = ["mine", "usr/local/nvidia/lib64", "usr/lib/wsl/lib"];
    for folder in folders.into_iter().chain(["stubs"]) {
        world.write(folder, &["libcuda.so"], "driver");
    }
    let path = format!(".:src:{0}/stubs:{0}/mine:", world.machine.root.display());
    world.machine.variables.insert("LD_LIBRARY_PATH".into(), path.into());

    assert_eq!(world.environment().unwrap().library_path[1..], folders.map(|it| world.path(it)));
    world.assert_reports("rejected .: it depends on the working directory");
}

#[test]
fn links_are_not_kept_in_a_public_cache() {
    let world = World::new();
    world.toolkit("usr/local/cuda", "12.1");
    assert!(world.environment().unwrap().toolkit.starts_with(world.path("home/.cache")));

    world.open_to_all("home");
    assert!(world.environment().unwrap().toolkit.starts_with(world.path("tmp")));
}

#[test]
fn no_package_is_suggested_for_a_gpu_that_is_too_old() {
    let old = Unusable::new(Cause::OldGpu, "too old");
    let (search, _) = search::run(&World::new().machine, &mut |_| Err(old.clone()));
    assert_eq!(search.failure, Some(old));
}

#[test]
fn the_remedy_suits_the_driver_and_the_user() {
    let check = |release, home: &str, expected: &str| {
        let variables = [("HOME".into(), home.into())].into();
        let machine = Machine { root: "/".into(), user: 1000, variables };
        let remedy = remedy::for_driver(Some(release), &machine);
        assert!(remedy.contains(expected), "{remedy}");
    };
    check((11, 8), "/home/a", "driver 525 or later");
    check((12, 7), "/home/a", "nvrtc-cu12~=12.6.0");
    check((13, 2), "/home/a", "--target ~/.local/share/atelier/cuda ");
    check((13, 2), "/var/lib/atelier", "--target /opt/atelier/cuda ");
}

#[test]
fn the_container_image_installs_the_suggested_packages() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/Dockerfile");
    let dockerfile = fs::read_to_string(path).unwrap();
    for word in remedy::CUDA_13.into_iter().chain([super::sets::SYSTEM_FOLDER]) {
        assert!(dockerfile.contains(word), "{word}");
    }
}
