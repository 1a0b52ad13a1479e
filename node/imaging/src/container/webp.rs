//! The chunks of a WebP.
//!
//! The decoder reads metadata only on request, so it gets the whole file. Of an animation it
//! decodes the first frame.
//!
//! Source: RFC 9649, section 2; RFC 6386, section 9.1.

use super::{Parts, Profile, lossless, up_to};
use crate::Error;

/// The bit of an animation in the first byte of `VP8X`.
const ANIMATED: u8 = 2;

type Size = (u32, u32);

pub(super) fn split(file: &[u8]) -> Parts<'_> {
    let find = |kind| first(body(file), kind).unwrap_or_default();
    let exif = find(b"EXIF");
    Parts {
        pixels: file.into(),
        exif: exif.strip_prefix(b"Exif\0\0").unwrap_or(exif),
        profile: Profile::joined(&[find(b"ICCP")]),
        is_truncated: false,
    }
}

/// Refuses a frame that needs more memory than an image of the file's stated size.
pub(crate) fn check_frame(file: &[u8], canvas: Size) -> Result<(), Error> {
    let body = body(file);
    let flags = match chunks(body).next() {
        Some((b"VP8X", &[flags, ..])) => flags,
        Some((kind, data)) => return check_chunk(kind, data, canvas),
        None => return Ok(()),
    };
    match first(body, b"ANMF") {
        None => [b"ALPH", b"VP8 ", b"VP8L"].into_iter().try_for_each(|kind| {
            first(body, kind).map_or(Ok(()), |data| check_chunk(kind, data, canvas))
        }),
        Some(frame) if flags & ANIMATED != 0 => check_animated(frame, canvas),
        Some(_) => Err(Error::corrupt("a still image has an animation frame")),
    }
}

fn check_animated(frame: &[u8], canvas: Size) -> Result<(), Error> {
    let damaged = || Error::corrupt("the first frame is damaged");
    let (head, rest) = frame.split_first_chunk::<16>().ok_or_else(damaged)?;
    let side = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], 0]) + 1;
    let size = within((side(6), side(9)), canvas)?;
    let mut chunks = chunks(rest);
    let (kind, data) = chunks.next().ok_or_else(damaged)?;
    check_chunk(kind, data, size)?;
    match kind {
        // The decoder reads the next chunk as the colours, whatever its name.
        b"ALPH" => check_chunk(b"VP8 ", chunks.next().ok_or_else(damaged)?.1, size),
        _ => Ok(()),
    }
}

fn check_chunk(kind: &[u8; 4], data: &[u8], size: Size) -> Result<(), Error> {
    const SIDE: u32 = 0x3fff;
    match (kind, data) {
        (b"VP8 ", &[_, _, _, 0x9d, 0x01, 0x2a, a, b, c, d, ..]) => {
            let sides = u32::from_le_bytes([a, b, c, d]);
            within((sides & SIDE, (sides >> 16) & SIDE), size).map(drop)
        }
        (b"VP8L", &[0x2f, a, b, c, d, ..]) => {
            let sides = u32::from_le_bytes([a, b, c, d]);
            let own = within(((sides & SIDE) + 1, ((sides >> 14) & SIDE) + 1), size)?;
            lossless::check(&data[5..], own)
        }
        // The two lowest bits are 1 for a compressed alpha channel.
        (b"ALPH", [method, stream @ ..]) if method & 3 == 1 => lossless::check(stream, size),
        _ => Ok(()),
    }
}

fn within((width, height): Size, outer: Size) -> Result<Size, Error> {
    match width <= outer.0 && height <= outer.1 {
        true => Ok((width, height)),
        false => Err(Error::corrupt(format!("a frame of {width}x{height} exceeds the image"))),
    }
}

/// Skips `RIFF`, the length and `WEBP`.
fn body(file: &[u8]) -> &[u8] {
    file.get(12..).unwrap_or_default()
}

fn first<'a>(body: &'a [u8], kind: &[u8; 4]) -> Option<&'a [u8]> {
    chunks(body).find(|chunk| chunk.0 == kind).map(|chunk| chunk.1)
}

fn chunks(mut rest: &[u8]) -> impl Iterator<Item = (&[u8; 4], &[u8])> {
    std::iter::from_fn(move || {
        let (kind, after) = rest.split_first_chunk::<4>()?;
        let (length, after) = after.split_first_chunk::<4>()?;
        let data = up_to(after, u32::from_le_bytes(*length) as usize);
        rest = after.get(data.len().next_multiple_of(2)..).unwrap_or_default();
        Some((kind, data))
    })
}
