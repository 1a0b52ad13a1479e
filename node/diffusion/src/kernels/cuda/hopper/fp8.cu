// Rounds queries, keys and values to FP8, with one scale for each tile of 128 tokens of a head. CubeCL's conversion
// does not use the GPU's instruction.
//
// A block takes a tile, a warp 16 of its tokens, and a lane 4 channels. Tokens beyond the end become zeros.
// The output is `[q k v][tokens][heads][128]`, with each tile of values transposed; the scales are `[tile][head][q k v]`.

constexpr int HEAD = 128;

extern "C" __global__ __launch_bounds__(256) void fp8(
    const char* q, const char* k, const char* v, char* output, float* scales, int q_pitch, int k_pitch, int v_pitch,
    int tokens, int keys) {
  const int head = blockIdx.x, heads = gridDim.x, block = blockIdx.y, part = blockIdx.z;
  const int warp = threadIdx.x / 32, lane = threadIdx.x % 32, first = block * 128 + 16 * warp;
  const u64 pitch = part == 0 ? q_pitch : part == 1 ? k_pitch : v_pitch, row_bytes = heads * HEAD;
  const char* from = (part == 0 ? q : part == 1 ? k : v) + first * pitch + 2 * (head * HEAD + 4 * lane);

  float values[16][4];
  u32 most = 0;
  UNROLL for (int i = 0; i < 16; i++) {
    uint2 four = first + i < (part == 0 ? tokens : keys) ? *reinterpret_cast<const uint2*>(from + i * pitch) : uint2{};
    const u32 bits[4] = {four.x << 16, four.x & 0xFFFF0000, four.y << 16, four.y & 0xFFFF0000};
    // As an integer, a NaN is larger than any number.
    UNROLL for (int j = 0; j < 4; j++) values[i][j] = __uint_as_float(bits[j]), most = max(most, bits[j] & 0x7FFFFFFF);
  }
  __shared__ u32 of_warps[8];
  most = __reduce_max_sync(~0u, most);
  if (lane == 0) of_warps[warp] = most;
  __syncthreads();
  most = __reduce_max_sync(~0u, max(of_warps[lane % 8], __float_as_uint(1e-15f)));
  const float scale = __uint_as_float(most) / 448, inverse = 1 / scale;
  if (threadIdx.x == 0) scales[(block * heads + head) * 3 + part] = scale;

  char* tile = output + (u64(part) * gridDim.y + block) * 128 * row_bytes + head * HEAD;
  auto rounded = [&](float a, float b, float c, float d) { return fp8_four(a * inverse, b * inverse, c * inverse, d * inverse); };
  if (part < 2) {
    UNROLL for (int i = 0; i < 16; i++)
      *reinterpret_cast<u32*>(tile + (16 * warp + i) * row_bytes + 4 * lane) = rounded(values[i][0], values[i][1], values[i][2], values[i][3]);
    return;
  }
  // A row is a channel now. Its tokens come in the order in which a lane of `attention` has their shares.
  UNROLL for (int j = 0; j < 4; j++) {
    auto four = [&](int i) { return rounded(values[i][j], values[i + 1][j], values[i + 8][j], values[i + 9][j]); };
    *reinterpret_cast<uint4*>(tile + (4 * lane + j) * row_bytes + 16 * warp) = {four(0), four(2), four(4), four(6)};
  }
}
