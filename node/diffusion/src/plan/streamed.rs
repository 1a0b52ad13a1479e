//! The memory plan of a transformer that does not fit on its GPU.
//!
//! Its first layers stay on the host, and are copied before each product. The others are only on
//! the GPU, because the host of a small GPU rarely has the memory for a whole copy.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    MemoryPlan, Placement, PlanError, WIDENING_BYTES_STEP, WIDENING_SMALL_BYTES_MAX, WeightBytes,
};
use crate::config::PipelineConfig;
use crate::layout::Layout;
use crate::storage::Storage;
use crate::weights::{Encoding, Precision, Wanted};

/// F32 is only for parity checks, and is not streamed.
const PRECISION: Precision = Precision::Bf16;

const LARGER_GPU: &str = "stop other programs that use its memory, or use a larger device";

/// The layers of the transformer that the host keeps; by default, none.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct StreamedLayers {
    /// How many, from the first on.
    pub count: usize,
    /// The host memory that they take.
    pub bytes: u64,
}

impl StreamedLayers {
    /// Plans for the fewest layers that leave memory for images of twice the default edge, or else
    /// for as many as the host can hold. The text encoder is on the host too.
    ///
    /// `stored` gives a tensor's format in its file.
    ///
    /// # Errors
    /// No number of layers fits both the GPU and the host.
    pub fn fit(
        config: &PipelineConfig,
        storage: Storage,
        stored: &dyn Fn(&Wanted) -> Encoding,
        gpu_bytes: u64,
        host_bytes: u64,
    ) -> Result<(Self, MemoryPlan), PlanError> {
        let layout = Layout::of(config);
        let whole = WeightBytes::of(&layout, PRECISION, storage, stored).on_gpu();
        let encodings = storage.encodings(&layout.transformer, PRECISION, stored);
        let fit = |transformer| {
            let weights = WeightBytes { transformer, ..whole };
            MemoryPlan::fit_weights(config, &weights, PRECISION, Some(Placement::Host), gpu_bytes)
        };

        let mut count = 0;
        let mut best = None;
        loop {
            let (layers, buffer_bytes) = Self::first(count, &layout.transformer, &encodings);
            let is_last = count == config.transformer.n_layers;
            match fit(whole.transformer - layers.bytes + buffer_bytes) {
                Err(error) if is_last => {
                    return best.ok_or(PlanError { advice: LARGER_GPU, ..error });
                }
                Err(_) => {}
                Ok(plan) => {
                    let needed = plan.host_bytes() + layers.bytes;
                    if needed > host_bytes {
                        return best.ok_or(PlanError::of_host(needed, host_bytes));
                    }
                    if is_last || plan.has_headroom(config, PRECISION, gpu_bytes) {
                        return Ok((layers, plan));
                    }
                    best = Some((layers, plan));
                }
            }
            count += 1;
        }
    }

    /// Whether a tensor of the transformer is streamed.
    #[must_use]
    pub fn contains(self, wanted: &Wanted) -> bool {
        // The adaLN layers of all blocks are a single product.
        if !wanted.is_large() || wanted.name.contains("adaLN") {
            return false;
        }

        let Some(rest) = wanted.name.strip_prefix("layers.") else { return false };
        let index = rest.split('.').next().and_then(|index| index.parse::<usize>().ok());
        index.is_some_and(|index| index < self.count)
    }

    /// Returns the first `count` layers, and the GPU memory that they are copied into.
    fn first(count: usize, wanted: &[Wanted], encodings: &[Option<Encoding>]) -> (Self, u64) {
        let mut layers = Self { count, bytes: 0 };
        let mut matrices = BTreeMap::<_, u64>::new();
        for (one, packed) in wanted.iter().zip(encodings) {
            if layers.contains(one) {
                let encoding = packed.clone().unwrap_or(PRECISION.encoding());
                let bytes = encoding.bytes(one.shape.iter().product()) as u64;
                layers.bytes += bytes;
                *matrices.entry(one.layer()).or_default() += bytes;
            }
        }

        // The GPU's pool keeps one buffer of each size. The widening buffer does not serve, because
        // in INT8 it holds the sums meanwhile.
        let buffer = |bytes: u64| match bytes > WIDENING_SMALL_BYTES_MAX {
            true => bytes.next_multiple_of(WIDENING_BYTES_STEP),
            false => bytes,
        };
        let buffers: BTreeSet<u64> = matrices.into_values().map(buffer).collect();
        (layers, buffers.into_iter().sum())
    }
}
