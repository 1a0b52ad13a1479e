//! Builds LoRA files, and the weights that they should be equivalent to.

use std::collections::{BTreeMap, HashMap};

use atelier_diffusion::Pipeline;
use atelier_diffusion::lora::{Lora, LoraError};
use atelier_diffusion::noise::{Purpose, normal};
use burn_flex::Flex;
use half::bf16;
use safetensors::Dtype;
use safetensors::tensor::TensorView;

use crate::support::{Copy, Stored, request};

/// A matrix in row-major order.
#[derive(Clone)]
pub(super) struct Matrix {
    pub(super) shape: [usize; 2],
    pub(super) values: Vec<f32>,
}

impl Matrix {
    /// Normal values with a deviation of `1 / √columns`, a function of `seed`.
    pub(super) fn random(seed: &str, shape: [usize; 2]) -> Self {
        let seed = seed.bytes().fold(0_u64, |sum, byte| sum.wrapping_mul(31) ^ u64::from(byte));
        let values = normal(seed, 0, Purpose::Latents, shape[0] * shape[1]);
        Self { shape, values }.scaled(1.0 / (shape[1] as f32).sqrt())
    }

    pub(super) fn from_fn(shape: [usize; 2], entry: impl Fn(usize, usize) -> f32) -> Self {
        let values = (0..shape[0] * shape[1]).map(|at| entry(at / shape[1], at % shape[1]));
        Self { shape, values: values.collect() }
    }

    pub(super) fn at(&self, row: usize, column: usize) -> f32 {
        self.values[row * self.shape[1] + column]
    }

    pub(super) fn scaled(&self, factor: f32) -> Self {
        Self::from_fn(self.shape, |i, j| factor * self.at(i, j))
    }

    pub(super) fn product(&self, right: &Self) -> Self {
        let entry = |i, j| (0..self.shape[1]).map(|k| self.at(i, k) * right.at(k, j)).sum();
        Self::from_fn([self.shape[0], right.shape[1]], entry)
    }

    pub(super) fn kronecker(&self, right: &Self) -> Self {
        let [rows, columns] = right.shape;
        let entry = |i, j| self.at(i / rows, j / columns) * right.at(i % rows, j % columns);
        Self::from_fn([self.shape[0] * rows, self.shape[1] * columns], entry)
    }

    pub(super) fn stored(&self, name: String) -> Stored {
        let bytes = self.values.iter().flat_map(|value| value.to_le_bytes()).collect();
        Stored { name, dtype: Dtype::F32, shape: self.shape.to_vec(), bytes }
    }
}

pub(super) fn scalar(name: String, dtype: Dtype, bytes: &[u8]) -> Stored {
    Stored { name, dtype, shape: Vec::new(), bytes: bytes.to_vec() }
}

/// Serialises tensors, with `lora_adapter_metadata` in the header if given.
pub(super) fn file(tensors: &[Stored], metadata: Option<&str>) -> Vec<u8> {
    let views = tensors.iter().map(|Stored { name, dtype, shape, bytes }| {
        (name, TensorView::new(*dtype, shape.clone(), bytes).expect("a tensor"))
    });
    let header =
        metadata.map(|json| HashMap::from([("lora_adapter_metadata".into(), json.into())]));
    safetensors::serialize(views, header).expect("valid tensors")
}

pub(super) fn parse(tensors: &[Stored], metadata: Option<&str>) -> Result<Lora, LoraError> {
    Lora::parse(&file(tensors, metadata), 1.0)
}

/// The `[out, in]` shapes of the golden model's linear layers in one folder, by name.
pub(super) fn linear_layers(folder: &str) -> BTreeMap<String, [usize; 2]> {
    let layer = |Stored { name, shape, .. }: Stored| {
        let name = name.strip_suffix(".weight").filter(|name| !name.contains("embed_tokens"))?;
        Some((name.to_owned(), shape.try_into().ok()?))
    };
    Copy::new().tensors(folder).into_iter().filter_map(layer).collect()
}

/// Generates with a copy of the golden model whose named weights have these matrices added.
pub(super) fn merged_image(changes: &[(String, Matrix)]) -> Vec<u8> {
    let copy = Copy::new();
    for folder in ["transformer", "text_encoder"] {
        let mut tensors = copy.tensors(folder);
        for stored in tensors.iter_mut().filter(|stored| stored.shape.len() == 2) {
            assert_eq!(stored.dtype, Dtype::BF16);
            let widened =
                stored.bytes.as_chunks().0.iter().map(|b| bf16::from_le_bytes(*b).to_f32());
            let mut sum =
                Matrix { shape: [stored.shape[0], stored.shape[1]], values: widened.collect() };
            let layer = stored.name.trim_end_matches(".weight");
            for (_, change) in changes.iter().filter(|(name, _)| name == layer) {
                sum = Matrix::from_fn(sum.shape, |i, j| sum.at(i, j) + change.at(i, j));
            }
            *stored = sum.stored(stored.name.clone());
        }
        copy.replace(folder, "merged.safetensors", &tensors);
    }
    image(&copy.load().expect("the merged model loads"))
}

pub(super) fn image(model: &Pipeline<Flex>) -> Vec<u8> {
    let mut run = model.begin(&request("a fox")).expect("a valid request");
    while run.step().expect("a finite step").is_some() {}
    run.decode().expect("a finite image").rgb
}

/// Asserts that the LoRAs change the image, to `expected` within rounding, and can be removed.
#[track_caller]
pub(super) fn assert_generates(model: &mut Pipeline<Flex>, loras: &[Lora], expected: &[u8]) {
    let distance = |image: &[u8]| image.iter().zip(expected).map(|(a, b)| a.abs_diff(*b)).max();
    let plain = image(model);
    let change = distance(&plain);
    assert!(change > Some(8), "a change of {change:?} levels is too small to test anything");
    model.adapt(loras).expect("the LoRAs fit");
    let distance = distance(&image(model));
    assert!(distance <= Some(1), "{distance:?} levels from the image of the merged weights");
    model.adapt(&[]).expect("no LoRA always fits");
    assert!(image(model) == plain, "the LoRAs were not removed");
}
