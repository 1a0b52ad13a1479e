//! Reads the request of a node up to 0.2.0, which sends each parameter in a field of its own.
//!
//! Such a node starts this engine if its program is replaced while it runs.

use super::convert::blob;
use super::order::{Order, by_digest};
use crate::port::Inputs;
use crate::text_to_image::{JobSpec, blob_to_wire};
use atelier_proto::client::v1 as client;
use atelier_proto::engine::v1 as wire;
use atelier_state::Digest;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::PathBuf;

pub(super) fn read(draw: wire::Draw) -> Order {
    let wire::Draw { work, prompt, width, height, steps, seed, images, .. } = draw;
    let wire::Options { sampling, control, control_image, upscale, skips_first_pass, paths } =
        draw.options.unwrap_or_default();
    let mut inputs = Inputs::default();
    let mut input = |png: Bytes| {
        if png.is_empty() {
            return String::new();
        }
        let digest = Digest(blake3::hash(&png).into());
        inputs.0.insert(digest, png);
        digest.to_string()
    };
    let mut paths: BTreeMap<Digest, PathBuf> = by_digest(paths);
    let mut file = |file: Option<wire::LoraFile>| {
        let wire::LoraFile { path, bytes, digest } = file?;
        let blob = blob(&digest, bytes)?;
        paths.insert(blob.digest, path.into());
        Some(blob_to_wire(blob))
    };
    let loras = draw.loras.into_iter().map(|wire::Lora { name, weight, weights, config }| {
        let files = client::LoraFiles { weights: file(weights), config: file(config) };
        client::Lora { name, weight, files: files.weights.is_some().then_some(files) }
    });
    let job = client::TextToImage {
        guidance: draw
            .guidance
            .map(|it| client::Guidance { scale: it.scale, negative_prompt: it.negative_prompt }),
        source: draw.source.map(|source| client::Source {
            image: input(source.image),
            // The node has filled in the default, but only a job without one skips its first pass.
            strength: if skips_first_pass { 0.0 } else { source.strength },
            mask: input(source.mask),
        }),
        loras: loras.collect(),
        control: control.map(|control| client::Control { image: input(control_image), ..control }),
        ..client::TextToImage { prompt, sampling, upscale, ..Default::default() }
    };
    let job = JobSpec(client::TextToImage { width, height, steps, seed, images, ..job });
    Order { inputs, paths, ..Order::new(work, job) }
}
