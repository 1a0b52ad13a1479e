//! The activations of one layer, as strips of whole rows.
//!
//! A layer reads windows from the top down and frees the strips that it has passed, so its input and
//! its output are never both whole. Each group norm has the statistics of the whole image, and each
//! convolution reads the rows around its strip, so strips do not change the result.

use std::collections::VecDeque;
use std::ops::Range;

use burn_tensor::{Tensor, TensorData};

use crate::kernels::window::{Norm, Window};
use crate::kernels::{ConvKind, Kernels, Then};
use crate::layers::{Conv2d, GroupNorm};
use crate::plan::Placement;
use crate::tap::Tap;

/// Strips begin at multiples of this: the height of a Winograd tile, and even for resampling.
const ROWS_STEP: usize = 4;

/// How the autoencoder cuts its activations into strips, and where it keeps them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Striping {
    /// Pixels of a strip at most, in every layer. A strip has at least four rows.
    pub pixels: usize,
    /// Where the strips wait that are not being computed.
    pub placement: Placement,
}

impl Striping {
    /// One strip: each layer is computed at once.
    pub const WHOLE: Self = Self::new(usize::MAX, Placement::Device);

    /// Returns strips of at most `pixels`.
    #[must_use]
    pub const fn new(pixels: usize, placement: Placement) -> Self {
        Self { pixels, placement }
    }

    /// Returns strips of a fraction of the pixels.
    pub(crate) fn divided(self, parts: usize) -> Self {
        Self { pixels: self.pixels / parts, ..self }
    }

    /// Returns the rows of a full strip in a layer of this width.
    pub(crate) fn rows(self, width: usize) -> usize {
        (self.pixels / width.max(1) / ROWS_STEP).max(1) * ROWS_STEP
    }

    /// Returns the rows of each strip in a layer of this size.
    pub(super) fn ranges(self, [height, width]: [usize; 2]) -> impl Iterator<Item = Range<usize>> {
        let rows = self.rows(width).min(height).max(1);
        (0..height).step_by(rows).map(move |top| top..height.min(top + rows))
    }
}

/// An image of `[batch, channels, height, width]`, or its lower part once strips were released.
pub(super) struct Strips<B: Kernels> {
    /// Each with the rows of the image that it holds.
    strips: VecDeque<(Range<usize>, Strip<B>)>,
    /// Height and width of the whole image.
    pub(super) size: [usize; 2],
    pub(super) striping: Striping,
    device: B::Device,
}

enum Strip<B: Kernels> {
    Device(Tensor<B, 4>),
    Host(TensorData),
}

impl<B: Kernels> Strips<B> {
    /// Takes an image, as one strip in the backend's own layout.
    pub(super) fn of(x: Tensor<B, 4>, striping: Striping) -> Self {
        let ([_, _, height, width], device) = (x.dims(), x.device());
        let strip = Strip::Device(B::gather(Window::of(x, 0..height, None)));
        Self { strips: [(0..height, strip)].into(), size: [height, width], striping, device }
    }

    /// Returns an image of the same size whose strips are yet to be pushed.
    pub(super) fn empty_like(&self) -> Self {
        Self { strips: VecDeque::new(), device: self.device.clone(), ..*self }
    }

    /// Returns the rows of each strip that a layer computes.
    pub(super) fn ranges(&self) -> impl Iterator<Item = Range<usize>> + use<B> {
        self.striping.ranges(self.size)
    }

    /// Appends the next rows.
    pub(super) fn push(&mut self, x: Tensor<B, 4>) {
        let top = self.strips.back().map_or(0, |(rows, _)| rows.end);
        let rows = top..top + x.dims()[2];
        assert!(rows.end <= self.size[0]);
        let strip = match self.striping.placement {
            Placement::Device => Strip::Device(x),
            Placement::Host => {
                // A copy, since a GPU returns its small pool of pinned memory.
                let TensorData { bytes, shape, dtype } = x.into_data();
                Strip::Host(TensorData::from_bytes_vec(bytes.to_vec(), shape, dtype))
            }
        };
        self.strips.push_back((rows, strip));
        // A GPU would reuse freed memory only for tensors of the very same size.
        B::memory_cleanup(&self.device);
    }

    /// Frees the strips that lie wholly above a row.
    pub(super) fn release_above(&mut self, row: usize) {
        while self.strips.pop_front_if(|(rows, _)| rows.end <= row).is_some() {}
    }

    /// Returns some rows with `halo` more above and below, which are zeros beyond the image.
    pub(super) fn window(
        &self,
        rows: Range<usize>,
        halo: [usize; 2],
        norm: Option<&Norm<B>>,
    ) -> Tensor<B, 4> {
        let wanted = rows.start.saturating_sub(halo[0])..self.size[0].min(rows.end + halo[1]);
        let padding = [wanted.start + halo[0] - rows.start, rows.end + halo[1] - wanted.end];
        let part = |(held, strip): &(Range<usize>, Strip<B>)| {
            let (start, end) = (wanted.start.max(held.start), wanted.end.min(held.end));
            (start < end).then(|| strip.rows(start - held.start..end - held.start, &self.device))
        };
        let window = Window { parts: self.strips.iter().filter_map(part).collect(), padding, norm };
        assert_eq!(window.dims()[2], halo[0] + rows.len() + halo[1], "a released row was read");
        match (&window.parts[..], norm) {
            ([(x, own)], None) if padding == [0; 2] && own.len() == x.dims()[2] => x.clone(),
            _ => B::gather(window),
        }
    }

    /// Returns the whole image.
    pub(super) fn joined(&self, norm: Option<&Norm<B>>) -> Tensor<B, 4> {
        self.window(0..self.size[0], [0; 2], norm)
    }

    /// Shows the whole image, if the tap is open.
    pub(super) fn show(&self, tap: &mut Tap, name: impl FnOnce() -> String) {
        if tap.is_open() {
            tap.see(name, &self.joined(None));
        }
    }

    /// Takes the statistics that a group norm needs.
    pub(super) fn norm(&self, layer: &GroupNorm<B>, then: Then) -> Norm<B> {
        layer
            .over(self.strips.iter().map(|(rows, _)| self.window(rows.clone(), [0; 2], None)), then)
    }

    /// x → `conv(norm x)`, freeing the strips of x on the way.
    pub(super) fn convolved(mut self, conv: &Conv2d<B>, norm: Option<&Norm<B>>) -> Self {
        let conv = StripConvolution::new(conv);
        let size = self.size.map(|length| match conv.kind {
            ConvKind::Up => 2 * length,
            ConvKind::Down => length / 2,
            ConvKind::Same | ConvKind::Point => length,
        });
        let mut output = Self { size, ..self.empty_like() };
        // A strip of a halved image is made from four times its pixels.
        let parts = if conv.kind == ConvKind::Down { 4 } else { 1 };
        for rows in self.striping.divided(parts).ranges(size) {
            let strip = conv.compute(&self, &rows, norm);
            self.release_above(conv.first_input_row(rows.end));
            output.push(strip);
        }
        output
    }
}

impl<B: Kernels> Strip<B> {
    /// Returns a tensor on the device that has some rows of the strip, and where it has them.
    fn rows(&self, rows: Range<usize>, device: &B::Device) -> (Tensor<B, 4>, Range<usize>) {
        match self {
            Self::Device(x) => (x.clone(), rows),
            Self::Host(data) => {
                let [batch, channels, height, width] = data.shape.dims();
                let line = width * data.dtype.size();
                let planes = data.bytes.chunks(height * line);
                let lines: Vec<_> =
                    planes.map(|plane| &plane[rows.start * line..rows.end * line]).collect();
                let dims = [batch, channels, rows.len(), width];
                let count = [dims.iter().product::<usize>()];
                let data = TensorData::from_bytes_vec(lines.concat(), count, data.dtype);
                (B::upload(data, device).reshape(dims), 0..rows.len())
            }
        }
    }
}

/// A convolution that is prepared once for all strips of an image.
pub(super) struct StripConvolution<B: Kernels> {
    kernel: Box<dyn Fn(Tensor<B, 4>) -> Tensor<B, 4>>,
    kind: ConvKind,
}

impl<B: Kernels> StripConvolution<B> {
    pub(super) fn new(conv: &Conv2d<B>) -> Self {
        Self { kernel: conv.for_windows(), kind: conv.kind }
    }

    /// Computes some rows of `conv(norm x)`.
    pub(super) fn compute(
        &self,
        x: &Strips<B>,
        rows: &Range<usize>,
        norm: Option<&Norm<B>>,
    ) -> Tensor<B, 4> {
        let rows = self.input_row(rows.start)..self.input_row(rows.end);
        (self.kernel)(x.window(rows, self.kind.halo(), norm))
    }

    /// Returns the first row of the input that the output from a row on depends on.
    pub(super) fn first_input_row(&self, row: usize) -> usize {
        self.input_row(row).saturating_sub(self.kind.halo()[0])
    }

    fn input_row(&self, row: usize) -> usize {
        match self.kind {
            ConvKind::Up => row / 2,
            ConvKind::Down => 2 * row,
            ConvKind::Same | ConvKind::Point => row,
        }
    }
}
