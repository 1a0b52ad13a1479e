//! The kernel for AMX: both factors are rounded to BF16, and sums are F32.
//!
//! Tiles 0 to 3 hold the sums of 32 rows and 32 tokens, 4 and 5 the weights, 6 and 7 the
//! activations. Each has 16 rows of 64 bytes. Rust has no stable intrinsics for them.
//!
//! Source: Intel 64 and IA-32 Software Developer's Manual, "Programming with Intel AMX"; Linux,
//! `Documentation/arch/x86/xstate.rst`.

use super::bf16::{Panel, Row};
use super::{DEPTH, Sums};

/// The tile registers; tests have a model of them.
///
/// # Safety
/// An address and its stride must describe 16 valid rows of 64 bytes.
pub(super) trait Tiles {
    unsafe fn load<const TILE: usize>(&mut self, at: *const u32, stride_bytes: usize);
    unsafe fn store<const TILE: usize>(&mut self, at: *mut u32, stride_bytes: usize);
    /// `SUMS[m][n] += LEFT[m][k] · RIGHT[k][n]`, where each factor is a pair of BF16 values.
    fn dot<const SUMS: usize, const LEFT: usize, const RIGHT: usize>(&mut self);
}

/// As [`super::Kernel::accumulate`].
#[inline(always)]
pub(super) fn accumulate(
    tiles: &mut impl Tiles,
    rows: &[Row; 32],
    panels: &[Panel],
    sums: &mut [Sums],
) {
    const LINE: usize = size_of::<Sums>();
    const ROW: usize = size_of::<Row>();
    let rows = rows.as_ptr().cast::<u32>();
    for (panel, sums) in panels.iter().zip(sums.as_chunks_mut::<32>().0) {
        let (panel, sums) = (panel.0.as_ptr().cast::<u32>(), sums.as_mut_ptr().cast::<u32>());
        // SAFETY: the sums are 32 lines of 32 words, the weights 32 rows of `DEPTH / 2` words and
        // the panel `DEPTH / 2` lines of 32 words. Each tile is 16 by 16 words inside one of them.
        unsafe {
            let quarters = [0, 16, 16 * 32, 16 * 32 + 16].map(|word| sums.add(word));
            tiles.load::<0>(quarters[0], LINE);
            tiles.load::<1>(quarters[1], LINE);
            tiles.load::<2>(quarters[2], LINE);
            tiles.load::<3>(quarters[3], LINE);
            for pair in (0..DEPTH / 2).step_by(16) {
                tiles.load::<4>(rows.add(pair), ROW);
                tiles.load::<6>(panel.add(pair * 32), LINE);
                tiles.dot::<0, 4, 6>();
                tiles.load::<7>(panel.add(pair * 32 + 16), LINE);
                tiles.dot::<1, 4, 7>();
                tiles.load::<5>(rows.add(16 * DEPTH / 2 + pair), ROW);
                tiles.dot::<2, 5, 6>();
                tiles.dot::<3, 5, 7>();
            }
            tiles.store::<0>(quarters[0], LINE);
            tiles.store::<1>(quarters[1], LINE);
            tiles.store::<2>(quarters[2], LINE);
            tiles.store::<3>(quarters[3], LINE);
        }
    }
}

#[cfg(target_arch = "x86_64")]
pub(super) mod hardware {
    use std::arch::asm;
    use std::arch::x86_64::{__cpuid, __cpuid_count};

    use super::super::Aligned;
    use super::super::bf16::Pairs;
    use super::{Panel, Row, Sums, Tiles, accumulate};

    /// Palette 1, with eight tiles of 16 rows of 64 bytes.
    static CONFIGURATION: Aligned<[u8; 64]> = {
        let (mut bytes, mut tile) = ([0; 64], 0);
        bytes[0] = 1;
        while tile < 8 {
            bytes[16 + 2 * tile] = 64;
            bytes[48 + tile] = 16;
            tile += 1;
        }
        Aligned(bytes)
    };

    /// Returns the kernel, if the processor has AMX and Linux lets this process use it.
    pub(in super::super) fn detect() -> Option<Pairs<32>> {
        const BF16_AND_TILE: u32 = 1 << 22 | 1 << 24;
        let is_there =
            __cpuid(0).eax >= 7 && __cpuid_count(7, 0).edx & BF16_AND_TILE == BF16_AND_TILE;
        (cfg!(target_os = "linux") && is_there && is_permitted()).then_some(Pairs(run))
    }

    /// Calls `arch_prctl(ARCH_REQ_XCOMP_PERM, XFEATURE_XTILEDATA)`, which holds for all threads.
    fn is_permitted() -> bool {
        let result: i64;
        // SAFETY: the system call takes two integers and touches no memory of this process.
        unsafe {
            asm!("syscall", inlateout("rax") 158_i64 => result, in("rdi") 0x1023_u64,
                in("rsi") 18_u64, lateout("rcx") _, lateout("r11") _, options(nostack));
        }
        result == 0
    }

    /// # Safety
    /// [`detect`] must have succeeded.
    unsafe fn run(rows: &[Row; 32], panels: &[Panel], sums: &mut [Sums]) {
        // SAFETY: the processor has AMX, and the configuration has 64 bytes.
        unsafe {
            asm!("ldtilecfg [{}]", in(reg) &raw const CONFIGURATION, options(nostack, readonly))
        };
        accumulate(&mut Configured, rows, panels, sums);
        // SAFETY: the processor has AMX. Released tiles are not saved at a context switch.
        unsafe { asm!("tilerelease", options(nostack, nomem)) };
    }

    /// The tiles of this thread, between `ldtilecfg` and `tilerelease`. The compiler never uses
    /// them, so they keep their values from one `asm!` to the next.
    struct Configured;

    impl Tiles for Configured {
        #[inline(always)]
        unsafe fn load<const TILE: usize>(&mut self, at: *const u32, stride_bytes: usize) {
            // SAFETY: the caller guarantees the rows.
            unsafe {
                asm!("tileloadd tmm{}, [{} + {} * 1]", const TILE, in(reg) at, in(reg) stride_bytes,
                    options(nostack, readonly));
            }
        }

        #[inline(always)]
        unsafe fn store<const TILE: usize>(&mut self, at: *mut u32, stride_bytes: usize) {
            // SAFETY: the caller guarantees the rows.
            unsafe {
                asm!("tilestored [{} + {} * 1], tmm{}", in(reg) at, in(reg) stride_bytes, const TILE,
                    options(nostack));
            }
        }

        #[inline(always)]
        fn dot<const SUMS: usize, const LEFT: usize, const RIGHT: usize>(&mut self) {
            // SAFETY: the tiles are configured, and the instruction touches nothing else.
            unsafe {
                asm!("tdpbf16ps tmm{}, tmm{}, tmm{}", const SUMS, const LEFT, const RIGHT,
                    options(nostack, nomem));
            }
        }
    }
}

#[cfg(test)]
impl Tiles for [[[u32; 16]; 16]; 8] {
    unsafe fn load<const TILE: usize>(&mut self, at: *const u32, stride_bytes: usize) {
        for (i, row) in self[TILE].iter_mut().enumerate() {
            // SAFETY: the caller guarantees the rows.
            *row = unsafe { at.byte_add(i * stride_bytes).cast::<[u32; 16]>().read() };
        }
    }

    unsafe fn store<const TILE: usize>(&mut self, at: *mut u32, stride_bytes: usize) {
        for (i, row) in self[TILE].iter().enumerate() {
            // SAFETY: the caller guarantees the rows.
            unsafe { at.byte_add(i * stride_bytes).cast::<[u32; 16]>().write(*row) };
        }
    }

    fn dot<const SUMS: usize, const LEFT: usize, const RIGHT: usize>(&mut self) {
        for (m, k, n) in (0..16 * 16 * 16).map(|i| (i / 256, i / 16 % 16, i % 16)) {
            let sum = f32::from_bits(self[SUMS][m][n]);
            let sum = super::vector::model::dot_pair(sum, self[LEFT][m][k], self[RIGHT][k][n]);
            self[SUMS][m][n] = sum.to_bits();
        }
    }
}
