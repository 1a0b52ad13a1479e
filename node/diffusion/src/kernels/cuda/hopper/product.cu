// `output = x · weightᵀ` in BF16, of factors in INT8 with a scale for each row, or in BF16; optionally with SwiGLU.
//
// Blocks stay on their multiprocessors and take one tile after another. One thread loads, and two warp groups multiply
// 64 tokens each by two halves of 120 weight rows: neighbours, or a gate and its values. With these sizes, the tiles of a
// 1024×1024 image divide evenly among 132 multiprocessors. The two blocks of a cluster have the same tokens, and each
// loads half of them for both.

constexpr int TOKENS = 128, HALF = 120, STAGES = 4, READERS = 2 * GROUP_THREADS / 32;
constexpr int X_BYTES = TOKENS * PANEL_ROW_BYTES, HALF_BYTES = HALF * PANEL_ROW_BYTES;
constexpr int STAGE_BYTES = X_BYTES + 2 * HALF_BYTES;
// A warp's 16 rows of one half, on their way out.
constexpr int OUTPUT_BYTES = 16 * HALF * 2;
// Rows of tiles that pass all weights together, so that their tokens stay in the L2 cache.
constexpr int BAND = 11;

INLINE void multiply(int (&sums)[HALF], u64 x, u64 weight, int adds) {
  asm volatile("{ .reg .pred adds; setp.ne.b32 adds, %122, 0;"
               "wgmma.mma_async.sync.aligned.m64n240k32.s32.s8.s8 " PLACES_120 ", %120, %121, adds; }"
               : BIND_120("+r", sums) : "l"(x), "l"(weight), "r"(adds));
}

INLINE void multiply(float (&sums)[HALF], u64 x, u64 weight, int adds) {
  asm volatile("{ .reg .pred adds; setp.ne.b32 adds, %122, 0;"
               "wgmma.mma_async.sync.aligned.m64n240k16.f32.bf16.bf16 " PLACES_120 ", %120, %121, adds, 1, 1, 0, 0; }"
               : BIND_120("+f", sums) : "l"(x), "l"(weight), "r"(adds));
}

INLINE void load_for_both(u32 panel, const TensorMap& map, int column, int row, u32 barrier) {
  asm volatile(
      "cp.async.bulk.tensor.2d.shared::cluster.global.mbarrier::complete_tx::bytes.multicast::cluster"
      " [%0], [%1, {%2, %3}], [%4], %5;"
      ::"r"(panel), "l"(&map), "r"(column), "r"(row), "r"(barrier), "h"((unsigned short)3) : "memory");
}

// Tells both blocks that this warp has read a stage.
INLINE void release(u32 barrier) {
  u32 lane = threadIdx.x % 32;
  if (lane < 2)
    asm volatile("{ .reg .b32 there; mapa.shared::cluster.u32 there, %0, %1; mbarrier.arrive.shared::cluster.b64 _, [there]; }"
                 ::"r"(barrier), "r"(lane) : "memory");
}

INLINE void synchronise_cluster() { asm volatile("barrier.cluster.arrive; barrier.cluster.wait;" ::: "memory"); }

// `silu(gate) · up` of two pairs, rounded where separate kernels would round.
INLINE u32 swiglu(u32 gate, u32 up) {
  auto silu = [](float x) { return __fdividef(x, 1 + power_of_two(-LOG2_E * x)); };
  u32 pair = bf16_pair(silu(__uint_as_float(gate << 16)), silu(__uint_as_float(gate & 0xFFFF0000)));
  asm("mul.rn.bf16x2 %0, %0, %1;" : "+r"(pair) : "r"(up));
  return pair;
}

// Writes a warp's 16 rows of one half; TMA leaves out what lies beyond the matrix.
INLINE void store(const u32 (&pairs)[HALF / 4], u32 staged, const TensorMap& output, int column, int row) {
  int lane = threadIdx.x % 32;
  asm volatile("cp.async.bulk.wait_group.read 0;" ::: "memory");
  __syncwarp();
  UNROLL for (int i = 0; i < HALF / 8; i++)
    asm volatile("stmatrix.sync.aligned.m8n8.x2.shared.b16 [%0], {%1, %2};"
                 ::"r"(staged + lane % 16 * 2 * HALF + 16 * i), "r"(pairs[2 * i]), "r"(pairs[2 * i + 1]) : "memory");
  asm volatile("fence.proxy.async.shared::cta;" ::: "memory");
  __syncwarp();
  if (lane == 0)
    asm volatile("cp.async.bulk.tensor.2d.global.shared::cta.bulk_group [%0, {%1, %2}], [%3]; cp.async.bulk.commit_group;"
                 ::"l"(&output), "r"(2 * column), "r"(row), "r"(staged) : "memory");
}

template <typename Sum, bool IS_SCALED, bool IS_GATED>
INLINE void run(const TensorMap& x, const TensorMap& weight, const TensorMap& output, const float* token_scales,
                const float* weight_scales, int tokens, int columns, int row_bytes) {
  constexpr int COLUMNS = IS_GATED ? HALF : 2 * HALF;
  const u32 stages = shared_memory(), outputs = stages + STAGES * STAGE_BYTES;
  Ring<STAGES> ring{outputs + READERS * OUTPUT_BYTES};
  if (threadIdx.x == 0) ring.initialise(2 * READERS);
  synchronise_cluster();

  const int rank = blockIdx.x % 2, group = warp_group(), second_half = IS_GATED ? columns : HALF;
  const int down = (tokens + TOKENS - 1) / TOKENS, across = (columns + 2 * COLUMNS - 1) / (2 * COLUMNS);
  auto for_each_tile = [&](auto take) {
    for (int pair = blockIdx.x / 2; pair < down * across; pair += gridDim.x / 2) {
      int top = pair / (BAND * across) * BAND, height = min(BAND, down - top), within = pair - top * across;
      take((top + within % height) * TOKENS, (within / height * 2 + rank) * COLUMNS);
    }
  };

  if (group == 2) {
    give_up_registers<40>();
    if (threadIdx.x % GROUP_THREADS == 0) for_each_tile([&](int token, int column) {
      for (int byte = 0; byte < row_bytes; byte += PANEL_ROW_BYTES, ring.advance()) {
        u32 stage = stages + ring.stage * STAGE_BYTES;
        ring.reserve(STAGE_BYTES);
        load_for_both(stage + rank * X_BYTES / 2, x, byte, token + rank * TOKENS / 2, ring.full());
        load(stage + X_BYTES, weight, byte, column, ring.full());
        load(stage + X_BYTES + HALF_BYTES, weight, byte, column + second_half, ring.full());
      }
    });
  } else {
    take_registers<232>();
    const int warp = threadIdx.x / 32, lane = threadIdx.x % 32;
    Sum sums[HALF];
    for_each_tile([&](int token, int column) {
      // Of each eight columns, a lane has two, in the rows `lane / 4` and `lane / 4 + 8` of its warp.
      float of_tokens[2];
      float2 of_weights[2][HALF / 8];
      if constexpr (IS_SCALED) {
        UNROLL for (int row = 0; row < 2; row++)
          of_tokens[row] = token_scales[min(token + 16 * warp + lane / 4 + 8 * row, tokens - 1)];
        UNROLL for (int half = 0; half < 2; half++) UNROLL for (int i = 0; i < HALF / 8; i++) {
          int at = min(column + half * second_half + 8 * i + lane % 4 * 2, (IS_GATED ? 2 * columns : columns) - 2);
          of_weights[half][i] = *reinterpret_cast<const float2*>(weight_scales + at);
        }
      }

      u32 previous = 0;
      for (int byte = 0; byte < row_bytes; byte += PANEL_ROW_BYTES, ring.advance()) {
        u32 stage = stages + ring.stage * STAGE_BYTES;
        u64 left = factor(stage + group * X_BYTES / 2), right = factor(stage + X_BYTES);
        ring.wait_until_full();
        begin_products();
        UNROLL for (int step = 0; step < PANEL_ROW_BYTES; step += STEP_BYTES)
          multiply(sums, left + (step >> 4), right + (step >> 4), byte + step);
        commit_products();
        wait_for_products<1>();
        if (byte > 0) release(previous);
        previous = ring.empty();
      }
      wait_for_products<0>();
      pin(sums);
      release(previous);

      auto pair = [&](int half, int i) {
        float low = sums[half * HALF / 2 + 2 * i], high = sums[half * HALF / 2 + 2 * i + 1];
        if constexpr (IS_SCALED) {
          low *= of_tokens[i % 2] * of_weights[half][i / 2].x;
          high *= of_tokens[i % 2] * of_weights[half][i / 2].y;
        }
        return bf16_pair(low, high);
      };
      UNROLL for (int half = 0; half < COLUMNS / HALF; half++) {
        u32 pairs[HALF / 4];
        UNROLL for (int i = 0; i < HALF / 4; i++) pairs[i] = IS_GATED ? swiglu(pair(0, i), pair(1, i)) : pair(half, i);
        store(pairs, outputs + warp * OUTPUT_BYTES, output, column + half * HALF, token + 16 * warp);
      }
    });
    asm volatile("cp.async.bulk.wait_group 0;" ::: "memory");
  }
  // The other block may still signal this one's barriers.
  synchronise_cluster();
}

extern "C" __global__ __cluster_dims__(2, 1, 1) __launch_bounds__(3 * GROUP_THREADS, 1) void product(
    const __grid_constant__ TensorMap x, const __grid_constant__ TensorMap weight, const __grid_constant__ TensorMap output,
    const float* token_scales, const float* weight_scales, int tokens, int columns, int row_bytes) {
  run<VARIANT>(x, weight, output, token_scales, weight_scales, tokens, columns, row_bytes);
}
