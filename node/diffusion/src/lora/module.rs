//! Validates the tensors that a file has for one layer and turns them into a [`Delta`].
//!
//! | file has | factor of a LoRA | factor of a LoKr |
//! |---|---|---|
//! | an `alpha` tensor | `alpha / rank` | `alpha / rank` if w1 or w2 is factorised, else 1 |
//! | only a PEFT configuration | `lora_alpha / r`; with rsLoRA `lora_alpha / √r` | `alpha / r` |
//! | neither | 1 | 1 |
//!
//! kohya's header field `ss_network_alpha` only records a training option; ComfyUI and diffusers
//! do not read it either.
//!
//! Source: ComfyUI `comfy/weight_adapter/lokr.py`; diffusers `loaders/lora_conversion_utils.py`.

use std::collections::BTreeMap;

use safetensors::tensor::TensorView;

use super::LoraError;
use super::config::{Config, Configs};
use super::delta::{Delta, Factor, Form};
use super::keys::{Key, Role};
use super::matrix::{Matrix, floats, numbers};

/// The tensors of one layer, by role and with their keys.
pub(super) struct Module<'a> {
    key: Key<'a>,
    tensors: BTreeMap<Role, (&'a str, TensorView<'a>)>,
}

impl<'a> Module<'a> {
    pub(super) fn new(key: Key<'a>) -> Self {
        Self { key, tensors: BTreeMap::new() }
    }

    /// Adds a tensor; a role may be repeated only with the same contents.
    pub(super) fn insert(&mut self, key: Key<'a>, view: TensorView<'a>) -> Result<(), LoraError> {
        match self.tensors.get(&key.role) {
            Some((other, stored)) if *stored != view => {
                return Err(LoraError::Conflict((*other).to_owned(), key.name.to_owned()));
            }
            _ => self.tensors.insert(key.role, (key.name, view)),
        };
        // An error should name a matrix rather than its alpha.
        if key.role < self.key.role {
            self.key = key;
        }
        Ok(())
    }

    pub(super) fn into_delta(self, configs: &Configs) -> Result<Delta, LoraError> {
        let config = configs.of(self.key.component);
        let has = |roles: std::ops::RangeInclusive<Role>| self.tensors.range(roles).count() > 0;
        let (form, scale) = match (has(Role::Down..=Role::Up), has(Role::W1..=Role::W2B)) {
            (true, true) => return Err(self.misfit("it has both LoRA and LoKr matrices")),
            (false, true) => self.kronecker(config)?,
            (_, false) => self.low_rank(config)?,
        };
        Ok(Delta { key: self.key.name.to_owned(), path: self.key.path, form, scale })
    }

    fn low_rank(&self, config: Option<&Config>) -> Result<(Form, f32), LoraError> {
        let [mut down, up] = self.pair(Role::Down, Role::Up)?;
        let rank = down.rows;
        let scale = match (self.alpha()?, config) {
            // A tensor that repeats rsLoRA's alpha was exported without adjusting for it.
            (Some(alpha), Some(config)) if config.is_rslora_alpha(self.key.module, alpha) => {
                alpha / (rank as f32).sqrt()
            }
            (Some(alpha), _) => {
                let (name, stored) = &self.tensors[&Role::Down];
                down.scale_as((f64::from(alpha) / rank as f64) as f32, stored.dtype());
                check_finite(name, &down.values)?;
                1.0
            }
            (None, Some(config)) => config.factor(self.key.module, Some(rank))?,
            (None, None) => 1.0,
        };
        Ok((Form::LowRank { down, up }, scale))
    }

    fn kronecker(&self, config: Option<&Config>) -> Result<(Form, f32), LoraError> {
        let outer = self.factor([Role::W1, Role::W1A, Role::W1B])?;
        let inner = self.factor([Role::W2, Role::W2A, Role::W2B])?;
        let rank = inner.rank().or(outer.rank());
        let scale = match (self.tensors.contains_key(&Role::Alpha), rank, config) {
            (true, Some(rank), _) => self.alpha()?.map_or(1.0, |alpha| alpha / rank as f32),
            (false, _, Some(config)) => config.factor(self.key.module, rank)?,
            // With full factors alpha is unused. Trainers store 1e10, which is infinite in F16.
            _ => 1.0,
        };
        let outputs = 0..outer.rows().saturating_mul(inner.rows());
        Ok((Form::Kronecker { outer, inner, outputs }, scale))
    }

    /// Reads a Kronecker factor, stored either in full or as the product `a · b`.
    fn factor(&self, [full, a, b]: [Role; 3]) -> Result<Factor, LoraError> {
        let is_factorised = self.tensors.contains_key(&a) || self.tensors.contains_key(&b);
        match (self.tensors.contains_key(&full), is_factorised) {
            (true, true) => Err(self.misfit("a LoKr factor is stored both in full and factorised")),
            (_, false) => Ok(Factor { down: None, up: self.matrix(full)? }),
            (false, true) => self.pair(b, a).map(|[down, up]| Factor { down: Some(down), up }),
        }
    }

    /// Reads `[rank, in]` and `[out, rank]`.
    fn pair(&self, down: Role, up: Role) -> Result<[Matrix; 2], LoraError> {
        let (down, up) = (self.matrix(down)?, self.matrix(up)?);
        if down.rows != up.columns {
            let [down, up] = [down, up].map(|matrix| [matrix.rows, matrix.columns]);
            return Err(self.misfit(&format!("down has shape {down:?}, up has shape {up:?}")));
        }
        Ok([down, up])
    }

    fn matrix(&self, role: Role) -> Result<Matrix, LoraError> {
        let missing = || self.misfit("one of the two is missing");
        let (name, view) = self.tensors.get(&role).ok_or_else(missing)?;
        let &[rows @ 1..=usize::MAX, columns @ 1..=usize::MAX] = view.shape() else {
            let shape = view.shape();
            return Err(self.misfit(&format!("{name} has shape {shape:?}, expected a matrix")));
        };
        let values = floats(view).ok_or_else(|| unsupported_type(name, view))?;
        check_finite(name, &values)?;
        Ok(Matrix { values, rows, columns })
    }

    fn alpha(&self) -> Result<Option<f32>, LoraError> {
        let Some((name, view)) = self.tensors.get(&Role::Alpha) else { return Ok(None) };
        let values = numbers(view).ok_or_else(|| unsupported_type(name, view))?;
        check_finite(name, &values)?;
        match values[..] {
            [alpha] => Ok(Some(alpha)),
            _ => Err(self.misfit(&format!("{name} has {} values, expected one", values.len()))),
        }
    }

    fn misfit(&self, reason: &str) -> LoraError {
        LoraError::Pair { path: self.key.path.clone(), reason: reason.to_owned() }
    }
}

fn unsupported_type(name: &str, view: &TensorView) -> LoraError {
    LoraError::Type { key: name.to_owned(), dtype: format!("{:?}", view.dtype()) }
}

fn check_finite(name: &str, values: &[f32]) -> Result<(), LoraError> {
    match crate::kernels::first_not_finite(values) {
        Some(_) => Err(LoraError::NotFinite(name.to_owned())),
        None => Ok(()),
    }
}
