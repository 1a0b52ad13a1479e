//! Reads the size of a PNG from its header, without decoding the image.

/// The first bytes of every PNG.
pub const SIGNATURE: &[u8] = b"\x89PNG\r\n\x1a\n";
/// The length of the signature and the first chunk, `IHDR`.
pub const HEAD_BYTES: usize = 8 + 4 + 4 + 13 + 4;

/// Width and height of a PNG.
pub fn size_of(png: &[u8]) -> Option<(u32, u32)> {
    let head = png.get(..HEAD_BYTES).filter(|head| head.starts_with(SIGNATURE))?;
    let number = |at: usize| head.get(at..at + 4)?.try_into().ok().map(u32::from_be_bytes);
    Some((number(16)?, number(20)?))
}
