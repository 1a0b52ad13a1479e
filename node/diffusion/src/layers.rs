//! The layers that every component is made of.
//!
//! Owns the smallest pieces with weights: linear, convolution and the norms. A layer holds plain
//! tensors and no burn `Param`: this crate only infers, so nothing is ever tracked, recorded or
//! visited. Each layer loads itself by the reference's names and knows nothing of the model around
//! it.

use burn_tensor::backend::Backend;
use burn_tensor::{DType, Tensor, TensorData};

use crate::kernels::fused::RowNorm;
use crate::kernels::window::Norm;
use crate::kernels::{ConvKind, Kernels, Mask, Pairs, Rope, Then};
use crate::lora::Changes;
use crate::weights::{Weights, WeightsError};

/// `x W^T + b`, as `torch.nn.Linear`; or several of those that take the same input, as one product.
#[derive(Debug, Clone)]
pub struct Linear<B: Kernels> {
    weight: B::Matrix,
    pub(crate) bias: Option<Parameter<B, 1>>,
    /// In the order of their outputs.
    pub(crate) parts: Vec<LinearPart<B>>,
}

/// One layer as the reference has it.
#[derive(Debug, Clone)]
pub(crate) struct LinearPart<B: Kernels> {
    /// What the reference calls it.
    pub(crate) name: String,
    /// `[in, out]`
    pub(crate) widths: [usize; 2],
    pub(crate) changes: Changes<B>,
}

/// A small tensor that LoRAs may add to. The loaded one is kept, so that they can be removed.
#[derive(Debug, Clone)]
pub(crate) struct Parameter<B: Backend, const D: usize> {
    /// What the reference calls its layer.
    pub(crate) name: String,
    loaded: Tensor<B, D>,
    changed: Option<Tensor<B, D>>,
}

impl<B: Backend, const D: usize> Parameter<B, D> {
    pub(crate) fn new(name: &str, loaded: Tensor<B, D>) -> Self {
        Self { name: name.to_owned(), loaded, changed: None }
    }

    pub(crate) fn get(&self) -> Tensor<B, D> {
        self.changed.as_ref().unwrap_or(&self.loaded).clone()
    }

    /// Sets what is added to the loaded values; the sum is rounded once.
    pub(crate) fn set_difference(&mut self, difference: Option<Vec<f32>>) {
        let loaded = &self.loaded;
        self.changed = difference.map(|values| {
            let data = TensorData::new(values, loaded.dims());
            let difference = Tensor::<B, D>::from_data(data, (&loaded.device(), DType::F32));
            (difference + loaded.clone().cast(DType::F32)).cast(loaded.dtype())
        });
    }
}

/// Everything in a component that a LoRA may change.
pub(crate) struct Adaptable<'a, B: Kernels> {
    pub(crate) linears: Vec<&'a mut Linear<B>>,
    pub(crate) norms: Vec<&'a mut Parameter<B, 1>>,
    pub(crate) pad_tokens: Vec<&'a mut Parameter<B, 2>>,
}

impl<'a, B: Kernels> Adaptable<'a, B> {
    pub(crate) fn new(
        linears: Vec<&'a mut Linear<B>>,
        norms: Vec<&'a mut RmsNorm<B>>,
        pad_tokens: Vec<&'a mut Parameter<B, 2>>,
    ) -> Self {
        Self { linears, norms: norms.into_iter().map(|it| &mut it.weight).collect(), pad_tokens }
    }
}

impl<B: Kernels> Linear<B> {
    /// Loads `{name}.weight`, and `{name}.bias` when `bias`.
    ///
    /// # Errors
    /// As [`Weights::take`].
    pub fn load(
        weights: &mut Weights<B>,
        name: &str,
        [d_in, d_out]: [usize; 2],
        bias: bool,
    ) -> Result<Self, WeightsError> {
        Self::load_fused(weights, d_in, [(name.to_owned(), d_out)], bias)
    }

    /// Loads layers, by their names and output widths, as one whose output has theirs side by side.
    ///
    /// # Errors
    /// As [`Weights::take`].
    pub fn load_fused(
        weights: &mut Weights<B>,
        d_in: usize,
        layers: impl IntoIterator<Item = (String, usize)>,
        bias: bool,
    ) -> Result<Self, WeightsError> {
        let (mut matrices, mut biases, mut parts) = (Vec::new(), Vec::new(), Vec::new());
        for (name, d_out) in layers {
            matrices.push((format!("{name}.weight"), [d_out, d_in]));
            biases.push((format!("{name}.bias"), [d_out]));
            parts.push(LinearPart { name, widths: [d_in, d_out], changes: Changes::none() });
        }
        let weight = weights.take_matrix(&matrices)?;
        let bias = bias.then(|| weights.take_stacked(&biases)).transpose()?;
        let bias = bias.map(|bias| Parameter::new(&parts[0].name, bias));
        Ok(Self { weight, bias, parts })
    }

    /// Applies the layer to the last axis.
    ///
    /// # Shapes
    /// - x: `[.., in]`
    /// - output: `[.., out]`
    pub fn forward<const D: usize>(&self, x: Tensor<B, D>) -> Tensor<B, D> {
        let mut dims = x.dims();
        let rows = dims[..D - 1].iter().product();
        // One flat product: a batched one would treat the weight as repeated.
        let x = x.reshape([rows, dims[D - 1]]);
        let mut y = self.project(&x);
        if let Some(bias) = &self.bias {
            y = y + bias.get().unsqueeze();
        }
        let y = self.add_changes(&x, y);
        dims[D - 1] = y.dims()[1];
        y.reshape(dims)
    }

    /// x → `x Wᵀ`, for the weight as the LoRAs have changed it.
    pub(crate) fn without_bias(&self, x: &Tensor<B, 2>) -> Tensor<B, 2> {
        self.add_changes(x, self.project(x))
    }

    /// Multiplies by the loaded weight, with the gains that DoRAs give it.
    fn project(&self, x: &Tensor<B, 2>) -> Tensor<B, 2> {
        if self.parts.iter().all(|part| part.changes.gains.is_one()) {
            return B::project(x.clone(), &self.weight);
        }
        // A packed weight cannot be split, so each distinct gain of the inputs costs a whole product.
        let (mut outputs, mut first) = (Vec::new(), 0);
        for run in
            self.parts.chunk_by(|a, b| a.changes.gains.inputs.equals(&b.changes.gains.inputs))
        {
            let y = B::project(run[0].changes.gains.inputs.apply(x.clone()), &self.weight);
            for LinearPart { widths: [_, d_out], changes, .. } in run {
                outputs.push(changes.gains.outputs.apply(y.clone().narrow(1, first, *d_out)));
                first += d_out;
            }
        }
        Tensor::cat(outputs, 1)
    }

    fn add_changes(&self, x: &Tensor<B, 2>, mut y: Tensor<B, 2>) -> Tensor<B, 2> {
        let mut first = 0;
        for part in &self.parts {
            y = part.changes.add(x, y, first);
            first += part.widths[1];
        }
        y
    }

    /// Returns the weight if the layer is nothing but its product.
    pub(crate) fn bare(&self) -> Option<&B::Matrix> {
        let is_unchanged = self.parts.iter().all(|part| part.changes.is_none());
        (self.bias.is_none() && is_unchanged).then_some(&self.weight)
    }

    /// As [`Kernels::keep_resident`].
    pub(crate) fn keep_resident(&self, spare_bytes: &mut u64) {
        B::keep_resident(&self.weight, spare_bytes);
    }

    /// Attends with q, k and v that came from this layer; see [`Kernels::attend_for`].
    pub(crate) fn attend(&self, qkv: [Tensor<B, 4>; 3], mask: &Mask) -> Tensor<B, 3> {
        B::attend_for(&self.weight, qkv, mask)
    }

    /// Applies a layer of `N` parts, and gives the output of each in heads: views, as kernels take them.
    ///
    /// # Shapes
    /// - x: `[batch, tokens, in]`
    /// - output: `[batch, tokens, out / head_dim, head_dim]`, each with its own `out`
    pub fn forward_heads<const N: usize>(
        &self,
        x: Tensor<B, 3>,
        head_dim: usize,
    ) -> [Tensor<B, 4>; N] {
        let y = self.forward(x);
        let [batch, tokens, d_out] = y.dims();
        // Before it is cut: to reshape a view would copy it.
        let y = y.reshape([batch, tokens, d_out / head_dim, head_dim]);
        let mut end = 0;
        std::array::from_fn(|part| {
            let heads = self.parts[part].widths[1] / head_dim;
            end += heads;
            y.clone().narrow(2, end - heads, heads)
        })
    }
}

/// Root-mean-square norm over the last axis.
#[derive(Debug, Clone)]
pub struct RmsNorm<B: Backend> {
    weight: Parameter<B, 1>,
    eps: f64,
}

impl<B: Kernels> RmsNorm<B> {
    /// Loads `{name}.weight`.
    ///
    /// # Errors
    /// As [`Weights::take`].
    pub fn load(
        weights: &mut Weights<B>,
        name: &str,
        dim: usize,
        eps: f64,
    ) -> Result<Self, WeightsError> {
        let weight = weights.take(&format!("{name}.weight"), [dim])?;
        Ok(Self { weight: Parameter::new(name, weight), eps })
    }

    /// Normalises in f32, casts back, then multiplies by the weight: the order that the reference
    /// rounds in.
    ///
    /// # Shapes
    /// - x, output: `[.., dim]`
    pub fn forward<const D: usize>(&self, x: Tensor<B, D>) -> Tensor<B, D> {
        B::rms_norm(x, self.weight.get(), self.eps)
    }

    /// As [`Kernels::rms_norm_modulated`].
    pub fn forward_modulated(
        &self,
        x: Tensor<B, 3>,
        factor: Option<Tensor<B, 3>>,
        residual: Option<Tensor<B, 3>>,
    ) -> Tensor<B, 3> {
        B::rms_norm_modulated(x, self.weight.get(), self.eps, factor, residual)
    }

    /// Returns this norm followed by a factor, for a fused operation.
    pub(crate) fn times(&self, factor: Option<Tensor<B, 3>>) -> RowNorm<B> {
        RowNorm { weight: self.weight.get(), eps: self.eps, factor }
    }

    /// As [`Kernels::rms_norm_rotated`].
    pub fn forward_rotated(&self, x: Tensor<B, 4>, rope: &Rope<B>, pairs: Pairs) -> Tensor<B, 4> {
        B::rms_norm_rotated(x, self.weight.get(), self.eps, rope, pairs)
    }
}

/// Group norm with weight and bias, and optionally SiLU behind it.
#[derive(Debug, Clone)]
pub struct GroupNorm<B: Backend> {
    weight: Tensor<B, 1>,
    bias: Tensor<B, 1>,
    groups: usize,
}

impl<B: Kernels> GroupNorm<B> {
    /// Epsilon of every group norm of the autoencoder; torch's default, 1e-5, is not it.
    pub const EPS: f64 = 1e-6;

    /// Loads `{name}.weight` and `{name}.bias`.
    ///
    /// # Errors
    /// As [`Weights::take`].
    pub fn load(
        weights: &mut Weights<B>,
        name: &str,
        channels: usize,
        groups: usize,
    ) -> Result<Self, WeightsError> {
        let weight = weights.take(&format!("{name}.weight"), [channels])?;
        let bias = weights.take(&format!("{name}.bias"), [channels])?;
        Ok(Self { weight, bias, groups })
    }

    /// Normalises each group of channels over all pixels.
    ///
    /// # Shapes
    /// - x, output: `[batch, channels, height, width]`
    pub fn forward(&self, x: Tensor<B, 4>) -> Tensor<B, 4> {
        self.apply(x, Then::Nothing)
    }

    /// Normalises, then applies SiLU.
    ///
    /// # Shapes
    /// - x, output: `[batch, channels, height, width]`
    pub fn forward_silu(&self, x: Tensor<B, 4>) -> Tensor<B, 4> {
        self.apply(x, Then::Silu)
    }

    /// Takes the statistics of an image from its strips.
    pub(crate) fn over(&self, strips: impl Iterator<Item = Tensor<B, 4>>, then: Then) -> Norm<B> {
        Norm::over(strips, [self.weight.clone(), self.bias.clone()], self.groups, Self::EPS, then)
    }

    fn apply(&self, x: Tensor<B, 4>, then: Then) -> Tensor<B, 4> {
        let affine = [self.weight.clone(), self.bias.clone()];
        B::group_norm(x, affine, self.groups, Self::EPS, then)
    }
}

/// A two-dimensional convolution with bias.
#[derive(Debug, Clone)]
pub struct Conv2d<B: Backend> {
    weight: Tensor<B, 4>,
    bias: Tensor<B, 1>,
    pub(crate) kind: ConvKind,
}

impl<B: Kernels> Conv2d<B> {
    /// Loads `{name}.weight` and `{name}.bias`.
    ///
    /// # Errors
    /// As [`Weights::take`].
    pub fn load(
        weights: &mut Weights<B>,
        name: &str,
        [c_in, c_out]: [usize; 2],
        kind: ConvKind,
    ) -> Result<Self, WeightsError> {
        let edge = kind.edge();
        let weight = weights.take(&format!("{name}.weight"), [c_out, c_in, edge, edge])?;
        let bias = weights.take(&format!("{name}.bias"), [c_out])?;
        Ok(Self { weight, bias, kind })
    }

    /// Applies the convolution.
    ///
    /// # Shapes
    /// - x: `[batch, in, height, width]`
    /// - output: `[batch, out, height, width]`, or the size that its [`ConvKind`] makes
    pub fn forward(&self, x: Tensor<B, 4>) -> Tensor<B, 4> {
        B::convolve(x, self.weight.clone(), self.bias.clone(), self.kind)
    }

    /// As [`Kernels::convolution_of_windows`].
    pub(crate) fn for_windows(&self) -> Box<dyn Fn(Tensor<B, 4>) -> Tensor<B, 4>> {
        B::convolution_of_windows(self.weight.clone(), self.bias.clone(), self.kind)
    }
}
