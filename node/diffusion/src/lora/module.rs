//! Reads the values of a recognised change, and turns them into a [`Delta`] for each layer.
//!
//! | file has | factor of a LoRA or LoHa | factor of a LoKr |
//! |---|---|---|
//! | an `alpha` tensor | `alpha / rank` | `alpha / rank` if w1 or w2 is factorised, else 1 |
//! | only a PEFT configuration | `lora_alpha / r`; with rsLoRA `lora_alpha / √r` | `alpha / r` |
//! | neither | 1 | 1 |
//!
//! A diff has the factor 1. kohya's header field `ss_network_alpha` only records a training option;
//! ComfyUI and diffusers do not read it either.
//!
//! Source: ComfyUI `comfy/weight_adapter/`; diffusers `loaders/lora_conversion_utils.py`.

use std::ops::Range;

use atelier_adapters::lora::{Axis, Change, Kind, Role};
use safetensors::SafeTensors;
use safetensors::tensor::TensorView;

use super::LoraError;
use super::delta::{Delta, Factor, Form};
use super::dora::{Magnitudes, Norm};
use super::matrix::{Matrix, numbers};
use super::scale::Scale;

/// A change with the file that has its tensors, whose shapes and types are checked.
pub(super) struct Module<'a> {
    pub(super) change: &'a Change,
    pub(super) file: &'a SafeTensors<'a>,
    pub(super) config: Option<&'a Scale<'a>>,
}

impl Module<'_> {
    /// Returns a delta for each layer, by canonical path.
    pub(super) fn deltas(&self) -> Result<Vec<(String, Delta)>, LoraError> {
        let (form, scale) = match self.change.kind {
            Kind::LoRA => self.low_rank()?,
            Kind::LoKr => {
                let outer = self.factor([Role::W1, Role::W1A, Role::W1B])?;
                let inner = self.factor([Role::W2, Role::W2A, Role::W2B])?;
                (Form::Kronecker { outer, inner, outputs: 0..self.change.shape[0] }, self.scale()?)
            }
            Kind::LoHa => {
                let downs = [self.matrix(Role::Hada1B)?, self.matrix(Role::Hada2B)?];
                let ups = [self.matrix(Role::Hada1A)?, self.matrix(Role::Hada2A)?];
                (Form::Hadamard { downs, ups }, self.scale()?)
            }
            _ => (Form::Full(self.matrix(Role::Diff)?), 1.0),
        };
        let magnitudes = self.magnitudes()?;
        let part = |(path, rows): (String, Range<usize>)| {
            let magnitudes = magnitudes.as_ref().map(|all| all.slice(rows.clone()));
            let key = self.change.key.clone();
            (path, Delta { key, form: form.slice(rows), scale, magnitudes })
        };
        Ok(self.change.parts().into_iter().map(part).collect())
    }

    fn low_rank(&self) -> Result<(Form, f32), LoraError> {
        let (mut down, up) = (self.matrix(Role::Down)?, self.matrix(Role::Up)?);
        let rank = down.rows;
        let scale = match (self.alpha()?, self.config) {
            // A tensor that repeats rsLoRA's alpha was exported without adjusting for it.
            (Some(alpha), Some(config)) if config.is_rslora_alpha(self.change, alpha)? => {
                alpha / (rank as f32).sqrt()
            }
            (Some(alpha), _) => {
                let (name, stored) = self.tensor(Role::Down)?;
                down.scale_as((f64::from(alpha) / rank as f64) as f32, stored.dtype());
                check_finite(name, &down.values)?;
                1.0
            }
            (None, _) => self.scale()?,
        };
        Ok((Form::LowRank { down, up }, scale))
    }

    fn scale(&self) -> Result<f32, LoraError> {
        match (self.has(Role::Alpha), self.change.rank, self.config) {
            (true, Some(rank), _) => Ok(self.values(Role::Alpha)?[0] / rank as f32),
            (false, _, Some(config)) => config.factor(self.change),
            // With a LoKr's full factors alpha is unused. Trainers store 1e10, which is infinite in F16.
            _ => Ok(1.0),
        }
    }

    fn alpha(&self) -> Result<Option<f32>, LoraError> {
        self.has(Role::Alpha).then(|| Ok(self.values(Role::Alpha)?[0])).transpose()
    }

    fn magnitudes(&self) -> Result<Option<Magnitudes>, LoraError> {
        let Some((role, axis)) = self.change.magnitude else { return Ok(None) };
        let norm = match (role, axis) {
            (_, Axis::Inputs) => Norm::ChangedColumns,
            (Role::DoraScale, _) => Norm::UnchangedRows,
            _ => Norm::ChangedRows,
        };
        Ok(Some(Magnitudes { values: self.values(role)?, norm }))
    }

    /// Reads a Kronecker factor, stored either in full or as the product `a · b`.
    fn factor(&self, [full, a, b]: [Role; 3]) -> Result<Factor, LoraError> {
        Ok(match self.has(full) {
            true => Factor { down: None, up: self.matrix(full)? },
            false => Factor { down: Some(self.matrix(b)?), up: self.matrix(a)? },
        })
    }

    /// Reads a matrix, or a vector as one row.
    fn matrix(&self, role: Role) -> Result<Matrix, LoraError> {
        let (values, (_, view)) = (self.values(role)?, self.tensor(role)?);
        let columns = view.shape().last().copied().unwrap_or(1);
        Ok(Matrix { rows: values.len() / columns, columns, values })
    }

    fn values(&self, role: Role) -> Result<Vec<f32>, LoraError> {
        let (name, view) = self.tensor(role)?;
        let values = numbers(&view).ok_or_else(|| LoraError::Type {
            key: name.to_owned(),
            dtype: format!("{:?}", view.dtype()),
        })?;
        check_finite(name, &values).map(|()| values)
    }

    /// Returns the tensor of a role, which may be repeated only with the same contents.
    fn tensor(&self, role: Role) -> Result<(&str, TensorView<'_>), LoraError> {
        let keys = &self.change.keys[&role];
        let view = self.file.tensor(&keys[0])?;
        for other in &keys[1..] {
            if self.file.tensor(other)? != view {
                return Err(LoraError::Conflict(keys[0].clone(), other.clone()));
            }
        }
        Ok((&keys[0], view))
    }

    fn has(&self, role: Role) -> bool {
        self.change.keys.contains_key(&role)
    }
}

fn check_finite(name: &str, values: &[f32]) -> Result<(), LoraError> {
    match crate::kernels::first_not_finite(values) {
        Some(_) => Err(LoraError::NotFinite(name.to_owned())),
        None => Ok(()),
    }
}
