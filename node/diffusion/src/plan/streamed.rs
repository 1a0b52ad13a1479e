//! The memory plan of a transformer that leaves its GPU too little memory for jobs.
//!
//! Its first layers stay on the host, and are copied before each product. The others are only on
//! the GPU, because the host of a small GPU rarely has the memory for a whole copy.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    MemoryPlan, Placement, PlanError, WIDENING_BYTES_STEP, WIDENING_SMALL_BYTES_MAX, WeightBytes,
    headroom_bytes,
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
    /// Whether the refiners' blocks are streamed too, after all layers.
    has_refiners: bool,
}

/// Every way to divide one model between a GPU and its host, which has the text encoder.
pub(crate) struct Streaming<'a> {
    config: &'a PipelineConfig,
    whole: WeightBytes,
    /// The streamed layers, the fewest first, each with the GPU memory that they are copied into.
    divisions: Vec<(StreamedLayers, u64)>,
}

impl<'a> Streaming<'a> {
    /// `stored` gives a tensor's format in its file.
    pub(crate) fn new(
        config: &'a PipelineConfig,
        layout: &Layout,
        storage: Storage,
        stored: &dyn Fn(&Wanted) -> Encoding,
    ) -> Self {
        let whole = WeightBytes::of(layout, PRECISION, storage, stored).on_gpu();
        let encodings = storage.encodings(&layout.transformer, PRECISION, stored);

        let all = config.transformer.n_layers;
        let counts = (0..=all).map(|count| (count, false)).chain([(all, true)]);
        let divide = |(count, has_refiners)| {
            StreamedLayers::first(count, has_refiners, &layout.transformer, &encodings)
        };
        Self { config, whole, divisions: counts.map(divide).collect() }
    }

    /// Returns the memory that every GPU should leave for jobs.
    ///
    /// Earlier releases left up to one layer more than the headroom, and no GPU may lose a job.
    pub(crate) fn usual_work_bytes(&self) -> u64 {
        let size = [self.config.autoencoder.sample_size; 2];
        let pairs = self.divisions.windows(2).filter(|pair| !pair[1].0.has_refiners);
        let layers = pairs.map(|pair| pair[1].0.bytes - pair[0].0.bytes);
        headroom_bytes(self.config, PRECISION, size) + layers.max().unwrap_or(0)
    }

    /// Plans for the fewest streamed layers that leave `work_bytes` for jobs, or else the most memory.
    ///
    /// # Errors
    /// No number of layers fits both the GPU and the host.
    pub(crate) fn fit(
        &self,
        work_bytes: u64,
        gpu_bytes: u64,
        host_bytes: u64,
    ) -> Result<(StreamedLayers, MemoryPlan), PlanError> {
        let left = |plan: &MemoryPlan| plan.left_for_work(gpu_bytes);
        let mut best: Option<(StreamedLayers, MemoryPlan)> = None;
        let mut refusal = None;
        for &(layers, buffer_bytes) in &self.divisions {
            let transformer = self.whole.transformer - layers.bytes + buffer_bytes;
            let (weights, place) = (WeightBytes { transformer, ..self.whole }, Placement::Host);
            let plan = match MemoryPlan::fit_weights(
                self.config,
                &weights,
                PRECISION,
                Some(place),
                gpu_bytes,
            ) {
                Ok(plan) => plan,
                Err(error) => {
                    refusal = Some(PlanError { advice: LARGER_GPU, ..error });
                    continue;
                }
            };

            let needed = plan.host_bytes() + layers.bytes;
            if needed > host_bytes {
                return best.ok_or(PlanError::of_host(needed, host_bytes));
            }
            if !plan.is_tiled && left(&plan) >= work_bytes {
                return Ok((layers, plan));
            }
            // The first layers free less than their buffers take.
            if best.as_ref().is_none_or(|(_, best)| left(&plan) > left(best)) {
                best = Some((layers, plan));
            }
        }
        best.ok_or_else(|| refusal.expect("a division that does not fit gave an error"))
    }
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
        let streaming = Streaming::new(config, &Layout::of(config), storage, stored);
        streaming.fit(streaming.usual_work_bytes(), gpu_bytes, host_bytes)
    }

    /// Whether a tensor of the transformer is streamed.
    #[must_use]
    pub fn contains(self, wanted: &Wanted) -> bool {
        // The adaLN layers of all blocks are a single product.
        if !wanted.is_large() || wanted.name.contains("adaLN") {
            return false;
        }

        let Some(rest) = wanted.name.strip_prefix("layers.") else {
            return self.has_refiners && wanted.name.contains("_refiner.");
        };
        let index = rest.split('.').next().and_then(|index| index.parse::<usize>().ok());
        index.is_some_and(|index| index < self.count)
    }

    /// Returns the first `count` layers, and the GPU memory that they are copied into.
    fn first(
        count: usize,
        has_refiners: bool,
        wanted: &[Wanted],
        encodings: &[Option<Encoding>],
    ) -> (Self, u64) {
        let mut layers = Self { count, bytes: 0, has_refiners };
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
