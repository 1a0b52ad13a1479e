//! The calls of `libcublas.so` that the engine makes, as BLAS defines them: matrices lie by columns.

use std::array::from_fn;

use crate::array::{Array, Output};
use crate::driver::{Out, answer, in_stream, setting};
use crate::memory::Memory;
use crate::ptx::Type;

const R_32F: u32 = 0;
const R_8I: u32 = 3;
const R_32I: u32 = 10;
const R_16BF: u32 = 14;
const COMPUTE_32F: u32 = 68;
const COMPUTE_32I: u32 = 72;
const NOT_SUPPORTED: u32 = 15;

/// A library's handle: the stream in which it starts its kernels.
pub(crate) type Handle = usize;

#[unsafe(no_mangle)]
pub(crate) extern "C" fn cublasCreate_v2(handle: Out<&mut Handle>) -> u32 {
    answer(handle, Box::leak(Box::new(0)))
}

#[unsafe(no_mangle)]
pub(crate) extern "C" fn cublasSetStream_v2(handle: &mut Handle, stream: usize) -> u32 {
    *handle = stream;
    0
}

#[unsafe(no_mangle)]
extern "C" fn cublasSetMathMode() -> u32 {
    0
}

#[unsafe(no_mangle)]
extern "C" fn cublasGetVersion_v2(_: &Handle, version: Out<i32>) -> u32 {
    answer(version, 1)
}

/// `c = op(a) · op(b) + beta · c`; the factors are `m × k` and `k × n`.
#[unsafe(no_mangle)]
extern "C" fn cublasGemmEx(
    stream: &Handle,
    transposes_a: u32,
    transposes_b: u32,
    m: u32,
    n: u32,
    k: u32,
    alpha: &f32,
    a: u64,
    a_type: u32,
    lda: u32,
    b: u64,
    b_type: u32,
    ldb: u32,
    beta: &f32,
    c: u64,
    c_type: u32,
    ldc: u32,
    sums: u32,
) -> u32 {
    let matrix = |address, kind, dims: [u32; 2], transposes: u32, leading: u32| {
        assert!(leading >= dims[transposes as usize], "columns of {dims:?} are {leading} apart");
        let strides =
            from_fn(|axis| if axis == transposes as usize { 1 } else { leading as usize });
        Array { address, kind, dims: dims.map(|dim| dim as usize), strides }
    };
    if sums == COMPUTE_32I {
        // Both scalars are integers then.
        assert_eq!(
            [alpha.to_bits(), beta.to_bits(), a_type, b_type, c_type],
            [1, 0, R_8I, R_8I, R_32I]
        );
        let a = matrix(a, Type::Signed(8), [m, k], transposes_a, lda);
        let b = matrix(b, Type::Signed(8), [k, n], transposes_b, ldb);
        return multiply_bytes(*stream, [a, b, matrix(c, Type::Signed(32), [m, n], 0, ldc)]);
    }
    assert_eq!((*alpha, a_type, b_type, sums), (1.0, R_16BF, R_16BF, COMPUTE_32F));
    assert!([R_32F, R_16BF].contains(&c_type));
    let a = matrix(a, Type::Bf16, [m, k], transposes_a, lda);
    let b = matrix(b, Type::Bf16, [k, n], transposes_b, ldb);
    let c = matrix(c, if c_type == R_32F { Type::F32 } else { Type::Bf16 }, [m, n], 0, ldc);
    // A column of `c` is a row of the engine's row-major product.
    let c = Output { array: c, position_axes: 1..2, multiply_adds: k as usize };
    let multiply = |memory: &Memory| {
        let [a, b, before] = [&a, &b, &c.array].map(|matrix| matrix.read(memory));
        let values = c.indices().map(|[row, column]| {
            let sum: f32 = (0..k as usize).map(|i| a([row, i]) * b([i, column])).sum();
            // With a beta of zero, `c` need not hold numbers.
            if *beta == 0.0 {
                return sum;
            }
            // An H200 was seen to round the product before it adds, which the manual leaves open.
            let product = if c_type == R_16BF { half::bf16::from_f32(sum).to_f32() } else { sum };
            product + beta * before([row, column])
        });
        values.collect()
    };
    in_stream(*stream, |memory| c.write(memory, multiply(memory)))
}

/// `c = a · b` in integers. It takes only the layout and the alignment that every GPU has tensor-core
/// kernels for: both factors contiguous along `k`, and whole vectors of sixteen bytes.
fn multiply_bytes(stream: Handle, [a, b, c]: [Array<2>; 3]) -> u32 {
    let k = a.dims[1];
    let bytes = [a.address, b.address, c.address].map(|address| address as usize);
    let lengths = [k, a.strides[0], b.strides[1], 4 * c.strides[1], 4 * c.dims[0]];
    assert!(bytes.iter().chain(&lengths).all(|it| it.is_multiple_of(16)), "misaligned INT8");
    assert!(c.dims[1].is_multiple_of(32), "some GPUs have no INT8 kernel for {:?}", c.dims);
    let error = match &*setting("CARD_INT8", String::new()) {
        "unsupported" => return NOT_SUPPORTED,
        fault => i32::from(fault == "off-by-one"),
    };
    let c = Output { array: c, position_axes: 1..2, multiply_adds: k };
    let multiply = |memory: &Memory| -> Vec<u64> {
        let (rows, columns) = (a.runs(memory, 1), b.runs(memory, 0));
        let product = |(a, b): (&u8, &u8)| i32::from(a.cast_signed()) * i32::from(b.cast_signed());
        let sum = |[row, column]: [usize; 2]| -> i32 {
            rows([row, 0]).iter().zip(columns([0, column])).map(product).sum()
        };
        c.indices().map(|index| (sum(index) + error).cast_unsigned().into()).collect()
    };
    in_stream(stream, |memory| c.write_bits(memory, multiply(memory)))
}
