//! The first NVIDIA card that this process may use, asked through its driver.

mod compiler;

use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, LazyLock, OnceLock};
use std::{process, thread};

use burn_cuda::{Cuda, CudaDevice};
use burn_tensor::backend::Backend;
use burn_tensor::{DType, Tensor};
use cubecl::Runtime;
use cubecl::config::cache::CacheConfig;
use cubecl::config::memory::PersistentMemory;
use cubecl::config::{CubeClRuntimeConfig, RuntimeConfig};
use cubecl::cuda::CudaRuntime;
use cudarc::driver::result::{device, mem_pool};
use cudarc::driver::sys::CUdevice_attribute::{
    CU_DEVICE_ATTRIBUTE_INTEGRATED, CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT,
};
use cudarc::driver::sys::CUmemPool_attribute::CU_MEMPOOL_ATTR_RELEASE_THRESHOLD;
use cudarc::driver::{self, CudaContext, DriverError};

use super::host;
use crate::cuda::probe::Probe;
use crate::cuda::{self, Cause, Unusable};
use crate::kernels::Kernels;
use crate::kernels::cache::KernelCache;
use crate::kernels::cuda::{CACHE, check_int8, libraries};
use crate::plan::RUNTIME_BYTES;
use crate::plan::vae::choose_strips;
use crate::tap::values;

/// The first compute capability with tensor cores for BF16.
const CAPABILITY_MIN: (i32, i32) = (8, 0);
/// The part of [`RUNTIME_BYTES`] that must still be free once the GPU is open: the driver, cuBLAS
/// and cuDNN load most of their kernels on first use.
const LAZY_BYTES: u64 = 400_000_000;
/// Other programs' memory is rounded up, since it varies: to a
/// power of two between these limits, and to a multiple of the upper one above it.
const OTHERS_BYTES_STEPS: [u64; 2] = [64 << 20, 512 << 20];

/// A card that has computed something right.
#[derive(Debug)]
pub struct Card {
    /// Where its tensors are made.
    pub device: CudaDevice,
    /// As its driver calls it.
    pub name: String,
    /// Its name, its number of multiprocessors, and the versions of the driver, the compiler and the
    /// libraries in use. A GPU of another kind may give other bits.
    pub kind: String,
    /// Its memory, but for what other programs had when it was opened.
    pub memory_bytes: u64,
    /// Whether its memory is the host's, as on a DGX Spark or a Jetson.
    pub(super) is_integrated: bool,
    /// Its major and minor compute capability.
    pub(super) capability: (i32, i32),
    context: Arc<CudaContext>,
}

/// A GPU that the driver has opened, and that is new enough.
struct Gpu {
    context: Arc<CudaContext>,
    name: String,
    capability: (i32, i32),
}

impl Card {
    /// Opens it, once; before any tensor is made on it. From then on a kernel that cannot be started ends the process.
    ///
    /// # Errors
    /// What is missing or does not work, and what to do.
    pub fn first() -> Result<&'static Self, String> {
        Self::opened().map_err(Unusable::to_string)
    }

    /// As [`Self::first`], with the cause of a failure.
    pub(crate) fn opened() -> Result<&'static Self, &'static Unusable> {
        static FIRST: LazyLock<Result<Card, Unusable>> = LazyLock::new(|| {
            catch_unwind(Card::open).unwrap_or_else(|_| {
                Err(Unusable::new(Cause::Failed, "CUDA cannot be used; see the panic in the log"))
            })
        });
        FIRST.as_ref()
    }

    /// Checks whether the libraries of this process's environment can compile for the GPU.
    pub(crate) fn probe() -> Result<Probe, Unusable> {
        let gpu = Gpu::open()?;
        let nvrtc = compiler::check(&gpu.name, gpu.capability);
        Ok(Probe { driver_release: compiler::driver_release(), nvrtc })
    }

    /// Bytes of its memory that nobody has now, once what is kept for later tensors was given back; none where the driver does not say.
    #[must_use]
    pub fn free_bytes(&self) -> Option<u64> {
        self.context.bind_to_thread().ok()?;
        trim_pool(&self.context);
        self.context.mem_get_info().ok().map(|(free, _)| free as u64)
    }

    /// Checks its products in INT8 against the host's, once.
    ///
    /// # Errors
    /// Why it cannot compute in INT8.
    pub fn check_int8(&self) -> Result<(), String> {
        static CHECKED: OnceLock<Result<(), String>> = OnceLock::new();
        let check = || check_int8(&self.device, self.free_bytes().unwrap_or(u64::MAX));
        let checked = CHECKED.get_or_init(|| {
            // Not within the pass that keeps its kernels, where a panic would end the process.
            let checked = catch_unwind(AssertUnwindSafe(check));
            <Cuda>::pass(|| <Cuda>::memory_cleanup(&self.device));
            checked.unwrap_or_else(|_| Err("see the message above".into()))
        });
        checked.clone()
    }

    fn open() -> Result<Self, Unusable> {
        if let Some(failure) = cuda::search_failure() {
            return Err(failure.clone());
        }

        let gpu = Gpu::open()?;
        let nvrtc = compiler::check(&gpu.name, gpu.capability).map_err(|reason| {
            let remedy = "set CUDA_PATH and LD_LIBRARY_PATH to another or a newer CUDA toolkit";
            Unusable::new(Cause::Libraries, format!("{reason}; {remedy}"))
        })?;
        Self::start(gpu, &nvrtc).map_err(|message| Unusable::new(Cause::Failed, message))
    }

    /// Runs the first kernel, checks the libraries and measures the memory.
    fn start(Gpu { context, name, capability }: Gpu, nvrtc: &str) -> Result<Self, String> {
        // cuBLAS promises equal bits only for equal counts, and GPUs of one name differ in them.
        let multiprocessors =
            context.attribute(CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT).map_err(refused)?;
        let kind = format!("{name}-{multiprocessors}sm-driver-{}-nvrtc-{nvrtc}", driver_version());
        let uuid =
            context.uuid().map_err(refused)?.bytes.map(|byte| format!("{byte:02x}")).concat();
        configure(KernelCache::of_user(&uuid, &kind).map(|cache| CACHE.get_or_init(|| cache)));
        keep_freed_memory(&context);
        let device = CudaDevice::default();
        let ones = Tensor::<Cuda, 2>::ones([16, 16], (&device, DType::BF16));
        let sum = values(Cuda::project(ones.clone(), &Cuda::matrix(ones)))[0];
        if sum != 16.0 {
            return Err(format!("{name} sums 16 ones to {sum}; check the GPU and its driver"));
        }
        let is_integrated =
            context.attribute(CU_DEVICE_ATTRIBUTE_INTEGRATED).map_err(refused)? != 0;
        let memory = || {
            let (free, total) = context.mem_get_info().map_err(refused)?;
            // For an integrated GPU, CUDA counts the page cache as used, and ignores a cgroup's limit.
            let available = is_integrated.then(host::free_memory).flatten();
            Ok::<_, String>((available.unwrap_or(free as u64).min(total as u64), total as u64))
        };
        let (free_before, total) = memory()?;
        let kind = kind + choose_strips(total);
        let kind = kind + &libraries::open(&device, free_before)?;
        end_where_cubecl_panics(&device)?;
        // The memory of the libraries' checks must not count as that of other programs.
        <Cuda>::memory_cleanup(&device);
        <Cuda>::sync(&device).map_err(|error| error.to_string())?;
        trim_pool(&context);
        // The checks have loaded most of the kernels that `LAZY_BYTES` is reserved for.
        let free = free_before.min(memory()?.0 + LAZY_BYTES / 2);
        let (kind, memory_bytes) = (kind.replace([' ', '/'], "-"), usable_bytes(free, total));
        Ok(Self { device, name, kind, memory_bytes, is_integrated, capability, context })
    }
}

impl Gpu {
    fn open() -> Result<Self, Unusable> {
        // SAFETY: loading the driver's library runs nothing but its own initialisers.
        if !unsafe { driver::sys::is_culib_present() } {
            let message = "there is no NVIDIA driver (libcuda.so.1); install it, or start the \
                container with --gpus all";
            return Err(Unusable::new(Cause::Driver, message));
        }

        let failed = |error| Unusable::new(Cause::Driver, refused(error));
        let context = CudaContext::new(0).map_err(failed)?;
        let name = context.name().map_err(failed)?;
        let capability @ (major, minor) = context.compute_capability().map_err(failed)?;
        if capability < CAPABILITY_MIN {
            let message = format!(
                "{name} has compute capability {major}.{minor}, BF16 needs 8.0; use an RTX 30, an \
                 A100 or a newer GPU"
            );
            return Err(Unusable::new(Cause::OldGpu, message));
        }
        Ok(Self { context, name, capability })
    }
}

fn refused(error: DriverError) -> String {
    format!("the NVIDIA driver answers {:?}; check nvidia-smi as the same user", error.0)
}

/// The memory that the plan may count on, including its reserve of [`RUNTIME_BYTES`].
///
/// The driver does not report which process uses what. Whatever is in use counts against the
/// reserve only as long as [`LAZY_BYTES`] of it remain; the rest is attributed to other programs.
fn usable_bytes(free: u64, total: u64) -> u64 {
    let of_others = (total - free).saturating_sub(RUNTIME_BYTES - LAZY_BYTES);
    let [least, most] = OTHERS_BYTES_STEPS;
    total.saturating_sub(
        of_others.next_multiple_of(of_others.next_power_of_two().clamp(least, most)),
    )
}

/// Gives the pool's idle memory back to the system. A GPU without a pool has nothing to give.
fn trim_pool(context: &CudaContext) {
    // SAFETY: the device is that of the context, and only what no tensor has is given back.
    let _ = unsafe {
        device::get_default_mem_pool(context.cu_device())
            .and_then(|pool| mem_pool::trim_to(pool, 0))
    };
}

/// Makes CubeCL keep its kernels, and take what the memory plan has counted.
///
/// By itself it takes pages of up to a quarter of the card, for each thread anew. This way a tensor takes its own size, and
/// leaves that room to the next one of the size, until `memory_cleanup` gives it back.
fn configure(cache: Option<&KernelCache>) {
    let mut config = CubeClRuntimeConfig::default().override_from_env();
    config.streaming.max_streams = 1;
    config.memory.persistent_memory = PersistentMemory::Enforced;
    config.compilation.cache = cache.map(|cache| CacheConfig::File(cache.kernels()));
    CubeClRuntimeConfig::set(config);
}

/// By itself the driver gives what was freed back to the system at each wait, and would map gigabytes anew for each picture.
fn keep_freed_memory(context: &CudaContext) {
    let mut bytes = u64::MAX;
    // SAFETY: the device is that of the context, and this attribute is a `u64`.
    let kept = unsafe {
        device::get_default_mem_pool(context.cu_device()).and_then(|pool| {
            mem_pool::set_attribute(
                pool,
                CU_MEMPOOL_ATTR_RELEASE_THRESHOLD,
                (&raw mut bytes).cast(),
            )
        })
    };
    if let Err(error) = kept {
        tracing::warn!(?error, "the GPU has no memory pool; allocation is slower");
    }
}

/// CubeCL catches a panic on its own thread and goes on without that kernel: what the memory held would pass for its result.
fn end_where_cubecl_panics(device: &CudaDevice) -> Result<(), String> {
    let runner = CudaRuntime::client(device)
        .exclusive(|| thread::current().id())
        .map_err(|error| error.to_string())?;
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        report(panic);
        if thread::current().id() == runner {
            process::abort();
        }
    }));
    Ok(())
}

/// As the driver tells it: `NVRM version: NVIDIA UNIX x86_64 Kernel Module  570.86.15  Thu …`.
///
/// WSL2 lacks that file; there it is the newest CUDA release that the driver supports.
fn driver_version() -> String {
    let text = std::fs::read_to_string("/proc/driver/nvidia/version").unwrap_or_default();
    let is_version =
        |word: &&str| word.contains('.') && word.chars().all(|c| c.is_ascii_digit() || c == '.');
    let release =
        || compiler::driver_release().map(|(major, minor)| format!("cuda{major}.{minor}"));
    let version = text.split_whitespace().find(is_version).map(str::to_owned);
    version.or_else(release).unwrap_or_else(|| "unknown".to_owned())
}
