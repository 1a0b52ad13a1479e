//! Checks a ControlNet's file against the loaded model, with the code that checked it when it was added.

use atelier_adapters::controlnet::{self, ControlNet, Dimensions};
use burn_flex::{Flex, FlexDevice};

use super::ControlNetError;
use crate::config::TransformerConfig;
use crate::kernels::Kernels;
use crate::transformer::control::{Architecture, REFINER, Version, ZImageControlNetModel};
use crate::weights::{Wanted, Weights};

/// Returns the architecture of a file, after checking every name and shape in it against the model.
pub(super) fn check<B: Kernels>(
    weights: &mut Weights<B>,
    config: &TransformerConfig,
) -> Result<Architecture, ControlNetError> {
    let file = weights.first_file();
    let net = ControlNet::recognize(file, file.len() as u64).map_err(ControlNetError::of)?;
    // 2.0 was trained without its refiner, whose projections kept their initial zeros.
    let is_trained = !weights.is_zero(&format!("{REFINER}.0.after_proj.weight"));
    let fitted = net.fit(Some(dimensions(config)), is_trained);
    let (version, layers) = fitted.map_err(ControlNetError::of)?;
    let version = match version {
        controlnet::Version::V1 => Version::V1,
        controlnet::Version::V2_0 => Version::V2_0,
        _ => Version::V2_1,
    };
    let architecture = Architecture { version, layers };
    weights.expect(&tensors(config, architecture))?;
    Ok(architecture)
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

fn dimensions(config: &TransformerConfig) -> Dimensions {
    Dimensions::new(
        [config.dim, config.head_dim()],
        [config.n_layers, config.n_refiner_layers],
        [config.patch_size(), config.in_channels],
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::synthetic::published_config;

    #[test]
    fn at_full_size_the_layouts_have_the_published_numbers_of_tensors_and_parameters() {
        let config = published_config().transformer;
        for (version, recognized, layers, count, parameters) in [
            (Version::V1, controlnet::Version::V1, 6, 136, 1_550_778_368),
            (Version::V2_0, controlnet::Version::V2_0, 15, 295, 3_356_225_792),
            (Version::V2_1, controlnet::Version::V2_1, 15, 295, 3_356_225_792),
            (Version::V2_1, controlnet::Version::V2_1, 3, 91, 1_008_308_480),
        ] {
            let tensors = tensors(&config, Architecture { version, layers });
            let sum: usize = tensors.iter().map(|one| one.shape.iter().product::<usize>()).sum();
            assert_eq!((tensors.len(), sum), (count, parameters), "{version:?}, {layers}");
            let loaded: BTreeMap<_, _> =
                tensors.into_iter().map(|it| (it.name, it.shape)).collect();
            let accepted: BTreeMap<_, _> =
                dimensions(&config).tensors(recognized, layers).collect();
            assert_eq!(loaded, accepted, "what is accepted is what is loaded");
        }
    }
}
