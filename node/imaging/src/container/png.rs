//! The chunks of a PNG.
//!
//! Source: PNG Specification, third edition, sections 5 and 11.

use super::{PROFILE_BYTES_MAX, Parts, Profile, up_to};
use fdeflate::decompress_to_vec_bounded;

pub(crate) const SIGNATURE: &[u8] = b"\x89PNG\r\n\x1a\n";
/// The colour type of an image whose pixels are indexes into its palette.
const INDEXED: u8 = 3;

pub(crate) struct Chunk<'a> {
    pub(crate) kind: &'a [u8; 4],
    pub(crate) data: &'a [u8],
    /// With its length, kind and checksum.
    whole: &'a [u8],
}

/// Iterates over the chunks. The last one of a truncated file is incomplete.
pub(crate) fn chunks(file: &[u8]) -> impl Iterator<Item = Chunk<'_>> {
    let mut rest = file.strip_prefix(SIGNATURE).unwrap_or_default();
    std::iter::from_fn(move || {
        let (length, after) = rest.split_first_chunk::<4>()?;
        let (kind, after) = after.split_first_chunk::<4>()?;
        let data = up_to(after, u32::from_be_bytes(*length) as usize);
        let whole = up_to(rest, data.len() + 12);
        rest = if kind == b"IEND" { &[] } else { &rest[whole.len()..] };
        Some(Chunk { kind, data, whole })
    })
}

/// Keeps the critical chunks and the transparency. Of an animation, the default image remains.
pub(super) fn split(file: &[u8]) -> Parts<'_> {
    let mut pixels = Vec::with_capacity(file.len());
    pixels.extend_from_slice(SIGNATURE);
    let (mut exif, mut profile, mut is_header) = (None, None, true);
    let is_indexed = chunks(file).next().is_some_and(|header| header.data.get(9) == Some(&INDEXED));
    for Chunk { kind, data, whole } in chunks(file) {
        is_header &= kind != b"IDAT";
        match kind {
            b"eXIf" if is_header => exif = exif.or(Some(data)),
            b"iCCP" if is_header => profile = profile.or(Some(data)),
            // No pixel uses this palette, but the decoder would refuse the file if it is damaged.
            b"PLTE" if !is_indexed => {}
            _ if kind == b"tRNS" || !kind[0].is_ascii_lowercase() => {
                pixels.extend_from_slice(whole)
            }
            _ => {}
        }
    }
    Parts {
        pixels: pixels.into(),
        exif: exif.unwrap_or_default(),
        profile: profile.map_or(Profile::Absent, inflated),
        is_truncated: false,
    }
}

/// Reads a name, a zero, the compression method and the compressed profile.
fn inflated(data: &[u8]) -> Profile {
    let compressed = data.splitn(2, |byte| *byte == 0).nth(1).and_then(|rest| rest.get(1..));
    let profile = compressed.and_then(|it| decompress_to_vec_bounded(it, PROFILE_BYTES_MAX).ok());
    profile.map_or(Profile::Unusable, Profile::Present)
}
