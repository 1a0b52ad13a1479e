//! The pieces in which large files are transferred, and their hashes.
//!
//! A file's digest is its BLAKE3 hash. Its *outline* lists the BLAKE3 chaining value of each piece,
//! which are nodes of the same hash tree. A receiver checks the outline against the digest and each
//! piece against the outline, so it can trust a piece from any source and hashes no byte twice.
//!
//! Source: the BLAKE3 specification, section 2.1, "Tree Structure".

use blake3::hazmat::{HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root};
use std::ops::Range;

/// The length of every piece but the last. A power of two, so that a piece is a subtree.
pub const PIECE_BYTES: u64 = 4 << 20;
/// The largest file, whose outline has 2 MiB.
pub const FILE_BYTES_MAX: u64 = 256 << 30;

/// The hash of a piece or of a file.
pub type Hash = [u8; 32];

/// Counts the pieces of a file. An empty file has one.
pub fn count(file_bytes: u64) -> u32 {
    u32::try_from(file_bytes.div_ceil(PIECE_BYTES).max(1)).unwrap_or(u32::MAX)
}

/// Returns the bytes of a file that a piece covers; empty beyond the file's end.
pub fn range(file_bytes: u64, piece: u32) -> Range<u64> {
    let start = (u64::from(piece) * PIECE_BYTES).min(file_bytes);
    start..(start + PIECE_BYTES).min(file_bytes)
}

/// Hashes a piece; `None` if the file has no such piece, or `data` has another length.
pub fn hash(file_bytes: u64, piece: u32, data: &[u8]) -> Option<Hash> {
    let Range { start, end } = range(file_bytes, piece);
    if piece >= count(file_bytes) || data.len() as u64 != end - start {
        return None;
    }
    Some(match count(file_bytes) {
        1 => blake3::hash(data).into(),
        _ => blake3::Hasher::new().set_input_offset(start).update(data).finalize_non_root(),
    })
}

/// Returns the digest that an outline implies; `None` if it does not fit the file's length.
pub fn digest(file_bytes: u64, outline: &[u8]) -> Option<Hash> {
    let (hashes, rest) = outline.as_chunks();
    if !rest.is_empty() || hashes.len() != count(file_bytes) as usize {
        return None;
    }
    Some(match children(hashes) {
        Some((left, right)) => merge_subtrees_root(&left, &right, Mode::Hash).into(),
        None => hashes[0],
    })
}

/// Hashes the two subtrees; the left one has the largest power of two of pieces that leaves a rest.
fn children(hashes: &[Hash]) -> Option<(Hash, Hash)> {
    let subtree = |hashes: &[Hash]| match children(hashes) {
        Some((left, right)) => merge_subtrees_non_root(&left, &right, Mode::Hash),
        None => hashes[0],
    };
    let (left, right) = hashes.split_at(1 << (hashes.len() - 1).checked_ilog2()?);
    Some((subtree(left), subtree(right)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outline_gives_the_hash_of_the_whole_file() {
        let mut data = vec![0; 5 * PIECE_BYTES as usize + 7];
        blake3::Hasher::new().finalize_xof().fill(&mut data);
        for bytes in [0, 9, PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES, 5 * PIECE_BYTES + 7] {
            let piece = |piece| {
                let Range { start, end } = range(bytes, piece);
                hash(bytes, piece, &data[start as usize..end as usize]).unwrap()
            };
            let outline: Vec<u8> = (0..count(bytes)).flat_map(piece).collect();
            let whole = blake3::hash(&data[..bytes as usize]);
            assert_eq!(digest(bytes, &outline), Some(whole.into()), "{bytes}");
            assert_eq!(digest(bytes + 2 * PIECE_BYTES, &outline), None);
        }
        assert_eq!(hash(9, 0, &data[..8]), None);
        assert_eq!(hash(9, 1, &[]), None);
    }
}
