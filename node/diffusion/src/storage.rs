//! Which format each weight has in memory.
//!
//! Only the matrices of the blocks and the embedding table are packed; they are 99 % of the model.
//! The embedders, the final layer, norms, biases and the VAE are sensitive to rounding, and keep the
//! type that the device computes in.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

#[doc(hidden)]
pub use crate::legacy::WeightPrecision;
use crate::weights::{Encoding, Precision, Wanted};

/// The precision that a user asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PrecisionChoice {
    /// `Int8` for a transformer in rotated INT8, and F32 for a small model on a CPU. Otherwise `Bf16`
    /// if the model fits that way, else `Int8` on a GPU that is fast in it, else `Q8_0`.
    #[default]
    Auto,
    /// Every weight is widened to F32, quantised ones too.
    F32,
    /// As [`Storage::Narrow`].
    Bf16,
    /// As [`Storage::Q8_0`].
    Q8_0,
    /// The blocks' weights and their inputs in rotated INT8, whatever the files hold; the other
    /// weights as `Bf16`. A GPU that fails the check of these products uses `Auto`, with a warning.
    Int8,
}

impl FromStr for PrecisionChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = [Self::Auto, Self::F32, Self::Bf16, Self::Q8_0, Self::Int8];
        let found = all.into_iter().find(|known| known.to_string().eq_ignore_ascii_case(text));
        found.ok_or_else(|| format!("precision is {text}, expected auto, f32, bf16, q8_0 or int8"))
    }
}

impl fmt::Display for PrecisionChoice {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(match self {
            Self::Auto => "auto",
            Self::F32 => "f32",
            Self::Bf16 => "bf16",
            Self::Q8_0 => "q8_0",
            Self::Int8 => "int8",
        })
    }
}

/// How the large matrices are kept in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Storage {
    /// In the type that the device computes in.
    Dense,
    /// Quantised matrices as in their file, the others in 16 bits.
    Narrow,
    /// Quantised matrices as in their file, the others in Q8_0.
    Q8_0,
}

impl Storage {
    /// Returns the packed format of each tensor of a component; `None` where it is dense.
    ///
    /// `stored` gives a tensor's format in its file. The parts of a fused layer are either all
    /// packed or all dense.
    #[must_use]
    pub fn encodings(
        self,
        wanted: &[Wanted],
        precision: Precision,
        stored: &dyn Fn(&Wanted) -> Encoding,
    ) -> Vec<Option<Encoding>> {
        let mut encodings: Vec<_> =
            wanted.iter().map(|one| self.encoding(one, precision, stored)).collect();
        let native = Some(precision.encoding());
        let packed: BTreeSet<&str> = (wanted.iter().zip(&encodings))
            .filter(|(_, encoding)| encoding.is_some() && **encoding != native)
            .map(|(one, _)| one.layer())
            .collect();
        for (one, encoding) in wanted.iter().zip(&mut encodings) {
            encoding.take_if(|_| !packed.contains(one.layer()));
        }
        encodings
    }

    fn encoding(
        self,
        wanted: &Wanted,
        precision: Precision,
        stored: &dyn Fn(&Wanted) -> Encoding,
    ) -> Option<Encoding> {
        let [_, columns] = wanted.shape[..] else { return None };
        if self == Self::Dense || !wanted.is_large() {
            return None;
        }
        let fits = |encoding: &Encoding| {
            encoding.block().is_some_and(|(values, _)| columns.is_multiple_of(values))
        };
        Some(match stored(wanted) {
            own if own.is_quantized() && fits(&own) => own,
            _ if self == Self::Q8_0 && fits(&Encoding::Q8_0) => Encoding::Q8_0,
            Encoding::F16 if precision == Precision::F32 => Encoding::F16,
            _ => Encoding::Bf16,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(storage: Storage, precision: Precision, name: &str, stored: Encoding) -> String {
        let wanted = Wanted { name: name.into(), shape: vec![8, 256], is_used: true, stack: None };
        let encoding = storage.encodings(&[wanted], precision, &|_| stored.clone()).remove(0);
        encoding.map_or_else(|| "dense".to_owned(), |encoding| encoding.to_string())
    }

    #[test]
    fn quantised_files_stay_packed_and_sensitive_layers_stay_dense() {
        let (cpu, gpu, block) =
            (Precision::F32, Precision::Bf16, "layers.0.feed_forward.w1.weight");
        assert_eq!(check(Storage::Narrow, cpu, block, Encoding::F32), "Bf16");
        assert_eq!(check(Storage::Narrow, cpu, block, Encoding::F16), "F16");
        assert_eq!(check(Storage::Narrow, gpu, block, Encoding::F16), "dense");
        assert_eq!(check(Storage::Narrow, gpu, block, Encoding::F8E4M3), "F8E4M3");
        assert_eq!(check(Storage::Q8_0, cpu, block, Encoding::Bf16), "Q8_0");
        assert_eq!(check(Storage::Q8_0, cpu, block, Encoding::Q4K), "Q4_K");
        assert_eq!(check(Storage::Dense, cpu, block, Encoding::Q4K), "dense");
        for name in ["t_embedder.mlp.0.weight", "cap_embedder.1.weight", "x_pad_token"] {
            assert_eq!(check(Storage::Q8_0, cpu, name, Encoding::Bf16), "dense", "{name}");
        }
    }
}
