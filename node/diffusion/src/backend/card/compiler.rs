//! Checks NVRTC, which compiles each kernel on its first use, before CubeCL depends on it.
//!
//! CubeCL reports a failed compilation as a panic on its own thread. These checks turn the known
//! causes into errors.

use std::path::Path;

use cudarc::driver;
use cudarc::nvrtc::{self, CompileError, CompileOptions};

/// Major and minor number of a CUDA release or a compute capability.
type Version = (i32, i32);

/// The headers that CubeCL includes in the engine's kernels.
const PROBE: &str = "#include <cuda_runtime.h>
#include <cuda_bf16.h>
#include <cuda_fp16.h>
#include <mma.h>
";

/// Returns NVRTC's version, if it can compile kernels for this GPU and its driver.
pub(super) fn check(gpu: &str, capability: Version) -> Result<String, String> {
    let version @ (major, minor) = version().ok_or("there is no loadable libnvrtc.so")?;
    // CubeCL gives the driver PTX, for which a newer minor version is too new as well.
    if let Some(newest) = driver_release().filter(|newest| version > *newest) {
        return Err(format!(
            "NVRTC is of CUDA {major}.{minor}, the driver takes {}.{} at most",
            newest.0, newest.1
        ));
    }
    let architecture = capability.0 * 10 + capability.1;
    if architectures().is_some_and(|known| !known.contains(&architecture)) {
        return Err(format!("NVRTC {major}.{minor} cannot compile for {gpu} (sm_{architecture})"));
    }
    let include =
        cubecl::cuda::install::cuda_path().ok_or("there are no CUDA headers")?.join("include");
    compile_probe(&include, architecture).map_err(|reason| {
        format!("NVRTC {major}.{minor} cannot compile with these headers: {reason}")
    })?;
    if let Some(headers) = headers_major(&include).filter(|headers| *headers != major) {
        tracing::warn!(
            nvrtc = major,
            headers,
            "NVRTC and the headers in CUDA_PATH are from different CUDA releases; another toolkit's libnvrtc.so may come first (see docs/guides/gpu.md)"
        );
    }
    Ok(format!("{major}.{minor}"))
}

fn version() -> Option<Version> {
    let (mut major, mut minor) = (0, 0);
    // SAFETY: loading the library runs nothing but its own initialisers, and the call writes two numbers.
    let is_present = unsafe {
        nvrtc::sys::is_culib_present()
            && nvrtc::sys::nvrtcVersion(&raw mut major, &raw mut minor).result().is_ok()
    };
    is_present.then_some((major, minor))
}

/// The newest CUDA release that the driver supports.
pub(super) fn driver_release() -> Option<Version> {
    let mut version = 0;
    // SAFETY: the driver is loaded, and the call writes one number.
    unsafe { driver::sys::cuDriverGetVersion(&raw mut version) }.result().ok()?;
    Some((version / 1000, version % 1000 / 10))
}

/// The architectures that NVRTC supports: 86 stands for `sm_86`.
fn architectures() -> Option<Vec<i32>> {
    let mut count = 0;
    // SAFETY: NVRTC is loaded, and the call writes one number.
    unsafe { nvrtc::sys::nvrtcGetNumSupportedArchs(&raw mut count) }.result().ok()?;
    let mut known = vec![0; usize::try_from(count).ok()?];
    // SAFETY: the call writes as many numbers as the previous one reported.
    unsafe { nvrtc::sys::nvrtcGetSupportedArchs(known.as_mut_ptr()) }.result().ok()?;
    Some(known)
}

/// Compiles [`PROBE`] with CubeCL's include paths. The error is the compiler's first complaint.
fn compile_probe(include: &Path, architecture: i32) -> Result<(), String> {
    // As CubeCL does. NVRTC 11.8 knows sm_90, but not sm_90a.
    let suffix = if architecture >= 90 { "a" } else { "" };
    let options = CompileOptions {
        include_paths: [include, &include.join("cccl")]
            .map(|path| path.display().to_string())
            .into(),
        options: vec![format!("--gpu-architecture=sm_{architecture}{suffix}")],
        ..CompileOptions::default()
    };
    match nvrtc::compile_ptx_with_opts(PROBE, options) {
        Ok(_) => Ok(()),
        Err(CompileError::CompileError { log, .. }) => {
            let log = log.to_string_lossy();
            let error = log.lines().find_map(|line| Some(line.split_once("error: ")?.1));
            Err(error.unwrap_or(log.trim()).to_owned())
        }
        Err(other) => Err(other.to_string()),
    }
}

/// The major CUDA release of the headers, from `#define CUDART_VERSION 12040`.
fn headers_major(include: &Path) -> Option<i32> {
    let header = std::fs::read_to_string(include.join("cuda_runtime_api.h")).ok()?;
    let version = header.lines().find_map(|line| line.strip_prefix("#define CUDART_VERSION"))?;
    Some(version.trim().parse::<i32>().ok()? / 1000)
}
