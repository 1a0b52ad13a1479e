//! Allocates large buffers in huge pages.

/// Returns zeros. Large ones are new pages, so it asks for huge pages: the faults of
/// small ones take as long as some kernels, and longer than copying a weight.
pub(crate) fn zeros<T: Copy + Default>(count: usize) -> Vec<T> {
    #[cfg_attr(not(target_os = "linux"), expect(unused_mut))]
    let mut zeros = vec![T::default(); count];
    #[cfg(target_os = "linux")]
    {
        const HUGE_PAGE: usize = 2 << 20;
        let skipped = zeros.as_ptr().align_offset(HUGE_PAGE).min(count);
        let aligned = &mut zeros[skipped..];
        let bytes = size_of_val(aligned) / HUGE_PAGE * HUGE_PAGE;
        if bytes > 0 {
            use rustix::mm::{Advice, madvise};
            // SAFETY: the pages lie inside the vector, and this advice changes no value. A system
            // without huge pages refuses it, which is harmless.
            let _ = unsafe { madvise(aligned.as_mut_ptr().cast(), bytes, Advice::LinuxHugepage) };
        }
    }
    zeros
}
