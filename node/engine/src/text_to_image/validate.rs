//! Checks a job's parameters against their limits. The APIs and the engine all use these checks.

use super::{
    GUIDANCE_MAX, IMAGES_MAX, LORA_WEIGHT_MAX, LORAS_MAX, Lora, NEGATIVE_BYTES_MAX,
    PROMPT_BYTES_MAX, ParametersError, SIDE_MAX, SIDE_MIN, SIDE_MULTIPLE, STEPS_MAX, STRENGTH_MIN,
    TextToImage,
};
use atelier_state::limits::NAME_BYTES_MAX;

/// A reason to reject a new job's parameters.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// A value is outside its limits.
    Limit(ParametersError),
    /// The seed of the last image would not fit in 64 bits.
    SeedOverflow {
        /// The seed of the first image.
        seed: u64,
        /// The number of images.
        images: u32,
    },
}

impl TextToImage {
    /// Returns every reason to reject a new job with these parameters, in the order of the fields.
    /// A value of 0 that selects a default is valid.
    pub fn faults(&self) -> Vec<Fault> {
        let &TextToImage { seed, images, steps, .. } = self;
        let prompt_bytes = self.prompt.len();
        let mut faults: Vec<Fault> = limits([
            ensure(prompt_bytes <= PROMPT_BYTES_MAX, ParametersError::Prompt(prompt_bytes)),
            check_side("width", self.width),
            check_side("height", self.height),
            ensure(steps <= STEPS_MAX, ParametersError::Steps(steps)),
            check_images(images),
        ])
        .collect();
        if seed.checked_add(u64::from(images.saturating_sub(1))).is_none() {
            faults.push(Fault::SeedOverflow { seed, images });
        }
        if let Some(guidance) = &self.guidance {
            let (bytes, scale) = (guidance.negative_prompt.len(), guidance.scale);
            faults.extend(limits([
                ensure(bytes <= NEGATIVE_BYTES_MAX, ParametersError::Negative(bytes)),
                // Also rejects NaN.
                ensure(scale > 0.0 && scale <= GUIDANCE_MAX, ParametersError::Guidance(scale)),
            ]));
        }
        let loras = self.loras.len();
        faults.extend(limits([ensure(loras <= LORAS_MAX, ParametersError::Loras(loras))]));
        faults.extend(limits(self.loras.iter().map(Lora::validate)));
        let strength = self.source.as_ref().map(|source| source.strength);
        faults.extend(limits(strength.filter(|strength| *strength != 0.0).map(check_strength)));
        faults
    }

    /// Checks the limits that an engine needs.
    ///
    /// # Errors
    /// The first [`Fault::Limit`] of [`TextToImage::faults`].
    pub fn validate(&self) -> Result<(), ParametersError> {
        self.faults().into_iter().try_for_each(|fault| match fault {
            Fault::Limit(error) => Err(error),
            Fault::SeedOverflow { .. } => Ok(()),
        })
    }
}

impl Lora {
    /// Checks every bound.
    ///
    /// # Errors
    /// [`ParametersError::LoraName`] and [`ParametersError::LoraWeight`].
    pub fn validate(&self) -> Result<(), ParametersError> {
        let Lora { name, weight, .. } = self;
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(ParametersError::LoraName(name.len()));
        }
        // A number that is none is refused as well.
        if !(weight.abs() > 0.0 && weight.abs() <= LORA_WEIGHT_MAX) {
            return Err(ParametersError::LoraWeight { name: name.clone(), weight: *weight });
        }
        Ok(())
    }
}

/// Checks a width or a height; 0 selects the model's default.
///
/// # Errors
/// [`ParametersError::Side`], with the nearest valid size.
pub fn check_side(name: &'static str, got: u32) -> Result<(), ParametersError> {
    if got == 0 || (SIDE_MIN..=SIDE_MAX).contains(&got) && got.is_multiple_of(SIDE_MULTIPLE) {
        return Ok(());
    }
    let clamped = got.clamp(SIDE_MIN, SIDE_MAX);
    let near = (clamped + SIDE_MULTIPLE / 2) / SIDE_MULTIPLE * SIDE_MULTIPLE;
    Err(ParametersError::Side { name, got, near })
}

/// Checks the number of images of one job.
///
/// # Errors
/// [`ParametersError::Images`].
pub fn check_images(images: u32) -> Result<(), ParametersError> {
    ensure(images <= IMAGES_MAX, ParametersError::Images(images))
}

/// Checks an explicit img2img strength, so 0 is invalid here.
///
/// # Errors
/// [`ParametersError::Strength`].
pub fn check_strength(strength: f64) -> Result<(), ParametersError> {
    ensure((STRENGTH_MIN..=1.0).contains(&strength), ParametersError::Strength(strength))
}

fn ensure(holds: bool, error: ParametersError) -> Result<(), ParametersError> {
    if holds { Ok(()) } else { Err(error) }
}

fn limits(
    checks: impl IntoIterator<Item = Result<(), ParametersError>>,
) -> impl Iterator<Item = Fault> {
    checks.into_iter().filter_map(Result::err).map(Fault::Limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_is_reported_in_field_order() {
        let valid = TextToImage { steps: STEPS_MAX, seed: u64::MAX, ..TextToImage::default() };
        assert_eq!(valid.faults(), []);
        let invalid = TextToImage { width: 100, steps: STEPS_MAX + 1, images: 2, ..valid };
        let side = ParametersError::Side { name: "width", got: 100, near: 96 };
        let expected = [
            Fault::Limit(side.clone()),
            Fault::Limit(ParametersError::Steps(STEPS_MAX + 1)),
            Fault::SeedOverflow { seed: u64::MAX, images: 2 },
        ];
        assert_eq!(invalid.faults(), expected);
        assert_eq!(invalid.validate(), Err(side));
    }
}
