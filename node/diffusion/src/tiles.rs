//! The last resort for an image whose strips fit nowhere: overlapping tiles.
//!
//! Norms and attention see one tile at a time, so colours differ a little from those of the whole
//! image. All tiles have the full size, since a narrow one at the edge would be visibly off.

use crate::plan::TILE_LATENTS;

/// Latents that neighbouring tiles share at least, and over which a tile fades out.
const OVERLAP: usize = TILE_LATENTS / 4;

/// Converts planes tile by tile, and blends the results.
///
/// A latent is `from` values wide in the input and `to` in the output. `convert` gets a tile with
/// its height and width.
///
/// # Shapes
/// - input: `[channels, height, width]`
/// - output: `[channels of a result, height / from * to, width / from * to]`
pub(crate) fn convert(
    input: &[f32],
    size @ [height, width]: [usize; 2],
    [from, to]: [usize; 2],
    mut convert: impl FnMut(Vec<f32>, [usize; 2]) -> Vec<f32>,
) -> Vec<f32> {
    let latents = size.map(|length| length / from);
    let tile = latents.map(|length| length.min(TILE_LATENTS));
    let [rows, columns] = tile.map(|length| length * to);
    let fade = |at: usize, length: usize| (at + 1).min(length - at).min(OVERLAP * to) as f32;
    let (line, plane) = (latents[1] * to, latents[0] * latents[1] * to * to);
    let (mut sums, mut weights) = (Vec::new(), vec![0.0; plane]);
    for top in starts(latents[0]) {
        for left in starts(latents[1]) {
            let lines = input.chunks(height * width).flat_map(|plane| {
                let lines = plane.chunks(width).skip(top * from).take(tile[0] * from);
                lines.flat_map(|line| &line[left * from..][..tile[1] * from])
            });
            let result = convert(lines.copied().collect(), tile.map(|length| length * from));
            sums.resize(result.len() / (rows * columns) * plane, 0.0);
            for (at, value) in result.into_iter().enumerate() {
                let (channel, y, x) = (at / columns / rows, at / columns % rows, at % columns);
                let place = (top * to + y) * line + left * to + x;
                let weight = fade(y, rows) * fade(x, columns);
                sums[channel * plane + place] += weight * value;
                if channel == 0 {
                    weights[place] += weight;
                }
            }
        }
    }
    sums.iter_mut().zip(weights.iter().cycle()).for_each(|(sum, weight)| *sum /= weight);
    sums
}

/// Spreads as few tiles as possible evenly over a length in latents.
fn starts(length: usize) -> impl Iterator<Item = usize> {
    let last = length.saturating_sub(TILE_LATENTS);
    let gaps = last.div_ceil(TILE_LATENTS - OVERLAP);
    (0..=gaps).map(move |tile| tile * last / gaps.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A decoder that repeats each latent, and knows nothing of its neighbours.
    fn doubled(latents: &[f32], width: usize) -> Vec<f32> {
        let line = |line: &[f32]| line.iter().flat_map(|v| [*v; 2]).collect::<Vec<_>>().repeat(2);
        latents.chunks(width).flat_map(line).collect()
    }

    #[test]
    fn full_size_tiles_of_a_decoder_without_context_give_the_whole() {
        for size @ [height, width] in [[64, 64], [68, 104], [9, 160], [200, 3]] {
            let latents: Vec<f32> = (0..2 * height * width).map(|i| (i * 7 % 31) as f32).collect();
            let tiled = convert(&latents, size, [1, 2], |tile, got| {
                assert_eq!(got, size.map(|length| length.min(TILE_LATENTS)));
                doubled(&tile, got[1])
            });
            let whole = doubled(&latents, width);
            assert_eq!(tiled.len(), whole.len());
            assert!(tiled.iter().zip(whole).all(|(tiled, whole)| (tiled - whole).abs() < 1e-4));
        }
    }

    #[test]
    fn one_tile_fades_into_the_next() {
        let mut number = -1.0;
        let blended = convert(&[0.0; 112], [1, 112], [1, 1], |tile, _| {
            number += 1.0;
            vec![number; tile.len()]
        });
        assert_eq!([blended[47], blended[64]], [0.0, 1.0]);
        assert!(blended.windows(2).all(|pair| (0.0..0.06).contains(&(pair[1] - pair[0]))));
    }
}
