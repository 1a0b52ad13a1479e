//! Copies to the host that the caller waits for later.

use burn_cuda::Cuda;
use burn_tensor::Tensor;
use cubecl::future::block_on;

use super::{Reading, into_contiguous, libraries, raw};

/// As [`super::Kernels::start_reading`].
pub(super) fn start(x: Tensor<Cuda, 4>) -> Reading {
    let count = x.shape().num_elements();
    let mut copy =
        Awaited(Some(libraries::client().read_async(vec![into_contiguous(raw(x)).handle])));
    Box::new(move || {
        let read = copy.finish().and_then(Result::ok).expect("the GPU has not failed");
        read[0].as_chunks().0[..count].iter().map(|bytes| f32::from_le_bytes(*bytes)).collect()
    })
}

/// A copy that is waited for even if nobody wants it. CubeCL would give its pinned memory to the next
/// upload while the GPU has yet to write there.
struct Awaited<F: Future>(Option<F>);

impl<F: Future> Awaited<F> {
    fn finish(&mut self) -> Option<F::Output> {
        self.0.take().map(block_on)
    }
}

impl<F: Future> Drop for Awaited<F> {
    fn drop(&mut self) {
        self.finish();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_is_dropped_runs_to_its_end() {
        let mut has_ended = false;
        drop(Awaited(Some(async { has_ended = true })));
        assert!(has_ended);
    }
}
