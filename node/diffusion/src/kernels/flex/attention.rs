//! Attention for a few queries of one head at a time, so that there is never a whole matrix of scores.

use rayon::prelude::*;

use super::panels::Panels;
use super::product::Rows;
use super::{LANES, exp, strips, sum, vectorised};

/// Queries of one task. Their scores take 13 MB with the autoencoder's 65,536 keys at 2048×2048.
pub(super) const QUERIES: usize = 48;

/// Attends within one item of a batch.
///
/// # Shapes
/// - q, output: `[tokens, heads, head_dim]`; k, v: `[keys, kv_heads, head_dim]`
pub(super) fn attend(
    [q, k, v]: [Rows; 3],
    [heads, kv_heads, head_dim]: [usize; 3],
    is_causal: bool,
    output: &mut [f32],
) {
    let (width, keys) = (heads * head_dim, k.count);
    let scale = (1.0 / (head_dim as f64).sqrt()) as f32;
    // Heads are outermost, so that the keys and values in use stay in a cache.
    strips(output.chunks_mut(width), head_dim).for_each(|(head, mut output)| {
        let column = head / (heads / kv_heads) * head_dim;
        let k = Panels::new(&k.values[column..], [head_dim, keys], [1, k.stride]);
        let v = Panels::new(&v.values[column..], [keys, head_dim], [v.stride, 1]);
        output.par_chunks_mut(QUERIES).enumerate().for_each(|(task, rows)| {
            let (first, count) = (task * QUERIES, rows.len());
            let values = &q.values[first * q.stride + head * head_dim..];
            let mut scores = k.product(Rows { values, count, stride: q.stride });
            for (query, scores) in (first..).zip(scores.chunks_exact_mut(k.stride())) {
                let scores = &mut scores[..keys];
                if is_causal {
                    scores[query + 1..].fill(f32::NEG_INFINITY);
                }
                vectorised(
                    #[inline(always)]
                    || softmax(scores, scale),
                );
            }
            let out = v.product(Rows { values: &scores, count, stride: k.stride() });
            for (row, out) in rows.iter_mut().zip(out.chunks_exact(v.stride())) {
                row.copy_from_slice(&out[..head_dim]);
            }
        });
    });
}

/// scores → `softmax(scale · scores)`
#[inline(always)]
fn softmax(scores: &mut [f32], scale: f32) {
    let most = largest(scores);
    for score in scores.iter_mut() {
        // A share below e^-50 changes no sum, and its products may be subnormal, which takes a hundred times as long.
        let below = (*score - most) * scale;
        let share = exp(below.clamp(-50.0, 0.0));
        *score = if below < -50.0 { 0.0 } else { share };
    }
    let factor = (1.0 / sum(scores, |share| share)) as f32;
    scores.iter_mut().for_each(|share| *share *= factor);
}

/// The largest value, in lanes.
#[inline(always)]
fn largest(values: &[f32]) -> f32 {
    let larger = |a: f32, b: f32| if b > a { b } else { a };
    let mut lanes = [f32::NEG_INFINITY; LANES];
    let (whole, rest) = values.as_chunks::<LANES>();
    for chunk in whole {
        for (lane, value) in lanes.iter_mut().zip(chunk) {
            *lane = larger(*lane, *value);
        }
    }
    lanes.iter().chain(rest).copied().fold(f32::NEG_INFINITY, larger)
}
