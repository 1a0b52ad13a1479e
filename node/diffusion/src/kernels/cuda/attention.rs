//! Attention whose scores stay in registers, in F32: BF16 factors on the tensor cores, and a softmax that goes along.
//!
//! A block has [`ROWS`] queries of one head, sixteen for each warp, and lets keys and values pass through shared memory.
//! It is for what cuDNN does not take. Refused: burn's own flash attention, which narrows every type to F16, where this model overflows.
//!
//! A *tile* is 16×16 values in the registers of a warp. Lane `l` has four pairs of neighbours of it: pair `p` lies in the
//! row `l / 4 + 8 (p % 2)`, from the column `2 (l % 4) + 8 (p / 2)` on. Sums and left factors lie alike, so scores become
//! a factor where they are.
//!
//! Source: Dao, *FlashAttention-2* (2023), algorithm 1; PTX ISA, "Matrix fragments for mma.m16n8k16".

use burn_cuda::Cuda;
use burn_tensor::{DType, Tensor};
use cubecl::cmma::{MatrixIdent, MmaDefinition};
use cubecl::prelude::*;
use half::bf16;

use super::reductions::softmax;
use super::{BLOCK, Heads, Mask, Raw, THREADS, WARPS, empty, libraries, plain, product, tensor};
use crate::plan::vae::SCORES_MAX;

/// Queries of a block, and keys that it takes at a time.
const ROWS: usize = 16 * WARPS;
/// Tiles of scores that a warp has at a time.
const KEY_TILES: usize = ROWS / 16;
/// The widest head whose queries and sums fit into a warp's registers.
const HEAD_DIM_MAX: usize = 128;
/// Up to so many tokens, the longest prompt, cuDNN could never make up for the second that it compiles for a new length.
const SHORT_TOKENS_MAX: usize = 512;
/// The score of a key that is not seen. Finite, so that its distance to itself is a number.
const UNSEEN: f32 = -1e30;

/// Sixteen bytes: what a thread copies at once, and a row of what `ldmatrix` loads.
type Eight = Vector<bf16, Const<8>>;
type Factors = Vector<bf16, Const<2>>;
type Sums = Vector<f32, Const<2>>;

/// As [`super::Kernels::attend`]; the output has the shape of `q`.
pub(super) fn attend([q, k, v]: [Tensor<Cuda, 4>; 3], mask: &Mask) -> Tensor<Cuda, 4> {
    let ([_, tokens, _, head_dim], is_causal) = (q.dims(), matches!(mask, Mask::Causal));
    if q.dtype() != DType::BF16 || !fits_tiles(head_dim) {
        return in_parts([q, k, v], mask);
    }
    let cudnn =
        libraries::cudnn_for_attention().filter(|_| suits_cudnn(tokens, head_dim) && !is_causal);
    by_items([q, k, v], mask, |item| {
        if !cudnn.is_some_and(|cudnn| cudnn.attend(item)) {
            flash(item, is_causal);
        }
    })
}

/// Whether cuDNN is asked for BF16 attention of this shape that is not causal.
pub(super) fn suits_cudnn(tokens: usize, head_dim: usize) -> bool {
    tokens > SHORT_TOKENS_MAX && fits_tiles(head_dim)
}

fn fits_tiles(head_dim: usize) -> bool {
    head_dim <= HEAD_DIM_MAX && head_dim.is_multiple_of(16)
}

/// One item of a batch: each tensor begins at its first token.
pub(super) struct Item {
    /// Queries, keys and values.
    pub(super) inputs: [Heads; 3],
    /// `[tokens, heads, head_dim]`, without gaps.
    pub(super) output: Raw,
    pub(super) tokens: usize,
    /// Those that are seen.
    pub(super) keys: usize,
    pub(super) heads: usize,
    pub(super) kv_heads: usize,
    pub(super) head_dim: usize,
}

impl Item {
    pub(super) fn scale(&self) -> f32 {
        (self.head_dim as f32).sqrt().recip()
    }
}

/// Has each item answered by itself, so that no kernel needs a mask for its length. One fills a card.
pub(super) fn by_items(
    [q, k, v]: [Tensor<Cuda, 4>; 3],
    mask: &Mask,
    mut answer: impl FnMut(&Item),
) -> Tensor<Cuda, 4> {
    let (dims @ [batch, tokens, heads, head_dim], [_, keys, kv_heads, _]) = (q.dims(), k.dims());
    let (output, inputs) = (empty(&q, dims, DType::BF16), [q, k, v].map(Heads::of));
    for item in 0..batch {
        let from = |x: &Raw, pitch: usize| {
            let before = item * x.meta.shape()[1] * pitch * size_of::<bf16>();
            Raw { handle: x.handle.clone().offset_start(before as u64), ..x.clone() }
        };
        answer(&Item {
            inputs: inputs
                .each_ref()
                .map(|x| Heads { held: from(&x.held, x.pitch), pitch: x.pitch }),
            output: from(&output, heads * head_dim),
            keys: mask.length(item, keys),
            tokens,
            heads,
            kv_heads,
            head_dim,
        });
    }
    tensor(output)
}

fn flash(item: &Item, is_causal: bool) {
    let Item { inputs: [q, k, v], output, .. } = item;
    flash_kernel::launch(
        &output.client,
        CubeCount::new_2d(item.tokens.div_ceil(ROWS) as u32, item.heads as u32),
        BLOCK,
        q.array(),
        k.array(),
        v.array(),
        output.clone().into_array_arg(),
        q.pitch / 8,
        k.pitch / 8,
        v.pitch / 8,
        item.tokens,
        item.keys,
        item.heads / item.kv_heads,
        item.scale(),
        item.head_dim / 16,
        is_causal,
    );
}

/// Some queries at a time, with their scores in memory: for the autoencoder's one wide head, and for F32.
fn in_parts([q, k, v]: [Tensor<Cuda, 4>; 3], mask: &Mask) -> Tensor<Cuda, 4> {
    let ([batch, tokens, heads, head_dim], keys, dtype) = (q.dims(), k.dims()[1], q.dtype());
    let scale = (head_dim as f32).sqrt().recip();
    let bias = plain::hidden::<Cuda>(mask, keys, &q.device())
        .map(|hidden| hidden.float().mul_scalar(UNSEEN));
    let [q, k, v] = [q, k, v].map(|x| plain::repeat_heads(x, heads).swap_dims(1, 2));
    let rows = (SCORES_MAX / (batch * heads * keys)).max(1);
    let part = |first: usize| {
        let q = q.clone().narrow(2, first, rows.min(tokens - first));
        let mut scores = product(q, k.clone().transpose(), DType::F32);
        if let Some(bias) = &bias {
            scores = scores + bias.clone();
        }
        if matches!(mask, Mask::Causal) {
            scores = scores.full_like(UNSEEN).triu(first as i64 + 1) + scores;
        }
        product(softmax(scores, scale, dtype), v.clone(), dtype)
    };
    Tensor::cat((0..tokens).step_by(rows).map(part).collect(), 2).swap_dims(1, 2)
}

/// A head has `tiles` tiles side by side, and `sharing` heads have the same keys; pitches count vectors.
#[cube(launch)]
fn flash_kernel(
    q: &Array<Eight>,
    k: &Array<Eight>,
    v: &Array<Eight>,
    output: &mut Array<Factors>,
    q_pitch: usize,
    k_pitch: usize,
    v_pitch: usize,
    tokens: usize,
    keys: usize,
    sharing: usize,
    scale: f32,
    #[comptime] tiles: usize,
    #[comptime] is_causal: bool,
) {
    let (head, heads) = (CUBE_POS_Y as usize, CUBE_COUNT_Y as usize);
    let (lane, first) = (UNIT_POS_X as usize, CUBE_POS_X as usize * ROWS);
    let query = first + UNIT_POS_Y as usize * 16 + lane / 4;
    let mut staged_k = SharedMemory::<Eight>::new(ROWS * (2 * tiles + 1));
    let mut staged_v = SharedMemory::<Eight>::new(ROWS * (2 * tiles + 1));
    stage(q, &mut staged_k, first * q_pitch + head * 2 * tiles, q_pitch, tokens - first, tiles);
    sync_cube();
    let mut queries = Sequence::<Array<Factors>>::new();
    #[unroll]
    for tile in 0..tiles {
        queries.push(load(&staged_k, UNIT_POS_Y as usize, tile, tiles, false));
    }
    let mut sums = filled(0.0f32, 4 * tiles);
    let mut most = filled(UNSEEN, 2usize);
    let mut total = filled(0.0f32, 2usize);
    for start in range_stepped(0usize, keys, ROWS) {
        let column = head / sharing * 2 * tiles;
        sync_cube();
        stage(k, &mut staged_k, start * k_pitch + column, k_pitch, keys - start, tiles);
        stage(v, &mut staged_v, start * v_pitch + column, v_pitch, keys - start, tiles);
        sync_cube();
        let mut scores = score(&queries, &staged_k, scale, tiles);
        if is_causal || start + ROWS > keys {
            hide(&mut scores, query, start, keys, is_causal);
        }
        #[unroll]
        for row in 0..2usize {
            soften(&mut scores, &mut sums, &mut most, &mut total, row, tiles);
        }
        weigh(&scores, &staged_v, &mut sums, tiles);
    }
    #[unroll]
    for row in 0..2usize {
        let mut whole = total[row][0] + total[row][1];
        whole += plane_shuffle_xor(whole, 1u32);
        whole += plane_shuffle_xor(whole, 2u32);
        let at = ((query + 8 * row) * heads + head) * 8 * tiles + lane % 4;
        if query + 8 * row < tokens {
            #[unroll]
            for i in 0..2 * tiles {
                output[at + 4 * i] = Factors::cast_from(sums[2 * i + row] / Sums::new(whole));
            }
        }
    }
}

/// Copies [`ROWS`] heads, from vector `first` on and `pitch` apart; zeros where only `count` are left.
///
/// Rows are one vector longer than a head, so that eight of them lie in different banks.
#[cube]
fn stage(
    from: &Array<Eight>,
    to: &mut SharedMemory<Eight>,
    first: usize,
    pitch: usize,
    count: usize,
    #[comptime] tiles: usize,
) {
    #[unroll]
    for turn in 0..ROWS * 2 * tiles / THREADS {
        let at = turn * THREADS + UNIT_POS as usize;
        let (row, column) = (at / (2 * tiles), at % (2 * tiles));
        let mut values = Eight::zeroed();
        if row < count {
            values = from[first + row * pitch + column];
        }
        to[at + row] = values;
    }
}

/// The tile at `[down, right]` of what was staged; where asked, each of its four quarters is transposed in its place.
#[cube]
fn load(
    staged: &SharedMemory<Eight>,
    down: usize,
    right: usize,
    #[comptime] tiles: usize,
    #[comptime] transposes: bool,
) -> Array<Factors> {
    let lane = UNIT_POS_X as usize;
    let at = (16 * down + lane % 16) * (2 * tiles + 1) + 2 * right + lane / 16;
    let row = staged.slice(at, at + 1);
    cores().load_matrix::<Eight, Const<2>>(&row, MatrixIdent::A, 4usize, transposes)
}

/// `scale · q kᵀ`
#[cube]
fn score(
    queries: &Sequence<Array<Factors>>,
    k: &SharedMemory<Eight>,
    scale: f32,
    #[comptime] tiles: usize,
) -> Array<Sums> {
    let mut scores = filled(0.0f32, 4 * KEY_TILES);
    #[unroll]
    for tile in 0..tiles {
        #[unroll]
        for key in 0..KEY_TILES {
            let k = load(k, key, tile, tiles, false);
            multiply(&queries[tile], k[0], k[2], &mut scores, 4 * key);
            multiply(&queries[tile], k[1], k[3], &mut scores, 4 * key + 2);
        }
    }
    #[unroll]
    for pair in 0..4 * KEY_TILES {
        scores[pair] *= Sums::new(scale);
    }
    scores
}

/// Masks the scores of `query` and `query + 8` for the keys from `start` on.
#[cube]
fn hide(
    scores: &mut Array<Sums>,
    query: usize,
    start: usize,
    keys: usize,
    #[comptime] is_causal: bool,
) {
    #[unroll]
    for pair in 0..4 * KEY_TILES {
        let end = if is_causal { query + pair % 2 * 8 + 1 } else { keys };
        let mut both = scores[pair];
        #[unroll]
        for i in 0..2usize {
            let key = start + pair / 2 * 8 + UNIT_POS_X as usize % 4 * 2 + i;
            both[i] = select(key < end, both[i], UNSEEN);
        }
        scores[pair] = both;
    }
}

/// Makes shares of the scores of one of a lane's two rows, and scales what was summed before to the new maximum.
#[cube]
fn soften(
    scores: &mut Array<Sums>,
    sums: &mut Array<Sums>,
    most: &mut Array<Sums>,
    total: &mut Array<Sums>,
    #[comptime] row: usize,
    #[comptime] tiles: usize,
) {
    let mut largest = most[row][0];
    #[unroll]
    for i in 0..2 * KEY_TILES {
        largest = largest.max(scores[2 * i + row][0]).max(scores[2 * i + row][1]);
    }
    // Four neighbouring lanes share a row.
    largest = largest.max(plane_shuffle_xor(largest, 1u32));
    largest = largest.max(plane_shuffle_xor(largest, 2u32));
    let shrinks = exp(most[row] - Sums::new(largest));
    most[row] = Sums::new(largest);
    total[row] *= shrinks;
    #[unroll]
    for i in 0..2 * tiles {
        sums[2 * i + row] *= shrinks;
    }
    #[unroll]
    for i in 0..2 * KEY_TILES {
        scores[2 * i + row] = exp(scores[2 * i + row] - most[row]);
        total[row] += scores[2 * i + row];
    }
}

/// `sums += shares · v`
#[cube]
fn weigh(
    shares: &Array<Sums>,
    v: &SharedMemory<Eight>,
    sums: &mut Array<Sums>,
    #[comptime] tiles: usize,
) {
    #[unroll]
    for key in 0..KEY_TILES {
        let mut left = Array::<Factors>::new(4usize);
        #[unroll]
        for pair in 0..4usize {
            left[pair] = Factors::cast_from(shares[4 * key + pair]);
        }
        #[unroll]
        for tile in 0..tiles {
            let v = load(v, key, tile, tiles, true);
            multiply(&left, v[0], v[1], sums, 4 * tile);
            multiply(&left, v[2], v[3], sums, 4 * tile + 2);
        }
    }
}

/// Adds a tile times eight columns, given as their upper and lower eight rows, to the pairs `at` and `at + 1`.
#[cube]
fn multiply(
    left: &Array<Factors>,
    upper: Factors,
    lower: Factors,
    sums: &mut Array<Sums>,
    at: usize,
) {
    let mut right = Array::<Factors>::new(2usize);
    right[0] = upper;
    right[1] = lower;
    let mut before = Array::<Sums>::new(2usize);
    before[0] = sums[at];
    before[1] = sums[at + 1];
    let after = cores().execute(left, &right, &before);
    sums[at] = after[0];
    sums[at + 1] = after[1];
}

#[cube]
fn cores() -> MmaDefinition<bf16, bf16, f32> {
    MmaDefinition::<bf16, bf16, f32>::new(16usize, 8usize, 16usize)
}

#[cube]
fn filled(value: f32, #[comptime] count: usize) -> Array<Sums> {
    let mut pairs = Array::<Sums>::new(count);
    #[unroll]
    for pair in 0..count {
        pairs[pair] = Sums::new(value);
    }
    pairs
}

/// The card's approximate one: shares are rounded to BF16 anyway.
#[cube(fast_math = FastMath::all())]
fn exp(x: Sums) -> Sums {
    x.exp()
}
