//! Turns an order's sampler, ControlNets and upscale into the model's options.

use std::fmt::Display;
use std::str::FromStr;

use atelier_diffusion::{Control, Image, Options, Upscale};
use atelier_peer::engine_link::DrawFailure;
use atelier_peer::engine_link::serve::options as wire;

/// A ControlNet's file on this node.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ControlNetFile {
    pub(crate) name: String,
    pub(crate) path: std::path::PathBuf,
    pub(crate) digest: String,
}

/// Returns the options, and the distinct files that their ControlNets index.
///
/// # Errors
/// [`DrawFailure::Refused`] for an unknown name or an unreadable image.
pub(crate) fn read(order: &wire::Options) -> Result<(Options, Vec<ControlNetFile>), DrawFailure> {
    let (mut options, mut files) = (Options::default(), Vec::new());
    let sampling = order.sampling.clone().unwrap_or_default();
    options.sampler = named(&sampling.sampler)?;
    options.scheduler = named(&sampling.scheduler)?;
    options.noise = named(&sampling.noise)?;
    options.shift = (sampling.shift != 0.0).then_some(sampling.shift as f32);
    if let Some(asked) = &order.control {
        let mut first = control(asked, order, &mut files);
        first.image = control_image(asked, &order.control_image)?;
        options.control = Some(first);
    }
    if let Some(asked) = &order.upscale {
        let mut upscale = Upscale::new(asked.width, asked.height);
        (upscale.strength, upscale.steps) = (asked.strength, asked.steps);
        (upscale.sampler, upscale.scheduler) = (named(&asked.sampler)?, named(&asked.scheduler)?);
        upscale.control = asked.control.as_ref().map(|tile| control(tile, order, &mut files));
        upscale.skips_first_pass = order.skips_first_pass;
        options.upscale = Some(upscale);
    }
    Ok((options, files))
}

fn control(
    asked: &wire::Control,
    order: &wire::Options,
    files: &mut Vec<ControlNetFile>,
) -> Control {
    let digest = asked.file.clone().unwrap_or_default().digest;
    let net = files.iter().position(|file| file.digest == digest).unwrap_or_else(|| {
        let path = order.paths.get(&digest).cloned().unwrap_or_default().into();
        files.push(ControlNetFile { name: asked.name.clone(), path, digest });
        files.len() - 1
    });
    let or_one = |value: f64| if value == 0.0 { 1.0 } else { value as f32 };
    let mut control = Control::new(net);
    (control.scale, control.start, control.end) =
        (or_one(asked.scale), asked.start as f32, or_one(asked.end));
    control
}

fn control_image(asked: &wire::Control, png: &[u8]) -> Result<Option<Image>, DrawFailure> {
    let image = match asked.preprocess.as_str() {
        _ if png.is_empty() => return Ok(None),
        "" => Image::from_png(png),
        "canny" => {
            let edges = atelier_imaging::canny(png, asked.canny_low, asked.canny_high);
            Image::from_png(&edges.map_err(refused)?)
        }
        other => return Err(refused(format!("the preprocessor {other:?} is not known"))),
    };
    image.map(Some).map_err(refused)
}

fn named<T: Default + FromStr<Err: Display>>(name: &str) -> Result<T, DrawFailure> {
    if name.is_empty() { Ok(T::default()) } else { name.parse().map_err(refused) }
}

fn refused(error: impl Display) -> DrawFailure {
    DrawFailure::Refused(error.to_string())
}

#[cfg(test)]
mod tests {
    use atelier_diffusion::{Noise, Sampler, Scheduler};
    use atelier_prompt::options::{NOISES, SAMPLERS, SCHEDULERS};

    use super::*;

    #[test]
    fn the_model_has_every_choice_that_the_apis_accept_and_the_same_defaults() {
        fn check<T: Default + Display + FromStr<Err: Display>>(names: &[&str]) {
            assert_eq!(T::default().to_string(), names[0]);
            for name in names {
                assert_eq!(named::<T>(name).expect(name).to_string(), *name);
            }
        }
        check::<Sampler>(&SAMPLERS.map(|choice| choice.name));
        check::<Scheduler>(&SCHEDULERS.map(|choice| choice.name));
        check::<Noise>(&NOISES.map(|choice| choice.name));
    }
}
