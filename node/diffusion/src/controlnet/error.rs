//! The errors of loading a ControlNet.

use atelier_adapters::Fault;

use super::CONTROLNETS_MAX;
use crate::plan::gigabytes;
use crate::weights::WeightsError;

/// Why a ControlNet was not loaded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ControlNetError {
    /// The file cannot be read, is damaged, or has an unsupported number format.
    #[error(transparent)]
    Weights(#[from] WeightsError),
    /// The file holds something else.
    #[error(
        "the file is not a Z-Image ControlNet: it lacks the tensor {name}; use a Z-Image Fun ControlNet Union or Tile file"
    )]
    NotControlNet {
        /// The tensor that every ControlNet has.
        name: String,
    },
    /// A width or a depth does not match the model.
    #[error(
        "the ControlNet's {what} is {got}, expected {expected}; use one that was made for this model"
    )]
    Mismatch {
        /// Which width, depth or shape.
        what: String,
        /// The file's value.
        got: String,
        /// What the model needs.
        expected: String,
    },
    /// A tensor of the file's layout is missing.
    #[error("the ControlNet lacks the tensor {name}; use the complete file")]
    Missing {
        /// The tensor.
        name: String,
    },
    /// The file has tensors outside its layout; leaving them out could change the image.
    #[error(
        "the ControlNet has the unknown tensor {name} ({count} in all); use a file of layout 1.0, 2.0, 2.1 or lite that holds only the ControlNet"
    )]
    Unknown {
        /// The first of them.
        name: String,
        /// How many there are.
        count: usize,
    },
    /// The file is refused for another reason, which the text gives with the remedy.
    #[error("the file cannot be used as a ControlNet: {0}")]
    Unusable(String),
    /// More ControlNets than a run can use.
    #[error(
        "{got} ControlNets were named, expected at most {CONTROLNETS_MAX}; use one for each pass"
    )]
    TooMany {
        /// How many were named.
        got: usize,
    },
    /// They do not fit into the device's memory; nothing has been read.
    #[error(
        "the ControlNet weights need {}, the device has {} for them; use a lite ControlNet or fewer LoRAs, or start the node with --text-encoder auto and more free host memory, or with --precision q8_0",
        gigabytes(*needed),
        gigabytes(*available)
    )]
    Memory {
        /// Bytes that all named ControlNets would take.
        needed: u64,
        /// Bytes beside the model, its LoRAs and a small image.
        available: u64,
    },
}

impl ControlNetError {
    /// Converts a fault of the header.
    pub(super) fn of(fault: Fault) -> Self {
        match fault {
            Fault::NotControlNet(name) => Self::NotControlNet { name },
            Fault::Mismatch { what, got, expected } => Self::Mismatch { what, got, expected },
            Fault::Missing(name) => Self::Missing { name },
            Fault::Unknown { name, count } => Self::Unknown { name, count },
            Fault::Type { key: name, dtype: got } => {
                WeightsError::Type { component: "ControlNet", name, got }.into()
            }
            other => Self::Unusable(other.to_string()),
        }
    }

    /// Whether another node may succeed: memory was short, or the file could not be read.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Memory { .. } | Self::Weights(WeightsError::Read { .. }))
    }
}
