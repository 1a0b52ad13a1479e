//! The instruction set that the CPU's kernels use: the processor's best, or a lower one on request.
//! Also what they need of its caches.

use std::sync::LazyLock;

use pulp::Arch;

/// Names the highest instruction set that may be used, to test or time a lower one.
const LIMIT_VARIABLE: &str = "ATELIER_CPU_MAX_ISA";

/// A set of vector instructions, in the order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Isa {
    /// What every processor of the architecture has: SSE2 or NEON.
    Base,
    Avx2,
    AvxVnni,
    Avx512,
    Avx512Vnni,
    Avx512Bf16,
    Amx,
}

static LIMIT: LazyLock<Result<Isa, String>> = LazyLock::new(|| {
    parse_limit(&std::env::var_os(LIMIT_VARIABLE).unwrap_or_default().to_string_lossy())
});

static CURRENT: LazyLock<(Isa, Arch)> = LazyLock::new(|| {
    let limit = LIMIT.clone().unwrap_or(Isa::Amx);
    let allowed = Isa::ALL.into_iter().rfind(|isa| *isa <= limit && isa.is_supported());
    let isa = allowed.unwrap_or(Isa::Base);
    if isa != limit && std::env::var_os(LIMIT_VARIABLE).is_some_and(|text| !text.is_empty()) {
        tracing::warn!("this processor lacks {}, so {} is used", limit.name(), isa.name());
    }
    (isa, isa.arch())
});

impl Isa {
    pub(crate) const ALL: [Self; 7] = [
        Self::Base,
        Self::Avx2,
        Self::AvxVnni,
        Self::Avx512,
        Self::Avx512Vnni,
        Self::Avx512Bf16,
        Self::Amx,
    ];

    /// Returns the set in use.
    pub(crate) fn current() -> Self {
        CURRENT.0
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Base => "base",
            Self::Avx2 => "avx2",
            Self::AvxVnni => "avx-vnni",
            Self::Avx512 => "avx512",
            Self::Avx512Vnni => "avx512-vnni",
            Self::Avx512Bf16 => "avx512-bf16",
            Self::Amx => "amx",
        }
    }

    /// Whether this process may execute every instruction of the set.
    pub(crate) fn is_supported(self) -> bool {
        #[cfg(target_arch = "x86_64")]
        match self {
            Self::Base => true,
            Self::Avx2 => pulp::x86::V3::is_available(),
            Self::AvxVnni => Self::Avx2.is_supported() && is_x86_feature_detected!("avxvnni"),
            Self::Avx512 => pulp::x86::V4::is_available(),
            Self::Avx512Vnni => {
                Self::Avx512.is_supported() && is_x86_feature_detected!("avx512vnni")
            }
            Self::Avx512Bf16 => {
                Self::Avx512Vnni.is_supported() && is_x86_feature_detected!("avx512bf16")
            }
            // Some hypervisors hide AVX-512 BF16 and show AMX, whose kernels do not need it.
            Self::Amx => Self::Avx512Vnni.is_supported() && has_amx(),
        }
        #[cfg(not(target_arch = "x86_64"))]
        matches!(self, Self::Base)
    }

    /// Returns the vectors of a supported set, for portable code.
    pub(crate) fn arch(self) -> Arch {
        #[cfg(target_arch = "x86_64")]
        match self {
            Self::Base => return Arch::Scalar,
            Self::Avx2 | Self::AvxVnni => {
                return pulp::x86::V3::try_new().map_or(Arch::Scalar, Arch::V3);
            }
            _ => {}
        }
        Arch::new()
    }
}

/// Checks the variable `ATELIER_CPU_MAX_ISA`, as loading a model does.
///
/// # Errors
/// It names no instruction set. The message lists the names.
pub fn check_isa_limit() -> Result<(), String> {
    LIMIT.clone().map(drop)
}

/// Returns the widest vectors that may be used.
#[inline]
pub(crate) fn arch() -> Arch {
    CURRENT.1
}

/// Runs a closure as compiled for the widest vectors that may be used.
///
/// The bound matters: a closure that could be called twice is reached through a shim, which is not inlined.
pub(crate) fn vectorised(work: impl FnOnce()) {
    arch().dispatch(work);
}

/// A level of the processor's cache.
#[derive(Clone, Copy)]
pub(crate) enum Cache {
    L1,
    L2,
}

impl Cache {
    /// Asks the processor to load the line of an address into this cache. An invalid one is ignored.
    #[inline(always)]
    pub(crate) fn prefetch<T>(self, address: *const T) {
        #[cfg(target_arch = "x86_64")]
        // SAFETY: every x86-64 processor has SSE, and a prefetch changes nothing.
        unsafe {
            use std::arch::x86_64::{_MM_HINT_T0, _MM_HINT_T1, _mm_prefetch};
            match self {
                Self::L1 => _mm_prefetch::<_MM_HINT_T0>(address.cast()),
                Self::L2 => _mm_prefetch::<_MM_HINT_T1>(address.cast()),
            }
        }
        #[cfg(not(target_arch = "x86_64"))]
        let _ = (self, address);
    }
}

/// Returns the bytes of L2 cache for each thread; 512 KiB if the processor does not report it.
pub(crate) fn l2_bytes() -> usize {
    // A hypervisor takes microseconds to answer.
    static BYTES: LazyLock<Option<usize>> = LazyLock::new(reported_l2_bytes);
    BYTES.unwrap_or(512 << 10)
}

#[cfg(target_arch = "x86_64")]
fn reported_l2_bytes() -> Option<usize> {
    let cache = raw_cpuid::CpuId::new().get_cache_parameters()?.find(|cache| cache.level() == 2)?;
    let lines = cache.sets() * cache.associativity() * cache.physical_line_partitions();
    Some(lines * cache.coherency_line_size() / cache.max_cores_for_cache())
}

#[cfg(not(target_arch = "x86_64"))]
fn reported_l2_bytes() -> Option<usize> {
    None
}

/// Marks an outer loop whose body is vector code already.
///
/// The compiler would otherwise unroll the body and vectorise across iterations, with gathers and
/// scatters that are several times slower. An empty `asm!` makes it leave the loop alone.
#[inline(always)]
pub(crate) fn one_by_one<I: IntoIterator>(items: I) -> impl Iterator<Item = I::Item> {
    items.into_iter().inspect(
        #[inline(always)]
        |_| {
            // SAFETY: it has no instruction.
            #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
            unsafe {
                std::arch::asm!("", options(nomem, nostack, preserves_flags))
            };
        },
    )
}

fn parse_limit(text: &str) -> Result<Isa, String> {
    let name = text.trim().to_lowercase().replace('_', "-");
    if name.is_empty() {
        return Ok(Isa::Amx);
    }
    Isa::ALL.into_iter().find(|isa| isa.name() == name).ok_or_else(|| {
        let names = Isa::ALL.map(Isa::name).join(", ");
        format!("{LIMIT_VARIABLE} is {text:?}; unset it, or set it to one of {names}")
    })
}

/// Whether the processor has AMX for BF16 and INT8, and Linux lets this process use it.
///
/// Source: Linux, `Documentation/arch/x86/xstate.rst`.
#[cfg(target_arch = "x86_64")]
fn has_amx() -> bool {
    use std::arch::x86_64::__cpuid_count;
    const BF16_TILE_INT8: u32 = 1 << 22 | 1 << 24 | 1 << 25;
    if !cfg!(target_os = "linux") || __cpuid_count(7, 0).edx & BF16_TILE_INT8 != BF16_TILE_INT8 {
        return false;
    }
    let result: i64;
    // SAFETY: `arch_prctl(ARCH_REQ_XCOMP_PERM, XFEATURE_XTILEDATA)` takes two integers and touches
    // no memory of this process. The permission holds for all threads.
    unsafe {
        std::arch::asm!("syscall", inlateout("rax") 158_i64 => result, in("rdi") 0x1023_u64,
            in("rsi") 18_u64, lateout("rcx") _, lateout("r11") _, options(nostack));
    }
    result == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_a_name_in_any_case_and_anything_else_is_refused() {
        assert_eq!(parse_limit(""), Ok(Isa::Amx));
        assert_eq!(parse_limit(" AVX512_VNNI\n"), Ok(Isa::Avx512Vnni));
        let error = parse_limit("avx3").expect_err("no such set");
        assert!(error.contains("ATELIER_CPU_MAX_ISA is \"avx3\"") && error.contains("avx2, "));
    }
}
