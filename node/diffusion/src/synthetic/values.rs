//! Random values that depend only on seed, tensor name and position.

use crate::weights::Wanted;

/// The values of one tensor.
pub(super) struct Values {
    key: u64,
    centre: f32,
    spread: f32,
}

impl Values {
    /// Spreads that keep activations near 1 in size at any width, as trained weights do.
    pub(super) fn of(tensor: &Wanted, seed: u64) -> Self {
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
        Self { key, centre, spread }
    }

    /// SplitMix64 of key and place; four 16-bit words of it sum up to a bell of variance 1.
    pub(super) fn at(&self, place: u64) -> f32 {
        let mut z = self.key.wrapping_add((place + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        z = (z ^ z >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ z >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^= z >> 31;
        let sum = (z & 0xFFFF) + (z >> 16 & 0xFFFF) + (z >> 32 & 0xFFFF) + (z >> 48);
        let bell = (sum as f32 / 65_536.0 - 2.0) * 1.732_050_8;
        self.centre + self.spread * bell
    }
}
