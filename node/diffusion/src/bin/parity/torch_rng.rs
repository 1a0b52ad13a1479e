//! `torch.randn` on the CPU generator.

use anyhow::{Context, Result};
use atelier_diffusion::noise::torch_normal;

use super::golden::{Array, File};

/// Tensors are called `seed{S}.n{N}`.
pub(crate) fn check(file: &mut File) -> Result<()> {
    for name in file.stems_of("") {
        let parts = name.strip_prefix("seed").and_then(|rest| rest.split_once(".n"));
        let (seed, count) = parts.with_context(|| format!("{name} names no seed and count"))?;
        let (seed, count) = (seed.parse()?, count.parse()?);
        file.put(&name, Array::f32(&[count], &torch_normal(seed, count)));
    }
    Ok(())
}
