//! Checks LoRAs against a loaded model and attaches them to its layers.

use std::sync::PoisonError;

use atelier_adapters::Model;
use atelier_adapters::lora::Component;
use burn_flex::FlexDevice;
use burn_tensor::{DType, Tensor};

use super::changes::{Changes, Place, Term};
use super::delta::{Delta, Form};
use super::dora::{self, Dora};
use super::{Lora, LoraError};
use crate::config::PipelineConfig;
use crate::kernels::Kernels;
use crate::layers::{Adaptable, Linear, Parameter};
use crate::layout::Layout;
use crate::pipeline::Pipeline;
use crate::text_encoder::PlacedTextEncoder;

impl<B: Kernels> Pipeline<B> {
    /// Generates from now on with exactly these LoRAs; with none, with the model as it was loaded.
    ///
    /// They are applied in this order, which matters only for a DoRA. The returned list of unmatched
    /// paths is always empty: a LoRA that has any is refused.
    ///
    /// # Errors
    /// One does not fit the model, or all together do not fit the device. Then none is applied.
    pub fn adapt(&mut self, loras: &[Lora]) -> Result<Vec<String>, LoraError> {
        self.adapt_with_progress(loras, &mut || {}).map(|()| Vec::new())
    }

    /// As [`Self::adapt`], and calls `progress` after each linear layer. On a CPU, a DoRA or LoHa for
    /// the full model can take minutes.
    ///
    /// # Errors
    /// As [`Self::adapt`].
    pub fn adapt_with_progress(
        &mut self,
        loras: &[Lora],
        progress: &mut dyn FnMut(),
    ) -> Result<(), LoraError> {
        // Cached captions depend on both the text encoder and the transformer.
        self.captions.get_mut().unwrap_or_else(PoisonError::into_inner).clear();
        self.lora_bytes = 0;
        self.attach(&[], &mut || {});
        B::memory_cleanup(&self.device);

        let model = shapes(&self.config);
        let fit = |lora: &Lora| lora.recognized.fit(Some(&model)).map_err(LoraError::of);
        loras.iter().try_for_each(fit)?;
        let mut on_device = count(loras, Component::Transformer, &self.transformer.adaptable());
        if let PlacedTextEncoder::Device(model) = &mut self.text_encoder {
            on_device += count(loras, Component::TextEncoder, &model.adaptable());
        }
        let needed = on_device * self.precision.bytes();
        let controlnets = self.counted_controlnet_bytes();
        let available = self.work_bytes_max.map(|all| all.saturating_sub(controlnets));
        if let Some(available) = available.filter(|available| needed >= *available) {
            return Err(LoraError::Memory { needed, available });
        }

        // They are converted on the device, where they take at most F32 meanwhile.
        self.reserve(on_device * DType::F32.size() as u64);
        self.attach(loras, progress);
        if !loras.is_empty() {
            tracing::info!(loras = loras.len(), bytes = needed, "LoRAs applied");
        }
        self.lora_bytes = needed;
        Ok(())
    }

    /// Replaces the changes of every layer.
    fn attach(&mut self, loras: &[Lora], progress: &mut dyn FnMut()) {
        let place = (&self.device, self.precision.dtype());
        attach(loras, Component::Transformer, self.transformer.adaptable(), place, progress);
        match &mut self.text_encoder {
            PlacedTextEncoder::Device(model) => {
                attach(loras, Component::TextEncoder, model.adaptable(), place, progress);
            }
            PlacedTextEncoder::Host(model, _) => {
                let place = (&FlexDevice, model.dtype());
                attach(loras, Component::TextEncoder, model.adaptable(), place, progress);
            }
        }
    }
}

/// Lists the tensors that a LoRA may name. They include the text encoder's last layer, which is not
/// loaded because Z-Image does not use its output.
fn shapes(config: &PipelineConfig) -> Model {
    let (Layout { text_encoder, transformer, .. }, mut model) =
        (Layout::of(config), Model::default());
    for (component, tensors) in
        [(Component::Transformer, transformer), (Component::TextEncoder, text_encoder)]
    {
        tensors.iter().for_each(|one| model.insert(component, &one.name, &one.shape));
    }
    model
}

/// Returns each LoRA that changes a layer, with its change.
fn deltas<'a>(loras: &'a [Lora], path: &'a str) -> impl Iterator<Item = (&'a Lora, &'a Delta)> {
    loras.iter().filter_map(move |lora| Some((lora, lora.deltas.get(path)?)))
}

/// Counts the values that the LoRAs put beside a component's matrices.
fn count<B: Kernels>(loras: &[Lora], component: Component, layers: &Adaptable<B>) -> u64 {
    let parts = layers.linears.iter().flat_map(|linear| &linear.parts);
    let of_part = |path: String| deltas(loras, &path).map(|(_, it)| it.count() as u64).sum::<u64>();
    parts.map(|part| component.path(&part.name)).map(of_part).sum()
}

fn attach<B: Kernels>(
    loras: &[Lora],
    component: Component,
    layers: Adaptable<B>,
    place: Place<B>,
    progress: &mut dyn FnMut(),
) {
    for linear in layers.linears {
        let paths: Vec<_> = linear.parts.iter().map(|part| component.path(&part.name)).collect();
        attach_matrices(loras, linear, &paths, place);
        let biases = paths.iter().zip(&linear.parts);
        let biases: Vec<_> =
            biases.map(|(path, it)| (format!("{path}_bias"), it.widths[1])).collect();
        if let Some(bias) = &mut linear.bias {
            bias.set_difference(difference(loras, &biases));
        }
        progress();
    }
    layers.norms.into_iter().for_each(|norm| attach_vector(loras, component, norm));
    layers.pad_tokens.into_iter().for_each(|token| attach_vector(loras, component, token));
}

fn attach_vector<B: Kernels, const D: usize>(
    loras: &[Lora],
    component: Component,
    vector: &mut Parameter<B, D>,
) {
    let whole = [(component.path(&vector.name), vector.get().dims()[D - 1])];
    vector.set_difference(difference(loras, &whole));
}

/// Sums the LoRAs' differences to vectors that lie side by side, given by path and length.
fn difference(loras: &[Lora], vectors: &[(String, usize)]) -> Option<Vec<f32>> {
    let (total, mut first) = (vectors.iter().map(|(_, length)| length).sum::<usize>(), 0);
    let mut sums = None;
    for (path, length) in vectors {
        for (lora, delta) in deltas(loras, path) {
            let Form::Full(row) = &delta.form else { unreachable!("only a diff changes a vector") };
            let sums = &mut sums.get_or_insert_with(|| vec![0.0; total])[first..];
            sums.iter_mut().zip(&row.values).for_each(|(sum, value)| *sum += lora.strength * value);
        }
        first += length;
    }
    sums
}

/// Copies the changes of a layer's parts, which have these paths, to its device.
fn attach_matrices<B: Kernels>(
    loras: &[Lora],
    linear: &mut Linear<B>,
    paths: &[String],
    place: Place<B>,
) {
    linear.parts.iter_mut().for_each(|part| part.changes = Changes::none());
    let mut pairs = vec![(Vec::new(), Vec::new()); paths.len()];
    for (at, lora) in loras.iter().enumerate() {
        let mut doras = Vec::new();
        for (part, path) in paths.iter().enumerate() {
            let Some(delta) = lora.deltas.get(path) else { continue };
            let scale = lora.strength * delta.scale;
            // A later DoRA measures and rescales this change, which must then be a term of its own.
            let is_final = deltas(&loras[at..], path).all(|(_, it)| it.magnitudes.is_none());
            match (&delta.magnitudes, &delta.form) {
                (Some(magnitudes), _) => doras.push(Dora { part, delta, magnitudes }),
                (None, Form::LowRank { down, up }) if is_final => {
                    pairs[part].0.push(down.tensor::<B>(1.0, place));
                    pairs[part].1.push(up.tensor::<B>(scale, place));
                }
                (None, form) => {
                    linear.parts[part].changes.terms.push(Term::new(form, scale, place))
                }
            }
        }
        if !doras.is_empty() {
            dora::attach(linear, &doras, lora.strength, place);
        }
    }
    // Concatenated along the rank, any number of LoRAs cost two products.
    for (part, (downs, ups)) in linear.parts.iter_mut().zip(pairs) {
        part.changes.low_rank = (!downs.is_empty())
            .then(|| [Tensor::cat(downs, 0), Tensor::cat(ups, 1)].map(B::matrix));
    }
}
