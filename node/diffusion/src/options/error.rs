//! The errors of beginning a run with options.

use crate::plan::gigabytes;
use crate::request::RequestError;

/// Why a run with [`super::Options`] was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BeginError {
    /// The request itself is invalid, or its image does not fit into the device's memory.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The size or the steps of the upscale are invalid, or it does not fit into the device's memory.
    #[error("cannot upscale: {0}")]
    Upscale(RequestError),
    /// A number is out of range.
    #[error("{what} is {got}, expected {expected}; use a value in that range")]
    Range {
        /// Which number.
        what: &'static str,
        /// Its value.
        got: String,
        /// What would be accepted.
        expected: String,
    },
    /// The control image has another size than its pass.
    #[error("control image has {}x{} pixels, expected {}x{}; scale it first", got[0], got[1], expected[0], expected[1])]
    ControlSize {
        /// Its width and height.
        got: [u32; 2],
        /// Those of the pass.
        expected: [u32; 2],
    },
    /// The ControlNet has no input.
    #[error("a ControlNet needs a control image, or an input image with a mask; add one of them")]
    NoCondition,
    /// The ControlNet has no inpainting channels, and there is no control image.
    #[error(
        "this ControlNet has layout 1.0, which cannot inpaint without a control image; add one, or use a 2.1 or lite ControlNet"
    )]
    NoControlImage,
    /// The index names no resident ControlNet.
    #[error(
        "ControlNet {net} is not loaded, only {loaded} are; load it with set_controlnets first"
    )]
    NotLoaded {
        /// The index.
        net: usize,
        /// The number of resident ControlNets.
        loaded: usize,
    },
    /// The upscale would shrink an edge.
    #[error("upscale size is {}x{}, expected at least {}x{}; use a larger size", got[0], got[1], first[0], first[1])]
    UpscaleSmaller {
        /// Its width and height.
        got: [u32; 2],
        /// Those of the request.
        first: [u32; 2],
    },
    /// The first pass is skipped, and there is no image to enlarge.
    #[error("an upscale without a first pass needs an input image; add one")]
    NothingToUpscale,
    /// The first pass is skipped, so an input would have no effect.
    #[error("the {what} applies to the first pass, which this upscale skips; remove it")]
    NeedsFirstPass {
        /// The input.
        what: &'static str,
    },
    /// A pass does not fit beside the model and the resident ControlNets.
    #[error(
        "an image of this size needs {}, the device has {} beside the model and {} of ControlNets; request a smaller image, use a lite ControlNet, or start the node with --text-encoder auto and more free host memory, or with --precision q8_0",
        gigabytes(*needed),
        gigabytes(*available),
        gigabytes(*resident)
    )]
    Memory {
        /// Bytes that the pass would take.
        needed: u64,
        /// Bytes that are left for it.
        available: u64,
        /// Bytes of the resident ControlNets.
        resident: u64,
    },
}

impl BeginError {
    /// Whether a node with more memory may succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Memory { .. }
                | Self::Request(RequestError::Memory { .. })
                | Self::Upscale(RequestError::Memory { .. })
        )
    }
}
