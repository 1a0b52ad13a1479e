// Hopper's instructions that CubeCL lacks. Addresses in shared memory are 32-bit numbers.
//
// A panel is some rows of 128 bytes in shared memory, swizzled as TMA writes and `wgmma` reads them.
//
// Source: NVIDIA, PTX ISA, "Asynchronous Warpgroup Level Matrix Instructions", "cp.async.bulk.tensor" and "mbarrier".

using u32 = unsigned;
using u64 = unsigned long long;

#define INLINE __device__ __forceinline__
#define UNROLL _Pragma("unroll")

constexpr float LOG2_E = 1.442695041f;
constexpr int GROUP_THREADS = 128;
constexpr int PANEL_ROW_BYTES = 128;
// The bytes of a row that one `wgmma` takes.
constexpr int STEP_BYTES = 32;

struct alignas(64) TensorMap {
  u64 opaque[16];
};

// The block's shared memory, from where the swizzle's pattern of 1,024 bytes begins.
INLINE u32 shared_memory() {
  extern __shared__ char bytes[];
  return (u32(__cvta_generic_to_shared(bytes)) + 1023) & ~1023u;
}

// The same in all lanes, which lets the compiler keep what follows from it in uniform registers.
INLINE int warp_group() { return __shfl_sync(~0u, threadIdx.x / GROUP_THREADS, 0); }

template <int COUNT> INLINE void give_up_registers() { asm volatile("setmaxnreg.dec.sync.aligned.u32 %0;" ::"n"(COUNT)); }
template <int COUNT> INLINE void take_registers() { asm volatile("setmaxnreg.inc.sync.aligned.u32 %0;" ::"n"(COUNT)); }

INLINE void wait_for(u32 barrier, u32 phase) {
  asm volatile(
      "{ .reg .pred done; again: mbarrier.try_wait.parity.shared::cta.b64 done, [%0], %1; @!done bra again; }"
      ::"r"(barrier), "r"(phase) : "memory");
}

// A queue of buffers that one thread fills and several warps read. Each side has its own copy, and counts for itself.
template <int STAGES> struct Ring {
  static constexpr int BARRIER_BYTES = 16 * STAGES;
  u32 barriers, stage = 0, phase = 0;

  INLINE u32 full() const { return barriers + 16 * stage; }
  INLINE u32 empty() const { return full() + 8; }

  INLINE void initialise(int readers) const {
    for (int i = 0; i < 2 * STAGES; i++)
      asm volatile("mbarrier.init.shared::cta.b64 [%0], %1;" ::"r"(barriers + 8 * i), "r"(i % 2 ? readers : 1));
    asm volatile("fence.mbarrier_init.release.cluster;" ::: "memory");
  }

  INLINE void advance() {
    if (++stage == STAGES) stage = 0, phase ^= 1;
  }

  // Waits until the buffer was read, and announces the bytes that will fill it.
  INLINE void reserve(int bytes) const {
    wait_for(empty(), phase ^ 1);
    asm volatile("mbarrier.arrive.expect_tx.shared::cta.b64 _, [%0], %1;" ::"r"(full()), "r"(bytes) : "memory");
  }

  INLINE void wait_until_full() const { wait_for(full(), phase); }
};

// Copies the map's box from byte `column` of `row` on. What lies outside the matrix becomes zeros.
INLINE void load(u32 panel, const TensorMap& map, int column, int row, u32 barrier) {
  asm volatile(
      "cp.async.bulk.tensor.2d.shared::cluster.global.mbarrier::complete_tx::bytes [%0], [%1, {%2, %3}], [%4];"
      ::"r"(panel), "l"(&map), "r"(column), "r"(row), "r"(barrier) : "memory");
}

// Describes a panel to `wgmma`. The distance to the next panel matters only for a transposed factor.
INLINE u64 factor(u32 panel, u32 next_panel = 16) {
  constexpr u64 SWIZZLE_128 = 1ull << 62, EIGHT_ROWS = u64(8 * PANEL_ROW_BYTES >> 4) << 32;
  return SWIZZLE_128 | EIGHT_ROWS | (next_panel >> 4 << 16) | ((panel & 0x3FFFF) >> 4);
}

INLINE void begin_products() { asm volatile("wgmma.fence.sync.aligned;" ::: "memory"); }
INLINE void commit_products() { asm volatile("wgmma.commit_group.sync.aligned;" ::: "memory"); }
template <int PENDING> INLINE void wait_for_products() { asm volatile("wgmma.wait_group.sync.aligned %0;" ::"n"(PENDING) : "memory"); }

// Keeps the compiler from moving the use of registers across this point, since `wgmma` works on them in the background.
template <int N> INLINE void pin(float (&values)[N]) {
  UNROLL for (int i = 0; i < N; i++) asm volatile("" : "+f"(values[i])::"memory");
}
template <int N> INLINE void pin(int (&values)[N]) {
  UNROLL for (int i = 0; i < N; i++) asm volatile("" : "+r"(values[i])::"memory");
}

INLINE u32 bf16_pair(float low, float high) {
  u32 pair;
  asm("cvt.rn.bf16x2.f32 %0, %1, %2;" : "=r"(pair) : "f"(high), "f"(low));
  return pair;
}

INLINE u32 fp8_four(float a, float b, float c, float d) {
  u32 four;
  asm("{ .reg .b16 low, high; cvt.rn.satfinite.e4m3x2.f32 low, %2, %1; cvt.rn.satfinite.e4m3x2.f32 high, %4, %3;"
      "mov.b32 %0, {low, high}; }" : "=r"(four) : "f"(a), "f"(b), "f"(c), "f"(d));
  return four;
}

INLINE float power_of_two(float x) {
  asm("ex2.approx.ftz.f32 %0, %0;" : "+f"(x));
  return x;
}

// The registers of the sums, as operands and as their places in an instruction.
#define BIND_8(as, d, i) as(d[i]), as(d[i + 1]), as(d[i + 2]), as(d[i + 3]), as(d[i + 4]), as(d[i + 5]), as(d[i + 6]), as(d[i + 7])
#define BIND_24(as, d, i) BIND_8(as, d, i), BIND_8(as, d, i + 8), BIND_8(as, d, i + 16)
#define BIND_64(as, d) BIND_24(as, d, 0), BIND_24(as, d, 24), BIND_8(as, d, 48), BIND_8(as, d, 56)
#define BIND_120(as, d) BIND_64(as, d), BIND_24(as, d, 64), BIND_24(as, d, 88), BIND_8(as, d, 112)
#define TEN(tens) "%" #tens "0, %" #tens "1, %" #tens "2, %" #tens "3, %" #tens "4, %" #tens "5, %" #tens "6, %" #tens "7, %" #tens "8, %" #tens "9"
#define PLACES_60 TEN() ", " TEN(1) ", " TEN(2) ", " TEN(3) ", " TEN(4) ", " TEN(5)
#define PLACES_64 "{" PLACES_60 ", %60, %61, %62, %63}"
#define PLACES_120 "{" PLACES_60 ", " TEN(6) ", " TEN(7) ", " TEN(8) ", " TEN(9) ", " TEN(10) ", " TEN(11) "}"
