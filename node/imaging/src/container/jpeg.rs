//! The segments of a JPEG.
//!
//! Source: ITU-T T.81, annex B; ICC.1:2022, annex B.4.

use super::{Parts, Profile};
use crate::Error;

const END_OF_IMAGE: u8 = 0xd9;
const START_OF_SCAN: u8 = 0xda;
const APP1: u8 = 0xe1;
const APP2: u8 = 0xe2;
/// Each scan may be a pass over all pixels. Encoders write about ten.
const SCANS_MAX: usize = 100;
/// The pieces of a profile are numbered in one byte.
const PIECES_MAX: usize = 255;

/// Drops comments, what follows the image, and the application segments except JFIF's and Adobe's,
/// which define the colour space.
pub(super) fn split(file: &[u8]) -> Result<Parts<'_>, Error> {
    let (start, mut rest) = file.split_at(2);
    let mut pixels = Vec::with_capacity(file.len());
    pixels.extend_from_slice(start);
    let (mut exif, mut pieces, mut scans) = (None, Vec::new(), 0);
    let is_truncated = loop {
        let Some(at) = next_marker(rest) else { break true };
        // Before the first scan, such bytes are padding.
        if scans > 0 {
            pixels.extend_from_slice(&rest[..at]);
        }
        let marker = rest[at + 1];
        if marker == END_OF_IMAGE {
            pixels.extend_from_slice(&rest[at..at + 2]);
            break false;
        }
        let Some((segment, after)) = split_segment(&rest[at..]) else { break true };
        match (marker, &segment[4..]) {
            (APP1, data) if scans == 0 => exif = exif.or(data.strip_prefix(b"Exif\0\0")),
            (APP2, data) if scans == 0 && pieces.len() < PIECES_MAX => {
                pieces.extend(data.strip_prefix(b"ICC_PROFILE\0").filter(|it| it.len() > 2));
            }
            (APP1..=0xed | 0xef..=0xfe, _) => {}
            _ => pixels.extend_from_slice(segment),
        }
        scans += usize::from(marker == START_OF_SCAN);
        if scans > SCANS_MAX {
            return Err(Error::corrupt(format!("more than {SCANS_MAX} scans")));
        }
        rest = after;
    };
    // A piece begins with its number and the number of pieces.
    pieces.sort_by_key(|piece: &&[u8]| piece[0]);
    let profile = Profile::joined(&pieces.iter().map(|piece| &piece[2..]).collect::<Vec<_>>());
    Ok(Parts { pixels: pixels.into(), exif: exif.unwrap_or_default(), profile, is_truncated })
}

/// Finds the next segment or the end of the image. Restart markers are part of a scan's data.
fn next_marker(bytes: &[u8]) -> Option<usize> {
    bytes.windows(2).position(|pair| matches!(pair, [0xff, 0xc0..=0xcf | 0xd9..=0xfe]))
}

/// A segment is a marker, a length that counts itself, and data.
fn split_segment(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let &[_, _, high, low] = bytes.first_chunk::<4>()?;
    bytes.split_at_checked(2 + usize::from(u16::from_be_bytes([high, low]).max(2)))
}
