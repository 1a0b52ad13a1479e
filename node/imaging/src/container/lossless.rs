//! Adds up the Huffman tables of a lossless WebP before the decoder builds them.
//!
//! An image of any size may declare 65,536 groups of codes. A group of ten bytes can need 70 KB in
//! `image-webp`, which has no limit for them. The groups follow the transforms and an image that
//! selects among them, so those are read too, but no pixel is kept.
//!
//! Source: RFC 9649, section 3.

use crate::Error;

/// The tables may take this much, and [`TABLE_BYTES_PER_BYTE`] for each byte of the stream.
const TABLE_BYTES_BASE: usize = 32 << 20;
const TABLE_BYTES_PER_BYTE: usize = 12;
/// The decoder looks up this many bits at once. Longer codes go into a tree.
const LOOKUP_BITS: usize = 10;
const LENGTH_MAX: usize = 15;
const LENGTH_ORDER: [usize; 19] =
    [17, 18, 0, 1, 2, 3, 4, 5, 16, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15];

/// Checks a stream from its first transform on.
pub(super) fn check(stream: &[u8], size: (u32, u32)) -> Result<(), Error> {
    let limit = TABLE_BYTES_BASE + TABLE_BYTES_PER_BYTE * stream.len();
    let mut reader = Reader { stream, bit: 0, table_bytes: 0 };
    let damaged = || Error::corrupt("the lossless stream is damaged or truncated");
    let (groups, cache) = reader.header(size.0 as usize, size.1 as usize).ok_or_else(damaged)?;
    for _ in 0..groups {
        reader.group(cache).ok_or_else(damaged)?;
        if reader.table_bytes > limit {
            let mib = limit >> 20;
            return Err(Error::corrupt(format!("its Huffman tables need more than {mib} MiB")));
        }
    }
    Ok(())
}

/// A canonical Huffman code.
struct Code {
    /// How many symbols have each length.
    counts: [usize; LENGTH_MAX + 1],
    /// In the order of their codes.
    symbols: Vec<usize>,
}

impl Code {
    fn of(lengths: &[usize]) -> Option<Code> {
        let mut symbols: Vec<_> = (0..lengths.len()).filter(|at| lengths[*at] > 0).collect();
        symbols.sort_by_key(|symbol| lengths[*symbol]);
        let (mut counts, mut used) = ([0; LENGTH_MAX + 1], 0_usize);
        for symbol in &symbols {
            counts[lengths[*symbol]] += 1;
            used += 1 << (LENGTH_MAX - lengths[*symbol]);
        }
        (symbols.len() == 1 || used == 1 << LENGTH_MAX).then_some(Code { counts, symbols })
    }

    /// Source: image-webp 0.2.4 `src/huffman.rs`, `build_implicit`.
    fn table_bytes(&self) -> usize {
        let longest = self.counts.iter().rposition(|count| *count > 0).unwrap_or(0);
        let in_tree: usize = self.counts[LOOKUP_BITS + 1..].iter().sum();
        (4 << longest.min(LOOKUP_BITS)) + 32 * in_tree
    }
}

struct Reader<'a> {
    stream: &'a [u8],
    bit: usize,
    /// What the decoder has allocated up to this bit.
    table_bytes: usize,
}

impl Reader<'_> {
    /// Returns the number of groups, and the size of the colour cache.
    fn header(&mut self, mut width: usize, height: usize) -> Option<(usize, usize)> {
        let mut seen = [false; 4];
        while self.bits(1)? == 1 {
            let transform = self.bits(2)?;
            if std::mem::replace(&mut seen[transform], true) {
                return None;
            }
            match transform {
                0 | 1 => _ = self.block_image(width, height)?,
                2 => {}
                _ => {
                    let colors = self.bits(8)? + 1;
                    self.image(colors)?;
                    let pixels_per_byte = match colors {
                        ..=2 => 8,
                        3..=4 => 4,
                        5..=16 => 2,
                        _ => 1,
                    };
                    width = width.div_ceil(pixels_per_byte);
                }
            }
        }
        let cache = self.cache()?;
        let last_group = if self.bits(1)? == 1 { self.block_image(width, height)? } else { 0 };
        Some((last_group + 1, cache))
    }

    /// Reads an image with one pixel for each block of the main one.
    fn block_image(&mut self, width: usize, height: usize) -> Option<usize> {
        let side = 4 << self.bits(3)?;
        self.image(width.div_ceil(side) * height.div_ceil(side))
    }

    /// Returns the largest pixel, with red and green as one number. Only literals add new values.
    fn image(&mut self, pixels: usize) -> Option<usize> {
        let cache = self.cache()?;
        let [green, red, blue, alpha, distance] = self.group(cache)?;
        let (mut read, mut largest) = (0, 0_usize);
        while read < pixels {
            read += match self.symbol(&green)? {
                low @ ..256 => {
                    largest = largest.max((self.symbol(&red)? << 8) | low);
                    self.symbol(&blue)?;
                    self.symbol(&alpha)?;
                    1
                }
                prefix @ 256..280 => {
                    let length = self.prefixed(prefix - 256)?;
                    let prefix = self.symbol(&distance)?;
                    self.prefixed(prefix)?;
                    length
                }
                _ => 1,
            };
        }
        Some(largest)
    }

    fn cache(&mut self) -> Option<usize> {
        if self.bits(1)? == 0 {
            return Some(0);
        }
        self.bits(4).filter(|bits| (1..=11).contains(bits)).map(|bits| 1 << bits)
    }

    fn group(&mut self, cache: usize) -> Option<[Code; 5]> {
        let mut code = |alphabet| self.code(alphabet);
        Some([code(280 + cache)?, code(256)?, code(256)?, code(256)?, code(40)?])
    }

    fn code(&mut self, alphabet: usize) -> Option<Code> {
        // The table's own fields.
        self.table_bytes += 128;
        if self.bits(1)? == 1 {
            let (has_second, is_wide) = (self.bits(1)? == 1, self.bits(1)? == 1);
            let mut symbols = vec![self.bits(if is_wide { 8 } else { 1 })?];
            if has_second {
                symbols.push(self.bits(8)?);
            }
            let mut counts = [0; LENGTH_MAX + 1];
            counts[1] = symbols.len();
            return symbols.iter().all(|it| *it < alphabet).then_some(Code { counts, symbols });
        }
        let code = Code::of(&self.lengths(alphabet)?)?;
        // The lengths are freed again. They count so that the time is bounded too.
        self.table_bytes += code.table_bytes() + alphabet;
        Some(code)
    }

    fn lengths(&mut self, alphabet: usize) -> Option<Vec<usize>> {
        let mut of_lengths = [0; LENGTH_ORDER.len()];
        for at in &LENGTH_ORDER[..4 + self.bits(4)?] {
            of_lengths[*at] = self.bits(3)?;
        }
        let code = Code::of(&of_lengths)?;
        let mut left = alphabet;
        if self.bits(1)? == 1 {
            let width = 2 + 2 * self.bits(3)?;
            left = 2 + self.bits(width)?;
        }
        let (mut lengths, mut previous) = (Vec::with_capacity(alphabet), 8);
        while left > 0 && lengths.len() < alphabet {
            left -= 1;
            let (length, count) = match self.symbol(&code)? {
                16 => (previous, 3 + self.bits(2)?),
                17 => (0, 3 + self.bits(3)?),
                18 => (0, 11 + self.bits(7)?),
                length => (length, 1),
            };
            previous = if length > 0 { length } else { previous };
            lengths.resize(lengths.len() + count, length);
        }
        (lengths.len() <= alphabet).then_some(lengths)
    }

    /// Reads the extra bits of a length or a distance.
    fn prefixed(&mut self, prefix: usize) -> Option<usize> {
        if prefix < 4 {
            return Some(prefix + 1);
        }
        let extra = (prefix - 2) / 2;
        Some(((2 + prefix % 2) << extra) + self.bits(extra)? + 1)
    }

    fn symbol(&mut self, code: &Code) -> Option<usize> {
        if let [only] = code.symbols[..] {
            return Some(only);
        }
        // `rank` counts from the first code of the current length.
        let (mut rank, mut shorter) = (0, 0);
        for &count in &code.counts[1..] {
            rank = 2 * rank + self.bits(1)?;
            if rank < count {
                return Some(code.symbols[shorter + rank]);
            }
            rank -= count;
            shorter += count;
        }
        None
    }

    fn bits(&mut self, count: usize) -> Option<usize> {
        let mut value = 0;
        for place in 0..count {
            let byte = *self.stream.get(self.bit / 8)?;
            value |= usize::from((byte >> (self.bit % 8)) & 1) << place;
            self.bit += 1;
        }
        Some(value)
    }
}
