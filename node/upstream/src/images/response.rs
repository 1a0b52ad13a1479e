//! Reads the images of a successful response, and checks their number and their bytes.

use super::request::Request;
use super::{failed, warning};
use atelier_engine::port::{Output, WorkError};
use atelier_state::warning::bounded;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT as BASE64;
use image::{GenericImageView, ImageFormat, ImageResult};
use serde::Deserialize;
use serde_json::Value;
use std::borrow::Cow;
use std::io::Cursor;

#[derive(Deserialize)]
struct Response<'a> {
    #[serde(borrow)]
    data: Vec<Item<'a>>,
    /// Another Atelier cluster has them.
    #[serde(default)]
    warnings: Value,
}

/// An item with only a `url` is an error: the worker fetches nothing that a response names.
#[derive(Deserialize)]
struct Item<'a> {
    #[serde(borrow)]
    b64_json: Cow<'a, str>,
}

/// Returns the images as PNGs. It decodes them, so it blocks.
pub(super) fn outputs(body: &[u8], request: &Request) -> Result<Vec<Output>, WorkError> {
    let response: Response<'_> = serde_json::from_slice(body).map_err(|error| {
        failed(format!("the upstream's response has no images in data[].b64_json: {error}"))
    })?;
    let (got, wanted) = (response.data.len(), request.images);
    if !(1..=wanted).contains(&got) {
        return Err(failed(format!("the upstream returned {got} images instead of {wanted}")));
    }
    let (mut warnings, mut images) = (request.warnings.clone(), Vec::new());
    for item in response.data {
        let file = BASE64.decode(item.b64_json.as_bytes()).map_err(|error| error.to_string());
        let png = file.and_then(|file| as_png(file).map_err(|error| error.to_string()));
        let (png, size) =
            png.map_err(|error| failed(format!("the upstream returned no valid image: {error}")))?;
        if let Some((width, height)) = request.size.filter(|wanted| *wanted != size) {
            let text = format!("{width}x{height} requested, {}x{} returned", size.0, size.1);
            warnings.push(warning("pool_size_changed", "size", text));
        }
        images.push(png);
    }
    warnings.extend(response.warnings.as_array().into_iter().flatten().filter_map(|it| {
        let (code, field) = (it["code"].as_str()?, it["field"].as_str().unwrap_or_default());
        Some(warning(code, field, it["message"].as_str()?.to_owned()))
    }));
    let warnings = bounded(warnings);
    let output = |(image, png): (u32, Vec<u8>)| Output {
        image,
        media_type: "image/png".to_owned(),
        data: png.into(),
        warnings: warnings.clone(),
    };
    Ok((0..).zip(images).map(output).collect())
}

/// Returns a PNG unchanged, and converts the JPEG or WebP of a server that ignores `output_format`.
fn as_png(file: Vec<u8>) -> ImageResult<(Vec<u8>, (u32, u32))> {
    let format = image::guess_format(&file)?;
    // The decoder allocates at most 512 MiB.
    let decoded = image::load_from_memory_with_format(&file, format)?;
    if format == ImageFormat::Png {
        return Ok((file, decoded.dimensions()));
    }
    let mut png = Cursor::new(Vec::new());
    decoded.write_to(&mut png, ImageFormat::Png)?;
    Ok((png.into_inner(), decoded.dimensions()))
}
