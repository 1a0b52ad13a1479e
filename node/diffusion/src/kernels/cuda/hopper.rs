//! Our kernels for Hopper's tensor cores, in CUDA C++, because CubeCL has no `wgmma`.
//!
//! | | Why no library does it |
//! |---|---|
//! | Products in INT8 | cuBLAS is hardly faster than in BF16, and writes sums of 32 bits. |
//! | Attention | cuDNN compiles for each length, and in FP8 has one scale for a whole tensor. |
//!
//! Each sum is taken in one order, whatever the number of multiprocessors. The emulator cannot run these kernels, so
//! each is checked against the host before its first use.

use std::ffi::{CString, c_void};
use std::mem::MaybeUninit;
use std::ptr::null_mut;
use std::sync::OnceLock;

use burn_cuda::Cuda;
use burn_tensor::{DType, Tensor};
use cudarc::driver::result::{function, launch_kernel, module};
use cudarc::driver::sys::CUfunction_attribute::CU_FUNC_ATTRIBUTE_MAX_DYNAMIC_SHARED_SIZE_BYTES;
use cudarc::driver::sys::{self, CUtensorMap, CUtensorMapSwizzle};
use cudarc::nvrtc::{CompileOptions, compile_ptx_with_opts};

use super::attention::Item;
use super::libraries::{address, client, in_turn, stream};
use super::{Raw, empty_beside, into_contiguous, raw, tensor};

/// The shared memory that a block may have on Hopper, all of which the large kernels take.
pub(crate) const SHARED_BYTES: usize = 227 << 10;
/// The width of the heads that attention takes, and the tokens of a tile of keys.
const HEAD_DIM: usize = 128;
/// The bytes of a row that a copy to shared memory takes.
const PANEL_ROW_BYTES: u32 = 128;
/// With fewer tokens, or a narrower weight, its tiles leave too many multiprocessors idle.
const TOKENS_MIN: usize = 2048;
const WIDTH_MIN: usize = 2048;

const ATTENTION: &str = include_str!("hopper/attention.cu");
const PRODUCT: &str = include_str!("hopper/product.cu");

static ATTENTION_BF16: Kernel = Kernel::new("attention", ATTENTION, "BYTES=2", [512, SHARED_BYTES]);
static ATTENTION_FP8: Kernel = Kernel::new("attention", ATTENTION, "BYTES=1", [512, SHARED_BYTES]);
static TO_FP8: Kernel = Kernel::new("fp8", include_str!("hopper/fp8.cu"), "BYTES=1", [256, 0]);
static PRODUCT_INT8: Kernel =
    Kernel::new("product", PRODUCT, "VARIANT=int,true,false", [384, SHARED_BYTES]);
static SWIGLU_INT8: Kernel =
    Kernel::new("product", PRODUCT, "VARIANT=int,true,true", [384, SHARED_BYTES]);
static PRODUCT_BF16: Kernel =
    Kernel::new("product", PRODUCT, "VARIANT=float,false,false", [384, SHARED_BYTES]);
static SWIGLU_BF16: Kernel =
    Kernel::new("product", PRODUCT, "VARIANT=float,false,true", [384, SHARED_BYTES]);

/// A Hopper GPU.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hopper {
    pub(crate) multiprocessors: u32,
}

impl Hopper {
    /// Answers the queries of an item, each by all keys that are seen; whether it has a kernel for that.
    pub(super) fn attend(self, item: &Item, is_fp8: bool) -> bool {
        let Item { inputs, output, tokens, keys, heads, .. } = item;
        if item.head_dim != HEAD_DIM || item.kv_heads != *heads {
            return false;
        }

        let (width, counts) = (heads * HEAD_DIM, [*tokens, *keys, *keys]);
        let rounded = is_fp8.then(|| to_fp8(item));
        in_turn(client(), || {
            let [q, k, v] = [0, 1, 2].map(|part| match &rounded {
                Some([bytes, _]) => {
                    let rows = bytes.meta.shape()[1];
                    let address = start(bytes).wrapping_byte_add(part * rows * width);
                    Rows { address, count: rows, bytes: width, pitch: width }
                }
                None => Rows {
                    address: start(&inputs[part].held),
                    count: counts[part],
                    bytes: 2 * width,
                    pitch: 2 * inputs[part].pitch,
                },
            });
            let (kernel, scales) = match &rounded {
                Some([_, scales]) => (&ATTENTION_FP8, start(scales)),
                None => (&ATTENTION_BF16, null_mut()),
            };
            let maps = [q.panels(192), k.panels(128), v.panels(128)];
            let (addresses, counts) = ([scales, start(output)], [*tokens, *keys, *heads].map(word));
            let words = [counts[0], counts[1], counts[2], item.scale().to_bits()];
            kernel.launch([self.multiprocessors, 1, 1], &maps, &addresses, &words);
        });
        true
    }

    /// `x · weightᵀ` in BF16; where gated, followed by SwiGLU.
    ///
    /// The factors have no gaps, and are in BF16, or in INT8 with a scale for each row. Their rows and
    /// those of the output are whole vectors of sixteen bytes.
    ///
    /// # Shapes
    /// - x: `[tokens, in]`, or more rows than it has scales; weight: `[out, in]`
    /// - output: `[tokens, out]`, or half as wide where gated
    pub(super) fn multiply(
        self,
        [x, weight]: [&Raw; 2],
        scales: Option<[&Raw; 2]>,
        is_gated: bool,
    ) -> Raw {
        let (tokens, [d_out, d_in]) =
            (scales.map_or(x, |[of_x, _]| of_x).meta.shape()[0], weight.meta.shape().dims());
        let kernels = if scales.is_some() {
            [&PRODUCT_INT8, &SWIGLU_INT8]
        } else {
            [&PRODUCT_BF16, &SWIGLU_BF16]
        };
        let (columns, row_bytes) =
            (if is_gated { d_out / 2 } else { d_out }, d_in * x.dtype.size());
        let output = empty_beside(x, [tokens, columns], DType::BF16);
        in_turn(client(), || {
            let rows = |of, count, bytes| Rows { address: start(of), count, bytes, pitch: bytes };
            let maps = [
                rows(x, tokens, row_bytes).panels(64),
                rows(weight, d_out, row_bytes).panels(120),
                rows(&output, tokens, 2 * columns)
                    .map([240, 16], CUtensorMapSwizzle::CU_TENSOR_MAP_SWIZZLE_NONE),
            ];
            let addresses = scales.map_or([null_mut(); 2], |scales| scales.map(start));
            let (grid, words) =
                ([self.multiprocessors / 2 * 2, 1, 1], [tokens, columns, row_bytes].map(word));
            kernels[usize::from(is_gated)].launch(grid, &maps, &addresses, &words);
        });
        output
    }

    /// As [`Self::multiply`] in BF16; none for other types, and for shapes at which cuBLAS is faster.
    pub(super) fn project(
        self,
        x: &Tensor<Cuda, 2>,
        weight: &Tensor<Cuda, 2>,
        is_gated: bool,
    ) -> Option<Tensor<Cuda, 2>> {
        let ([tokens, _], [d_out, d_in]) = (x.dims(), weight.dims());
        let is_large = tokens >= TOKENS_MIN && d_out.min(d_in) >= WIDTH_MIN;
        let suits = is_large
            && d_out.is_multiple_of(16)
            && d_in.is_multiple_of(8)
            && x.dtype() == DType::BF16;
        suits.then(|| {
            let factors = [x, weight].map(|it| into_contiguous(raw(it.clone())));
            tensor(self.multiply(factors.each_ref(), None, is_gated))
        })
    }

    /// Compiles the kernels of products in INT8.
    pub(super) fn compile_int8() -> Result<(), String> {
        compile(&[&PRODUCT_INT8, &SWIGLU_INT8])
    }

    /// Compiles the kernels for BF16.
    pub(super) fn compile_bf16() -> Result<(), String> {
        compile(&[&ATTENTION_BF16, &PRODUCT_BF16, &SWIGLU_BF16])
    }

    /// Compiles the kernels of attention in FP8.
    pub(super) fn compile_fp8() -> Result<(), String> {
        compile(&[&TO_FP8, &ATTENTION_FP8])
    }
}

/// Returns an item's operands in FP8, and their scales.
fn to_fp8(item: &Item) -> [Raw; 2] {
    let Item { inputs, output, tokens, keys, heads, .. } = item;
    let tiles = tokens.max(keys).div_ceil(HEAD_DIM);
    let bytes = empty_beside(output, [3, tiles * HEAD_DIM, heads * HEAD_DIM], DType::U8);
    let scales = empty_beside(output, [tiles, *heads, 3], DType::F32);
    in_turn(client(), || {
        let [q, k, v] = inputs;
        let addresses = [&q.held, &k.held, &v.held, &bytes, &scales].map(start);
        let words = [2 * q.pitch, 2 * k.pitch, 2 * v.pitch, *tokens, *keys].map(word);
        TO_FP8.launch([*heads, tiles, 3].map(word), &[], &addresses, &words);
    });
    [bytes, scales]
}

fn start(x: &Raw) -> *mut c_void {
    address(x, &x.handle)
}

fn word(count: usize) -> u32 {
    i32::try_from(count).expect("fewer than 2³¹").cast_unsigned()
}

/// A matrix on the GPU, as bytes. Its address and its pitch are multiples of 16.
struct Rows {
    address: *mut c_void,
    count: usize,
    bytes: usize,
    pitch: usize,
}

impl Rows {
    /// Describes copies of so many rows into shared memory, as `wgmma` reads them.
    fn panels(&self, rows: u32) -> CUtensorMap {
        self.map([PANEL_ROW_BYTES, rows], CUtensorMapSwizzle::CU_TENSOR_MAP_SWIZZLE_128B)
    }

    /// Describes copies of a box of so many bytes and rows.
    fn map(&self, size: [u32; 2], swizzle: CUtensorMapSwizzle) -> CUtensorMap {
        let (mut map, dims) = (MaybeUninit::uninit(), [self.bytes as u64, self.count as u64]);
        // SAFETY: the arrays have the lengths that two axes need, and the call fills the map if it succeeds.
        unsafe {
            sys::cuTensorMapEncodeTiled(
                map.as_mut_ptr(),
                sys::CUtensorMapDataType::CU_TENSOR_MAP_DATA_TYPE_UINT8,
                2,
                self.address,
                dims.as_ptr(),
                [self.pitch as u64].as_ptr(),
                size.as_ptr(),
                [1, 1].as_ptr(),
                sys::CUtensorMapInterleave::CU_TENSOR_MAP_INTERLEAVE_NONE,
                swizzle,
                sys::CUtensorMapL2promotion::CU_TENSOR_MAP_L2_PROMOTION_L2_256B,
                sys::CUtensorMapFloatOOBfill::CU_TENSOR_MAP_FLOAT_OOB_FILL_NONE,
            )
            .result()
            .unwrap_or_else(|error| panic!("the driver answers {error:?} to rows of {dims:?}"));
            map.assume_init()
        }
    }
}

/// A kernel whose parameters are tensor maps, then addresses, then words of 32 bits.
struct Kernel {
    name: &'static str,
    source: &'static str,
    definition: &'static str,
    /// Threads and bytes of shared memory.
    block: [usize; 2],
    /// The address of its `CUfunction`, which lives as long as the process.
    function: OnceLock<usize>,
}

/// Compiles kernels side by side.
fn compile(kernels: &[&Kernel]) -> Result<(), String> {
    use rayon::prelude::*;

    kernels.par_iter().try_for_each(|kernel| kernel.function().map(drop))
}

impl Kernel {
    const fn new(
        name: &'static str,
        source: &'static str,
        definition: &'static str,
        block: [usize; 2],
    ) -> Self {
        Self { name, source, definition, block, function: OnceLock::new() }
    }

    fn ptx(&self) -> Result<String, String> {
        let (name, value) = self.definition.split_once('=').expect("a name and a value");
        let source = format!(
            "#define {name} {value}\n{}{}",
            include_str!("hopper/instructions.cuh"),
            self.source
        );
        let options = ["--gpu-architecture=compute_90a", "--std=c++17", "-default-device"];
        let options = CompileOptions {
            options: options.map(String::from).into(),
            ..CompileOptions::default()
        };
        let ptx = compile_ptx_with_opts(source, options);
        ptx.map(|ptx| ptx.to_src())
            .map_err(|error| format!("NVRTC refuses `{}`: {error}", self.name))
    }

    /// Compiles it on first use. Nobody waits for another thread's result, since that thread needs CubeCL's.
    fn function(&self) -> Result<usize, String> {
        if let Some(function) = self.function.get() {
            return Ok(*function);
        }
        self.load().map(|loaded| *self.function.get_or_init(|| loaded))
    }

    fn load(&self) -> Result<usize, String> {
        let [ptx, name] =
            [&*self.ptx()?, self.name].map(|text| CString::new(text).expect("no zeros"));
        // SAFETY: PTX is a text that ends with a zero, and the module is never unloaded.
        let loaded = in_turn(client(), || unsafe {
            let loaded = module::get_function(module::load_data(ptx.as_ptr().cast())?, name)?;
            let shared_bytes = self.block[1] as i32;
            function::set_function_attribute(
                loaded,
                CU_FUNC_ATTRIBUTE_MAX_DYNAMIC_SHARED_SIZE_BYTES,
                shared_bytes,
            )
            .map(|()| loaded as usize)
        });
        loaded.map_err(|error| format!("the driver answers {:?} to `{}`", error.0, self.name))
    }

    /// Must be called on CubeCL's thread.
    fn launch(
        &self,
        grid: [u32; 3],
        maps: &[CUtensorMap],
        addresses: &[*mut c_void],
        words: &[u32],
    ) {
        fn places<T>(values: &[T]) -> impl Iterator<Item = *mut c_void> {
            values.iter().map(|value| std::ptr::from_ref(value).cast_mut().cast())
        }

        let function = self.function().expect("it compiles, as its check has shown");
        let mut parameters: Vec<_> =
            places(maps).chain(places(addresses)).chain(places(words)).collect();
        let [threads, shared_bytes] = self.block.map(word);
        // SAFETY: callers pass the kernel's parameters, of tensors that stay until it has run.
        let launched = unsafe {
            launch_kernel(
                function as _,
                grid.into(),
                (threads, 1, 1),
                shared_bytes,
                stream().cast(),
                &mut parameters,
            )
        };
        launched.unwrap_or_else(|error| panic!("the driver answers {error:?} to `{}`", self.name));
    }
}

/// Returns the PTX of each kernel, so that a machine without a GPU can assemble them.
///
/// # Errors
/// What NVRTC refuses.
pub fn hopper_ptx() -> Result<Vec<String>, String> {
    [
        &ATTENTION_BF16,
        &ATTENTION_FP8,
        &TO_FP8,
        &PRODUCT_INT8,
        &SWIGLU_INT8,
        &PRODUCT_BF16,
        &SWIGLU_BF16,
    ]
    .into_iter()
    .map(Kernel::ptx)
    .collect()
}
