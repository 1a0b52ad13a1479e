// Attention for heads of 128 and any length, in BF16 (BYTES is 2) or FP8 (1), with scores and sums in F32.
//
// Blocks stay on their multiprocessors and take one tile of 192 queries after another. One thread loads keys and values,
// 128 at a time. Three warp groups have 64 queries each and take turns on the tensor cores, so that one multiplies while
// the others compute their softmax. Keys pass from the last to the first, so only the first turn needs a mask.
//
// In FP8 the operands are those of `fp8.cu`, and sums are kept in units of the scale of the values that they last took.
// The tensor cores then add with only about 14 bits, so each tile of values is summed by itself and added afterwards.
//
// Source: Shah et al., "FlashAttention-3" (2024).

constexpr int HEAD = 128, KEYS = 128, GROUPS = 3, QUERIES = 64 * GROUPS, READERS = GROUPS * GROUP_THREADS / 32;
constexpr int QUERY_PANEL = QUERIES * PANEL_ROW_BYTES, PANEL = KEYS * PANEL_ROW_BYTES, STAGES = 5;
constexpr bool IS_FP8 = BYTES == 1;
constexpr int TURNS = IS_FP8 ? 2 : 1;
// Shares are at most 2 to this power, which uses the range of FP8.
constexpr float SHARE_EXPONENT = IS_FP8 ? 8 : 0;

INLINE void score(float (&scores)[KEYS / 2], u64 queries, u64 keys, int adds) {
  asm volatile("{ .reg .pred adds; setp.ne.b32 adds, %66, 0;"
#if BYTES == 1
               "wgmma.mma_async.sync.aligned.m64n128k32.f32.e4m3.e4m3 " PLACES_64 ", %64, %65, adds, 1, 1; }"
#else
               "wgmma.mma_async.sync.aligned.m64n128k16.f32.bf16.bf16 " PLACES_64 ", %64, %65, adds, 1, 1, 0, 0; }"
#endif
               : BIND_64("+f", scores) : "l"(queries), "l"(keys), "r"(adds));
}

// Only in BF16 can the instruction transpose the values.
INLINE void weigh(float (&sums)[HEAD / 2], const int* shares, u64 values, int adds) {
  asm volatile("{ .reg .pred adds; setp.ne.b32 adds, %69, 0;"
#if BYTES == 1
               "wgmma.mma_async.sync.aligned.m64n128k32.f32.e4m3.e4m3 " PLACES_64 ", {%64, %65, %66, %67}, %68, adds, 1, 1; }"
#else
               "wgmma.mma_async.sync.aligned.m64n128k16.f32.bf16.bf16 " PLACES_64 ", {%64, %65, %66, %67}, %68, adds, 1, 1, 1; }"
#endif
               : BIND_64("+f", sums) : "r"(shares[0]), "r"(shares[1]), "r"(shares[2]), "r"(shares[3]), "l"(values), "r"(adds));
}

INLINE void release(u32 barrier) {
  if (threadIdx.x % 32 == 0) asm volatile("mbarrier.arrive.shared::cta.b64 _, [%0];" ::"r"(barrier) : "memory");
}

INLINE void wait_for_turn(int group) { asm volatile("bar.sync %0, 256;" ::"r"(1 + group) : "memory"); }
INLINE void end_turn(int group) { asm volatile("bar.arrive %0, 256;" ::"r"(group == GROUPS - 1 ? 1 : 2 + group) : "memory"); }

// What a lane holds of a tile. Of each eight columns it has two, in two rows; value `i` lies in row `i / 2 % 2`.
struct Rows {
  float sums[HEAD / 2] = {}, scores[KEYS / 2], most[2] = {-1e30f, -1e30f}, total[2] = {}, shrinks[2], unit = 1;
  int shares[KEYS * BYTES / 8];

  INLINE void start_scores(u32 queries, u32 keys) {
    begin_products();
    UNROLL for (int step = 0; step < 4 * BYTES; step++) {
      const int within = step % 4 * STEP_BYTES;
      score(scores, factor(queries) + ((step / 4 * QUERY_PANEL + within) >> 4), factor(keys) + ((step / 4 * PANEL + within) >> 4), step);
    }
    commit_products();
  }

  INLINE void start_values(u32 values) {
    pin(sums), pin(shares);
    begin_products();
    UNROLL for (int step = 0; step < 4 * BYTES; step++) {
      const int bytes = step * (IS_FP8 ? STEP_BYTES : 16 * PANEL_ROW_BYTES);
      weigh(IS_FP8 ? scores : sums, shares + 4 * step, factor(values, PANEL) + (bytes >> 4), !IS_FP8 || step > 0);
    }
    commit_products();
  }

  INLINE void finish_values() {
    wait_for_products<0>();
    pin(IS_FP8 ? scores : sums), pin(shares);
    if (IS_FP8) UNROLL for (int i = 0; i < HEAD / 2; i++) sums[i] = fmaf(sums[i], shrinks[i / 2 % 2], scores[i]);
    pin(sums);
  }

  INLINE void hide(int seen) {
    UNROLL for (int i = 0; i < KEYS / 2; i++)
      if (i / 4 * 8 + i % 2 + int(threadIdx.x % 4 * 2) >= seen) scores[i] = __uint_as_float(0xFF800000);
  }

  // Makes shares of the scores. What was summed before shrinks to the new maximum and the new unit: in FP8, only later.
  INLINE void soften(float to_exponent, float next_unit) {
    UNROLL for (int row = 0; row < 2; row++) {
      float largest = fmaxf(scores[2 * row], scores[2 * row + 1]);
      UNROLL for (int i = 4 + 2 * row; i < KEYS / 2; i += 4) largest = fmaxf(largest, fmaxf(scores[i], scores[i + 1]));
      // Four neighbouring lanes share a row.
      largest = fmaxf(largest, __shfl_xor_sync(~0u, largest, 1));
      largest = fmaxf(largest, __shfl_xor_sync(~0u, largest, 2));
      largest = fmaxf(most[row], largest * to_exponent);
      shrinks[row] = power_of_two(most[row] - largest);
      most[row] = largest;
      total[row] *= shrinks[row];
      if (IS_FP8) shrinks[row] *= __fdividef(unit, next_unit);
    }
    unit = next_unit;

    UNROLL for (int i = 0; i < KEYS / 2; i++) {
      scores[i] = power_of_two(fmaf(scores[i], to_exponent, SHARE_EXPONENT - most[i / 2 % 2]));
      total[i / 2 % 2] += scores[i];
    }
    UNROLL for (int i = 0; i < KEYS * BYTES / 8; i++) {
      const float* at = scores + (IS_FP8 ? i / 2 * 8 + i % 2 * 2 : 2 * i);
      shares[i] = IS_FP8 ? fp8_four(at[0], at[1], at[4], at[5]) : bf16_pair(at[0], at[1]);
    }
    if (IS_FP8 || __all_sync(~0u, shrinks[0] == 1 && shrinks[1] == 1)) return;
    UNROLL for (int i = 0; i < HEAD / 2; i++) sums[i] *= shrinks[i / 2 % 2];
  }

  // `output` is the head's place in the first of all tokens, and `first` the warp group's first token.
  INLINE void store(u32* output, int pitch, int first, int tokens) {
    UNROLL for (int row = 0; row < 2; row++) {
      float whole = total[row] + __shfl_xor_sync(~0u, total[row], 1);
      whole += __shfl_xor_sync(~0u, whole, 2);
      const float share = __fdividef(unit, whole);
      const int token = first + threadIdx.x / 32 % 4 * 16 + threadIdx.x % 32 / 4 + 8 * row;
      u32* pairs = output + u64(token) * pitch + threadIdx.x % 4;
      if (token < tokens) UNROLL for (int i = 0; i < HEAD / 8; i++)
        pairs[4 * i] = bf16_pair(sums[4 * i + 2 * row] * share, sums[4 * i + 2 * row + 1] * share);
    }
  }
};

// Loads a head's panels into the next buffer of a ring.
template <int COUNT> INLINE void fill(Ring<COUNT>& ring, u32 buffers, int panel_bytes, const TensorMap& map, int head, int row) {
  ring.reserve(BYTES * panel_bytes);
  UNROLL for (int i = 0; i < BYTES; i++)
    load(buffers + (ring.stage * BYTES + i) * panel_bytes, map, (head * BYTES + i) * PANEL_ROW_BYTES, row, ring.full());
  ring.advance();
}

extern "C" __global__ __launch_bounds__((GROUPS + 1) * GROUP_THREADS, 1) void attention(
    const __grid_constant__ TensorMap q, const __grid_constant__ TensorMap k, const __grid_constant__ TensorMap v,
    const float* scales, u32* output, int tokens, int keys, int heads, float scale) {
  const u32 queries = shared_memory(), stages = queries + BYTES * QUERY_PANEL;
  Ring<STAGES> ring{stages + STAGES * BYTES * PANEL};
  Ring<1> of_queries{ring.barriers + ring.BARRIER_BYTES};
  if (threadIdx.x == 0) ring.initialise(READERS), of_queries.initialise(READERS);
  __syncthreads();

  const int group = warp_group(), down = (tokens + QUERIES - 1) / QUERIES, last = (keys - 1) / KEYS;
  if (group == GROUPS) {
    give_up_registers<32>();
    if (threadIdx.x % GROUP_THREADS != 0) return;
    for (int tile = blockIdx.x; tile < down * heads; tile += gridDim.x) {
      for (int block = last; block >= 0; block--) {
        fill(ring, stages, PANEL, k, tile / down, block * KEYS);
        if (block == last) fill(of_queries, queries, QUERY_PANEL, q, tile / down, tile % down * QUERIES);
        fill(ring, stages, PANEL, v, tile / down, block * KEYS);
      }
    }
    return;
  }

  take_registers<160>();
  if (group == GROUPS - 1) end_turn(group);
  // Passes the next stage to `read`, and returns the barrier that frees it.
  auto take = [&](auto read) {
    const u32 barrier = ring.empty();
    ring.wait_until_full();
    read(stages + ring.stage * BYTES * PANEL);
    ring.advance();
    return barrier;
  };
  for (int tile = blockIdx.x; tile < down * heads; tile += gridDim.x) {
    const int head = tile / down, first = tile % down * QUERIES + 64 * group;
    auto scale_of = [&](int part, int block) { return IS_FP8 ? scales[(block * heads + head) * 3 + part] : 1.0f; };
    const float of_query = scale * LOG2_E * scale_of(0, min(first, tokens - 1) / KEYS);
    Rows rows;
    auto start_scores = [&](u32 stage) { rows.start_scores(queries + group * QUERY_PANEL / GROUPS, stage); };
    auto start_values = [&](u32 stage) { rows.start_values(stage); };
    auto finish_scores = [&](u32 barrier) {
      wait_for_products<0>();
      pin(rows.scores);
      release(barrier);
    };

    of_queries.wait_until_full();
    finish_scores(take(start_scores));
    rows.hide(keys - last * KEYS);
    rows.soften(of_query * scale_of(1, last), scale_of(2, last));
    _Pragma("unroll 1") for (int block = last - 1; block >= 0; block--) {
      const float of_key = scale_of(1, block), of_value = scale_of(2, block);
      if (TURNS) wait_for_turn(group);
      const u32 of_values = take(start_values);
      if (TURNS == 2) end_turn(group);
      rows.finish_values();
      const u32 of_keys = take(start_scores);
      if (TURNS == 1) end_turn(group);
      release(of_values);
      finish_scores(of_keys);
      rows.soften(of_query * of_key, of_value);
    }
    release(of_queries.empty());
    of_queries.advance();
    const u32 of_values = take(start_values);
    rows.finish_values();
    release(of_values);
    rows.store(output + head * HEAD / 2, heads * HEAD / 2, first, tokens);
  }
}
