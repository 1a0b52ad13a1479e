//! The form in which a job stores its options, and the rules between them.

use super::{Group, OptionError, SIDE_MULTIPLE, SIDES};
use super::{clear, editing, load, named, set, stored, text_of};
use atelier_proto::client::v1 as wire;

/// Whether a job has any option, or a size that needs the same care in a rolling upgrade.
pub fn are_set(image: &wire::TextToImage) -> bool {
    image.sampling.is_some()
        || image.control.is_some()
        || image.upscale.is_some()
        || image.editing.is_some()
        || unaligned_side(image).is_some()
}

/// Returns the name and value of a valid side that is not a multiple of [`SIDE_MULTIPLE`]. It needs
/// [`editing::LEVEL`].
pub fn unaligned_side(image: &wire::TextToImage) -> Option<(&'static str, u32)> {
    let last = image.upscale.as_ref().map_or((0, 0), |upscale| (upscale.width, upscale.height));
    let sides = [
        ("width", image.width),
        ("height", image.height),
        ("upscale_width", last.0),
        ("upscale_height", last.1),
    ];
    sides.into_iter().find(|(_, side)| SIDES.contains(side) && !side.is_multiple_of(SIDE_MULTIPLE))
}

/// Lists a job's ControlNets: the first pass's, then the upscale's.
pub fn controls(image: &wire::TextToImage) -> impl Iterator<Item = &wire::Control> {
    image.control.iter().chain(image.upscale.iter().flat_map(|upscale| &upscale.control))
}

/// As [`controls`], to change them.
pub fn controls_mut(image: &mut wire::TextToImage) -> impl Iterator<Item = &mut wire::Control> {
    image.control.iter_mut().chain(image.upscale.iter_mut().flat_map(|it| &mut it.control))
}

/// Whether a job upscales its input image itself, because nothing asks for a change before that.
pub fn skips_first_pass(image: &wire::TextToImage) -> bool {
    let is_plain = |source: &wire::Source| source.strength == 0.0 && source.mask.is_empty();
    image.upscale.is_some()
        && image.control.is_none()
        && image.editing.is_none()
        && image.source.as_ref().is_some_and(is_plain)
}

/// Checks the options and gives them the form that a job stores: our own names, no default of
/// sampling, and every default of a ControlNet and an upscale. Repeating it changes nothing.
///
/// # Errors
/// The first option that is invalid, or that lacks another one.
pub fn normalize(image: &mut wire::TextToImage) -> Result<(), OptionError> {
    for (option, value) in stored(image) {
        set(image, option.name, &text_of(&value))?;
    }
    for (option, value) in stored(image) {
        if !option.stores_default && option.default == Some(text_of(&value).as_str()) {
            clear(option, image);
        }
    }
    let is_canny = image.control.as_ref().is_some_and(|control| !control.preprocess.is_empty());
    for option in named().filter(|option| option.stores_default) {
        let applies = match option.group {
            Group::Upscaling => image.upscale.is_some(),
            _ => is_canny,
        };
        if let Some(default) = option.default
            && applies
            && load(option, image).is_none()
        {
            set(image, option.name, default)?;
        }
    }
    image.sampling.take_if(|sampling| *sampling == wire::Sampling::default());
    image.control.take_if(|control| *control == wire::Control::default());
    editing::normalize(image)?;
    let has_mask = editing::has_mask(image) || editing::outpaints(image);
    image.control.iter().try_for_each(|control| check_control(control, has_mask))?;
    image.upscale.iter().try_for_each(check_upscale)
}

fn check_control(control: &wire::Control, has_mask: bool) -> Result<(), OptionError> {
    let is_canny = !control.preprocess.is_empty();
    if control.name.is_empty() {
        let expected = "the name of the ControlNet that the control image or option is for";
        let advice = "a control image or option needs a ControlNet; name one, or remove them";
        return Err(OptionError::new("control", expected, "none").advise(advice));
    }
    if control.image.is_empty() && (is_canny || !has_mask) {
        let advice = "the ControlNet needs an image; add one, or for a Tile ControlNet use \
                      upscale_control instead of control";
        let expected = match is_canny {
            true => "an image for canny to detect edges in",
            false => "an image for the ControlNet (a Tile ControlNet belongs in upscale_control)",
        };
        return Err(OptionError::new("control_image", expected, "none").advise(advice));
    }
    let end = or(control.end, 1.0);
    if control.start >= end {
        let expected = format_args!("less than control_end, which is {end}");
        return Err(OptionError::new("control_start", expected, control.start));
    }
    if !is_canny && (control.canny_low > 0 || control.canny_high > 0) {
        let advice = "canny_low and canny_high need canny; set it to canny, or remove them";
        let expected = "canny, since its thresholds are set";
        return Err(OptionError::new("control_preprocess", expected, "none").advise(advice));
    }
    if control.canny_low > control.canny_high {
        let expected = format_args!("at most canny_high, which is {}", control.canny_high);
        return Err(OptionError::new("canny_low", expected, control.canny_low));
    }
    Ok(())
}

fn check_upscale(upscale: &wire::Upscale) -> Result<(), OptionError> {
    let factor = |got, advice| {
        let expected = "a factor, or else upscale_width and upscale_height";
        Err(OptionError::new("upscale", expected, got).advise(advice))
    };
    let side = |name| {
        let advice = "the final size needs both sides; add this one, or use the factor upscale";
        Err(OptionError::new(name, "a number, since the other side is set", "none").advise(advice))
    };
    match (upscale.factor > 0.0, upscale.width > 0, upscale.height > 0) {
        (true, false, false) | (false, true, true) => {}
        (true, ..) => return factor("both", "cannot be combined with a final size; remove one"),
        (false, true, false) => return side("upscale_height"),
        (false, false, true) => return side("upscale_width"),
        (false, ..) => {
            return factor("neither", "the upscaling options need it; set a factor such as 2");
        }
    }
    if let Some(control) = &upscale.control {
        let wire::Control { name, scale, file, .. } = control.clone();
        if name.is_empty()
            || *control != (wire::Control { name, scale, file, ..Default::default() })
        {
            return Err(OptionError::new("upscale_control", "a name and a scale", "other fields"));
        }
    }
    Ok(())
}

/// Returns the size of a job's images, given that of its first pass. A side that is not known yet,
/// which is 0, stays so.
///
/// # Errors
/// If an upscale would shrink the image, or make it larger than the model can generate.
pub fn output_size(
    image: &wire::TextToImage,
    first: (u32, u32),
) -> Result<(u32, u32), OptionError> {
    let Some(upscale) = &image.upscale else {
        let size = image.editing.as_ref().map_or((0, 0), |it| (it.result_width, it.result_height));
        return Ok(or(size, first));
    };
    let is_aligned = [first.0, first.1].iter().all(|side| side.is_multiple_of(SIDE_MULTIPLE));
    let multiple = f64::from(if is_aligned { SIDE_MULTIPLE } else { 1 });
    let scaled = |side| ((f64::from(side) * upscale.factor / multiple).round() * multiple) as u32;
    let (width, height) = (or(upscale.width, scaled(first.0)), or(upscale.height, scaled(first.1)));
    let (side_max, from) = (*SIDES.end(), format!("{}x{}", first.0, first.1));
    if width.max(height) > side_max {
        let most = (f64::from(side_max * 100) / f64::from(first.0.max(first.1))).floor() / 100.0;
        let expected = format_args!("at most {most} for {from}, since a side ends at {side_max}");
        return Err(OptionError::new("upscale", expected, upscale.factor));
    }
    if width < first.0 || height < first.1 {
        let (expected, got) = (format!("a size of at least {from}"), format!("{width}x{height}"));
        return Err(OptionError::new("upscale", expected, got));
    }
    Ok((width, height))
}

fn or<T: Default + PartialEq>(value: T, default: T) -> T {
    if value == T::default() { default } else { value }
}
