//! The flags for sampling, ControlNet and upscaling. Batch files have the same names as columns.

use std::path::PathBuf;

use atelier_prompt::options;
use atelier_proto::client::v1 as wire;

/// Returns a parser that checks a value as the cluster does.
fn checked(name: &'static str) -> impl Fn(&str) -> Result<String, String> + Clone + Send + Sync {
    move |text| match options::set(&mut wire::TextToImage::default(), name, text) {
        Ok(()) => Ok(text.to_owned()),
        Err(error) => Err(format!("expected {}", error.expected)),
    }
}

macro_rules! named_options {
    ($($(#[$help:meta])* $name:ident: $value:literal in $heading:literal,)*) => {
        /// The options as text that has been checked.
        #[derive(Clone, Debug, clap::Args)]
        #[command(about = None, long_about = None)]
        pub(crate) struct NamedOptions {
            /// Image for the ControlNet, such as edges, a depth map or a pose; its size is the default
            /// output size
            #[arg(long, value_name = "FILE", help_heading = "ControlNet")]
            pub(crate) control_image: Option<PathBuf>,
            $(
                $(#[$help])*
                #[arg(
                    long,
                    value_name = $value,
                    help_heading = $heading,
                    value_parser = checked(stringify!($name)),
                    allow_negative_numbers = true
                )]
                $name: Option<String>,
            )*
        }

        impl NamedOptions {
            /// Lists the options that are set.
            pub(crate) fn values(&self) -> impl Iterator<Item = (&'static str, &str)> {
                let all: [_; options::NAMES.len()] = [$((stringify!($name), &self.$name)),*];
                all.into_iter().filter_map(|(name, text)| Some((name, text.as_deref()?)))
            }

            /// Sets one of [`options::NAMES`].
            pub(crate) fn set(&mut self, name: &'static str, text: &str) -> Result<(), String> {
                let text = checked(name)(text).map_err(|why| format!("{name}: {why}, got {text:?}"))?;
                $(if name == stringify!($name) {
                    self.$name = Some(text.clone());
                })*
                Ok(())
            }
        }
    };
}

named_options! {
    /// euler, res_multistep, dpmpp_2m, dpmpp_2m_sde, euler_ancestral or lcm [default: euler]
    sampler: "NAME" in "Sampling",
    /// Noise schedule: linear, simple, beta, beta57 or sgm_uniform [default: linear]
    scheduler: "NAME" in "Sampling",
    /// Shift of the schedule, 0.1 to 20 [default: the model's]
    shift: "SHIFT" in "Sampling",
    /// Initial noise: philox, or torch for the seeds of ComfyUI and diffusers [default: philox, or
    /// torch with the setting jobs.torch_noise]
    noise: "NAME" in "Sampling",
    /// Apply a ControlNet that `atelier controlnet list` shows [default scale: 1]
    control: "NAME:SCALE" in "ControlNet",
    /// Fraction of the steps from which it applies [default: 0]
    control_start: "FRACTION" in "ControlNet",
    /// Fraction of the steps at which it ends [default: 1]
    control_end: "FRACTION" in "ControlNet",
    /// none, or canny to detect the edges of the control image [default: none]
    control_preprocess: "NAME" in "ControlNet",
    /// Lower threshold of canny, 1 to 255 [default: 100]
    canny_low: "N" in "ControlNet",
    /// Upper threshold of canny, 1 to 255 [default: 200]
    canny_high: "N" in "ControlNet",
    /// Enlarge each image by 1 to 4 and refine it; with --image and without --strength, --mask and
    /// --control, upscale that image itself
    upscale: "FACTOR" in "Upscaling",
    /// Final width instead of a factor, with --upscale-height
    upscale_width: "PIXELS" in "Upscaling",
    /// Final height instead of a factor, with --upscale-width
    upscale_height: "PIXELS" in "Upscaling",
    /// How much the second pass changes, 0.05 to 1, as ComfyUI's denoise [default: 0.33]
    upscale_strength: "STRENGTH" in "Upscaling",
    /// Steps that the second pass runs [default: 5]
    upscale_steps: "N" in "Upscaling",
    /// Sampler of the second pass [default: dpmpp_2m_sde]
    upscale_sampler: "NAME" in "Upscaling",
    /// Noise schedule of the second pass [default: beta]
    upscale_scheduler: "NAME" in "Upscaling",
    /// Tile ControlNet for the second pass [default scale: 1]
    upscale_control: "NAME:SCALE" in "Upscaling",
}
