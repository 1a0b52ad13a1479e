//! The command that installs the CUDA libraries for a driver.

use super::sets::{Machine, SYSTEM_FOLDER, USER_FOLDER};

/// These work with every driver from 580 on. `node/deploy/Dockerfile` installs the same.
pub(super) const CUDA_13: [&str; 6] = [
    "nvidia-cuda-nvrtc==13.0.88",
    "nvidia-cuda-crt==13.0.88",
    "nvidia-cuda-runtime==13.0.96",
    "nvidia-cuda-cccl==13.0.85",
    "nvidia-cublas==13.4.1.3",
    "nvidia-cudnn-cu13==9.26.0.51",
];

/// Returns what to do on a machine whose driver supports CUDA up to `driver_release`.
pub(super) fn for_driver(driver_release: Option<(i32, i32)>, machine: &Machine) -> String {
    let packages = match driver_release {
        Some((13.., _)) => CUDA_13.join(" "),
        // Some drivers report 12.7, which was never released.
        Some((12, 7)) => cuda_12(6),
        Some((12, minor)) => cuda_12(minor),
        _ => return "install NVIDIA's driver 525 or later".to_owned(),
    };

    // A service has its home in /var/lib, and its operator runs the command as another user.
    let is_person = machine.paths("HOME").iter().any(|home| !home.starts_with("/var"));
    let (user, folder) = if is_person && machine.user != 0 {
        ("", format!("~/{USER_FOLDER}"))
    } else {
        (" as root", format!("/{SYSTEM_FOLDER}"))
    };

    // With another umask, the search could reject the files, or a service could not read them.
    let command =
        format!("umask 022 && pip install --target {folder} --upgrade --no-deps {packages}");
    format!("run `{command}`{user}, and restart")
}

fn cuda_12(minor: i32) -> String {
    let packages = ["cuda-nvrtc", "cuda-runtime", "cuda-nvcc", "cuda-cccl", "cublas"]
        .map(|name| format!("nvidia-{name}-cu12~=12.{minor}.0"));
    packages.join(" ") + " nvidia-cudnn-cu12==9.26.0.51"
}
