//! The calls of `libcublas.so` that the engine makes, as BLAS defines them: matrices lie by columns.

use std::array::from_fn;

use crate::array::{Array, Output};
use crate::driver::{Out, answer, in_stream};
use crate::memory::Memory;
use crate::ptx::Type;

const R_32F: u32 = 0;
const R_16BF: u32 = 14;
const COMPUTE_32F: u32 = 68;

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
    assert_eq!((*alpha, a_type, b_type, sums), (1.0, R_16BF, R_16BF, COMPUTE_32F));
    assert!([R_32F, R_16BF].contains(&c_type));
    let matrix = |address, kind, dims: [u32; 2], transposes: u32, leading: u32| {
        assert!(leading >= dims[transposes as usize], "columns of {dims:?} are {leading} apart");
        let strides =
            from_fn(|axis| if axis == transposes as usize { 1 } else { leading as usize });
        Array { address, kind, dims: dims.map(|dim| dim as usize), strides }
    };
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
            if *beta == 0.0 { sum } else { sum + beta * before([row, column]) }
        });
        values.collect()
    };
    in_stream(*stream, |memory| c.write(memory, multiply(memory)))
}
