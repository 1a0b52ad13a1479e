//! NVIDIA's libraries, on the tensors and in the stream of CubeCL.
//!
//! CubeCL has no `wgmma`, without which a Hopper card stays far from its limit. Neither library is needed: one that is not
//! there, is named in [`WITHOUT`], or fails its [`checks`] at startup, is left out,
//! with a warning. cuDNN's attention and its convolutions are checked and left out separately. Which are used is a part of the
//! determinism class.

use std::cell::LazyCell;
use std::ffi::c_void;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{LazyLock, OnceLock};

use burn_cuda::CudaDevice;
use cubecl::Runtime;
use cubecl::bytes::Bytes;
use cubecl::client::ComputeClient;
use cubecl::cuda::CudaRuntime;
use cubecl::device::Device;
use cubecl::device_handle::DeviceHandle;
use cubecl::server::{ComputeServer, Handle};
use cubecl::stream_id::StreamId;
use cudarc::driver::result as driver;

use super::Raw;
use super::checks::Operands;
use super::cublas::Cublas;
use super::cudnn::{ATTENTION_VERSION_MIN, Cudnn};

/// The variable that names libraries to do without: some of [`NAMES`], separated by commas.
const WITHOUT: &str = "ATELIER_CUDA_WITHOUT";
const NAMES: [&str; 4] = ["cublas", "cudnn", "cudnn-attention", "cudnn-convolutions"];

/// The address of CubeCL's `CUstream`.
static STREAM: OnceLock<usize> = OnceLock::new();
static CUBLAS: OnceLock<Cublas> = OnceLock::new();
static CUDNN: OnceLock<Cudnn> = OnceLock::new();
static CUDNN_FOR_ATTENTION: OnceLock<&Cudnn> = OnceLock::new();
static CUDNN_FOR_CONVOLUTIONS: OnceLock<&Cudnn> = OnceLock::new();

pub(super) fn client() -> &'static ComputeClient<CudaRuntime> {
    static CLIENT: LazyLock<ComputeClient<CudaRuntime>> =
        LazyLock::new(|| CudaRuntime::client(&CudaDevice::default()));
    &CLIENT
}

pub(super) fn cublas() -> Option<&'static Cublas> {
    CUBLAS.get()
}

pub(super) fn cudnn_for_attention() -> Option<&'static Cudnn> {
    CUDNN_FOR_ATTENTION.get().copied()
}

pub(super) fn cudnn_for_convolutions() -> Option<&'static Cudnn> {
    CUDNN_FOR_CONVOLUTIONS.get().copied()
}

/// Takes those into use that work, on a card that has run a kernel and whose context is this thread's.
///
/// Gives their names and versions, as `-cublas-130401-cudnn-92600`. If only one part of cuDNN is
/// used, its name follows: `-cudnn-91002-convolutions`.
///
/// # Errors
/// [`WITHOUT`] names something else, or CubeCL's stream was not found.
pub(crate) fn open(device: &CudaDevice, free_bytes: u64) -> Result<String, String> {
    let variable = std::env::var(WITHOUT).unwrap_or_default();
    let without: Vec<&str> = variable.split_terminator(',').collect();
    if !without.iter().all(|name| NAMES.contains(name)) {
        return Err(format!(
            "{WITHOUT} is `{variable}`, expected some of {}, separated by commas",
            NAMES.join(", ")
        ));
    }
    let found = find_stream(device)?;
    STREAM.get_or_init(|| found);
    let operands = LazyCell::new(|| Operands::new(device, free_bytes));
    let operands = || operands.as_ref().map_err(String::clone);
    let cublas = attempt("cublas", &without, || {
        let cublas = Cublas::open(stream())?;
        operands()?.check_products(&cublas)?;
        Ok(CUBLAS.get_or_init(|| cublas).version)
    });
    let cudnn = open_cudnn(operands, &without);
    Ok(cublas.map_or(String::new(), |version| format!("-cublas-{version}"))
        + &cudnn.unwrap_or_default())
}

/// Runs `open` unless `without` has the name, and logs why a library is not used.
fn attempt<T>(name: &str, without: &[&str], open: impl FnOnce() -> Result<T, String>) -> Option<T> {
    let opened = match without.contains(&name) {
        true => Err(format!("{WITHOUT} names it")),
        // A function that an old version lacks is a panic.
        false => catch_unwind(AssertUnwindSafe(open))
            .unwrap_or_else(|_| Err("see the message above".into())),
    };
    opened
        .inspect_err(|reason| {
            tracing::warn!(library = name, reason, "drawing without a library, and slower")
        })
        .ok()
}

/// Returns cuDNN's part of the determinism class, if any of it is used.
fn open_cudnn<'a>(
    operands: impl Fn() -> Result<&'a Operands, String>,
    without: &[&str],
) -> Option<String> {
    let cudnn = attempt("cudnn", without, || Cudnn::open(stream()))?;
    let cudnn = CUDNN.get_or_init(|| cudnn);
    let attention = attempt("cudnn-attention", without, || {
        check_attention_version(cudnn)?;
        operands()?.check_attention(cudnn)
    })
    .map(|()| CUDNN_FOR_ATTENTION.get_or_init(|| cudnn));
    let convolutions =
        attempt("cudnn-convolutions", without, || operands()?.check_convolutions(cudnn))
            .map(|()| CUDNN_FOR_CONVOLUTIONS.get_or_init(|| cudnn));
    let part = match (attention, convolutions) {
        (Some(_), Some(_)) => "",
        (Some(_), None) => "-attention",
        (None, Some(_)) => "-convolutions",
        (None, None) => return None,
    };
    Some(format!("-cudnn-{}{part}", cudnn.version))
}

fn check_attention_version(cudnn: &Cudnn) -> Result<(), String> {
    if cudnn.version < ATTENTION_VERSION_MIN {
        return Err(format!(
            "its version is {}, attention needs {ATTENTION_VERSION_MIN} or more; install a newer one",
            cudnn.version
        ));
    }
    Ok(())
}

/// The one `CUstream` in which CubeCL starts its kernels; a library's take their turn there, and nobody waits.
///
/// CubeCL 0.10, which is pinned, has no call for it, and tells it only in the description of its server.
fn find_stream(device: &CudaDevice) -> Result<usize, String> {
    let told = server(device).submit_blocking(|server| format!("{server:?}")).unwrap_or_default();
    let address = |rest: &str| usize::from_str_radix(rest.split_once(',')?.0, 16).ok();
    match told.split("Stream { sys: 0x").skip(1).map(address).collect::<Vec<_>>()[..] {
        [Some(address)] => Ok(address),
        ref found => Err(format!("CubeCL tells of {} streams, expected one", found.len())),
    }
}

pub(super) fn stream() -> *mut c_void {
    *STREAM.get().expect("the GPU was opened by `Card::first`") as *mut c_void
}

/// Copies bytes to the start of a tensor's memory, after the kernels that were launched before.
///
/// CubeCL's own uploads allocate their target, and copy the bytes once more on the host.
pub(super) fn copy_to_gpu(bytes: &[u8], target: &Raw) {
    assert!(target.handle.size_in_used() >= bytes.len() as u64);
    in_turn(&target.client, || copy(bytes, address(target, &target.handle) as u64));
}

/// As [`copy_to_gpu`], but it waits only for the copy before this one, so that loading goes on meanwhile.
pub(super) fn start_copy_to_gpu(bytes: Bytes, target: &Raw) {
    assert!(target.handle.size_in_used() >= bytes.len() as u64);
    in_turn(&target.client, || ());
    let (server, memory) = (server(&target.device), target.handle.clone().binding());
    server.submit(move |server| {
        let found = server.get_resource(memory, StreamId::current());
        copy(&bytes, found.expect("the GPU has the memory that was planned").resource().ptr);
    });
    server.flush_queue();
}

/// Must be called on CubeCL's thread, with the address of memory that is long enough.
fn copy(bytes: &[u8], to: u64) {
    // SAFETY: both callers assert the length, and `bytes` is borrowed until the copy ends.
    let copied = unsafe {
        driver::memcpy_htod_async(to, bytes, stream().cast())
            .and_then(|()| driver::stream::synchronize(stream().cast()))
    };
    copied.expect("the GPU accepts a copy into allocated memory");
}

fn server(device: &CudaDevice) -> DeviceHandle<<CudaRuntime as Runtime>::Server> {
    DeviceHandle::new(device.to_id())
}

/// Makes a call on CubeCL's thread, behind all that was started before.
pub(super) fn in_turn<T: Send + 'static>(
    client: &ComputeClient<CudaRuntime>,
    call: impl FnOnce() -> T + Send,
) -> T {
    client.exclusive(call).expect("CubeCL's thread lives as long as the process")
}

/// Where memory begins on the card. Asked [`in_turn`], it stays the handle's until what is started then has ended.
pub(super) fn address(beside: &Raw, handle: &Handle) -> *mut c_void {
    let found = beside
        .client
        .get_resource(handle.clone())
        .expect("the card has what the plan has room for");
    found.resource().ptr as *mut c_void
}
