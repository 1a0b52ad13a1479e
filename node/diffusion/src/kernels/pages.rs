//! Allocates large buffers in huge pages.

use std::mem::MaybeUninit;

use rayon::prelude::*;

const HUGE_PAGE: usize = 2 << 20;

/// Returns zeros that are kept for long. Large ones are new pages, which are filled at first use.
pub(crate) fn zeros<T: Copy + Default>(count: usize) -> Vec<T> {
    let mut zeros = vec![T::default(); count];
    ask_for_huge_pages(&mut zeros);
    zeros
}

/// Returns zeros in memory that an earlier result has freed, if the allocator has any.
///
/// jemalloc's own `calloc` gives such memory back to the system, so that each page faults again.
pub(crate) fn reused_zeros(count: usize) -> Vec<f32> {
    let mut zeros = Vec::with_capacity(count);
    let values = &mut zeros.spare_capacity_mut()[..count];
    ask_for_huge_pages(values);
    let pages = values.par_chunks_mut(HUGE_PAGE / size_of::<f32>());
    pages.for_each(|page| page.fill(MaybeUninit::new(0.0)));
    // SAFETY: that many values have just been written.
    unsafe { zeros.set_len(count) };
    zeros
}

/// The faults of small pages take as long as some kernels, and longer than copying a weight.
#[cfg(target_os = "linux")]
fn ask_for_huge_pages<T>(values: &mut [T]) {
    use rustix::mm::{Advice, madvise};

    let skipped = values.as_ptr().align_offset(HUGE_PAGE).min(values.len());
    let aligned = &mut values[skipped..];
    let bytes = size_of_val(aligned) / HUGE_PAGE * HUGE_PAGE;
    if bytes > 0 {
        // SAFETY: the pages lie inside the slice, and this advice changes no value. A system
        // without huge pages refuses it, which is harmless.
        let _ = unsafe { madvise(aligned.as_mut_ptr().cast(), bytes, Advice::LinuxHugepage) };
    }
}

#[cfg(not(target_os = "linux"))]
fn ask_for_huge_pages<T>(_: &mut [T]) {}
