//! Whether a model version is Turbo or the base model, and how that is known.
//!
//! The two have the same tensors. The variant is a version's family, and so a part of its id. Its
//! origin is not: nodes that learn the same variant in different ways have the same version.

/// Each family of the built-in engine, with the value of `engine.variant` that selects it.
const VARIANTS: [(&str, &str); 2] = [("z-image-turbo", "turbo"), ("z-image", "base")];

/// What decided a version's variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum VariantOrigin {
    /// `engine.variant`, or `--variant` of `atelier model add`.
    Setting,
    /// The model's own noise schedule.
    Schedule,
    /// The name of the transformer's file.
    FileName,
    /// There was no evidence, or it conflicted.
    Guess,
}

impl VariantOrigin {
    /// Returns the code that is stored, and that the APIs show.
    pub fn code(self) -> &'static str {
        match self {
            Self::Setting => "setting",
            Self::Schedule => "schedule",
            Self::FileName => "file_name",
            Self::Guess => "guess",
        }
    }

    /// Reads a code; `None` if it is empty or unknown.
    pub fn from_code(code: &str) -> Option<Self> {
        let all = [Self::Setting, Self::Schedule, Self::FileName, Self::Guess];
        all.into_iter().find(|origin| origin.code() == code)
    }
}

/// Returns `turbo` or `base`; `None` for a family that the built-in engine does not run.
pub(super) fn of_family(family: &str) -> Option<&'static str> {
    VARIANTS.into_iter().find(|(known, _)| *known == family).map(|(_, variant)| variant)
}
