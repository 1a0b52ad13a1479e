//! Runs a command with the CUDA libraries that `atelierd` would choose, and prints that choice.
//!
//! `make card` uses it for tests, which cannot call [`cuda::enter`] before their harness starts.

use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result};
use atelier_diffusion::cuda;

fn main() -> Result<()> {
    let search = cuda::enter().context("this build has no CUDA support")?;
    eprint!("{search}");

    let mut words = std::env::args_os().skip(1);
    let program = words.next().context("usage: with_cuda COMMAND [ARGUMENT]...")?;
    Err(Command::new(program).args(words).exec().into())
}
