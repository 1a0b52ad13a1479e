//! Reads the output size from OpenAI's `size` and from the fields that other servers added.
//!
//! The order of precedence is `size`, `width` and `height`, `image_size`, `aspect_ratio`. A field
//! that disagrees with the result gets a warning.

use crate::fields::Fields;
use crate::messages;
use crate::schema::{Schema, any, any_of, map, object, parameter, string};
use atelier_api::{or_default, warning};
use atelier_engine::text_to_image::{SIDE_MULTIPLE, check_side};
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::Drawer;
use serde_json::Value;

/// Width and height; 0 leaves a side open.
type Size = (u32, u32);

const OPEN: Size = (0, 0);

pub(super) fn schema() -> Schema {
    let image_size = "Such as 1024x768, or an object with width and height. Used if size, width \
                      and height are not set";
    let ratio = "Such as 16:9, with as many pixels as the model's default size. Used if no other \
                 field sets the size";
    object([
        ("size", string().with("pattern", "^(auto|[0-9]+x[0-9]+)$").or("auto")),
        ("width", parameter("width").about("Used if size is not set")),
        ("height", parameter("height").about("Used if size is not set")),
        ("image_size", any_of(string(), map(any())).about(image_size)),
        ("aspect_ratio", string().about(ratio)),
    ])
}

pub(super) fn read(fields: &mut Fields, model: &Drawer) -> (Size, Vec<wire::Warning>) {
    let mut size = standard(fields);
    let (width, height) = (side(fields, "width", size.0), side(fields, "height", size.1));
    size = (or_default(size.0, width), or_default(size.1, height));

    let stated = |name| fields.value(name).filter(|value| *value != "auto" && *value != "");
    let image_size = stated("image_size").map(|value| sides(value).filter(is_valid));
    let ratio = stated("aspect_ratio").map(ratio);
    if size == OPEN {
        let by_ratio = || ratio.flatten().map(|ratio| shaped(model, ratio)).filter(is_valid);
        size = image_size.flatten().or_else(by_ratio).unwrap_or(OPEN);
    }
    let ignored = [
        ("width", width != 0 && width != size.0),
        ("height", height != 0 && height != size.1),
        ("image_size", image_size.is_some_and(|stated| stated != Some(size))),
        ("aspect_ratio", ratio.is_some_and(|ratio| !ratio.is_some_and(|it| has_ratio(size, it)))),
    ];
    let ignored = ignored.into_iter().filter(|(_, is_ignored)| *is_ignored);
    (size, ignored.map(|(name, _)| warning(name, messages::size_field_ignored(name))).collect())
}

fn standard(fields: &mut Fields) -> Size {
    let text = fields.text("size").unwrap_or_default();
    if text.is_empty() || text == "auto" {
        return OPEN;
    }
    let Some((width, height)) = parse(&text) else {
        let message =
            format!("size: expected \"auto\" or a size such as \"512x512\", got {text:?}");
        fields.fault("size", message, "value_error");
        return OPEN;
    };
    if let Err(error) = check_side("width", width).and(check_side("height", height)) {
        fields.out_of_range("size", error);
    }
    (width, height)
}

/// Reads `width` or `height`, which must be valid unless `size` overrides it.
fn side(fields: &mut Fields, name: &'static str, of_size: u32) -> u32 {
    let side = fields.small(name).unwrap_or(0);
    if side != 0
        && of_size == 0
        && let Err(error) = check_side(name, side)
    {
        fields.out_of_range(name, error);
    }
    side
}

fn parse(text: &str) -> Option<Size> {
    let (width, height) = text.split_once('x')?;
    Some((width.parse().ok()?, height.parse().ok()?))
}

/// Reads `"512x512"` or `{"width": 512, "height": 512}`.
fn sides(value: &Value) -> Option<Size> {
    let side = |name| u32::try_from(value.get(name)?.as_u64()?).ok();
    value.as_str().map_or_else(|| side("width").zip(side("height")), parse)
}

/// Reads `"16:9"`.
fn ratio(value: &Value) -> Option<f64> {
    let (width, height) = value.as_str()?.split_once(':')?;
    let ratio = width.trim().parse::<f64>().ok()? / height.trim().parse::<f64>().ok()?;
    (ratio.is_finite() && ratio > 0.0).then_some(ratio)
}

/// Returns a size with this aspect ratio and about as many pixels as the model's default.
fn shaped(model: &Drawer, ratio: f64) -> Size {
    let multiple = f64::from(SIDE_MULTIPLE);
    let rounded = |side: f64| (side / multiple).round() * multiple;
    let pixels = f64::from(model.width) * f64::from(model.height);
    let short = rounded((pixels / ratio.max(ratio.recip())).sqrt());
    let (width, height) = if ratio > 1.0 { (short * ratio, short) } else { (short, short / ratio) };
    (rounded(width) as u32, rounded(height) as u32)
}

/// Returns whether a size has an aspect ratio, but for the rounding of one side.
fn has_ratio((width, height): Size, ratio: f64) -> bool {
    let (width, height) = (f64::from(width), f64::from(height));
    let difference = (height * ratio - width).abs().min((width / ratio - height).abs());
    width * height > 0.0 && difference <= f64::from(SIDE_MULTIPLE / 2)
}

fn is_valid(size: &Size) -> bool {
    check_side("width", size.0).and(check_side("height", size.1)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_aspect_ratio_alone_keeps_the_default_number_of_pixels() {
        let model = Drawer { width: 1024, height: 1024, ..Drawer::default() };
        for (ratio, size) in [("16:9", (1360, 768)), ("2:3", (832, 1248)), ("1:1", (1024, 1024))] {
            let body = serde_json::json!({ "aspect_ratio": ratio }).to_string();
            let mut fields = Fields::read(body.as_bytes()).expect("an object");
            assert_eq!(read(&mut fields, &model), (size, Vec::new()));
        }
    }
}
