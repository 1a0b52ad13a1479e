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
//! It is strict: new memory holds NaN, and an access that is misaligned or outside an allocation, a launch beyond the
//! limits of a card and an instruction that it does not know all end the process with a message.
//!
//! A model of full size is too much for it: then launches are judged and not run, and memory is only counted.
//! `CARD_GIB` is its memory, 24 unless told, and `CARD_CAPABILITY` its generation, 90 unless told.
//!
//! Source: NVIDIA, *Parallel Thread Execution ISA* and *CUDA Driver API*.

mod arithmetic;
mod collective;
mod driver;
mod kernel;
mod memory;
mod ptx;
mod warp;
