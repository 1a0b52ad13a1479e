//! The samplers, schedules, kinds of noise and preprocessors, with other tools' names for them.

/// One value of an option. The first of each list is the default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Choice {
    /// Its name here, which is also ComfyUI's.
    pub name: &'static str,
    /// Its name in stable-diffusion-webui.
    pub label: &'static str,
    /// Further names.
    pub aliases: &'static [&'static str],
}

const fn choice(
    name: &'static str,
    label: &'static str,
    aliases: &'static [&'static str],
) -> Choice {
    Choice { name, label, aliases }
}

/// The samplers.
pub const SAMPLERS: [Choice; 6] = [
    choice("euler", "Euler", &["k_euler"]),
    choice("res_multistep", "Res Multistep", &[]),
    choice("dpmpp_2m", "DPM++ 2M", &["k_dpmpp_2m"]),
    choice("dpmpp_2m_sde", "DPM++ 2M SDE", &["k_dpmpp_2m_sde", "dpmpp_2m_sde_gpu"]),
    choice("euler_ancestral", "Euler a", &["euler_a", "k_euler_a", "k_euler_ancestral"]),
    choice("lcm", "LCM", &["k_lcm"]),
];
/// The noise schedules.
pub const SCHEDULERS: [Choice; 5] = [
    choice("linear", "Linear", &["automatic"]),
    choice("simple", "Simple", &[]),
    choice("beta", "Beta", &[]),
    choice("beta57", "Beta57", &[]),
    choice("sgm_uniform", "SGM Uniform", &[]),
];
/// The generators of the initial noise. The webui names torch's by its device.
pub const NOISES: [Choice; 2] = [choice("philox", "Philox", &[]), choice("torch", "CPU", &[])];
/// What may be done to a control image.
pub const PREPROCESSORS: [Choice; 2] = [choice("none", "none", &[]), choice("canny", "canny", &[])];
/// Whether the grey levels of a mask are rounded, or blend the new pixels with the old ones.
pub(super) const MASK_MODES: [Choice; 2] =
    [choice("hard", "Hard", &[]), choice("soft", "Soft", &[])];
/// What selects in a mask's file.
pub(super) const MASK_CHANNELS: [Choice; 5] = [
    choice("opacity", "Opacity", &[]),
    choice("transparency", "Transparency", &[]),
    choice("red", "Red", &[]),
    choice("green", "Green", &[]),
    choice("blue", "Blue", &[]),
];
/// The part of an input image that the model sees.
pub(super) const MASK_AREAS: [Choice; 2] =
    [choice("whole", "Whole picture", &[]), choice("masked", "Only masked", &[])];

/// Finds a choice by any of its names, regardless of letter case and separators.
pub fn find(choices: &'static [Choice], text: &str) -> Option<&'static Choice> {
    let folded = |name: &str| name.to_ascii_lowercase().replace([' ', '_', '-'], "");
    let text = folded(text);
    choices.iter().find(|Choice { name, label, aliases }| {
        [name, label].into_iter().chain(*aliases).any(|name| folded(name) == text)
    })
}

/// Returns the webui's name for a choice; for an empty name, that of the default.
pub fn label_of(choices: &'static [Choice], name: &str) -> &'static str {
    find(choices, name).unwrap_or(&choices[0]).label
}
