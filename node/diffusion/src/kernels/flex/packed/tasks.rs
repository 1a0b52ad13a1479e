//! Cuts a product into tasks that fit the L2 cache. No sum depends on where they are cut.
//!
//! A task multiplies some rows of the weight by a block of tokens. Each block converts the whole
//! weight again, and each task reads all the activations of its block, so both should be large.

use super::{Format, Kernel, Line, TOKENS};

/// Panels of a block. With fewer the conversion dominates, and more gain nothing.
const PANELS: [usize; 2] = [6, 18];
/// Rows of a task, for the same reasons; multiples of every kernel's rows.
const ROWS: [usize; 2] = [96, 384];
/// Tasks for each thread, so that none waits long for the last one.
const TASKS_PER_THREAD: usize = 4;

/// The size of each task.
pub(super) struct Tasks {
    /// Whole panels.
    pub(super) tokens: usize,
    /// Whole groups of the kernel's rows.
    pub(super) rows: usize,
}

impl Tasks {
    pub(super) fn new<F: Format>(
        kernel: &Kernel<F>,
        [tokens, d_out]: [usize; 2],
        cache_bytes: usize,
    ) -> Self {
        // The panels of one depth and the sums each get this much. The weight passes through the rest.
        let share = cache_bytes * 3 / 8;

        let all_panels = tokens.div_ceil(TOKENS).max(1);
        let panels_max = (share / size_of::<F::Panel>()).clamp(PANELS[0], PANELS[1]);
        let blocks = all_panels.div_ceil(panels_max);
        let panels = all_panels.div_ceil(blocks);

        let rows_that_fit = share / (panels * size_of::<Line>());
        let rows_to_share = blocks * d_out / (TASKS_PER_THREAD * rayon::current_num_threads());
        let rows = rows_that_fit.min(rows_to_share).clamp(ROWS[0], ROWS[1]);
        Self { tokens: panels * TOKENS, rows: rows.next_multiple_of(kernel.rows) }
    }
}
