//! The outliers that generated weights give to activations, after those of the trained model.
//!
//! A few inputs of each linear layer are 100 to 1,000 times larger than the rest. The transformer's
//! feed-forward layers go further, through their first channel:
//!
//! ```text
//! pad token ─ ffn_norm1 ─ w1 ─ SiLU ─┐
//!                       └ w3 ────────┴─ product ─▶ w2
//! ```
//!
//! A pad token consists almost only of that channel, and the product squares it. So the inputs of
//! `w2` reach 340,000 in pad tokens, thousands of times more than in others. In every token the
//! first of them is about 98 times the token's RMS.
//!
//! Source: JoaoZaokk/comfy-quant-bench, `calibrate_activations.py`, for both figures.

use std::ops::Range;

use crate::weights::Wanted;

/// How many times larger than the rest the outlier channels of a tensor are.
const GAINS: [f32; 4] = [100.0, 200.0, 500.0, 1000.0];
/// Tensors with one value or row for each input channel of the next linear layer.
const BEFORE_LINEAR: [&str; 5] = [
    ".attention_norm1.weight",
    ".to_v.weight",
    ".input_layernorm.weight",
    ".post_attention_layernorm.weight",
    ".up_proj.weight",
];

/// The first channel of a pad token.
const PAD_CHANNEL: f32 = 1000.0;
/// What `w1` and `w3` make of a pad token in their first output, before [`HIDDEN_GAIN`].
const PAD_PROJECTION: f32 = 25.0;
/// The gain of the first row of `w3`. It sets the ratio of a token's largest value to its RMS.
const HIDDEN_GAIN: f32 = 340_000.0 / (PAD_PROJECTION * PAD_PROJECTION);

/// What becomes of a random value.
#[derive(Clone, Copy)]
pub(super) enum Change {
    Times(f32),
    To(f32),
}

/// Returns the changes to a tensor with their places, in the order in which they apply.
///
/// `spread` is the deviation of its random values, and `key` chooses the channels.
pub(super) fn changes(tensor: &Wanted, spread: f32, key: u64) -> Vec<(Range<u64>, Change)> {
    let (name, rows) = (&tensor.name, tensor.shape[0] as u64);
    let row = tensor.shape[1..].iter().product::<usize>() as u64;
    let channels = || {
        // One in each of as many equal parts as there are gains.
        let part = (rows / GAINS.len() as u64).max(1);
        let places = (0..).map(move |i: u64| i * part + (key >> (16 * i) & 0xFFFF) % part);
        places.zip(GAINS).map(|(at, gain)| (at * row..(at + 1) * row, Change::Times(gain)))
    };

    // The autoencoder's attention has a `to_v` too.
    if BEFORE_LINEAR.iter().any(|ending| name.ends_with(ending)) && !name.contains("mid_block") {
        channels().collect()
    } else if name.ends_with("_pad_token") {
        vec![(0..1, Change::To(PAD_CHANNEL))]
    } else if name.ends_with(".ffn_norm1.weight") {
        // The largest gain moves to the first channel.
        let largest = GAINS[GAINS.len() - 1];
        let all = (0..rows, Change::Times(PAD_PROJECTION / largest));
        channels().take(GAINS.len() - 1).chain([(0..1, Change::To(largest)), all]).collect()
    } else if name.ends_with(".w1.weight") {
        vec![(0..1, Change::To(spread))]
    } else if name.ends_with(".w3.weight") {
        vec![(0..1, Change::To(spread)), (0..row, Change::Times(HIDDEN_GAIN))]
    } else if name.ends_with(".adaLN_modulation.0.weight") {
        // The third quarter scales `ffn_norm1`; its first channel must not depend on the time.
        let first = rows / 2 * row;
        vec![(first..first + row, Change::To(0.0))]
    } else {
        Vec::new()
    }
}
