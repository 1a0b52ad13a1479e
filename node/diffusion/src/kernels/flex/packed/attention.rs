//! Attention for one head and one block of keys at a time, with factors in 16 bits or in F32.
//!
//! Keys and values take the place of weights, and a panel of queries that of tokens. So the lanes
//! of a vector are queries, the softmax needs no sum across lanes, and its result is already in the
//! order of the second product.
//!
//! Source: Milakov and Gimelshein, *Online normalizer calculation for softmax* (2018).

use std::slice;

use rayon::prelude::*;

use super::super::product::Rows;
use super::super::{strips, vectorised};
use super::{
    DEPTH, DEPTH_STEP, Format, Kernel, Line, TOKENS, Work, panel_of, per_token, transpose, zeroed,
};
use crate::isa::one_by_one;

/// A format that is precise enough for keys and values.
pub(super) trait FromValues: Format {
    /// Whether a row of these values keeps the precision of the smaller ones.
    #[inline(always)]
    fn is_precise(_values: &[f32]) -> bool {
        true
    }

    /// Converts up to [`DEPTH`] values, and leaves the rest of the row as it is.
    fn put_values(row: &mut Self::Row, values: &[f32]);
}

/// Up to [`DEPTH`] keys of one head, and their values; both padded to whole groups of rows.
struct Block<F: Format> {
    count: usize,
    is_precise: bool,
    /// One row for each key.
    keys: Vec<F::Row>,
    /// One row for each channel.
    values: Vec<F::Row>,
}

/// Panels of queries that meet a block of keys while it is in the L2 cache.
const TASK_PANELS: usize = 8;

/// A panel of queries, and its result from the keys so far.
struct Queries<F: Format> {
    panel: F::Panel,
    softmax: Softmax,
    /// One line for each channel.
    sums: Vec<Line>,
}

impl<F: FromValues> Kernel<F> {
    /// As [`super::super::attention::attend`], without a mask and for heads of up to [`DEPTH`].
    pub(super) fn attend(
        &self,
        [q, k, v]: [Rows; 3],
        [heads, kv_heads, head_dim]: [usize; 3],
        output: &mut [f32],
    ) {
        strips(output.chunks_mut(heads * head_dim), head_dim).for_each(|(head, mut output)| {
            let columns = |rows, head: usize, first: usize, count: usize| {
                let Rows { values, count: all, stride } = rows;
                let tokens = first..all.min(first + count);
                tokens.map(move |token| &values[token * stride + head * head_dim..][..head_dim])
            };
            let kv_head = head / (heads / kv_heads);
            let block = |block: usize| {
                self.block(
                    [k, v].map(|rows| columns(rows, kv_head, block * DEPTH, DEPTH).collect()),
                )
            };
            let blocks: Vec<_> = (0..k.count.div_ceil(DEPTH)).into_par_iter().map(block).collect();
            if !blocks.iter().all(|block| block.is_precise) {
                return attend_in_f32([(q, head), (k, kv_head), (v, kv_head)], head_dim, output);
            }
            let tasks = output.par_chunks_mut(TASK_PANELS * TOKENS).enumerate();
            tasks.with_max_len(1).for_each(|(task, output)| {
                let count = TASK_PANELS * TOKENS;
                let queries: Vec<_> = columns(q, head, task * count, count).collect();
                self.attend_task(&queries, &blocks, output);
            });
        });
    }

    fn block(&self, [keys, values]: [Vec<&[f32]>; 2]) -> Block<F> {
        let (count, head_dim) = (keys.len(), keys[0].len());
        let (mut channels, mut lines) = (vec![[0.0; DEPTH]; head_dim], Vec::new());
        for (panel, values) in values.chunks(TOKENS).enumerate() {
            transpose::to_lines(values, &mut lines);
            for (channel, line) in channels.iter_mut().zip(&lines) {
                channel.as_chunks_mut().0[panel] = line.0;
            }
        }
        let rows = |count: usize| vec![zeroed(); count.next_multiple_of(self.rows)];
        let mut block =
            Block { count, is_precise: true, keys: rows(count), values: rows(head_dim) };
        vectorised(
            #[inline(always)]
            || {
                for (row, key) in block.keys.iter_mut().zip(keys) {
                    F::put_values(row, key);
                    block.is_precise &= F::is_precise(key);
                }
                for (row, channel) in block.values.iter_mut().zip(&channels) {
                    F::put_values(row, channel);
                    block.is_precise &= F::is_precise(&channel[..count]);
                }
            },
        );
        block
    }

    /// Attends with some queries of one head, which each have a slice of the output.
    fn attend_task(&self, queries: &[&[f32]], blocks: &[Block<F>], output: &mut [&mut [f32]]) {
        let head_dim = queries[0].len();
        let scale = (std::f64::consts::LOG2_E / (head_dim as f64).sqrt()) as f32;
        let (mut scores, mut shares) = (Vec::new(), Box::new(zeroed::<F::Panel>()));
        let panels = queries.chunks(TOKENS).map(|queries| Queries::<F> {
            panel: panel_of::<F>(queries.iter().copied(), &mut scores),
            softmax: Softmax { most: [f32::MIN; TOKENS], totals: [0.0; TOKENS], scale },
            sums: vec![zeroed(); head_dim.next_multiple_of(self.rows)],
        });
        let mut panels: Vec<_> = panels.collect();

        let multiply_add = |rows: &[F::Row], panel: &F::Panel, depth: usize, sums: &mut [Line]| {
            let (panels, depth) = (slice::from_ref(panel), depth.next_multiple_of(DEPTH_STEP));
            self.accumulate(Work { rows, panels, depth, sums });
        };
        for Block { count, keys, values, .. } in blocks {
            for Queries { panel, softmax, sums } in &mut panels {
                scores.clear();
                scores.resize(keys.len(), zeroed());
                multiply_add(keys, panel, head_dim, &mut scores);
                vectorised(
                    #[inline(always)]
                    || {
                        scores.truncate(*count);
                        multiply(sums, &softmax.add(&mut scores));
                        scores.resize(count.next_multiple_of(DEPTH_STEP), zeroed());
                        F::put_panel(&mut shares, &mut scores);
                    },
                );
                multiply_add(values, &shares, *count, sums);
            }
        }

        for (Queries { softmax, sums, .. }, output) in
            panels.iter_mut().zip(output.chunks_mut(TOKENS))
        {
            multiply(sums, &per_token(|query| 1.0 / softmax.totals[query]));
            transpose::to_tokens(sums, output, 0);
        }
    }
}

/// Attends with one head of each of q, k and v.
fn attend_in_f32(qkv: [(Rows, usize); 3], head_dim: usize, output: Vec<&mut [f32]>) {
    let qkv = qkv.map(|(rows, head)| Rows { values: &rows.values[head * head_dim..], ..rows });
    let mut whole = vec![0.0; output.len() * head_dim];
    super::super::attention::attend(qkv, [1, 1, head_dim], false, &mut whole);
    output.into_iter().zip(whole.chunks(head_dim)).for_each(|(to, from)| to.copy_from_slice(from));
}

/// Each query's largest score so far, and the sum of its shares relative to that.
struct Softmax {
    most: [f32; TOKENS],
    totals: [f32; TOKENS],
    scale: f32,
}

impl Softmax {
    /// Turns more scores into shares; returns what the earlier shares must be multiplied by.
    #[inline(always)]
    fn add(&mut self, scores: &mut [Line]) -> [f32; TOKENS] {
        let Self { mut most, totals, scale } = *self;
        for line in one_by_one(&*scores) {
            for (most, score) in most.iter_mut().zip(&line.0) {
                *most = if *score > *most { *score } else { *most };
            }
        }
        let (mut factors, mut sums) = ([0.0; TOKENS], [0.0; TOKENS]);
        for query in 0..TOKENS {
            factors[query] = share((self.most[query] - most[query]) * scale);
            sums[query] = totals[query] * factors[query];
        }
        for line in one_by_one(scores) {
            for query in 0..TOKENS {
                line.0[query] = share((line.0[query] - most[query]) * scale);
                sums[query] += line.0[query];
            }
        }
        (self.most, self.totals) = (most, sums);
        factors
    }
}

/// `2^below`, to five digits. A share under 2^-43 changes no sum, and its products may be subnormal,
/// which is slow.
#[inline(always)]
fn share(below: f32) -> f32 {
    // Adding and taking away 1.5 · 2^23 rounds to a whole number, which is then in the low bits.
    const ROUND: f32 = 12_582_912.0;
    let shifted = below + (ROUND + 127.0);
    let r = below - (shifted - (ROUND + 127.0));
    // A least-squares fit of 2^r between -1/2 and 1/2.
    let (low, high) = (1.0 + 0.693_122 * r, 0.240_237_19 + 0.055_917_06 * r);
    let fraction = low + r * r * (high + 0.009_600_423 * (r * r));
    if below < -43.0 { 0.0 } else { fraction * f32::from_bits(shifted.to_bits() << 23) }
}

#[inline(always)]
fn multiply(lines: &mut [Line], factors: &[f32; TOKENS]) {
    for line in one_by_one(lines) {
        line.0.iter_mut().zip(factors).for_each(|(value, factor)| *value *= factor);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_share_is_the_power_of_two_to_five_digits() {
        for below in (0..43_000).map(|i| i as f32 * -1e-3) {
            assert!((super::share(below) / below.exp2() - 1.0).abs() < 1e-5, "{below}");
        }
        assert_eq!([0.0, -50.0, f32::NEG_INFINITY].map(super::share), [1.0, 0.0, 0.0]);
        assert!(super::share(f32::NAN).is_nan());
    }
}
