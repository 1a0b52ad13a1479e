//! The memory that the autoencoder needs for an image, and the choice of a route that fits.
//!
//! One estimate serves the encoder and the decoder. F32 stands for a CPU and BF16 for a GPU. The
//! examples `footprint` and `vae_cost` measure what the counts of strips below stand for.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{Placement, TILE_LATENTS, Work, reserved_bytes, step_bytes};
use crate::autoencoder::{QUERY_BLOCKS_PER_STRIP, Striping};
use crate::config::PipelineConfig;
use crate::kernels::flex::{attention_scratch_bytes, convolution_scratch_bytes};
use crate::weights::Precision;

/// Bytes of one channel of a strip: 64 rows of 1,024 pixels on a GPU, 32 on a CPU.
const STRIP_CHANNEL_BYTES: usize = 128 << 10;

/// Pixels of a strip on a large GPU, which would otherwise wait for the host to launch each strip's kernels.
const LARGE_STRIP_PIXELS: usize = 1024 * 1024;
/// Whether this process's GPU is a large one. Strips decide an image's last bits, so that follows
/// from the GPU's type, and never from its free memory.
static IS_GPU_LARGE: AtomicBool = AtomicBool::new(false);

/// Host memory that CubeCL pins for reading strips, and keeps: a page, whose size grows with the GPU.
const PINNED_BYTES: u64 = 1 << 30;

/// Attention scores that a GPU holds at a time, where heads are too wide for its fused kernels.
pub(crate) const SCORES_MAX: usize = 1 << 24;

/// How an image gets through the autoencoder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) striping: Striping,
    /// Whether it is first cut into tiles, which changes it.
    pub(crate) is_tiled: bool,
}

/// The memory that an image may take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    pub(crate) device_bytes: u64,
    /// For strips that wait on the host; 0 where the device computes in the host's memory.
    pub(crate) host_bytes: u64,
}

/// An image and a model, which together decide the memory.
#[derive(Clone, Copy)]
pub(crate) struct VaeWork<'a> {
    config: &'a PipelineConfig,
    precision: Precision,
    size: [u32; 2],
    threads: usize,
}

/// Chooses the strips for the one GPU of this process, by all the memory that it is built with.
///
/// Returns what the determinism class must say of that.
#[cfg(feature = "cuda")]
pub(crate) fn choose_strips(gpu_bytes: u64) -> &'static str {
    let is_large = gpu_bytes >= 64 << 30;
    IS_GPU_LARGE.store(is_large, Ordering::Relaxed);
    if is_large { "-large" } else { "" }
}

impl Route {
    /// Strips of the usual size on the device.
    pub(crate) fn usual(precision: Precision, is_tiled: bool) -> Self {
        let is_large = precision == Precision::Bf16 && IS_GPU_LARGE.load(Ordering::Relaxed);
        let pixels = match is_large && !is_tiled {
            true => LARGE_STRIP_PIXELS,
            false => STRIP_CHANNEL_BYTES / precision.bytes() as usize,
        };
        Self { striping: Striping::new(pixels, Placement::Device), is_tiled }
    }
}

impl<'a> VaeWork<'a> {
    /// Takes the height and width of the image in pixels.
    pub(crate) fn new(config: &'a PipelineConfig, precision: Precision, size: [u32; 2]) -> Self {
        Self { config, precision, size, threads: rayon::current_num_threads() }
    }

    /// Returns the first route that fits: strips on the device, strips on the host, or else tiles.
    ///
    /// The first two have strips of the same size, and so run the same kernels.
    pub(crate) fn route(self, budget: Budget) -> Route {
        let usual = Route::usual(self.precision, false);
        let offloaded =
            Route { striping: Striping { placement: Placement::Host, ..usual.striping }, ..usual };
        let fits = |route| self.device_bytes(route) <= budget.device_bytes;
        let tiled = Route::usual(self.precision, true);
        if fits(usual) {
            usual
        } else if self.host_bytes(offloaded) <= budget.host_bytes && fits(offloaded) {
            offloaded
        } else if self.device_bytes(tiled) < self.device_bytes(usual) {
            tiled
        } else {
            usual
        }
    }

    /// Gives a CPU strips with four rows for each thread, within the memory that a step needs anyway.
    pub(crate) fn widened(self, mut route: Route, budget: Budget) -> Route {
        let step = step_bytes(self.config, self.precision, Work::plain(self.size, false), 0);
        while route.striping.rows(self.size[1] as usize) < 4 * self.threads {
            let mut wider = route;
            wider.striping.pixels *= 2;
            if self.device_bytes(wider) > step.min(budget.device_bytes) {
                break;
            }
            route = wider;
        }
        route
    }

    /// Returns the peak on the device, beside the weights.
    pub(crate) fn device_bytes(self, route: Route) -> u64 {
        let is_gpu = self.precision == Precision::Bf16;
        let is_offloaded = route.striping.placement == Placement::Host;
        // A strip that is still a neighbour, a window, a result, and one more: a GPU's enlarged window,
        // or what a CPU's allocator has yet to return. What comes from the host is copied into the GPU's layout.
        let strips = if is_offloaded { 7 } else { 4 };
        let convolutions = self.levels(route).map(|level| {
            let rows = route.striping.rows(level.width).min(level.height);
            let strip = ((rows + 2) * level.width * level.widest) as u64;
            // A GPU's pool has gaps where narrow strips replace wide ones; more, if there are many.
            let of_many = (level.values() / 4).saturating_sub(strip);
            let gaps = if is_gpu { of_many.max(level.values() / 6) } else { 0 };
            let waiting = if is_offloaded { 0 } else { level.values() + gaps };
            let scratch = convolution_scratch_bytes(level.widest, rows, self.threads);
            (waiting + strips * strip) * self.precision.bytes() + if is_gpu { 0 } else { scratch }
        });
        // The image in F32, in the device's type and in its layout.
        let image = self.levels(route).map(|level| (level.pixels() * 3 * 4 * 3) as u64).take(1);
        let peak = convolutions.chain(image).fold(self.attention_bytes(route), u64::max);
        peak + reserved_bytes(self.config, self.precision)
    }

    fn attention_bytes(self, route: Route) -> u64 {
        let level = self.levels(route).last().expect("an autoencoder has a block");
        let tokens = level.pixels();
        let block = tokens.min(route.striping.divided(QUERY_BLOCKS_PER_STRIP).pixels);
        let scores = match self.precision {
            // The scores, and the steps of a softmax.
            Precision::Bf16 => (4 * SCORES_MAX.min(block * tokens) * size_of::<f32>()) as u64,
            Precision::F32 => attention_scratch_bytes(tokens, self.threads),
        };
        // The input and the output wait. Keys and values are whole, and once more while they are laid out.
        let waiting = if route.striping.placement == Placement::Host { 0 } else { 2 };
        (((waiting + 4) * tokens + 6 * block) * level.channels) as u64 * self.precision.bytes()
            + scores
    }

    /// Returns the peak on the host when the strips wait there.
    fn host_bytes(self, route: Route) -> u64 {
        let values =
            |level: Level| level.values() + 4 * (route.striping.pixels * level.widest) as u64;
        self.levels(route).map(values).max().unwrap_or(0) * self.precision.bytes() + PINNED_BYTES
    }

    /// Returns the resolutions of the image or of a tile, the finest first.
    fn levels(self, route: Route) -> impl Iterator<Item = Level> + 'a {
        let vae = &self.config.autoencoder;
        let edge_max = if route.is_tiled { TILE_LATENTS * vae.scale() } else { usize::MAX };
        let [height, width] = self.size.map(|edge| edge_max.min(edge as usize));
        let all = &vae.block_out_channels;
        all.iter().enumerate().map(move |(i, &channels)| {
            // A block's first layer takes the channels of the block before, from either side.
            let widest = all[i.saturating_sub(1)..].iter().take(2 + i.min(1)).max();
            let widest = *widest.expect("it includes this block");
            Level { height: height >> i, width: width >> i, channels, widest }
        })
    }
}

/// The layers of one resolution.
#[derive(Clone, Copy)]
struct Level {
    height: usize,
    width: usize,
    channels: usize,
    /// Channels of its widest layer.
    widest: usize,
}

impl Level {
    fn pixels(self) -> usize {
        self.height * self.width
    }

    /// Values that wait between two layers: the widest one, or a hidden layer and its shortcut.
    fn values(self) -> u64 {
        (self.pixels() * self.widest.max(2 * self.channels)) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn published() -> PipelineConfig {
        let folder = tempfile::tempdir().expect("a temporary folder");
        crate::synthetic::write_configs(folder.path(), &[]).expect("the published configurations")
    }

    /// Returns the memory in which 0.2.0 generated an image, in tiles.
    fn released_bytes(config: &PipelineConfig, precision: Precision, size: [u32; 2]) -> u64 {
        let quarters = if precision == Precision::Bf16 { 21 } else { 24 };
        let tile = 512 * 512 * 256 * precision.bytes() * quarters / 4;
        step_bytes(config, precision, Work::plain(size, false), 0).max(tile)
            + reserved_bytes(config, precision)
    }

    #[test]
    fn the_published_model_needs_no_tiles_wherever_an_image_used_to_fit() {
        let (config, edges) = (published(), (512..=2048).step_by(64));
        for (precision, threads) in
            [(Precision::Bf16, 1), (Precision::F32, 1), (Precision::F32, 256)]
        {
            for size in
                edges.clone().flat_map(|height| edges.clone().map(move |width| [height, width]))
            {
                let device_bytes = released_bytes(&config, precision, size);
                let work = VaeWork { config: &config, precision, size, threads };
                let route = work.route(Budget { device_bytes, host_bytes: 0 });
                assert!(!route.is_tiled, "{precision:?}, {size:?}, {threads} threads");
                assert!(work.device_bytes(route) <= device_bytes);
            }
        }
    }

    #[test]
    fn a_decode_is_planned_with_more_than_an_h200_takes() {
        let config = published();
        for (edge, measured) in [(512, 480_000_000), (1024, 870_000_000), (2048, 2_950_000_000)] {
            let work = VaeWork::new(&config, Precision::Bf16, [edge; 2]);
            assert!(work.device_bytes(Route::usual(Precision::Bf16, false)) > measured, "{edge}");
        }
    }

    #[test]
    fn strips_wait_on_the_host_before_tiles_are_used() {
        let config = published();
        let work = VaeWork::new(&config, Precision::Bf16, [2048; 2]);
        let device_bytes = released_bytes(&config, Precision::Bf16, [512; 2]);
        let [roomy, short] =
            [4 << 30, 2 << 30].map(|host_bytes| work.route(Budget { device_bytes, host_bytes }));
        assert_eq!((roomy.is_tiled, roomy.striping.placement), (false, Placement::Host));
        assert_eq!(roomy.striping.pixels, Route::usual(Precision::Bf16, false).striping.pixels);
        assert!(short.is_tiled);
        assert!(work.device_bytes(short) <= device_bytes);
    }

    #[test]
    fn more_threads_take_more_scratch_memory_and_higher_strips() {
        let config = published();
        let work =
            |threads| VaeWork { threads, ..VaeWork::new(&config, Precision::F32, [1024; 2]) };
        let usual = Route::usual(Precision::F32, false);
        assert!(work(8).device_bytes(usual) > work(1).device_bytes(usual) + 7 * 3_000_000);
        let budget = Budget { device_bytes: u64::MAX, host_bytes: 0 };
        assert_eq!(
            [8, 16].map(|threads| work(threads).widened(usual, budget).striping.rows(1024)),
            [32, 64]
        );
    }
}
