//! Puts the parameter text into image files, where stable-diffusion-webui puts it.

use bytes::Bytes;

/// The keyword of the text in a PNG.
pub const KEYWORD: &str = "parameters";
/// The first bytes of every PNG.
pub const SIGNATURE: &[u8] = b"\x89PNG\r\n\x1a\n";
/// The length of the signature and the first chunk, `IHDR`.
pub const HEAD_BYTES: usize = 8 + 4 + 4 + 13 + 4;

/// Reads the width and height of a PNG from its header.
pub fn size_of(png: &[u8]) -> Option<(u32, u32)> {
    let head = png.get(..HEAD_BYTES).filter(|head| head.starts_with(SIGNATURE))?;
    let number = |at: usize| head.get(at..at + 4)?.try_into().ok().map(u32::from_be_bytes);
    Some((number(16)?, number(20)?))
}

/// Inserts a text after a PNG's header. Without a text, or for other data, nothing changes.
pub fn in_png(png: &Bytes, text: &str) -> Bytes {
    if text.is_empty() || size_of(png).is_none() {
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

/// Encodes a text as an EXIF UserComment, for JPEG and WebP.
pub fn as_exif(text: &str) -> Vec<u8> {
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
