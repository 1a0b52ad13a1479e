//! Decodes, normalises and stores the input images of img2img jobs.
//!
//! Owns the reading of pictures that strangers send, and its bounds. What is kept is a PNG of eight-bit RGB without a
//! word of metadata, so an engine meets nothing else. The log names digests; the bytes go round it, as those of results.

use super::error::{internal, not_fetched, unavailable};
use super::limits::fair_semaphore::{Share, Shares, caller};
use super::submit::level_needed;
use super::{Gateway, convert};
use crate::messages::{Message, errors};
use atelier_artifacts::{ARTIFACT_BYTES_MAX, FetchError, KeepError};
use atelier_engine::text_to_image::{SIDE_MAX, SIDE_MIN, SIDE_MULTIPLE};
use atelier_ports::tasks;
use atelier_proto::client::v1 as wire;
use atelier_state::Digest;
use atelier_state::features;
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use image::codecs::jpeg::JpegEncoder;
use image::codecs::png::{CompressionType, FilterType, PngEncoder};
use image::codecs::webp::WebPEncoder;
use image::imageops::{self, FilterType as Kernel};
use image::{
    DynamicImage, GenericImageView, ImageDecoder, ImageEncoder, ImageReader, Limits, Rgb, RgbImage,
};
use std::io::Cursor;
use std::time::Duration;
use tonic::{Code, Status};

/// Bytes of a picture as it is sent; a longer one is refused.
pub(crate) const PICTURE_BYTES_MAX: usize = ARTIFACT_BYTES_MAX;
/// Pixels of a side; a larger picture is refused. With eight-bit RGB that is 48 MiB of memory.
const PICTURE_SIDE_MAX: u32 = 4096;
/// Pixels of a side, at least: less is no picture to begin from.
const PICTURE_SIDE_MIN: u32 = 16;
/// Bytes that a decoder may take: the largest picture with 16 bits a channel, and as much again.
const DECODER_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Pictures that are taken at the same time; others wait, so that memory has a bound whatever is sent.
const AT_ONCE_MAX: usize = 4;
/// Those of one caller: the largest take seconds, for which another caller should not wait.
const AT_ONCE_OF_ONE: usize = 3;
/// For a turn, or for hands; then the call is refused with Retry-After.
const TURN_MAX: Duration = Duration::from_secs(30);
/// What transparent pixels lie on.
const PAPER: u8 = 255;

type Format = image::ImageFormat;

/// For the next piece of a picture that comes in pieces; then the call is refused.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// What pictures are taken under.
pub(crate) struct Turns {
    turns: Shares,
    /// For pictures that are decoded and encoded; others wait for theirs, however short the bodies are that they came in.
    hands: Shares,
    /// The same for those that are kept here: who sends many holds up nobody who reads one.
    writers: Shares,
}

/// A turn: leave to hold the bytes of one picture.
pub struct Turn {
    _permit: Share,
}

impl Default for Turns {
    fn default() -> Turns {
        let [turns, hands, writers] = [(); 3].map(|()| Shares::new(AT_ONCE_MAX, AT_ONCE_OF_ONE));
        Turns { turns, hands, writers }
    }
}

/// Why bytes are no picture to begin from; the text is for whoever sent them.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct Unreadable(Message);

impl Gateway {
    /// Waits for a turn.
    ///
    /// # Errors
    /// UNAVAILABLE where others take long.
    pub async fn turn(&self) -> Result<Turn, Status> {
        let permit = self.in_time(&self.turns.turns).await?;
        Ok(Turn { _permit: permit })
    }

    /// Runs what reads pictures that were sent, beside the runtime.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for what is no picture; UNAVAILABLE where others take long.
    pub async fn beside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        self.by(&self.turns.hands, work).await
    }

    /// Runs what writes a kept picture in another format, beside the runtime.
    ///
    /// # Errors
    /// As [`Gateway::beside`].
    pub async fn rewritten(
        &self,
        work: impl FnOnce() -> Result<Bytes, Unreadable> + Send + 'static,
    ) -> Result<Bytes, Status> {
        self.by(&self.turns.writers, work).await
    }

    async fn by<T: Send + 'static>(
        &self,
        hands: &Shares,
        work: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        let hand = self.in_time(hands).await?;
        // Work that was begun goes on when its caller leaves, and so has the permit.
        let work = move || {
            let _hand = hand;
            work()
        };
        let done = tasks::blocking(work).await;
        let done = done.map_err(|error| internal(format!("reading an image: {error}")))?;
        done.map_err(|unreadable| unreadable.0.status(Code::InvalidArgument))
    }

    async fn in_time(&self, among: &Shares) -> Result<Share, Status> {
        tokio::select! {
            share = among.of(&caller()).wait() => Ok(share),
            () = self.clock.sleep(TURN_MAX) => {
                Err(unavailable(errors::image_workers_busy(AT_ONCE_MAX, AT_ONCE_OF_ONE), None))
            }
        }
    }

    /// Takes a picture that comes in pieces.
    ///
    /// # Errors
    /// As [`Gateway::put_picture`], and for one that is too long.
    pub(super) async fn do_put_artifact(
        &self,
        mut chunks: impl Stream<Item = Result<wire::ArtifactChunk, Status>> + Unpin,
    ) -> Result<wire::Artifact, Status> {
        let mut bytes = BytesMut::new();
        loop {
            let chunk = tokio::select! {
                chunk = chunks.next() => chunk,
                () = self.clock.sleep(SILENCE_MAX) => {
                    let (got, silence) = (bytes.len(), SILENCE_MAX.as_secs());
                    return Err(errors::image_upload_timeout(silence, got).status(Code::DeadlineExceeded));
                }
            };
            let Some(chunk) = chunk else { break };
            bytes.extend_from_slice(&chunk?.data);
            if bytes.len() > PICTURE_BYTES_MAX {
                return Err(
                    errors::image_too_large(PICTURE_BYTES_MAX).status(Code::InvalidArgument)
                );
            }
        }
        // It has come, and nobody has to give way for it any more.
        drop(chunks);
        // Only now: who sends slowly must not hold up others who begin from a picture.
        let _turn = self.turn().await?;
        Ok(self.put_picture(bytes.freeze()).await?.0)
    }

    /// Keeps a picture, as a PNG, here and on as many other peers as a result is kept; its width and height besides.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for what is no picture; UNAVAILABLE where this machine cannot keep it.
    pub(super) async fn put_picture(
        &self,
        bytes: Bytes,
    ) -> Result<(wire::Artifact, (u32, u32)), Status> {
        let kept = move || read(&bytes).map(|picture| (to_png(&picture), picture.dimensions()));
        let (png, size) = self.beside(kept).await?;
        Ok((self.keep(png).await?, size))
    }

    /// Keeps a preview as large as its picture would be, at this peer alone: it is asked for at once, or never.
    ///
    /// None where there is no preview, or one that is too small to be enlarged.
    pub async fn put_preview(&self, preview: Bytes, size: (u32, u32)) -> Option<Digest> {
        let enlarged = move || {
            // Our own, and an eighth of the picture's size.
            let preview = image::load_from_memory(&preview)
                .map_err(|error| Unreadable(errors::image_corrupt(error)))?
                .into_rgb8();
            // A size that was left to the model is not known here.
            let size = if size.0 == 0 || size.1 == 0 { preview.dimensions() } else { size };
            Ok(to_png(&scaled(&preview, size, Kernel::Lanczos3)))
        };
        let png = self.beside(enlarged).await.ok()?;
        self.artifacts.put(png).await.ok()
    }

    async fn keep(&self, png: Bytes) -> Result<wire::Artifact, Status> {
        let bytes = png.len() as u64;
        let kept = self.artifacts.keep(png).await.map_err(|error| match error {
            KeepError::TooLarge(_) => {
                errors::image_too_large(ARTIFACT_BYTES_MAX).status(Code::InvalidArgument)
            }
            KeepError::Digest { .. } => errors::image_corrupt(error).status(Code::InvalidArgument),
            KeepError::Shelf(_) => unavailable(errors::image_not_stored(error), None),
        })?;
        let digest = kept.digest.to_string();
        Ok(wire::Artifact { digest, bytes, media_type: "image/png".to_owned() })
    }

    /// Makes what a job begins from fit for it: fetched, of the size that is drawn, kept by that name. What a request leaves
    /// open of its size is filled in.
    ///
    /// # Errors
    /// FAILED_PRECONDITION in a cluster that is not upgraded yet, NOT_FOUND for a picture that nobody has.
    pub(super) async fn fit(&self, asked: &mut wire::TextToImage) -> Result<(), Status> {
        if asked.guidance.as_ref().is_none_or(super::guidance::is_off) && asked.source.is_none() {
            return Ok(());
        }
        level_needed(&self.view().state, features::INPUT_IMAGES, errors::input_images_need_level)?;
        let Some(mut source) = asked.source.take() else { return Ok(()) };
        let _turn = self.turn().await?;
        let image = self.fetch_picture("source.image", &source.image).await?;
        let own = size_of(&image)?;
        (asked.width, asked.height) = size_asked((asked.width, asked.height), own);
        let size = (asked.width, asked.height);
        source.image = self.fitted(image, size, Kernel::Lanczos3).await?;
        if !source.mask.is_empty() {
            let mask = self.fetch_picture("source.mask", &source.mask).await?;
            source.mask = self.fitted(mask, size, Kernel::Nearest).await?;
        }
        asked.source = Some(source);
        Ok(())
    }

    async fn fetch_picture(&self, name: &str, digest: &str) -> Result<Bytes, Status> {
        let digest: Digest = convert::digest(digest)?;
        self.artifacts.fetch(digest).await.map_err(|error| match error {
            FetchError::NotFound(_) => {
                errors::input_image_not_found(name, digest).status(Code::NotFound)
            }
            FetchError::Unavailable { .. } => not_fetched(error),
        })
    }

    /// Keeps a picture at a size. One that has it already is kept again all the same: that makes it young, so that it is
    /// not collected before the log names it.
    async fn fitted(&self, png: Bytes, size: (u32, u32), kernel: Kernel) -> Result<String, Status> {
        // A size that is refused later needs no pixels.
        let is_drawn = |side: u32| (SIDE_MIN..=SIDE_MAX).contains(&side);
        let png = match size_of(&png)? == size || !is_drawn(size.0) || !is_drawn(size.1) {
            true => png,
            false => self.beside(move || Ok(to_png(&scaled(&read(&png)?, size, kernel)))).await?,
        };
        Ok(self.keep(png).await?.digest)
    }
}

/// Width and height of a PNG that is kept.
fn size_of(png: &Bytes) -> Result<(u32, u32), Status> {
    let reader = ImageReader::with_format(Cursor::new(png), Format::Png);
    let size = reader.into_dimensions();
    size.map_err(|error| errors::image_corrupt(error).status(Code::InvalidArgument))
}

/// The size that is drawn: as asked for; what was left open is near the picture's own, or keeps its shape.
fn size_asked(asked: (u32, u32), own: (u32, u32)) -> (u32, u32) {
    let near = |side: f64| {
        let multiple = f64::from(SIDE_MULTIPLE);
        let side = ((side / multiple).round() * multiple) as u32;
        side.clamp(SIDE_MIN, SIDE_MAX)
    };
    let (width, height) = (f64::from(own.0), f64::from(own.1));
    match asked {
        (0, 0) => {
            let shrunk = (f64::from(SIDE_MAX) / width.max(height)).min(1.0);
            (near(width * shrunk), near(height * shrunk))
        }
        (w, 0) => (w, near(f64::from(w) * height / width)),
        (0, h) => (near(f64::from(h) * width / height), h),
        both => both,
    }
}

/// Reads a PNG, JPEG or WebP: turned as its camera was held, transparency on white.
///
/// # Errors
/// Says what came instead.
pub fn read(bytes: &[u8]) -> Result<RgbImage, Unreadable> {
    let picture = decode(bytes)?;
    if !picture.color().has_alpha() {
        return Ok(picture.into_rgb8());
    }
    let mut opaque = RgbImage::new(picture.width(), picture.height());
    for (pixel, from) in opaque.pixels_mut().zip(picture.into_rgba8().pixels()) {
        let [colours @ .., alpha] = from.0;
        *pixel = Rgb(colours.map(|colour| over_paper(colour, alpha)));
    }
    Ok(opaque)
}

fn over_paper(colour: u8, alpha: u8) -> u8 {
    let (colour, alpha) = (u32::from(colour), u32::from(alpha));
    ((colour * alpha + u32::from(PAPER) * (255 - alpha) + 127) / 255) as u8
}

/// The mask of a picture whose transparent part is to be drawn anew, as a PNG.
///
/// # Errors
/// As [`read`], and where nothing is transparent: the whole picture would be drawn anew, or nothing of it.
pub fn mask_of_alpha(bytes: &[u8]) -> Result<Bytes, Unreadable> {
    let has_hole = |parts: &RgbImage| parts.pixels().any(|pixel| pixel.0 == [0; 3]);
    let mut mask = opaque_parts(&decode(bytes)?)
        .filter(has_hole)
        .ok_or_else(|| Unreadable(errors::mask_not_transparent()))?;
    imageops::invert(&mut mask);
    Ok(to_png(&mask))
}

/// A mask as a PNG: what is light in it is drawn anew. Of one that was painted on a transparent layer that is the paint,
/// whatever its colour, as in stable-diffusion-webui.
///
/// # Errors
/// As [`read`].
pub fn mask(bytes: &[u8], is_inverted: bool) -> Result<Bytes, Unreadable> {
    let picture = decode(bytes)?;
    let mut mask = opaque_parts(&picture).unwrap_or_else(|| picture.into_rgb8());
    if is_inverted {
        imageops::invert(&mut mask);
    }
    Ok(to_png(&mask))
}

/// White where a picture is opaque, black elsewhere; none where all of it is opaque.
fn opaque_parts(picture: &DynamicImage) -> Option<RgbImage> {
    let alpha = |x, y| picture.get_pixel(x, y).0[3];
    let is_opaque =
        !picture.color().has_alpha() || picture.pixels().all(|(x, y, _)| alpha(x, y) == 255);
    let part = |x, y| Rgb([if alpha(x, y) >= 128 { 255 } else { 0 }; 3]);
    (!is_opaque).then(|| RgbImage::from_fn(picture.width(), picture.height(), part))
}

fn decode(bytes: &[u8]) -> Result<DynamicImage, Unreadable> {
    let format = match image::guess_format(bytes) {
        Ok(format @ (Format::Png | Format::Jpeg | Format::WebP)) => format,
        Ok(other) => {
            return Err(Unreadable(errors::image_format_unsupported(format!("{other:?}"))));
        }
        Err(_) if bytes.is_empty() => return Err(Unreadable(errors::image_empty())),
        Err(_) => return Err(Unreadable(errors::image_format_unknown(bytes.len()))),
    };
    let broken = |error: image::ImageError| Unreadable(errors::image_corrupt(error));
    let reader = ImageReader::with_format(Cursor::new(bytes), format);
    let mut decoder = reader.into_decoder().map_err(broken)?;
    let (width, height) = decoder.dimensions();
    let sides = PICTURE_SIDE_MIN..=PICTURE_SIDE_MAX;
    if !sides.contains(&width) || !sides.contains(&height) {
        return Err(Unreadable(errors::image_size_out_of_range(
            width,
            height,
            PICTURE_SIDE_MIN,
            PICTURE_SIDE_MAX,
        )));
    }
    let mut limits = Limits::default();
    limits.max_alloc = Some(DECODER_BYTES_MAX);
    decoder.set_limits(limits).map_err(broken)?;
    // A picture that does not say it was held upright.
    let orientation = decoder.orientation().unwrap_or(image::metadata::Orientation::NoTransforms);
    let mut picture = DynamicImage::from_decoder(decoder).map_err(broken)?;
    picture.apply_orientation(orientation);
    Ok(picture)
}

fn scaled(picture: &RgbImage, (width, height): (u32, u32), kernel: Kernel) -> RgbImage {
    imageops::resize(picture, width, height, kernel)
}

/// The same pixels give the same bytes.
fn to_png(picture: &RgbImage) -> Bytes {
    let mut bytes = Vec::new();
    let encoder =
        PngEncoder::new_with_quality(&mut bytes, CompressionType::Fast, FilterType::Paeth);
    let (width, height) = picture.dimensions();
    let written =
        encoder.write_image(picture.as_raw(), width, height, image::ExtendedColorType::Rgb8);
    written.expect("writing to memory cannot fail, and the buffer has the length of its size");
    bytes.into()
}

/// A JPEG of a quality from 1 to 100.
pub fn to_jpeg(picture: &RgbImage, quality: u8, exif: Option<Vec<u8>>) -> Bytes {
    let mut bytes = Vec::new();
    let mut encoder = JpegEncoder::new_with_quality(&mut bytes, quality);
    tell(&mut encoder, exif);
    let written = encoder.encode_image(picture);
    written.expect("writing to memory cannot fail, and JPEG takes sides of 16 bits");
    bytes.into()
}

fn tell(encoder: &mut impl ImageEncoder, exif: Option<Vec<u8>>) {
    let told = exif.map(|exif| encoder.set_exif_metadata(exif));
    told.transpose().expect("JPEG and WebP have a place for EXIF");
}

/// A WebP without loss.
pub fn to_webp(picture: &RgbImage, exif: Option<Vec<u8>>) -> Bytes {
    let mut bytes = Vec::new();
    let (width, height) = picture.dimensions();
    let mut encoder = WebPEncoder::new_lossless(&mut bytes);
    tell(&mut encoder, exif);
    let written =
        encoder.write_image(picture.as_raw(), width, height, image::ExtendedColorType::Rgb8);
    written.expect("writing to memory cannot fail, and WebP takes sides of 14 bits");
    bytes.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use image::{ImageFormat, Rgba, RgbaImage};

    fn gradient(width: u32, height: u32) -> RgbImage {
        RgbImage::from_fn(width, height, |x, y| Rgb([(x * 3 % 256) as u8, (y * 5 % 256) as u8, 90]))
    }

    fn written(picture: &DynamicImage, format: ImageFormat) -> Vec<u8> {
        let mut bytes = Cursor::new(Vec::new());
        picture.write_to(&mut bytes, format).expect("memory");
        bytes.into_inner()
    }

    #[test]
    fn each_format_is_read_and_png_keeps_every_pixel() {
        let picture = gradient(40, 24);
        let whole = DynamicImage::ImageRgb8(picture.clone());
        for format in [ImageFormat::Png, ImageFormat::WebP] {
            assert_eq!(read(&written(&whole, format)), Ok(picture.clone()), "{format:?}");
        }
        let jpeg = read(&written(&whole, ImageFormat::Jpeg)).expect("a JPEG");
        let far = jpeg.iter().zip(picture.iter()).map(|(a, b)| a.abs_diff(*b)).max();
        assert!(far.is_some_and(|far| far < 60), "JPEG is near: {far:?}");
        assert_eq!(read(&to_png(&picture)), Ok(picture));
    }

    #[test]
    fn transparency_lies_on_white_and_is_the_mask_where_that_is_asked_for() {
        let mut picture = RgbaImage::from_pixel(32, 16, Rgba([10, 20, 30, 255]));
        picture.put_pixel(3, 4, Rgba([10, 20, 30, 0]));
        let png = written(&DynamicImage::ImageRgba8(picture), ImageFormat::Png);
        let opaque = read(&png).expect("a PNG");
        assert_eq!((opaque.get_pixel(3, 4).0, opaque.get_pixel(0, 0).0), ([255; 3], [10, 20, 30]));
        let mask = read(&mask_of_alpha(&png).expect("a PNG")).expect("a mask");
        assert_eq!((mask.get_pixel(3, 4).0, mask.get_pixel(0, 0).0), ([255; 3], [0; 3]));
        let faint = RgbaImage::from_pixel(32, 16, Rgba([10, 20, 30, 200]));
        let faint = written(&DynamicImage::ImageRgba8(faint), ImageFormat::Png);
        for whole in [&to_png(&gradient(32, 16))[..], &faint] {
            let refused = mask_of_alpha(whole).expect_err("nothing is transparent");
            assert!(refused.to_string().contains("got none"), "{refused}");
        }
    }

    #[test]
    fn a_mask_is_what_is_light_or_the_paint_on_a_transparent_layer() {
        let painted = |paint: u8, elsewhere: [u8; 4]| {
            let mut mask = RgbaImage::from_pixel(32, 16, Rgba(elsewhere));
            mask.put_pixel(3, 4, Rgba([paint, paint, paint, 255]));
            written(&DynamicImage::ImageRgba8(mask), ImageFormat::Png)
        };
        let check = |sent: &[u8], is_inverted: bool, (at, elsewhere): (u8, u8)| {
            let mask = read(&mask(sent, is_inverted).expect("a mask")).expect("a PNG");
            let found = (mask.get_pixel(3, 4).0, mask.get_pixel(0, 0).0);
            assert_eq!(found, ([at; 3], [elsewhere; 3]));
        };
        check(&painted(255, [0, 0, 0, 255]), false, (255, 0));
        check(&painted(255, [0, 0, 0, 255]), true, (0, 255));
        check(&painted(0, [255, 255, 255, 255]), false, (0, 255));
        for paint in [0, 255] {
            check(&painted(paint, [0; 4]), false, (255, 0));
            check(&painted(paint, [255, 255, 255, 0]), true, (0, 255));
        }
    }

    #[test]
    fn what_is_no_picture_is_refused_with_what_came() {
        let refused = |bytes: &[u8]| read(bytes).expect_err("refused").to_string();
        assert!(refused(b"").contains("got nothing"), "{}", refused(b""));
        assert!(refused(b"a cat").contains("got 5 bytes of an unknown format"));
        assert!(refused(b"GIF89a.........").contains("got Gif"));
        let whole = to_png(&gradient(40, 24));
        assert!(refused(&whole[..whole.len() / 2]).contains("cannot be read"));
        let wide = to_png(&RgbImage::new(5000, 16));
        assert!(refused(&wide).contains("5000x16 pixels, expected 16 to 4096 a side"));
        assert!(refused(&to_png(&RgbImage::new(8, 16))).contains("8x16 pixels"));
    }

    #[test]
    fn an_open_size_is_near_the_pictures_own() {
        assert_eq!(size_asked((0, 0), (512, 384)), (512, 384));
        assert_eq!(size_asked((0, 0), (500, 380)), (496, 384));
        assert_eq!(size_asked((0, 0), (4096, 2048)), (2048, 1024));
        assert_eq!(size_asked((0, 0), (16, 16)), (64, 64));
        assert_eq!(size_asked((256, 0), (512, 384)), (256, 192));
        assert_eq!(size_asked((0, 192), (512, 384)), (256, 192));
        assert_eq!(size_asked((128, 128), (512, 384)), (128, 128));
    }

    #[test]
    fn scaling_keeps_a_mask_black_and_white() {
        let mask = RgbImage::from_fn(64, 64, |x, _| Rgb([if x < 32 { 0 } else { 255 }; 3]));
        let small = scaled(&mask, (16, 16), Kernel::Nearest);
        assert!(small.iter().all(|v| [0, 255].contains(v)));
        assert_eq!((small.get_pixel(0, 8).0, small.get_pixel(15, 8).0), ([0; 3], [255; 3]));
        assert_eq!(scaled(&gradient(64, 64), (16, 32), Kernel::Lanczos3).dimensions(), (16, 32));
    }
}
