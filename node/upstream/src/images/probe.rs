//! Makes the request that tests an image server. It resembles a job, but holds no tenant's data.

use atelier_engine::port::Inputs;
use atelier_proto::client::v1 as wire;
use atelier_state::Digest;
use atelier_state::registry::PROBE_PROMPTS;
use bytes::Bytes;
use image::{ImageFormat, ImageResult, Rgb, RgbImage};
use std::io::Cursor;

/// The side of the input image, if the job left its size to the server.
const INPUT_SIDE: u32 = 512;

/// The numbers of a job that decide whether a server can run it. It is `Copy`, so it cannot hold a
/// text or an image.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shape {
    size: (u32, u32),
    steps: u32,
    has_input: bool,
    has_mask: bool,
}

impl Shape {
    pub(super) fn of(job: &wire::PoolImages) -> Shape {
        let Some(image) = &job.image else { return Shape::default() };
        Shape {
            size: (image.width, image.height),
            steps: image.steps,
            has_input: image.source.is_some(),
            has_mask: image.source.as_ref().is_some_and(|source| !source.mask.is_empty()),
        }
    }

    /// Returns a job of this shape for one image. Its input and its mask are white. Blocks.
    pub(super) fn probe(self) -> ImageResult<(wire::PoolImages, Inputs)> {
        let (width, height) = self.size;
        let mut image = wire::TextToImage {
            prompt: PROBE_PROMPTS[0].to_owned(),
            width,
            height,
            steps: self.steps,
            images: 1,
            ..Default::default()
        };

        let mut inputs = Inputs::default();
        if self.has_input {
            let png = white_png(width, height)?;
            let digest = Digest(blake3::hash(&png).into());
            let mask = if self.has_mask { digest.to_string() } else { String::new() };
            image.source = Some(wire::Source { image: digest.to_string(), mask, strength: 0.0 });
            inputs.0.insert(digest, png);
        }
        Ok((wire::PoolImages { image: Some(image), ..Default::default() }, inputs))
    }
}

fn white_png(width: u32, height: u32) -> ImageResult<Bytes> {
    let [width, height] = [width, height].map(|side| if side == 0 { INPUT_SIDE } else { side });
    let mut png = Cursor::new(Vec::new());
    RgbImage::from_pixel(width, height, Rgb([u8::MAX; 3])).write_to(&mut png, ImageFormat::Png)?;
    Ok(png.into_inner().into())
}
