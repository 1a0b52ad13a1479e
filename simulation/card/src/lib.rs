//! An NVIDIA card and its driver, simulated.
//!
//! ```text
//! engine ─ burn-cuda ─ CubeCL ─ NVRTC ─ PTX ─▶ driver ─ ptx ─ kernel ─ warp ─┬─ arithmetic
//! └───────────── all real ──────────────┘                                    ├─ collective
//!                                                                            └─ memory
//! ```
//!
//! It takes the place of `libcuda.so`, and interprets the PTX that NVIDIA's compiler has made. So it tells what kernels
//! compute and how much memory is asked for. It tells nothing of time, of the last bits of tensor cores and approximate
//! functions, or of races other than those that show when warps run one after another.
//!
//! It takes the places of `libcublas.so` and `libcudnn.so` too, whose kernels are not PTX, and computes what their manuals
//! say. That tells whether they are given the right sizes, strides, addresses and stream, and nothing of the libraries.
//! The scripts in `plans/` ask the real cuDNN which kernels it would choose for the graphs that are recorded here.
//!
//! It is strict: new memory holds NaN, and an access that is misaligned or outside an allocation, a launch beyond the
//! limits of a card and an instruction that it does not know all end the process with a message.
//!
//! A library call of more than 2²⁹ multiply-adds computes only positions 0, n/2 and n-1 of its n, and writes NaN to the
//! others. A position is a query token of attention, an output pixel of a convolution, or a row of the engine's product.
//!
//! Once more than 512 MiB and a 56th of its memory are allocated, as for a full-size model, launches are validated but not
//! run, and memory is only counted.
//!
//! | variable | meaning | default |
//! |---|---|---|
//! | `CARD_GIB` | memory in GiB; may have a fraction | 24 |
//! | `CARD_USED_MB` | memory that the CUDA context and other programs use | 0 |
//! | `CARD_CAPABILITY` | compute capability | 90 |
//! | `CARD_MULTIPROCESSORS` | the number of multiprocessors that it reports | 132 |
//! | `CARD_INTEGRATED` | 1: it reports that it shares the host's memory | 0 |
//! | `CARD_CUDNN` | the version that cuDNN reports | 91301 |
//! | `CARD_CUDNN_BROKEN` | `attention` or `convolutions`: that operation writes no output. `large-attention` or `large-convolutions`: only above 2²⁹ multiply-adds | |
//! | `CARD_INT8` | `off-by-one`: every sum of cuBLAS in INT8 is 1 too large. `unsupported`: it refuses them. `unloadable`: the driver refuses the kernel that quantises | |
//! | `CARD_PINS` | `false`: `cuMemHostAlloc` fails | `true` |
//! | `CARD_TRANSFERS` | a file that gets a line for each wait, and for each copy from the memory of `cuMemHostAlloc` | |
//! | `CARD_THREADS` | a file that gets a line when a thread compiles an attention plan, and when it ends | |
//! | `CARD_GRAPHS` | a file that gets a line of JSON for each graph that cuDNN is asked to plan: the tree of its descriptors | |
//! | `CARD_KERNELS` | a file that gets a line for each kernel that is loaded | |
//! | `CARD_PTX` | a directory that gets the PTX of each kernel that is loaded | |
//!
//! Source: NVIDIA, *Parallel Thread Execution ISA*, *CUDA Driver API*, *cuBLAS* and *cuDNN Backend API*.

mod arithmetic;
mod array;
mod collective;
mod cublas;
mod cudnn;
mod driver;
mod kernel;
mod memory;
mod pool;
mod ptx;
mod warp;
