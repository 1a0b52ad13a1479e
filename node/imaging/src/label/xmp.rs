//! Reads and replaces the XMP packet of a PNG, a JPEG or a WebP.

use crate::container::png;
use crate::format;
use crate::metadata::{jpeg_segments, png_text, size, webp_chunks};
use bytes::Bytes;
use image::ImageFormat;

const PNG_KEYWORD: &str = "XML:com.adobe.xmp";
const JPEG_PREFIX: &[u8] = b"http://ns.adobe.com/xap/1.0/\0";
const APP0: u8 = 0xe0;
const APP1: u8 = 0xe1;
const APP13: u8 = 0xed;
const COMMENT: u8 = 0xfe;
const START_OF_SCAN: u8 = 0xda;
/// Bits of the first byte of `VP8X`. A `VP8L` header has the same bit for alpha in its fifth byte.
const HAS_XMP: u8 = 0x04;
const HAS_EXIF: u8 = 0x08;
const HAS_ALPHA: u8 = 0x10;

/// Returns a file's first packet.
pub(super) fn read(file: &[u8]) -> Option<String> {
    let packet = match format::detect(file).ok()? {
        ImageFormat::Png => return png_text(file, PNG_KEYWORD).ok()?,
        ImageFormat::Jpeg => jpeg_segments(file)
            .find_map(|(marker, data)| data.strip_prefix(JPEG_PREFIX).filter(|_| marker == APP1))?,
        _ => webp_chunks(file).find(|(kind, _)| *kind == b"XMP ")?.1,
    };
    String::from_utf8(packet.to_vec()).ok()
}

/// Makes `packet` a file's only one. An empty packet removes the XMP, the EXIF and all texts.
/// Returns `None` if the file is damaged or cannot hold it.
pub(super) fn write(file: &[u8], packet: &str) -> Option<Bytes> {
    let written = match format::detect(file).ok()? {
        ImageFormat::Png => in_png(file, packet.as_bytes()),
        ImageFormat::Jpeg => in_jpeg(file, packet.as_bytes()),
        _ => in_webp(file, packet.as_bytes()),
    };
    written.map(Bytes::from)
}

/// The packet precedes the pixels, because many readers stop there.
fn in_png(file: &[u8], packet: &[u8]) -> Option<Vec<u8>> {
    let keyword = [PNG_KEYWORD.as_bytes(), b"\0"].concat();
    // Uncompressed, and without a language or a translated keyword.
    let body = [b"iTXt", &keyword[..], &[0; 4], packet].concat();
    let length = u32::try_from(body.len() - 4).ok()?.to_be_bytes();
    let mut pending = Some([&length, &body[..], &crc32fast::hash(&body).to_be_bytes()].concat());
    let (mut written, mut offset) = (png::SIGNATURE.to_vec(), png::SIGNATURE.len());
    for png::Chunk { kind, data, .. } in png::chunks(file) {
        let whole = file.get(offset..offset + data.len() + 12)?;
        offset += whole.len();
        if kind == b"IDAT" {
            written.extend(pending.take().filter(|_| !packet.is_empty()).unwrap_or_default());
        }
        // ComfyUI stores the graph of an animation in `comf`.
        let is_text = matches!(kind, b"iTXt" | b"tEXt" | b"zTXt" | b"eXIf" | b"comf");
        if !(is_text && (packet.is_empty() || data.starts_with(&keyword))) {
            written.extend_from_slice(whole);
        }
    }
    written.extend_from_slice(file.get(offset..)?);
    pending.is_none().then_some(written)
}

/// The packet follows the segments of JFIF and EXIF, which must come first.
fn in_jpeg(file: &[u8], packet: &[u8]) -> Option<Vec<u8>> {
    let length = u16::try_from(2 + JPEG_PREFIX.len() + packet.len()).ok()?.to_be_bytes();
    let mut pending = Some([&[0xff, APP1], &length, JPEG_PREFIX, packet].concat());
    let (start, mut rest) = file.split_at_checked(2)?;
    let mut written = start.to_vec();
    loop {
        // Fill bytes may precede a marker.
        while rest.starts_with(&[0xff, 0xff]) {
            rest = &rest[1..];
        }
        let &[0xff, marker @ 0xc0..=0xfe, high, low, ..] = rest else { return None };
        let length = usize::from(u16::from_be_bytes([high, low]));
        let (segment, after) = rest.split_at_checked(2 + length)?;
        let data = segment.get(4..)?;
        if marker != APP0 && !data.starts_with(b"Exif\0") {
            written.extend(pending.take().filter(|_| !packet.is_empty()).unwrap_or_default());
        }
        if marker == START_OF_SCAN {
            written.extend_from_slice(rest);
            return pending.is_none().then_some(written);
        }
        let is_text = matches!(marker, APP1 | APP13 | COMMENT);
        if !(is_text && (packet.is_empty() || data.starts_with(JPEG_PREFIX))) {
            written.extend_from_slice(segment);
        }
        rest = after;
    }
}

/// Only the extended format has metadata, so a simple file gets a `VP8X` header.
fn in_webp(file: &[u8], packet: &[u8]) -> Option<Vec<u8>> {
    let length = u32::from_le_bytes(*file.get(4..)?.first_chunk()?) as usize;
    let (file, trailer) = file.split_at_checked(length.checked_add(8)?)?;
    let lengths = webp_chunks(file).map(|(_, data)| 8 + data.len().next_multiple_of(2));
    if 12 + lengths.sum::<usize>() < file.len() {
        return None;
    }
    let flags = match webp_chunks(file).next()? {
        (b"VP8X", data) => *data.first()?,
        (b"VP8L", data) => data.get(4)? & HAS_ALPHA,
        (b"VP8 ", _) => 0,
        _ => return None,
    };
    let [width, height] = <[u32; 2]>::from(size(file)?).map(|side| (side - 1).to_le_bytes());
    let flags = if packet.is_empty() { flags & !(HAS_XMP | HAS_EXIF) } else { flags | HAS_XMP };
    let header = [&[flags, 0, 0, 0], &width[..3], &height[..3]].concat();
    let others = webp_chunks(file).filter(|(kind, _)| !matches!(*kind, b"VP8X" | b"XMP "));
    let chunks = [(b"VP8X", &header[..])].into_iter().chain(others).chain([(b"XMP ", packet)]);
    let mut body = b"WEBP".to_vec();
    let is_removed = |kind| packet.is_empty() && [b"XMP ", b"EXIF"].contains(&kind);
    for (kind, data) in chunks.filter(|(kind, _)| !is_removed(*kind)) {
        body.extend_from_slice(kind);
        body.extend(u32::try_from(data.len()).ok()?.to_le_bytes());
        body.extend_from_slice(data);
        body.resize(body.len().next_multiple_of(2), 0);
    }
    Some([b"RIFF", &u32::try_from(body.len()).ok()?.to_le_bytes(), &body[..], trailer].concat())
}
