//! Reads the texts in which tools store an image's generation parameters.

use crate::container::{self, png};
use crate::format;
use fdeflate::{BoundedDecompressionError, decompress_to_vec_bounded};
use std::borrow::Cow;

/// A ComfyUI graph may contain images in base64.
const STORED_BYTES_MAX: usize = 8 << 20;
/// For a compressed text, which may be a thousand times as long as its chunk.
const INFLATED_BYTES_MAX: usize = 1 << 20;
/// Places that are tried as the start of EXIF data, in a format whose container is not parsed.
const CANDIDATES_MAX: usize = 16;
const EXIF_DIRECTORY: u32 = 0x8769;
const USER_COMMENT: u32 = 0x9286;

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
    let unit = if is_little_endian { u16::from_le_bytes } else { u16::from_be_bytes };
    Ok(comment.strip_prefix(b"UNICODE\0").map(|text| {
        let units = text.as_chunks::<2>().0.iter().map(|pair| unit(*pair));
        char::decode_utf16(units).map(|it| it.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
    }))
}

/// Reads two directories and no others: they may overlap, so listing all entries is quadratic.
fn comment_of(exif: &[u8]) -> Option<(&[u8], bool)> {
    let tiff = Tiff::of(exif)?;
    let (_, directory) = tiff.entry(tiff.number(4, 4)?, EXIF_DIRECTORY)?;
    let (length, start) = tiff.entry(directory, USER_COMMENT)?;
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
