//! Reads the texts in which tools store an image's generation parameters.

use crate::container::{self, png};
use crate::format;
use fdeflate::{BoundedDecompressionError, decompress_to_vec_bounded};
use image::ImageFormat;
use std::borrow::Cow;

/// A ComfyUI graph may contain images in base64.
const STORED_BYTES_MAX: usize = 8 << 20;
/// For a compressed text, which may be a thousand times as long as its chunk.
const INFLATED_BYTES_MAX: usize = 1 << 20;
/// Places that are tried as the start of EXIF data, in a format whose container is not parsed.
const CANDIDATES_MAX: usize = 16;
const EXIF_DIRECTORY: u32 = 0x8769;
const USER_COMMENT: u32 = 0x9286;
/// The tags Model and Make, which ComfyUI's savers use for their graph.
const GRAPH_TAGS: [u32; 2] = [0x0110, 0x010f];
const JPEG_COMMENT: u8 = 0xfe;
const JPEG_START_OF_SCAN: u8 = 0xda;
const XML_ENTITIES: [(&str, &str); 5] =
    [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];

/// A text is above its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the text has more than {bytes_max} bytes")]
#[non_exhaustive]
pub struct TextTooLong {
    /// The limit, which is lower for a compressed text.
    pub bytes_max: usize,
}

/// Returns a PNG's first text with this keyword, unless it is damaged. No other chunk is decoded.
///
/// # Errors
/// If the text has more than 8 MiB, or is compressed and expands to more than 1 MiB.
pub fn png_text(file: &[u8], keyword: &str) -> Result<Option<String>, TextTooLong> {
    let found = png::chunks(file).find_map(|chunk| text_of(&chunk, keyword));
    let Some(Text { bytes, is_compressed, is_utf8 }) = found else { return Ok(None) };
    let bytes = match is_compressed {
        false => Cow::Borrowed(limited(bytes)?),
        true => match decompress_to_vec_bounded(bytes, INFLATED_BYTES_MAX) {
            Ok(bytes) => Cow::Owned(bytes),
            Err(BoundedDecompressionError::OutputTooLarge { .. }) => {
                return Err(TextTooLong { bytes_max: INFLATED_BYTES_MAX });
            }
            Err(_) => return Ok(None),
        },
    };
    Ok(match is_utf8 {
        true => String::from_utf8(bytes.into_owned()).ok(),
        false => Some(bytes.iter().copied().map(char::from).collect()),
    })
}

struct Text<'a> {
    bytes: &'a [u8],
    is_compressed: bool,
    is_utf8: bool,
}

fn text_of<'a>(chunk: &png::Chunk<'a>, keyword: &str) -> Option<Text<'a>> {
    let rest = chunk.data.strip_prefix(keyword.as_bytes())?.strip_prefix(b"\0")?;
    match (chunk.kind, rest) {
        (b"tEXt", bytes) => Some(Text { bytes, is_compressed: false, is_utf8: false }),
        (b"zTXt", [_, bytes @ ..]) => Some(Text { bytes, is_compressed: true, is_utf8: false }),
        (b"iTXt", [flag, _, rest @ ..]) => {
            // A language and a translated keyword come first.
            let bytes = rest.splitn(3, |byte| *byte == 0).nth(2)?;
            Some(Text { bytes, is_compressed: *flag != 0, is_utf8: true })
        }
        _ => None,
    }
}

/// Returns the parameters of a file that is not a PNG: its [`user_comment`], or else the JPEG
/// comment or the XMP element that stable-diffusion.cpp writes.
///
/// # Errors
/// If the text has more than 8 MiB.
pub fn comment(file: &[u8]) -> Result<Option<String>, TextTooLong> {
    if let Some(comment) = user_comment(file)? {
        return Ok(Some(comment));
    }
    let mut comments = jpeg_segments(file).filter(|(marker, _)| *marker == JPEG_COMMENT);
    if let Some(text) = comments.find_map(|(_, data)| data.strip_prefix(b"parameters\0")) {
        return Ok(Some(terminated(text)));
    }
    let Some((_, xmp)) = webp_chunks(file).find(|(kind, _)| *kind == b"XMP ") else {
        return Ok(None);
    };
    let xmp = String::from_utf8_lossy(limited(xmp)?);
    let element = xmp.split_once("<sdcpp:parameters>").and_then(|(_, rest)| rest.split_once('<'));
    let unescape = |text: String, (entity, c): &(&str, &str)| text.replace(entity, c);
    Ok(element.map(|(text, _)| XML_ENTITIES.iter().fold(text.to_owned(), unescape)))
}

/// Returns the graph that ComfyUI has stored in the EXIF data of a WebP or a JPEG.
///
/// # Errors
/// If the graph has more than 8 MiB.
pub fn exif_graph(file: &[u8]) -> Result<Option<String>, TextTooLong> {
    let parts = format::detect(file).and_then(|format| container::split(file, format));
    let Some(tiff) = parts.ok().and_then(|parts| Tiff::of(parts.exif)) else { return Ok(None) };
    let graph = GRAPH_TAGS.into_iter().find_map(|tag| {
        let (length, start) = tiff.entry(tiff.number(4, 4)?, tag)?;
        let text = tiff.bytes.get(start as usize..)?.get(..length as usize)?;
        text.strip_prefix(b"prompt:").or_else(|| text.strip_prefix(b"Prompt:"))
    });
    graph.map(|graph| limited(graph).map(terminated)).transpose()
}

/// Reads the width and height of a PNG, a JPEG or a WebP from its header.
///
/// Source: ITU-T T.81, section B.2.2; RFC 9649, sections 2.7 and 3.4; RFC 6386, section 9.1.
pub fn size(file: &[u8]) -> Option<(u32, u32)> {
    let big = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte));
    let little =
        |bytes: &[u8]| bytes.iter().rfold(0, |number, byte| number << 8 | u32::from(*byte));
    let size = match format::detect(file).ok()? {
        ImageFormat::Png => (big(file.get(16..20)?), big(file.get(20..24)?)),
        ImageFormat::Jpeg => {
            let (_, frame) = jpeg_segments(file).find(|it| matches!(it.0, 0xc0..=0xc2))?;
            (big(frame.get(3..5)?), big(frame.get(1..3)?))
        }
        _ => match webp_chunks(file).next()? {
            (b"VP8X", data) => (little(data.get(4..7)?) + 1, little(data.get(7..10)?) + 1),
            (b"VP8L", data) => {
                let bits = little(data.get(1..5)?);
                ((bits & 0x3fff) + 1, (bits >> 14 & 0x3fff) + 1)
            }
            (_, data) => (little(data.get(6..8)?) & 0x3fff, little(data.get(8..10)?) & 0x3fff),
        },
    };
    Some(size).filter(|(width, height)| *width > 0 && *height > 0)
}

/// Iterates over the markers and the data of a JPEG's segments, up to its first scan.
pub(crate) fn jpeg_segments(file: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    let mut rest = file.strip_prefix(b"\xff\xd8").unwrap_or_default();
    std::iter::from_fn(move || {
        let at = rest.windows(2).position(|pair| matches!(pair, [0xff, 0xc0..=0xfe]))?;
        let (&[_, marker, high, low], after) = rest[at..].split_first_chunk::<4>()?;
        let length = usize::from(u16::from_be_bytes([high, low])).checked_sub(2)?;
        let (data, after) = after.split_at_checked(length)?;
        rest = after;
        (marker != JPEG_START_OF_SCAN).then_some((marker, data))
    })
}

/// Iterates over the kinds and the data of a WebP's chunks.
pub(crate) fn webp_chunks(file: &[u8]) -> impl Iterator<Item = (&[u8; 4], &[u8])> {
    let mut rest = file.get(8..).and_then(|it| it.strip_prefix(b"WEBP")).unwrap_or_default();
    std::iter::from_fn(move || {
        let (kind, after) = rest.split_first_chunk::<4>()?;
        let (length, after) = after.split_first_chunk::<4>()?;
        let (data, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        rest = after.get(data.len() % 2..).unwrap_or_default();
        Some((kind, data))
    })
}

/// Decodes UTF-8 up to a NUL.
fn terminated(text: &[u8]) -> String {
    String::from_utf8_lossy(text.split(|byte| *byte == 0).next().unwrap_or(text)).into_owned()
}

/// Returns the EXIF UserComment of an image, also of an AVIF, a HEIC or a TIFF.
///
/// # Errors
/// If the comment has more than 8 MiB.
pub fn user_comment(file: &[u8]) -> Result<Option<String>, TextTooLong> {
    let found = match format::detect(file) {
        Ok(format) => container::split(file, format).ok().and_then(|it| comment_of(it.exif)),
        Err(_) => {
            let starts = (0..file.len()).filter_map(|at| Tiff::of(&file[at..]));
            starts.take(CANDIDATES_MAX).find_map(|tiff| comment_of(tiff.bytes))
        }
    };
    let Some((comment, is_little_endian)) = found else { return Ok(None) };
    if let Some(text) = limited(comment)?.strip_prefix(b"ASCII\0\0\0") {
        return Ok(Some(String::from_utf8_lossy(text).into_owned()));
    }
    let Some(text) = comment.strip_prefix(b"UNICODE\0") else {
        // ComfyUI's SaveImagePlus writes JSON without naming an encoding.
        return Ok(comment.starts_with(b"{").then(|| terminated(comment)));
    };

    // Civitai's byte order is not that of its header. The high byte of ASCII is zero.
    let pairs = text.as_chunks::<2>().0;
    let zeros = |at: usize| pairs.iter().filter(|pair| pair[at] == 0).count();
    let is_little_endian =
        if zeros(0) == zeros(1) { is_little_endian } else { zeros(1) > zeros(0) };
    let unit = if is_little_endian { u16::from_le_bytes } else { u16::from_be_bytes };
    let chars = char::decode_utf16(pairs.iter().map(|pair| unit(*pair)));
    Ok(Some(chars.map(|it| it.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()))
}

/// Reads two directories and no others: they may overlap, so listing all entries is quadratic.
fn comment_of(exif: &[u8]) -> Option<(&[u8], bool)> {
    let tiff = Tiff::of(exif)?;
    let first = tiff.number(4, 4)?;
    let standard =
        tiff.entry(first, EXIF_DIRECTORY).and_then(|(_, at)| tiff.entry(at, USER_COMMENT));
    // SaveImagePlus writes it into the first directory.
    let (length, start) = standard.or_else(|| tiff.entry(first, USER_COMMENT))?;
    Some((exif.get(start as usize..)?.get(..length as usize)?, tiff.is_little_endian))
}

/// Source: Exif 2.32, section 4.6.2.
struct Tiff<'a> {
    bytes: &'a [u8],
    is_little_endian: bool,
}

impl<'a> Tiff<'a> {
    fn of(bytes: &'a [u8]) -> Option<Self> {
        match bytes {
            [b'I', b'I', 42, 0, ..] => Some(Tiff { bytes, is_little_endian: true }),
            [b'M', b'M', 0, 42, ..] => Some(Tiff { bytes, is_little_endian: false }),
            _ => None,
        }
    }

    /// Returns the count and the offset of a directory's entry.
    fn entry(&self, directory: u32, tag: u32) -> Option<(u32, u32)> {
        let start = directory as usize;
        let mut entries = (0..self.number(start, 2)? as usize).map(|index| start + 2 + 12 * index);
        let at = entries.find(|at| self.number(*at, 2) == Some(tag))?;
        Some((self.number(at + 4, 4)?, self.number(at + 8, 4)?))
    }

    fn number(&self, at: usize, length: usize) -> Option<u32> {
        let bytes = self.bytes.get(at..)?.get(..length)?.iter();
        let append = |number: u32, byte: &u8| (number << 8) | u32::from(*byte);
        Some(if self.is_little_endian {
            bytes.rev().fold(0, append)
        } else {
            bytes.fold(0, append)
        })
    }
}

fn limited(text: &[u8]) -> Result<&[u8], TextTooLong> {
    match text.len() {
        ..=STORED_BYTES_MAX => Ok(text),
        _ => Err(TextTooLong { bytes_max: STORED_BYTES_MAX }),
    }
}
