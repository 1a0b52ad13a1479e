//! Reads a model version's label, `FAMILY@DIGITS`.

/// The family that was distilled to work without guidance.
pub const DISTILLED: &str = "z-image-turbo";
/// The family that uses guidance.
pub const BASE: &str = "z-image";
/// The label of the bundled toy model, which has the family of a real one.
pub const TOY: &str = "z-image-turbo@b26eaae01a47";
/// The steps that Z-Image-Turbo was distilled to.
pub const STEPS_DISTILLED: u32 = 8;
/// The most steps that are recommended for Z-Image.
pub const STEPS_BASE: u32 = 50;

/// Returns the family.
pub fn name_of(label: &str) -> &str {
    label.rsplit_once('@').map_or(label, |(name, _)| name)
}

/// Returns the ten digits that the webui shows as a model's hash; empty if there are none.
pub fn hash_of(label: &str) -> String {
    label.rsplit_once('@').map_or("", |(_, hash)| hash).chars().take(10).collect()
}

/// Returns the steps of a job that was accepted before any node knew the model's default.
pub(crate) fn default_steps(label: &str) -> Option<u32> {
    match name_of(label) {
        DISTILLED => Some(STEPS_DISTILLED),
        BASE => Some(STEPS_BASE),
        _ => None,
    }
}
