//! What only programs that were written against a release use.

/// The label of the default sampler.
pub const SAMPLER: &str = "Euler";

/// The names of the options of 0.2.0. [`crate::options::named`] also lists later ones.
pub const NAMES: [&str; 18] = [
    "sampler",
    "scheduler",
    "shift",
    "noise",
    "control",
    "control_start",
    "control_end",
    "control_preprocess",
    "canny_low",
    "canny_high",
    "upscale",
    "upscale_width",
    "upscale_height",
    "upscale_strength",
    "upscale_steps",
    "upscale_sampler",
    "upscale_scheduler",
    "upscale_control",
];

#[test]
fn the_released_names_are_options_in_the_same_order() {
    let names = crate::options::named().map(|option| option.name);
    assert!(names.filter(|name| NAMES.contains(name)).eq(NAMES));
}
