//! What LoRAs do to one linear layer, on the device and beside its weight.
//!
//! ```text
//! y = gains(W)(x) + x · down · up + Σ gains(term)(x)
//! ```
//!
//! Gains multiply the rows and the columns of a matrix. Only a DoRA has them.

use burn_tensor::{DType, Device, Tensor};

use super::delta::{Factor, Form};
use super::hadamard;
use super::kronecker::{Chain, Kronecker};
use super::matrix::Matrix;
use crate::kernels::{Kernels, plain};

/// A device, and the type of the activations there.
pub(super) type Place<'a, B> = (&'a Device<B>, DType);

/// The changes of all LoRAs to one layer.
#[derive(Debug, Clone)]
pub(crate) struct Changes<B: Kernels> {
    /// Of the loaded weight.
    pub(crate) gains: Gains<B>,
    /// The plain LoRAs, concatenated along the rank: down, then up.
    pub(super) low_rank: Option<[B::Matrix; 2]>,
    /// Every other change.
    pub(super) terms: Vec<Term<B>>,
}

/// One change that is computed by itself.
#[derive(Debug, Clone)]
pub(super) struct Term<B: Kernels> {
    product: Product<B>,
    pub(super) gains: Gains<B>,
}

#[derive(Debug, Clone)]
enum Product<B: Kernels> {
    Chain(Chain<B>),
    Kronecker(Kronecker<B>),
}

/// The factors of a matrix's columns and rows.
#[derive(Debug, Clone)]
pub(crate) struct Gains<B: Kernels> {
    pub(crate) inputs: Gain<B>,
    pub(crate) outputs: Gain<B>,
}

/// A factor for each channel; by default all are 1.
#[derive(Debug, Clone)]
pub(crate) struct Gain<B: Kernels> {
    factors: Vec<f32>,
    /// `[1, channels]`, the factors minus 1: they are close to 1, where BF16 has steps of 1/128.
    offsets: Option<Tensor<B, 2>>,
}

impl<B: Kernels> Changes<B> {
    pub(crate) fn none() -> Self {
        Self { gains: Gains::one(), low_rank: None, terms: Vec::new() }
    }

    pub(crate) fn is_none(&self) -> bool {
        self.low_rank.is_none() && self.terms.is_empty()
    }

    /// Adds the changes to the layer's columns of `y`, which begin at `first`.
    ///
    /// # Shapes
    /// - x: `[rows, in]`; y, output: `[rows, out of all parts]`
    pub(crate) fn add(&self, x: &Tensor<B, 2>, y: Tensor<B, 2>, first: usize) -> Tensor<B, 2> {
        if let (Some([down, up]), []) = (&self.low_rank, &self.terms[..]) {
            return B::add_projection(y, first, B::project(x.clone(), down), up);
        }
        let low_rank = self.low_rank.iter().map(|pair| pair.iter().fold(x.clone(), B::project));
        match low_rank.chain(self.terms.iter().map(|term| term.forward(x))).reduce(Tensor::add) {
            Some(added) => plain::add_to_columns(y, first, added),
            None => y,
        }
    }
}

impl<B: Kernels> Term<B> {
    /// Copies a change to a device, multiplied by `scale`.
    pub(super) fn new(form: &Form, scale: f32, place: Place<B>) -> Self {
        let chain = |down: Option<&Matrix>, up| Product::Chain(Chain::new(down, up, scale, place));
        let product = match form {
            Form::LowRank { down, up } => chain(Some(down), up),
            Form::Full(matrix) => chain(None, matrix),
            Form::Hadamard { downs, ups } => {
                let Factor { down, up } = hadamard::expand(downs, ups);
                Product::Chain(Chain::new(down.as_ref(), &up, scale, place))
            }
            Form::Kronecker { outer, inner, outputs } => {
                Product::Kronecker(Kronecker::new([outer, inner], outputs.clone(), scale, place))
            }
        };
        Self { product, gains: Gains::one() }
    }

    /// # Shapes
    /// - x: `[rows, in]`; output: `[rows, out]`
    pub(super) fn forward(&self, x: &Tensor<B, 2>) -> Tensor<B, 2> {
        let x = self.gains.inputs.apply(x.clone());
        self.gains.outputs.apply(match &self.product {
            Product::Chain(chain) => chain.forward(x),
            Product::Kronecker(product) => product.forward(&x),
        })
    }
}

impl<B: Kernels> Gains<B> {
    fn one() -> Self {
        let one = || Gain { factors: Vec::new(), offsets: None };
        Self { inputs: one(), outputs: one() }
    }

    pub(crate) fn is_one(&self) -> bool {
        self.inputs.offsets.is_none() && self.outputs.offsets.is_none()
    }
}

impl<B: Kernels> Gain<B> {
    pub(super) fn multiply(&mut self, factors: &[f32], place: Place<B>) {
        self.factors.resize(factors.len(), 1.0);
        self.factors.iter_mut().zip(factors).for_each(|(own, other)| *own *= other);
        let values = self.factors.iter().map(|factor| factor - 1.0).collect();
        self.offsets = Some(Matrix { values, rows: 1, columns: factors.len() }.tensor(1.0, place));
    }

    /// # Shapes
    /// - x, output: `[rows, channels]`
    pub(crate) fn apply(&self, x: Tensor<B, 2>) -> Tensor<B, 2> {
        match &self.offsets {
            Some(offsets) => x.clone() * offsets.clone() + x,
            None => x,
        }
    }

    pub(crate) fn equals(&self, other: &Self) -> bool {
        self.factors == other.factors
    }
}
