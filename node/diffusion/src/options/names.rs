//! Samplers, noise schedules and noise generators, by the names that users write.

use std::fmt;
use std::str::FromStr;

/// A name that is not among the valid ones.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} is {got}, expected one of {expected}")]
pub struct UnknownName {
    what: &'static str,
    got: String,
    expected: String,
}

/// How latents move from one noise level to the next. Each calls the model once a step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Sampler {
    /// `euler`: first order, as in the reference pipeline.
    #[default]
    Euler,
    /// `res_multistep`: a second-order exponential integrator.
    ResMultistep,
    /// `dpmpp_2m`: DPM-Solver++ of second order.
    Dpmpp2m,
    /// `dpmpp_2m_sde`: its stochastic form.
    Dpmpp2mSde,
    /// `euler_ancestral`: Euler with some fresh noise at each step.
    EulerAncestral,
    /// `lcm`: replaces all noise at each step.
    Lcm,
}

/// How the noise levels of a run are spaced, before the shift.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Scheduler {
    /// `linear`: evenly, as in the reference pipeline.
    #[default]
    Linear,
    /// `simple`: evenly, rounded to the model's 1,000 timesteps.
    Simple,
    /// `beta`: at the quantiles of Beta(0.6, 0.6).
    Beta,
    /// `beta57`: at the quantiles of Beta(0.5, 0.7).
    Beta57,
    /// `sgm_uniform`: evenly, down to the model's smallest sigma.
    SgmUniform,
}

/// The generator of the initial noise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Noise {
    /// `philox`: [`crate::noise::normal`].
    #[default]
    Philox,
    /// `torch`: [`crate::noise::torch_normal`], seeded with the seed plus the image index.
    ///
    /// Image-to-image then follows ComfyUI: it starts from the VAE encoder's mean, not from a sample.
    Torch,
}

macro_rules! named {
    ($type:ident, $what:literal, $($variant:ident = $name:literal),+) => {
        impl $type {
            /// Every value, the default first.
            pub const ALL: &[Self] = &[$(Self::$variant),+];
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
                f.pad(match self { $(Self::$variant => $name),+ })
            }
        }

        impl FromStr for $type {
            type Err = UnknownName;

            fn from_str(text: &str) -> Result<Self, UnknownName> {
                match text {
                    $($name => Ok(Self::$variant),)+
                    _ => Err(UnknownName {
                        what: $what,
                        got: text.to_owned(),
                        expected: [$($name),+].join(", "),
                    }),
                }
            }
        }
    };
}

named!(
    Sampler,
    "sampler",
    Euler = "euler",
    ResMultistep = "res_multistep",
    Dpmpp2m = "dpmpp_2m",
    Dpmpp2mSde = "dpmpp_2m_sde",
    EulerAncestral = "euler_ancestral",
    Lcm = "lcm"
);
named!(
    Scheduler,
    "scheduler",
    Linear = "linear",
    Simple = "simple",
    Beta = "beta",
    Beta57 = "beta57",
    SgmUniform = "sgm_uniform"
);
named!(Noise, "noise", Philox = "philox", Torch = "torch");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_back_and_an_unknown_one_lists_the_others() {
        for sampler in Sampler::ALL {
            assert_eq!(sampler.to_string().parse(), Ok(*sampler));
        }
        let error = "cuda".parse::<Noise>().expect_err("an unknown name");
        assert_eq!(error.to_string(), "noise is cuda, expected one of philox, torch");
    }
}
