//! Each kernel on a model of its instructions, and on the real ones where the processor has them.

use super::super::product::Rows;
use super::bf16::Bf16;
use super::bytes::Bytes;
use super::int8::{self, Int8};
use super::k_quants::KQuant;
use super::select::{Candidate, Takes, candidates, distance, exact_product, random, random_int8};
use super::vector::{Tiled, run};
use super::words::Words;
use super::{Kernel, amx, linear};
use crate::isa::Isa;
use crate::noise::{Purpose, normal};
use crate::weights::Encoding::{self, Q4K, Q5K, Q6K, Q8_0};
use crate::weights::PackedMatrix;

type Model = [u32; 16];

fn modelled<F: Tiled>() -> Kernel<F> {
    Kernel::of(run::<F, Model>)
}

fn models() -> Vec<Candidate> {
    const TILES: [[Model; 16]; 8] = [[[0; 16]; 16]; 8];
    let amx_bf16 = Kernel { rows: amx::ROWS, run: |work| amx::bf16(&mut { TILES }, work) };
    // SAFETY: the model needs no instruction set.
    let run = |work: super::Work<_>| unsafe { amx::bytes::<Model>(&mut { TILES }, work) };
    vec![
        Candidate::general("i16", Takes::Integers, modelled::<Words>()),
        Candidate::general("bf16", Takes::All, modelled::<Bf16>()),
        Candidate::general("amx-bf16", Takes::All, amx_bf16),
        Candidate::new("amx-i8", Takes::FewBits, Kernel { rows: amx::ROWS, run }),
        Candidate::new("q8", Takes::Only(Q8_0), modelled::<Bytes<32>>()),
        Candidate::new("i8", Takes::FewBits, modelled::<Bytes<256>>()),
        Candidate::new("q4", Takes::Only(Q4K), modelled::<KQuant<4>>()),
        Candidate::new("q5", Takes::Only(Q5K), modelled::<KQuant<5>>()),
        Candidate::new("q6", Takes::Only(Q6K), modelled::<KQuant<6>>()),
        Candidate::exact(modelled::<Int8<true>>()),
        Candidate::exact(modelled::<Int8<false>>()),
        Candidate::exact(Kernel { rows: amx::ROWS, run: |work| amx::int8(&mut { TILES }, work) }),
        Candidate::exact(int8::portable()),
    ]
}

fn kernels() -> Vec<Candidate> {
    let real = Isa::ALL.into_iter().flat_map(candidates);
    models().into_iter().chain(real).chain([Candidate::portable()]).collect()
}

fn kernels_for(weight: &PackedMatrix) -> impl Iterator<Item = Candidate> {
    kernels().into_iter().filter(|kernel| kernel.takes.includes(weight))
}

/// The relative error that a kernel's rounding of Gaussian factors explains.
fn bound(kernel: &Candidate) -> f32 {
    match kernel.name {
        "f32" => 1e-6,
        "i16" => 6e-4,
        "bf16" | "amx-bf16" => 3.5e-3,
        "q8" => 7e-3,
        _ => 0.012,
    }
}

fn gaussian(seed: u64, count: usize) -> Vec<f32> {
    normal(seed, 0, Purpose::Latents, count)
}

fn exact(x: &[f32], weight: &PackedMatrix) -> Vec<f32> {
    let [d_out, d_in] = weight.shape();
    let mut wide = vec![0.0; d_out * d_in];
    wide.chunks_mut(d_in).enumerate().for_each(|(row, out)| weight.widen_row(row, out));
    let dot = |x: &[f32], w: &[f32]| x.iter().zip(w).map(|(x, w)| f64::from(x * w)).sum::<f64>();
    x.chunks(d_in).flat_map(|x| wide.chunks(d_in).map(move |w| dot(x, w) as f32)).collect()
}

fn assert_products(x: &[f32], weight: &PackedMatrix) {
    let expected = exact(x, weight);
    for kernel in kernels_for(weight) {
        let error = distance(&kernel.multiply(x, weight), &expected);
        assert!(error < bound(&kernel), "{}, {weight:?}: {error}", kernel.name);
    }
}

#[test]
fn every_kernel_gives_the_product_of_every_shape() {
    // Less than a tile; several tasks; several blocks of tokens; a last, short span.
    let cases = [
        (3, Encoding::Bf16, [7, 5]),
        (7, Encoding::Bf16, [35, 290]),
        (7, Q8_0, [35, 288]),
        (401, Q8_0, [13, 32]),
        (33, Q4K, [203, 512]),
        (1, Q5K, [370, 768]),
        (38, Q6K, [22, 512]),
    ];
    for (tokens, encoding, shape) in cases {
        // Beyond the range of F16, as this model's activations are.
        let x: Vec<f32> = gaussian(3, tokens * shape[1]).iter().map(|value| value * 1e8).collect();
        assert_products(&x, &random(&encoding, shape));
    }
}

#[test]
fn every_bit_of_every_block_type_is_read() {
    use Encoding::{Q2K, Q3K, Q4_0, Q4_1, Q5_0, Q5_1};
    for encoding in [Q8_0, Q4_0, Q4_1, Q5_0, Q5_1, Q2K, Q3K, Q4K, Q5K, Q6K] {
        let (values, size) = encoding.block().expect("a known type");
        let d_in = 512 + 32 / values * 32;
        let noise = gaussian(5, 20 * encoding.bytes(d_in));
        let mut bytes: Vec<u8> = noise.iter().map(|value| (value.to_bits() >> 8) as u8).collect();
        let halves: &[usize] = match encoding {
            Q2K => &[80, 82],
            Q3K | Q6K => &[size - 2],
            Q8_0 | Q4_0 | Q5_0 => &[0],
            _ => &[0, 2],
        };
        // Finite scales of either sign.
        for (block, at) in
            (0..bytes.len()).step_by(size).flat_map(|b| halves.iter().map(move |h| (b, h)))
        {
            bytes[block + at + 1] = bytes[block + at + 1] & 0x83 | 0x2C;
        }
        assert_products(
            &gaussian(6, 9 * d_in),
            &PackedMatrix::new(encoding, [20, d_in], bytes, None),
        );
    }
}

#[test]
fn the_largest_factors_overflow_no_sum() {
    for encoding in [Q8_0, Q4K, Q5K, Q6K] {
        // Every number and every group's scale at its limit, and a finite scale of the block.
        let (mut block, d_in) = (vec![0xFF; encoding.bytes(256)], 256);
        match encoding {
            Q8_0 => block = [&[0, 0x3C][..], &[0x80; 32]].concat().repeat(8),
            Q6K => block[192..].copy_from_slice(&[&[0x80; 16][..], &[0, 0x3C]].concat()),
            _ => block[..4].copy_from_slice(&[0, 0x3C, 0, 0x3C]),
        }
        let x = [[3.0; 256], [-3.0; 256]].concat();
        assert_products(&x, &PackedMatrix::new(encoding, [1, d_in], block, None));
    }
}

#[test]
fn a_few_huge_channels_do_not_cost_the_others_their_precision() {
    let channels = [(3, 1000.0), (17, 100.0), (200, 300.0), (300, 1000.0)];
    let mut x = gaussian(7, 40 * 512);
    for token in x.chunks_mut(512) {
        channels.iter().for_each(|(channel, gain)| token[*channel] *= gain);
    }
    // And single values, as a token that attention uses as a sink has.
    [400, 410, 420].into_iter().for_each(|channel| x[5 * 512 + channel] = 1000.0);
    for encoding in [Q8_0, Q4K, Q5K, Q6K] {
        assert_products(&x, &random(&encoding, [30, 512]));
    }
    // The worst case: the weights ignore those channels, so all of the result is from the others.
    for encoding in [Q8_0, Q6K] {
        let mut values = gaussian(8, 30 * 512);
        for row in values.chunks_mut(512) {
            [3, 17, 200, 300, 400, 410, 420].into_iter().for_each(|channel| row[channel] = 0.0);
        }
        let mut bytes = vec![0; encoding.bytes(values.len())];
        encoding.quantize(&values, &mut bytes);
        let weight = PackedMatrix::new(encoding, [30, 512], bytes, None);
        let expected = exact(&x, &weight);
        for kernel in kernels_for(&weight) {
            let error = distance(&kernel.multiply(&x, &weight), &expected);
            assert!(error < 0.012, "{}, {weight:?}: {error}", kernel.name);
        }
    }
}

#[test]
fn a_value_that_is_not_finite_reaches_its_own_token_only() {
    for (bad, encoding) in
        [f32::NAN, f32::INFINITY].into_iter().flat_map(|bad| [(bad, Q8_0), (bad, Q4K)])
    {
        let (mut x, weight) = (vec![1.0; 2 * 256], random(&encoding, [3, 256]));
        x[300] = bad;
        for kernel in kernels_for(&weight) {
            let finite: Vec<bool> =
                kernel.multiply(&x, &weight).iter().map(|y| y.is_finite()).collect();
            assert_eq!(finite, [true, true, true, false, false, false], "{}, {bad}", kernel.name);
        }
    }
}

#[test]
fn parts_of_different_types_stand_side_by_side_with_any_number_of_threads() {
    let parts = [(Q4K, 1500), (Q4K, 37), (Q6K, 20), (Encoding::Bf16, 9), (Q8_0, 5)];
    let parts = parts.map(|(encoding, rows)| random(&encoding, [rows, 256]));
    let (x, d_out) = (gaussian(9, 33 * 256), 1571);
    let [one, many] = [1, 7].map(|threads| {
        let mut output = vec![f32::NAN; 33 * d_out];
        let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().expect("a pool");
        pool.install(|| linear(&x, &parts, &mut output));
        output
    });
    assert_eq!(one, many);
    let mut first = 0;
    for part in &parts {
        let columns = first..first + part.shape()[0];
        let got: Vec<f32> = one.chunks(d_out).flat_map(|y| y[columns.clone()].to_vec()).collect();
        assert!(distance(&got, &exact(&x, part)) < 0.012, "{part:?}");
        first = columns.end;
    }
}

#[test]
fn the_size_of_the_cache_changes_no_bit() {
    // One block or two, and tasks of 96 rows or more. A large channel differs from panel to panel.
    let mut x = gaussian(4, 230 * 256);
    x.chunks_mut(256).enumerate().for_each(|(token, values)| values[token / 50] *= 300.0);
    let pool = rayon::ThreadPoolBuilder::new().num_threads(1).build().expect("a pool");
    for weight in [random(&Q4K, [512, 256]), random_int8([512, 256])] {
        // The models of instructions would take minutes, and tasks are cut alike for all.
        let real = Isa::ALL.into_iter().flat_map(candidates);
        let real = real.chain([Candidate::portable(), Candidate::exact(int8::portable())]);
        for kernel in real.filter(|kernel| kernel.takes.includes(&weight)) {
            let [small, large] = [0, 64 << 20]
                .map(|bytes| pool.install(|| kernel.multiply_with_cache(&x, &weight, bytes)));
            assert!(small == large, "{}, {weight:?}", kernel.name);
        }
    }
}

#[test]
fn attention_in_blocks_is_near_that_of_all_keys_at_once() {
    // One key; less than a panel; several blocks of keys, with sharp and with flat shares.
    let cases = [(3, 1, [1, 1, 5], 1.0), (37, 21, [4, 2, 16], 1.0), (40, 555, [2, 2, 128], 2.0)];
    // The widest head; several tasks of queries.
    let larger = [(33, 300, [1, 1, 256], 0.1), (530, 260, [2, 1, 8], 1.0)];
    for (queries, keys, heads, gain) in cases.into_iter().chain(larger) {
        let stride = heads[0] * heads[2] + 3;
        let all = [(1, queries), (2, keys), (3, keys)].map(|(seed, count)| {
            (gaussian(seed, count * stride).iter().map(|x| x * gain).collect::<Vec<_>>(), count)
        });
        let qkv = all.each_ref().map(|(values, count)| Rows { values, count: *count, stride });
        let mut expected = vec![0.0; queries * heads[0] * heads[2]];
        super::super::attention::attend(qkv, heads, false, &mut expected);
        for kernel in kernels() {
            let Some(attention) = &kernel.attention else { continue };
            let mut got = vec![f32::NAN; expected.len()];
            attention(qkv, heads, &mut got);
            let error = distance(&got, &expected);
            // In F32, the five digits of the exponential are the limit.
            assert!(
                error < (3.0 * bound(&kernel)).max(1e-5),
                "{}, {keys} keys: {error}",
                kernel.name
            );
        }
    }
}

#[test]
fn attention_keeps_its_precision_where_a_channel_or_a_token_is_huge() {
    let (keys, dim) = (300, 128);
    for is_key_huge in [true, false] {
        let [mut q, mut k, mut v] = [1, 2, 3].map(|seed| gaussian(seed, keys * dim));
        if is_key_huge {
            k.chunks_mut(dim).for_each(|key| key[7] *= 1000.0);
            q.chunks_mut(dim).for_each(|query| query[7] /= 1000.0);
        } else {
            // No query attends to this token.
            q.chunks_mut(dim).for_each(|query| query[0] = 10.0);
            k[9 * dim] = -15.0;
            v[9 * dim..][..dim].iter_mut().for_each(|value| *value *= 1000.0);
        }
        let qkv = [&q, &k, &v].map(|values| Rows { values, count: keys, stride: dim });
        let mut expected = vec![0.0; keys * dim];
        super::super::attention::attend(qkv, [1, 1, dim], false, &mut expected);
        for kernel in kernels() {
            let Some(attention) = &kernel.attention else { continue };
            let mut got = vec![0.0; keys * dim];
            attention(qkv, [1, 1, dim], &mut got);
            let error = distance(&got, &expected);
            assert!(error < 0.01, "{}, {is_key_huge}: {error}", kernel.name);
        }
    }
}

#[test]
fn floating_point_weights_keep_their_precision_in_columns_of_any_size() {
    let (mut x, mut values) = (gaussian(1, 9 * 256), gaussian(2, 30 * 256));
    for (column, gain) in [(5, 1000.0), (77, 0.001)] {
        x.chunks_mut(256).for_each(|token| token[column] *= gain);
        values.chunks_mut(256).for_each(|row| row[column] /= gain);
    }
    let mut bytes = vec![0; 2 * values.len()];
    Encoding::Bf16.quantize(&values, &mut bytes);
    assert_products(&x, &PackedMatrix::new(Encoding::Bf16, [30, 256], bytes, None));
}

#[test]
fn a_key_that_is_no_number_stays_one_through_attention() {
    let (good, mut bad) = (gaussian(1, 300 * 8), gaussian(2, 300 * 8));
    bad[5] = f32::NAN;
    let qkv = [&good, &bad, &good].map(|values| Rows { values, count: 300, stride: 8 });
    for attention in kernels().into_iter().filter_map(|kernel| kernel.attention) {
        let mut got = vec![0.0; good.len()];
        attention(qkv, [1, 1, 8], &mut got);
        assert!(got.iter().all(|value| value.is_nan()));
    }
}

#[test]
fn only_a_kernel_that_miscomputes_fails_the_check() {
    assert!(kernels().iter().all(Candidate::is_right));
    assert!(!Candidate::general("idle", Takes::All, Kernel::<Bf16>::of(|_| {})).is_right());
    assert!(!Candidate::exact(Kernel::<Int8<false>>::of(|_| {})).is_right());
}

fn assert_same_bits(x: &[f32], weight: &PackedMatrix) {
    let expected = exact_product(x, weight);
    let outputs: Vec<_> = kernels_for(weight).map(|kernel| kernel.multiply(x, weight)).collect();
    assert!(outputs.len() >= 4);
    for (kernel, output) in outputs.into_iter().enumerate() {
        assert!(output == expected, "kernel {kernel}, {weight:?}");
    }
}

#[test]
fn every_int8_kernel_gives_the_same_bits() {
    // Less than a tile; a last, short span; several tasks; several blocks of tokens.
    for (tokens, shape) in [(1, [8, 16]), (7, [40, 320]), (33, [200, 512]), (601, [16, 48])] {
        let x: Vec<f32> = gaussian(3, tokens * shape[1]).iter().map(|value| value * 1e8).collect();
        let weight = random_int8(shape);
        assert_same_bits(&x, &weight);
        assert!(distance(&exact_product(&x, &weight), &exact(&x, &weight)) < 0.012);
    }
}

#[test]
fn no_int8_sum_saturates_with_any_two_neighbouring_weights() {
    let pairs = (0..=u16::MAX).flat_map(u16::to_le_bytes).collect();
    let weight = PackedMatrix::rotated([256, 512], 256, pairs, vec![1.0; 256]);
    // The rotation keeps a constant row, so every byte is 127 or -127.
    assert_same_bits(&[[3.0; 512], [-3.0; 512]].concat(), &weight);
}

#[test]
fn the_rotation_keeps_huge_channels_from_erasing_the_others() {
    let (mut x, mut values) = (gaussian(7, 40 * 512), gaussian(8, 32 * 512));
    x.chunks_mut(512).for_each(|token| token[3] = 100.0);
    // The weights ignore that channel, so all of the result is from the others.
    values.chunks_mut(512).for_each(|row| row[3] = 0.0);
    let weight = PackedMatrix::int8(values, [32, 512]).expect("a shape for INT8");
    // Without the rotation, a step of 100 / 127 would give an error of 0.23.
    assert!(distance(&exact_product(&x, &weight), &exact(&x, &weight)) < 0.03);
}

#[test]
fn in_int8_zeros_stay_zeros_and_a_value_that_is_not_finite_reaches_its_own_token() {
    let weight = random_int8([8, 256]);
    for bad in [f32::NAN, f32::INFINITY] {
        let mut x = vec![0.0; 2 * 256];
        x[300] = bad;
        for kernel in kernels_for(&weight) {
            let y = kernel.multiply(&x, &weight);
            assert!(y[..8] == [0.0; 8] && y[8..].iter().all(|y| !y.is_finite()), "{y:?}");
        }
    }
}
