//! The calls of `libcuda.so` that the engine makes. Everything happens at once, so events mean nothing, and all must
//! happen in one stream.
//!
//! Pointers are believed to be what the driver's own documentation asks for. A panic cannot leave these functions, and so
//! ends the process.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{CStr, c_char};
use std::fmt::Display;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::mem::MaybeUninit;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::slice::{from_raw_parts, from_raw_parts_mut};
use std::str::FromStr;
use std::sync::{LazyLock, Mutex, MutexGuard};

use crate::kernel::Kernel;
use crate::memory::{GLOBAL, Memory, OFFSET_BITS, UNWRITTEN};
use crate::pool::Pool;

const SUCCESS: u32 = 0;
const OUT_OF_MEMORY: u32 = 2;
const INVALID_PTX: u32 = 218;
const NOT_SUPPORTED: u32 = 801;
const RELEASE_THRESHOLD: u32 = 4;

const THREADS_MAX: usize = 1024;
const GRID_MAX: [usize; 3] = [i32::MAX as usize, 65_535, 65_535];
/// Of the cards that have least.
const SHARED_BYTES_MAX: usize = 99 * 1024;

/// Where a call writes its answer.
pub(crate) type Out<'a, T> = &'a mut MaybeUninit<T>;

#[derive(Default)]
struct Card {
    memory: Memory,
    pool: Pool,
    /// Each allocation's offset in the pool, by its address.
    offsets: BTreeMap<u64, usize>,
    /// Bytes of `memory.global`.
    held_bytes: usize,
    /// The host's pinned memory, by its address.
    pinned: BTreeMap<usize, Vec<u128>>,
    /// The addresses of what `cuMemHostAlloc` pinned, which CubeCL never calls.
    pinned_by_engine: BTreeSet<usize>,
    kernels: Vec<Kernel>,
    /// Streams that were made.
    streams: usize,
    /// That of the first launch.
    stream: Option<usize>,
    /// Since more than [`held_bytes_max`] were taken.
    only_counts: bool,
}

/// `CUDA_MEMCPY2D`
#[repr(C)]
struct Rectangle {
    from: Side,
    to: Side,
    bytes: usize,
    rows: usize,
}

#[repr(C)]
struct Side {
    corner: [usize; 2],
    /// 1 is the host.
    kind: u32,
    host: *mut u8,
    device: u64,
    array: usize,
    pitch: usize,
}

fn card() -> MutexGuard<'static, Card> {
    static CARD: LazyLock<Mutex<Card>> = LazyLock::new(Mutex::default);
    CARD.lock().expect("a panic ends the process")
}

pub(crate) fn setting<T: FromStr>(name: &str, default: T) -> T {
    let parse = |text: String| text.parse().unwrap_or_else(|_| panic!("{name} cannot be `{text}`"));
    std::env::var(name).map_or(default, parse)
}

/// Appends a line to the file that a variable names, if it is set.
pub(crate) fn record(variable: &str, line: &dyn Display) {
    if let Some(path) = std::env::var_os(variable) {
        let file = File::options().append(true).create(true).open(path);
        file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes()))
            .unwrap_or_else(|error| panic!("cannot append to the file in {variable}: {error}"));
    }
}

fn total_bytes() -> usize {
    (setting("CARD_GIB", 24.0) * f64::from(1 << 30)) as usize
}

/// Returns the memory that the emulator really allocates: enough for the startup checks, which are larger on a large GPU.
///
/// A full-size model exceeds it. From then on the emulator computes nothing, and reads return NaN.
fn held_bytes_max() -> usize {
    (total_bytes() / 56).max(512 << 20)
}

/// Bytes that the pool may grow to.
fn capacity() -> usize {
    total_bytes() - setting("CARD_USED_MB", 0) * 1_000_000
}

pub(crate) fn answer<T>(out: Out<T>, value: T) -> u32 {
    out.write(value);
    SUCCESS
}

/// Runs what a library launches.
pub(crate) fn in_stream(stream: usize, kernel: impl FnOnce(&mut Memory)) -> u32 {
    let mut card = card();
    card.follow(stream);
    if !card.only_counts {
        kernel(&mut card.memory);
    }
    SUCCESS
}

impl Card {
    fn follow(&mut self, stream: usize) {
        let first = *self.stream.get_or_insert(stream);
        assert_eq!(stream, first, "on a card, kernels of two streams would run at the same time");
    }
}

/// Calls that do nothing but write a value, if any, to their first argument.
macro_rules! answers {
    ($($name:ident $(-> $kind:ty = $value:expr)?;)*) => {$(
        #[unsafe(no_mangle)]
        extern "C" fn $name($(out: Out<$kind>)?) -> u32 {
            $(out.write($value);)?
            SUCCESS
        }
    )*};
}

answers! {
    cuInit;
    cuCtxSetCurrent;
    cuDevicePrimaryCtxRelease_v2;
    cuEventDestroy_v2;
    cuEventRecord;
    cuFuncSetAttribute;
    cuStreamWaitEvent;
    cuCtxGetCurrent -> usize = 1;
    cuDeviceGet -> i32 = 0;
    cuDeviceGetCount -> i32 = 1;
    cuDeviceGetDefaultMemPool -> usize = 1;
    cuDeviceGetUuid_v2 -> [u8; 16] = [0; 16];
    cuDeviceGetName -> [u8; 15] = *b"Simulated card\0";
    cuDevicePrimaryCtxRetain -> usize = 1;
    cuDeviceTotalMem_v2 -> usize = total_bytes();
    cuDriverGetVersion -> i32 = 13_020;
    cuEventCreate -> usize = 1;
}

/// NVRTC 13 asks `libcuda.so.1` for its cache this way, and crashes if the function is missing.
#[unsafe(no_mangle)]
extern "C" fn cuGetExportTable() -> u32 {
    NOT_SUPPORTED
}

#[unsafe(no_mangle)]
extern "C" fn cuStreamCreate(stream: Out<usize>) -> u32 {
    let streams = &mut card().streams;
    *streams += 1;
    answer(stream, *streams << 12)
}

#[unsafe(no_mangle)]
extern "C" fn cuGetErrorString(_only_one: u32, text: Out<*const c_char>) -> u32 {
    answer(text, c"out of memory".as_ptr())
}

#[unsafe(no_mangle)]
extern "C" fn cuDeviceGetAttribute(value: Out<i32>, attribute: u32) -> u32 {
    let capability: usize = setting("CARD_CAPABILITY", 90);
    let told = match attribute {
        1..=3 => THREADS_MAX,
        // Threads of a block along z.
        4 => 64,
        5..=7 => GRID_MAX[attribute as usize - 5],
        10 => crate::warp::LANES,
        16 => setting("CARD_MULTIPROCESSORS", 132),
        18 => setting("CARD_INTEGRATED", 0),
        75 => capability / 10,
        76 => capability % 10,
        97 => SHARED_BYTES_MAX,
        // Whether it has memory pools.
        115 => 1,
        _ => panic!("the simulated card does not know the attribute {attribute}"),
    };
    answer(value, told as i32)
}

#[unsafe(no_mangle)]
extern "C" fn cuMemGetInfo_v2(free: Out<usize>, total: Out<usize>) -> u32 {
    total.write(total_bytes());
    answer(free, capacity() - card().pool.reserved_bytes())
}

#[unsafe(no_mangle)]
extern "C" fn cuMemAllocAsync(out: Out<u64>, bytes: usize) -> u32 {
    let mut card = card();
    let Some(offset) = card.pool.allocate(bytes, capacity()) else { return OUT_OF_MEMORY };
    // Each allocation has an address range of its own, so that an access beyond its end is caught.
    let address = ((GLOBAL + card.memory.global.len()) as u64) << OFFSET_BITS;
    card.offsets.insert(address, offset);
    card.only_counts |= card.held_bytes + bytes > held_bytes_max();
    let held = if card.only_counts { 0 } else { bytes };
    card.held_bytes += held;
    card.memory.global.push(vec![UNWRITTEN; held]);
    answer(out, address)
}

/// CubeCL calls it only when the pool has refused an allocation.
#[unsafe(no_mangle)]
extern "C" fn cuMemAlloc_v2() -> u32 {
    OUT_OF_MEMORY
}

#[unsafe(no_mangle)]
extern "C" fn cuMemFreeAsync(address: u64) -> u32 {
    let Card { memory, pool, offsets, held_bytes, .. } = &mut *card();
    pool.free(offsets.remove(&address).expect("what is freed was allocated"));
    let region = &mut memory.global[(address >> OFFSET_BITS) as usize - GLOBAL];
    *held_bytes -= std::mem::take(region).len();
    SUCCESS
}

#[unsafe(no_mangle)]
extern "C" fn cuMemPoolSetAttribute(_pool: usize, attribute: u32, value: &usize) -> u32 {
    assert_eq!(attribute, RELEASE_THRESHOLD, "the emulated pool has no other attribute");
    card().pool.release_threshold = *value;
    SUCCESS
}

#[unsafe(no_mangle)]
extern "C" fn cuMemPoolTrimTo(_pool: usize, kept: usize) -> u32 {
    card().pool.trim_to(kept);
    SUCCESS
}

#[unsafe(no_mangle)]
extern "C" fn cuStreamSynchronize() -> u32 {
    record("CARD_TRANSFERS", &"wait");
    card().pool.synchronize();
    SUCCESS
}

#[unsafe(no_mangle)]
extern "C" fn cuEventSynchronize() -> u32 {
    cuStreamSynchronize()
}

#[unsafe(no_mangle)]
extern "C" fn cuMemAllocHost_v2(out: Out<*mut u128>, bytes: usize) -> u32 {
    let mut pinned = vec![0; bytes / 16 + 1];
    let address = pinned.as_mut_ptr();
    card().pinned.insert(address.addr(), pinned);
    answer(out, address)
}

#[unsafe(no_mangle)]
extern "C" fn cuMemHostAlloc(out: Out<*mut u128>, bytes: usize) -> u32 {
    if !setting("CARD_PINS", true) {
        return OUT_OF_MEMORY;
    }
    cuMemAllocHost_v2(out, bytes);
    // SAFETY: that call has written it.
    card().pinned_by_engine.insert(unsafe { out.assume_init() }.addr());
    SUCCESS
}

#[unsafe(no_mangle)]
extern "C" fn cuMemFreeHost(address: usize) -> u32 {
    card().pinned_by_engine.remove(&address);
    card().pinned.remove(&address).expect("what is freed was allocated");
    SUCCESS
}

#[unsafe(no_mangle)]
unsafe extern "C" fn cuMemcpyHtoDAsync_v2(to: u64, from: *const u8, bytes: usize) -> u32 {
    if card().pinned_by_engine.contains(&from.addr()) {
        record("CARD_TRANSFERS", &format_args!("pinned {bytes}"));
    }
    if bytes > 0 && !card().only_counts {
        // SAFETY: the caller has so many bytes there.
        card().memory.at(to, bytes, 0).copy_from_slice(unsafe { from_raw_parts(from, bytes) });
    }
    SUCCESS
}

#[unsafe(no_mangle)]
unsafe extern "C" fn cuMemcpyDtoHAsync_v2(to: *mut u8, from: u64, bytes: usize) -> u32 {
    if bytes > 0 {
        // SAFETY: the caller has room for so many bytes there.
        let (to, mut card) = (unsafe { from_raw_parts_mut(to, bytes) }, card());
        match card.only_counts {
            true => to.fill(UNWRITTEN),
            false => to.copy_from_slice(card.memory.at(from, bytes, 0)),
        }
    }
    SUCCESS
}

#[unsafe(no_mangle)]
unsafe extern "C" fn cuMemcpy2DAsync_v2(Rectangle { from, to, bytes, rows }: &Rectangle) -> u32 {
    assert!(from.corner == [0; 2] && to.corner == [0; 2] && from.kind != to.kind);
    for row in 0..*rows {
        let host = |side: &Side| side.host.wrapping_add(row * side.pitch);
        let device = |side: &Side| side.device + (row * side.pitch) as u64;
        // SAFETY: the caller has such rows on the host.
        unsafe {
            match from.kind {
                1 => cuMemcpyHtoDAsync_v2(device(to), host(from), *bytes),
                _ => cuMemcpyDtoHAsync_v2(host(to), device(from), *bytes),
            };
        }
    }
    SUCCESS
}

#[unsafe(no_mangle)]
unsafe extern "C" fn cuModuleLoadData(module: Out<usize>, ptx: *const c_char) -> u32 {
    // SAFETY: PTX is a text that ends with a zero.
    let ptx = unsafe { CStr::from_ptr(ptx) }.to_string_lossy();
    let kernels = &mut card().kernels;
    let kernel = Kernel::new(&ptx);
    if kernel.name.starts_with("quantize_kernel")
        && setting("CARD_INT8", String::new()) == "unloadable"
    {
        return INVALID_PTX;
    }
    record("CARD_KERNELS", &kernel.name);
    if let Some(directory) = std::env::var_os("CARD_PTX") {
        let mut hasher = DefaultHasher::new();
        ptx.hash(&mut hasher);
        let name = format!("{:.100}-{:016x}.ptx", kernel.name, hasher.finish());
        fs::write(Path::new(&directory).join(name), &*ptx).expect("a directory for the PTX");
    }
    kernels.push(kernel);
    answer(module, kernels.len())
}

#[unsafe(no_mangle)]
extern "C" fn cuModuleGetFunction(function: Out<usize>, module: usize) -> u32 {
    answer(function, module)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn cuLaunchKernel(
    function: usize,
    grid_x: u32,
    grid_y: u32,
    grid_z: u32,
    block_x: u32,
    block_y: u32,
    block_z: u32,
    shared_bytes: u32,
    stream: usize,
    arguments: *const *const u8,
) -> u32 {
    let grid = [grid_x, grid_y, grid_z].map(|count| count as usize);
    let block = [block_x, block_y, block_z].map(|count| count as usize);
    let fits = grid.iter().zip(GRID_MAX).all(|(count, most)| (1..=most).contains(count))
        && (1..=THREADS_MAX).contains(&block.iter().product())
        && shared_bytes as usize <= SHARED_BYTES_MAX;
    assert!(fits, "no card runs {grid:?} blocks of {block:?} threads with {shared_bytes} bytes");
    card().follow(stream);
    let Card { memory, kernels, only_counts, .. } = &mut *card();
    let kernel = &kernels[function - 1];
    memory.shared.resize(shared_bytes as usize, UNWRITTEN);
    for (i, [offset, bytes]) in kernel.parameters.iter().enumerate() {
        memory.parameters.resize(*offset, UNWRITTEN);
        // SAFETY: the caller points to a value for each parameter of the kernel.
        memory.parameters.extend(unsafe { from_raw_parts(*arguments.add(i), *bytes) });
    }
    if !*only_counts {
        let ran = catch_unwind(AssertUnwindSafe(|| kernel.launch(grid, block, memory)));
        assert!(ran.is_ok(), "that was {} in {grid:?} blocks of {block:?} threads", kernel.name);
    }
    SUCCESS
}
