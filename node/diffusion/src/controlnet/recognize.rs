//! Recognises a ControlNet's architecture by its tensors; the published files have no configuration.

use std::collections::BTreeSet;
use std::fmt::Display;

use burn::backend::flex::{Flex, FlexDevice};

use super::ControlNetError;
use crate::config::TransformerConfig;
use crate::kernels::Kernels;
use crate::transformer::control::{
    Architecture, LAYERS, REFINER, Version, ZImageControlNetModel, embedder_name,
};
use crate::weights::{Wanted, Weights, WeightsError};

/// Returns the architecture of a file, after checking every name and shape in it against the model.
pub(super) fn check<B: Kernels>(
    weights: &mut Weights<B>,
    config: &TransformerConfig,
) -> Result<Architecture, ControlNetError> {
    let version = version(weights, config)?;
    let (layers, refiners) = (depth(weights, LAYERS), depth(weights, REFINER));
    if !config.n_layers.is_multiple_of(layers) {
        return Err(mismatch(
            "number of layers",
            layers,
            format!("a divisor of {}", config.n_layers),
        ));
    }
    if version == Version::V2_0 && layers < config.n_refiner_layers {
        return Err(mismatch(
            "number of layers",
            layers,
            format!("at least {}", config.n_refiner_layers),
        ));
    }
    if version != Version::V2_0 && (refiners != config.n_refiner_layers || refiners == 0) {
        return Err(mismatch("number of refiner layers", refiners, config.n_refiner_layers));
    }
    let architecture = Architecture { version, layers };
    weights.expect(&tensors(config, architecture)).map_err(|error| match error {
        WeightsError::Missing { name, .. } => ControlNetError::Missing { name },
        WeightsError::Shape { name, expected, got, .. } => {
            mismatch(&format!("shape of {name}"), format!("{got:?}"), format!("{expected:?}"))
        }
        other => other.into(),
    })?;
    match weights.unknown()[..] {
        [] => Ok(architecture),
        ref all @ [first, ..] => {
            Err(ControlNetError::Unknown { name: first.into(), count: all.len() })
        }
    }
}

/// Lists the tensors of a file with this architecture.
pub(crate) fn tensors(config: &TransformerConfig, architecture: Architecture) -> Vec<Wanted> {
    let mut weights = Weights::<Flex>::imagined("ControlNet", &FlexDevice);
    let version = if architecture.version == Version::V1 { Version::V1 } else { Version::V2_1 };
    ZImageControlNetModel::load(&mut weights, config, Architecture { version, ..architecture })
        .expect("imagined weights are all there");
    let mut tensors = weights.layout().to_vec();
    // A 2.0 file has the tensors of a 2.1 file.
    for one in tensors.iter_mut().filter(|one| one.name.starts_with(REFINER)) {
        one.is_used = architecture.version != Version::V2_0;
    }
    tensors
}

fn version<B: Kernels>(
    weights: &Weights<B>,
    config: &TransformerConfig,
) -> Result<Version, ControlNetError> {
    let name = format!("{}.weight", embedder_name(config));
    let Some(&[dim, columns]) = weights.shape(&name) else {
        return Err(ControlNetError::NotControlNet { name });
    };
    if dim != config.dim {
        return Err(mismatch("width", dim, config.dim));
    }
    let [plain, inpainting] = [Version::V1, Version::V2_1].map(|version| {
        config.patch_size().pow(2) * Architecture { version, layers: 1 }.channels(config)
    });
    if columns == plain {
        return Ok(Version::V1);
    }
    if columns != inpainting {
        return Err(mismatch("input width", columns, format!("{plain} or {inpainting}")));
    }
    // 2.0 was trained without its refiner, whose projections kept their initial zeros.
    let has_projections =
        weights.names().any(|name| name.starts_with(REFINER) && name.contains("_proj."));
    let is_trained = has_projections && !weights.is_zero(&format!("{REFINER}.0.after_proj.weight"));
    Ok(if is_trained { Version::V2_1 } else { Version::V2_0 })
}

/// Counts the blocks of a stack.
fn depth<B: Kernels>(weights: &Weights<B>, stack: &str) -> usize {
    let blocks = weights.names().filter_map(|name| name.strip_prefix(stack)?.split('.').nth(1));
    blocks.collect::<BTreeSet<_>>().len()
}

fn mismatch(what: &str, got: impl Display, expected: impl Display) -> ControlNetError {
    let (what, got, expected) = (what.to_owned(), got.to_string(), expected.to_string());
    ControlNetError::Mismatch { what, got, expected }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::synthetic::published_config;

    #[test]
    fn at_full_size_the_layouts_have_the_published_numbers_of_tensors_and_parameters() {
        let config = published_config().transformer;
        for (version, layers, count, parameters) in [
            (Version::V1, 6, 136, 1_550_778_368),
            (Version::V2_0, 15, 295, 3_356_225_792),
            (Version::V2_1, 15, 295, 3_356_225_792),
            (Version::V2_1, 3, 91, 1_008_308_480),
        ] {
            let tensors = tensors(&config, Architecture { version, layers });
            let sum: usize = tensors.iter().map(|one| one.shape.iter().product::<usize>()).sum();
            assert_eq!((tensors.len(), sum), (count, parameters), "{version:?}, {layers}");
        }
    }
}
