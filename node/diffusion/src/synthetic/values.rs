//! Random values that depend only on seed, tensor name and position.

use std::ops::Range;

use super::Channels;
use super::outliers::{self, Change};
use crate::weights::Wanted;

/// What chooses the values of a checkpoint.
#[derive(Clone, Copy)]
pub(super) struct Choice {
    pub(super) seed: u64,
    pub(super) channels: Channels,
}

/// The values of one tensor.
pub(super) struct Values {
    key: u64,
    centre: f32,
    spread: f32,
    outliers: Vec<(Range<u64>, Change)>,
}

impl Values {
    /// Spreads that keep activations near 1 in size at any width, as trained weights do.
    pub(super) fn of(tensor: &Wanted, Choice { seed, channels }: Choice) -> Self {
        let digest = blake3::hash(tensor.name.as_bytes());
        let word = digest.as_bytes()[..8].try_into().expect("a digest has 32 bytes");
        let key = seed ^ u64::from_le_bytes(word);
        let is_matrix = tensor.shape.len() > 1;
        let (centre, spread) = match &*tensor.name {
            name if name.ends_with(".bias") => (0.0, 0.02),
            name if name.ends_with("_pad_token") => (0.0, 1.0),
            _ if is_matrix => {
                let inner: usize = tensor.shape[1..].iter().product();
                (0.0, 1.0 / (inner as f32).sqrt())
            }
            // What remains of one axis is the weight of a norm.
            _ => (1.0, 0.1),
        };
        let outliers = match channels {
            Channels::Even => Vec::new(),
            Channels::WithOutliers => outliers::changes(tensor, spread, key),
        };
        Self { key, centre, spread, outliers }
    }

    /// Computes the values from place `first` on.
    pub(super) fn fill(&self, first: u64, out: &mut [f32]) {
        for (value, place) in out.iter_mut().zip(first..) {
            *value = self.at(place);
        }
        let end = first + out.len() as u64;
        for (places, change) in &self.outliers {
            for place in places.start.max(first)..places.end.min(end) {
                let value = &mut out[(place - first) as usize];
                *value = match *change {
                    Change::Times(gain) => *value * gain,
                    Change::To(planted) => planted,
                };
            }
        }
    }

    /// SplitMix64 of key and place; four 16-bit words of it sum up to a bell of variance 1.
    fn at(&self, place: u64) -> f32 {
        let mut z = self.key.wrapping_add((place + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        z = (z ^ z >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ z >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^= z >> 31;
        let sum = (z & 0xFFFF) + (z >> 16 & 0xFFFF) + (z >> 32 & 0xFFFF) + (z >> 48);
        let bell = (sum as f32 / 65_536.0 - 2.0) * 1.732_050_8;
        self.centre + self.spread * bell
    }
}
