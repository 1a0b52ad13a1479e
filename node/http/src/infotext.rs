//! Writes and reads the generation parameters that AUTOMATIC1111's tools store in an image.
//!
//! It is made of the job's parameters, the picture's own head and the model's name, so every peer puts the same bytes
//! in: no node, no time, no version of a program. Nor the hashes of LoRAs, which only a peer with that very model knows;
//! their names and weights stand in the prompt.

use super::Front;
use super::job::{picture_of, strength_of};
use super::loras::written_in;
use atelier_api::png_header::{HEAD_BYTES, SIGNATURE, size_of};
use atelier_proto::client::v1 as wire;
use bytes::Bytes;
use std::io::Cursor;

/// The key of the text in the PNG.
const KEYWORD: &str = "parameters";
/// Bytes that reading a picture's texts may take; with more it is told to have none.
const READ_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of a text that was compressed; a longer one counts as none. A thousandth of it may be all that is sent.
const TEXT_BYTES_MAX: usize = 1024 * 1024;
/// The sampler that this model has, whatever was asked for.
pub(super) const SAMPLER: &str = "Euler";

impl Front {
    /// The text for a picture of a job.
    pub(super) fn infotext_of(&self, job: &wire::Job, index: u32, png: &[u8]) -> String {
        infotext(&picture_of(job), index, png, &self.model_of(job))
    }

    /// What people call the model that will draw; empty while no peer has loaded any.
    pub(super) fn model_name(&self) -> String {
        name_of(&self.model()).to_owned()
    }
}

/// What people call a model, which peers call `name@digest`.
pub(super) fn name_of(model: &str) -> &str {
    model.rsplit_once('@').map_or(model, |(name, _)| name)
}

/// The short hash of a model; empty where it has none.
pub(super) fn hash_of(model: &str) -> String {
    let hash = model.rsplit_once('@').map_or("", |(_, hash)| hash);
    hash.chars().take(10).collect()
}

/// The text for picture `index` of a job that a model drew, which is called `name@digest`.
pub(super) fn infotext(asked: &wire::TextToImage, index: u32, png: &[u8], model: &str) -> String {
    let size = size_of(png).unwrap_or((asked.width, asked.height));
    let strength =
        asked.source.iter().map(|it| ("Denoising strength", strength_of(it).to_string()));
    with_extras(asked, index, size, model, strength)
}

/// As [`infotext`], for a given size, and with `extras` as the last pairs.
pub(super) fn with_extras(
    asked: &wire::TextToImage,
    index: u32,
    (width, height): (u32, u32),
    model: &str,
    extras: impl Iterator<Item = (&'static str, String)>,
) -> String {
    let mut pairs = Vec::new();
    if asked.steps > 0 {
        pairs.push(("Steps", asked.steps.to_string()));
    }
    pairs.push(("Sampler", SAMPLER.to_owned()));
    pairs.push(("CFG scale", cfg_scale(asked).to_string()));
    pairs.push(("Seed", asked.seed.saturating_add(u64::from(index)).to_string()));
    pairs.push(("Size", format!("{width}x{height}")));
    for (key, value) in [("Model hash", hash_of(model)), ("Model", name_of(model).to_owned())] {
        if !value.is_empty() {
            pairs.push((key, value));
        }
    }
    pairs.extend(extras);
    let pairs: Vec<String> = pairs.iter().map(|(k, v)| format!("{k}: {}", quoted(v))).collect();
    let negative = asked.guidance.as_ref().map(|guidance| guidance.negative_prompt.as_str());
    let negative = negative.filter(|negative| !negative.is_empty());
    let negative = negative.map_or_else(String::new, |text| format!("Negative prompt: {text}\n"));
    format!("{}\n{negative}{}", written_in(asked), pairs.join(", "))
}

/// Guidance as the webui counts it, where 1 is none; 0 stands for a model that has none.
pub(super) fn cfg_scale(asked: &wire::TextToImage) -> f64 {
    asked.guidance.as_ref().map_or(0.0, |guidance| as_written(guidance.scale + 1.0))
}

/// The shortest decimal fraction that a number stands for: 3.3, not 3.299999952316284.
pub(super) fn as_written(number: f32) -> f64 {
    number.to_string().parse().unwrap_or_default()
}

/// A value that holds what separates pairs is written as JSON writes texts.
fn quoted(value: &str) -> String {
    match value.contains([',', ':', '\n']) {
        true => serde_json::Value::from(value).to_string(),
        false => value.to_owned(),
    }
}

/// Puts a text behind a PNG's head; what is no PNG stays as it is.
pub(super) fn with_text(png: &Bytes, text: &str) -> Bytes {
    if size_of(png).is_none() {
        return png.clone();
    }
    let chunk = chunk(text);
    let mut bytes = Vec::with_capacity(png.len() + chunk.len());
    bytes.extend_from_slice(&png[..HEAD_BYTES]);
    bytes.extend_from_slice(&chunk);
    bytes.extend_from_slice(&png[HEAD_BYTES..]);
    bytes.into()
}

/// `tEXt` for what Latin-1 can write, else `iTXt`, uncompressed.
fn chunk(text: &str) -> Vec<u8> {
    let latin: Option<Vec<u8>> = text.chars().map(|c| u8::try_from(c).ok()).collect();
    let mut data = KEYWORD.as_bytes().to_vec();
    let kind = match latin.filter(|latin| !latin.contains(&0)) {
        Some(latin) => {
            data.push(0);
            data.extend_from_slice(&latin);
            b"tEXt"
        }
        None => {
            // Behind the keyword: not compressed, by no method, no language, no translated keyword.
            data.extend_from_slice(&[0, 0, 0, 0, 0]);
            data.extend_from_slice(text.as_bytes());
            b"iTXt"
        }
    };
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(kind);
    checksum.update(&data);
    let length = u32::try_from(data.len()).expect("a prompt is bounded far below");
    let mut chunk = length.to_be_bytes().to_vec();
    chunk.extend_from_slice(kind);
    chunk.extend_from_slice(&data);
    chunk.extend_from_slice(&checksum.finalize().to_be_bytes());
    chunk
}

/// The text as EXIF has it, for formats without texts of their own: a directory with a directory that has a UserComment.
pub(super) fn exif_of(text: &str) -> Vec<u8> {
    let mut comment = b"UNICODE\0".to_vec();
    comment.extend(text.encode_utf16().flat_map(u16::to_be_bytes));
    let length = u32::try_from(comment.len()).expect("a prompt is bounded far below");
    // Big-endian. Each directory has one entry, of a tag, a type, a count and a value, and no next one.
    let directory = |tag: u16, kind: u16, count: u32, value: u32| {
        let head = [&1_u16.to_be_bytes()[..], &tag.to_be_bytes(), &kind.to_be_bytes()].concat();
        [&head[..], &count.to_be_bytes(), &value.to_be_bytes(), &[0; 4]].concat()
    };
    let (first, second, behind) = (8_u32, 26, 44);
    let mut exif = [&b"MM\0\x2a"[..], &first.to_be_bytes()].concat();
    exif.extend(directory(0x8769, 4, 1, second));
    exif.extend(directory(0x9286, 7, length, behind));
    exif.extend(comment);
    exif
}

/// Reads the text out of a PNG, a JPEG or a WebP; none where it has none, or is none of them.
pub(super) fn text_of(picture: &[u8]) -> Option<String> {
    if !picture.starts_with(SIGNATURE) {
        return comment_of(picture);
    }
    let limits = png::Limits { bytes: READ_BYTES_MAX };
    let reader = png::Decoder::new_with_limits(Cursor::new(picture), limits).read_info().ok()?;
    let info = reader.info();
    let latin = info.uncompressed_latin1_text.iter().find(|chunk| chunk.keyword == KEYWORD);
    if let Some(latin) = latin {
        return Some(latin.text.clone());
    }
    let mut utf8 = info.utf8_text.iter().find(|chunk| chunk.keyword == KEYWORD)?.clone();
    utf8.decompress_text_with_limit(TEXT_BYTES_MAX).ok()?;
    utf8.get_text().ok()
}

/// The UserComment of a picture's EXIF.
fn comment_of(picture: &[u8]) -> Option<String> {
    let exif = exif::Reader::new().read_from_container(&mut Cursor::new(picture)).ok()?;
    let field = exif.get_field(exif::Tag::UserComment, exif::In::PRIMARY)?;
    let exif::Value::Undefined(comment, _) = &field.value else { return None };
    if let Some(text) = comment.strip_prefix(b"ASCII\0\0\0") {
        return Some(String::from_utf8_lossy(text).into_owned());
    }
    let units = comment.strip_prefix(b"UNICODE\0")?.chunks_exact(2);
    let unit = if exif.little_endian() { u16::from_le_bytes } else { u16::from_be_bytes };
    let units: Vec<u16> = units.map(|pair| unit([pair[0], pair[1]])).collect();
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A picture of one colour.
    pub(crate) fn png(width: u32, height: u32) -> Bytes {
        let mut bytes = Vec::new();
        let mut encoder = png::Encoder::new(&mut bytes, width, height);
        encoder.set_color(png::ColorType::Grayscale);
        encoder.set_depth(png::BitDepth::Eight);
        let mut writer = encoder.write_header().expect("a head");
        writer.write_image_data(&vec![7; (width * height) as usize]).expect("pixels");
        writer.finish().expect("an end");
        bytes.into()
    }

    fn asked(prompt: &str) -> wire::TextToImage {
        wire::TextToImage { prompt: prompt.to_owned(), steps: 9, seed: 42, ..Default::default() }
    }

    #[test]
    fn a_text_is_read_back_in_any_script_and_the_picture_stays() {
        for prompt in ["a cat", "a café, at night", "蓝色背景上的猫"] {
            let plain = png(32, 16);
            let text = infotext(&asked(prompt), 1, &plain, "z-image-turbo");
            let told = with_text(&plain, &text);
            assert_eq!(text_of(&told).as_deref(), Some(text.as_str()));
            assert_eq!(told, with_text(&plain, &text), "the same bytes each time");
            let decode = |png: &Bytes| {
                let mut reader = png::Decoder::new(Cursor::new(png)).read_info().expect("a PNG");
                let mut pixels = vec![0; 32 * 16];
                reader.next_frame(&mut pixels).expect("pixels");
                pixels
            };
            assert_eq!(decode(&plain), decode(&told));
            let picture = atelier_api::input_images::read(&plain).expect("a picture");
            let exif = Some(exif_of(&text));
            let jpeg = atelier_imaging::to_jpeg(&picture, 90, exif.clone());
            let webp = atelier_imaging::to_webp(&picture, exif);
            assert_eq!([jpeg, webp].map(|told| text_of(&told)), [Some(text.clone()), Some(text)]);
        }
    }

    #[test]
    fn a_compressed_text_is_read_up_to_its_bound() {
        let written = |text: &str| {
            let mut bytes = Vec::new();
            let mut writer = png::Encoder::new(&mut bytes, 1, 1).write_header().expect("a head");
            let mut chunk = png::text_metadata::ITXtChunk::new(KEYWORD, text);
            chunk.compressed = true;
            writer.write_text_chunk(&chunk).expect("a text");
            writer.write_image_data(&[7]).expect("pixels");
            writer.finish().expect("an end");
            bytes
        };
        assert_eq!(text_of(&written("a cat")).as_deref(), Some("a cat"));
        let long = "x".repeat(TEXT_BYTES_MAX + 1);
        assert_eq!(text_of(&written(&long[2..])).as_deref(), Some(&long[2..]));
        assert!(text_of(&written(&long)).is_none());
    }

    #[test]
    fn the_text_is_as_the_webui_writes_it() {
        let text = infotext(&asked("a cat"), 1, &png(32, 16), "z-image-turbo@0123456789ab");
        let expect = "a cat\nSteps: 9, Sampler: Euler, CFG scale: 0, Seed: 43, Size: 32x16, \
                      Model hash: 0123456789, Model: z-image-turbo";
        assert_eq!(text, expect);
        let guidance = wire::Guidance { scale: 3.3, negative_prompt: "blurry".to_owned() };
        let guided = wire::TextToImage { guidance: Some(guidance), ..asked("a cat") };
        let text = infotext(&guided, 0, &png(32, 16), "z-image");
        let expect = "a cat\nNegative prompt: blurry\nSteps: 9, Sampler: Euler, CFG scale: 4.3, Seed: 42, Size: 32x16, \
                      Model: z-image";
        assert_eq!(text, expect);
        assert_eq!(quoted("a: b, c"), "\"a: b, c\"");
    }

    #[test]
    fn what_is_no_picture_is_left_alone() {
        let bytes = Bytes::from_static(b"a picture");
        assert_eq!(with_text(&bytes, "text"), bytes);
        assert_eq!(text_of(&bytes), None);
        assert_eq!(text_of(&png(16, 16)), None);
    }
}
