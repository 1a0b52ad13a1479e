//! NVIDIA's libraries, on the tensors and in the stream of CubeCL.
//!
//! CubeCL has no `wgmma`, without which a Hopper card stays far from its limit. Neither library is needed: one that is not
//! there, is named in [`WITHOUT`], or at the start computes otherwise than the kernels that it would replace, is left out,
//! with a warning. cuDNN's attention and its convolutions are checked and left out separately. Which are used is a part of the
//! determinism class.

use std::ffi::c_void;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;

use burn::backend::cuda::{Cuda, CudaDevice};
use burn::tensor::ops::ConvOptions;
use burn::tensor::{DType, Tensor, TensorData};
use cubecl::Runtime;
use cubecl::client::ComputeClient;
use cubecl::cuda::CudaRuntime;
use cubecl::device::Device;
use cubecl::device_handle::DeviceHandle;
use cubecl::server::Handle;
use cudarc::driver::result as driver;

use super::attention::{by_items, flash};
use super::cublas::Cublas;
use super::cudnn::{ATTENTION_VERSION_MIN, Cudnn};
use super::{Mask, Raw, convolve_by_burn, product_by_burn};
use crate::noise::{Purpose, normal};
use crate::tap::values;

/// The variable that names libraries to do without: some of [`NAMES`], separated by commas.
const WITHOUT: &str = "ATELIER_CUDA_WITHOUT";
const NAMES: [&str; 4] = ["cublas", "cudnn", "cudnn-attention", "cudnn-convolutions"];
/// How far a library's value may be from ours, of that one and a typical one: four roundings to BF16.
const TOLERANCE: f32 = 4.0 / 256.0;

/// The address of CubeCL's `CUstream`.
static STREAM: OnceLock<usize> = OnceLock::new();
static CUBLAS: OnceLock<Cublas> = OnceLock::new();
static CUDNN: OnceLock<Cudnn> = OnceLock::new();
static CUDNN_FOR_ATTENTION: OnceLock<&Cudnn> = OnceLock::new();
static CUDNN_FOR_CONVOLUTIONS: OnceLock<&Cudnn> = OnceLock::new();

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
pub(crate) fn open(device: &CudaDevice) -> Result<String, String> {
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
    let cublas = attempt("cublas", &without, || open_cublas(device));
    let cudnn = open_cudnn(device, &without);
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

fn open_cublas(device: &CudaDevice) -> Result<usize, String> {
    let cublas = Cublas::open(stream())?;
    let (x, weight) = (random(device, 1, [24, 64]), random(device, 2, [40, 64]).transpose());
    agree(
        "a product",
        cublas.product(&x, &weight, DType::BF16),
        product_by_burn(x, weight, DType::BF16),
    )?;
    Ok(CUBLAS.get_or_init(|| cublas).version)
}

/// Returns cuDNN's part of the determinism class, if any of it is used.
fn open_cudnn(device: &CudaDevice, without: &[&str]) -> Option<String> {
    let cudnn = attempt("cudnn", without, || Cudnn::open(stream()))?;
    let cudnn = CUDNN.get_or_init(|| cudnn);
    let attention = attempt("cudnn-attention", without, || check_attention(cudnn, device))
        .map(|()| CUDNN_FOR_ATTENTION.get_or_init(|| cudnn));
    let convolutions = attempt("cudnn-convolutions", without, || check_convolution(cudnn, device))
        .map(|()| CUDNN_FOR_CONVOLUTIONS.get_or_init(|| cudnn));
    let part = match (attention, convolutions) {
        (Some(_), Some(_)) => "",
        (Some(_), None) => "-attention",
        (None, Some(_)) => "-convolutions",
        (None, None) => return None,
    };
    Some(format!("-cudnn-{}{part}", cudnn.version))
}

fn check_attention(cudnn: &Cudnn, device: &CudaDevice) -> Result<(), String> {
    if cudnn.version < ATTENTION_VERSION_MIN {
        return Err(format!(
            "its version is {}, attention needs {ATTENTION_VERSION_MIN} or more; install a newer one",
            cudnn.version
        ));
    }
    // As the transformer has them: heads of one product, and fewer keys than queries.
    let (all, mask) = (random(device, 1, [1, 96, 6, 128]), Mask::Lengths(vec![64]));
    let qkv = [0, 2, 4].map(|first| all.clone().narrow(2, first, 2));
    let mut is_taken = false;
    let theirs = by_items(qkv.clone(), &mask, |item| is_taken = cudnn.attend(item));
    agree("attention", is_taken.then_some(theirs), by_items(qkv, &mask, |item| flash(item, false)))
}

fn check_convolution(cudnn: &Cudnn, device: &CudaDevice) -> Result<(), String> {
    let (x, weight) = (random(device, 2, [1, 32, 6, 10]), random(device, 3, [16, 32, 3, 3]));
    let (bias, options) = (random(device, 4, [16]), ConvOptions::new([1; 2], [1; 2], [1; 2], 1));
    let theirs = cudnn.convolve([&x, &weight], &bias, &options);
    agree("a convolution", theirs, convolve_by_burn([x, weight], bias, options))
}

fn random<const D: usize>(device: &CudaDevice, seed: u64, shape: [usize; D]) -> Tensor<Cuda, D> {
    let drawn = normal(seed, 0, Purpose::Latents, shape.iter().product());
    Tensor::from_data(TensorData::new(drawn, shape), (device, DType::BF16))
}

fn agree<const D: usize>(
    what: &str,
    theirs: Option<Tensor<Cuda, D>>,
    ours: Tensor<Cuda, D>,
) -> Result<(), String> {
    let theirs = values(theirs.ok_or_else(|| format!("it has no kernel for {what} on this card"))?);
    let ours = values(ours);
    let typical = ours.iter().map(|value| value.abs()).sum::<f32>() / ours.len() as f32;
    let is_near =
        |theirs: f32, ours: f32| (theirs - ours).abs() <= TOLERANCE * (ours.abs() + typical);
    match theirs.into_iter().zip(ours).find(|&(theirs, ours)| !is_near(theirs, ours)) {
        Some((theirs, ours)) => Err(format!("in {what} it computes {theirs}, expected {ours}")),
        None => Ok(()),
    }
}

/// The one `CUstream` in which CubeCL starts its kernels; a library's take their turn there, and nobody waits.
///
/// CubeCL 0.10, which is pinned, has no call for it, and tells it only in the description of its server.
fn find_stream(device: &CudaDevice) -> Result<usize, String> {
    let server = DeviceHandle::<<CudaRuntime as Runtime>::Server>::new(device.to_id());
    let told = server.submit_blocking(|server| format!("{server:?}")).unwrap_or_default();
    let address = |rest: &str| usize::from_str_radix(rest.split_once(',')?.0, 16).ok();
    match told.split("Stream { sys: 0x").skip(1).map(address).collect::<Vec<_>>()[..] {
        [Some(address)] => Ok(address),
        ref found => Err(format!("CubeCL tells of {} streams, expected one", found.len())),
    }
}

fn stream() -> *mut c_void {
    *STREAM.get().expect("the GPU was opened by `Card::first`") as *mut c_void
}

/// Copies bytes to the start of a tensor's memory, after the kernels that were launched before.
///
/// CubeCL's own uploads allocate their target, and copy the bytes once more on the host.
pub(super) fn copy_to_gpu(bytes: &[u8], target: &Raw) {
    assert!(target.handle.size_in_used() >= bytes.len() as u64);
    let copied = in_turn(&target.client, || {
        let (to, stream) = (address(target, &target.handle) as u64, stream().cast());
        // SAFETY: the target is long enough, as asserted, and `bytes` is borrowed until the copy ends.
        unsafe {
            driver::memcpy_htod_async(to, bytes, stream)?;
            driver::stream::synchronize(stream)
        }
    });
    copied.expect("the GPU accepts a copy into allocated memory");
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
