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
    /// if the model fits that way, else `Int8` on a GPU that is fast in it, else `Q8_0`. Its `Int8`
    /// leaves out the text encoder, and the layers that a rotated file keeps wide.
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

/// Which matrices of a component's blocks multiply in INT8.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Int8Layers {
    None,
    /// Those that the file stores for such products, or all if it stores none so.
    AsStored,
    All,
}

/// How one component's weights are kept and multiplied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Format {
    /// The type that the device computes in.
    pub(crate) precision: Precision,
    /// Applies to the matrices that are not in INT8.
    pub(crate) storage: Storage,
    pub(crate) int8: Int8Layers,
}

impl Format {
    /// Returns the format of a precision that was asked for, on a device that computes in `precision`.
    pub(crate) fn of(choice: PrecisionChoice, precision: Precision) -> Self {
        let (precision, storage) = match choice {
            PrecisionChoice::F32 => (Precision::F32, Storage::Dense),
            PrecisionChoice::Q8_0 => (precision, Storage::Q8_0),
            _ => (precision, Storage::Narrow),
        };
        let int8 = if choice == PrecisionChoice::Int8 { Int8Layers::All } else { Int8Layers::None };
        Self { precision, storage, int8 }
    }

    pub(crate) fn dense(precision: Precision) -> Self {
        Self { precision, storage: Storage::Dense, int8: Int8Layers::None }
    }

    /// Returns the setting that is nearest to it; never `auto`.
    pub(crate) fn choice(self) -> PrecisionChoice {
        match (self.storage, self.precision) {
            _ if self.int8 != Int8Layers::None => PrecisionChoice::Int8,
            (Storage::Dense, Precision::F32) => PrecisionChoice::F32,
            (Storage::Q8_0, _) => PrecisionChoice::Q8_0,
            _ => PrecisionChoice::Bf16,
        }
    }
}

/// The formats of a whole model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Formats {
    /// That of the transformer, its ControlNets and the VAE.
    pub(crate) main: Format,
    pub(crate) text_encoder: Format,
}

impl Formats {
    pub(crate) fn uniform(format: Format) -> Self {
        Self { main: format, text_encoder: format }
    }

    /// Returns what the determinism class must say beside the precision's name.
    pub(crate) fn class_suffix(self) -> String {
        let Self { main, text_encoder } = self;
        if text_encoder == main {
            String::new()
        } else {
            format!("-text-{}", text_encoder.choice())
        }
    }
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
