//! The one pass over the files of a component.
//!
//! Owns the order of reading: file by file, each from its begin to its end. One thread hashes
//! each piece, while the others copy or convert it.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Instant;

use burn_tensor::TensorData;
use half::bf16;
use half::vec::HalfBitsVecExt;
use pulp::bytemuck::cast_slice_mut;
use rayon::prelude::*;
use ring::digest::{Context as Sha256, SHA256};

use super::files::{Files, Shard, Stored};
use super::int8::quantize_rows;
use super::nvfp4::VALUES_PER_BYTE;
use super::scaling::{ROTATION_MAX, Scaling};
use super::{Encoding, LoadProgress, PackedMatrix, Precision, Wanted, Weights, WeightsError};
use crate::kernels::pages::zeros;
use crate::kernels::{Kernels, first_not_finite};

/// Values that are widened at a time; a multiple of every block of a quantised type.
const PIECE_VALUES: usize = 1 << 22;
/// Values of one task, which stay in a core's cache; such a multiple too.
const TASK_VALUES: usize = 1 << 13;
const _: () = assert!(TASK_VALUES.is_multiple_of(ROTATION_MAX));
/// Bytes that are read at a time where no tensor is made of them.
const PIECE_BYTES: usize = 16 << 20;

/// Who sees the bytes of files: the file, and a piece of it.
pub type Watching<'a, 'b> = &'a mut (dyn FnMut(&Path, &[u8]) + Send + 'b);

/// Who hears of a load while it goes on.
pub struct Watch<'a> {
    /// Hears how far it has come, after each piece.
    pub progress: &'a mut dyn FnMut(LoadProgress),
    /// Sees every byte of every file of weights, in order, file by file.
    pub bytes: Option<Watching<'a, 'a>>,
}

/// A file that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadedFile {
    /// The file.
    pub path: PathBuf,
    /// Its length.
    pub bytes: u64,
    /// SHA-256 of all of it, as `sha256sum` and the places that offer checkpoints tell it.
    pub sha256: [u8; 32],
}

/// Whether loading computes each file's SHA-256, which takes longer than all its other work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Digests {
    Computed,
    /// No [`LoadedFile`] is reported.
    Skipped,
}

/// A tensor, or a part of one that is stored fused.
struct Segment {
    wanted: Wanted,
    first: usize,
    scaling: Scaling,
    /// Its format in memory; `None` is a dense tensor.
    packed: Option<Encoding>,
}

impl<B: Kernels> Weights<B> {
    /// Reads all files once and sends what was expected to the device.
    ///
    /// # Errors
    /// A value is no finite number.
    pub fn stream(&mut self, watch: &mut Watch) -> Result<Vec<LoadedFile>, WeightsError> {
        self.stream_with(Digests::Computed, watch)
    }

    /// As [`Self::stream`], with or without digests.
    pub(crate) fn stream_with(
        &mut self,
        digests: Digests,
        watch: &mut Watch,
    ) -> Result<Vec<LoadedFile>, WeightsError> {
        let packed =
            self.storage.encodings(&self.layout, self.precision, &|one| self.keepable(one));
        let Some(files) = self.files.take() else { return Ok(Vec::new()) };
        let mut segments = self.segments(&files, packed);
        let mut progress = LoadProgress {
            component: self.component,
            tensors_total: segments.iter().map(Vec::len).sum(),
            bytes_total: files.shards.iter().map(|shard| shard.bytes().len() as u64).sum(),
            ..LoadProgress::default()
        };
        let mut loaded = Vec::new();
        let begun = Instant::now();
        for (number, shard) in files.shards.iter().enumerate() {
            let sha256 = (digests == Digests::Computed).then(|| Sha256::new(&SHA256));
            let mut pass = Pass { files: &files, shard, at: 0, sha256, watch, progress, begun };
            for (at, stored) in files.stored.iter().enumerate().filter(|(_, s)| s.shard == number) {
                for segment in std::mem::take(&mut segments[at]) {
                    self.read(&mut pass, stored, &segment).map_err(|(at, got)| {
                        let (component, name) = (self.component, segment.wanted.name);
                        WeightsError::NotFinite { component, name, at, got }
                    })?;
                    pass.progress.tensors += 1;
                    pass.tell();
                }
            }
            pass.pass_to(shard.bytes().len());
            progress = pass.progress;
            loaded.extend(pass.sha256.map(|sha256| LoadedFile {
                path: shard.path.clone(),
                bytes: shard.bytes().len() as u64,
                sha256: sha256.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"),
            }));
        }
        self.files = Some(files);
        Ok(loaded)
    }

    /// What each stored tensor is used for, in the order in which it lies there.
    fn segments(&self, files: &Files, packed: Vec<Option<Encoding>>) -> Vec<Vec<Segment>> {
        let mut segments: Vec<Vec<Segment>> = files.stored.iter().map(|_| Vec::new()).collect();
        for (wanted, packed) in self.layout.iter().zip(packed).filter(|(one, _)| one.is_used) {
            let Some(entry) = self.entries.get(&wanted.name) else { continue };
            // A dense tensor would be uploaded.
            let stays_on_host = self.stays_on_host(wanted);
            let packed = packed.or_else(|| stays_on_host.then(|| self.precision.encoding()));
            segments[entry.stored].push(Segment {
                wanted: wanted.clone(),
                first: entry.first,
                scaling: entry.scaling.clone().expect("expect() refused other quantisations"),
                packed,
            });
        }
        for parts in &mut segments {
            parts.sort_by_key(|segment| segment.first);
        }
        segments
    }

    /// Reads a segment and keeps it.
    ///
    /// # Errors
    /// As [`Pass::fill`].
    fn read(
        &mut self,
        pass: &mut Pass,
        stored: &Stored,
        segment: &Segment,
    ) -> Result<(), (usize, f32)> {
        let Segment { wanted, first, scaling, packed } = segment;
        let count: usize = wanted.shape.iter().product();
        if let Some(group) = self.groups.get(&wanted.name) {
            let matrix = pass.rotated(stored, segment, *group)?;
            self.keep_packed(wanted, matrix);
            return Ok(());
        }
        if let Some(encoding) = packed {
            let (shape, mut bytes) =
                ([wanted.shape[0], wanted.shape[1]], zeros(encoding.bytes(count)));
            let is_copied = segment.is_copied(stored, encoding);
            pass.fill(stored, segment, (encoding, is_copied), &mut bytes)?;
            let scales = scaling.scales.as_ref().filter(|_| is_copied);
            let scales = scales.map(|scales| scales.of_part(first / shape[1], shape));
            self.keep_packed(wanted, PackedMatrix::new(encoding.clone(), shape, bytes, scales));
            return Ok(());
        }
        let data = match self.precision {
            Precision::F32 => {
                let mut values = zeros::<f32>(count);
                pass.convert(stored, segment, &Encoding::F32, cast_slice_mut(&mut values))?;
                TensorData::new(values, [count])
            }
            Precision::Bf16 => {
                let mut bits = zeros::<u16>(count);
                pass.convert(stored, segment, &Encoding::Bf16, cast_slice_mut(&mut bits))?;
                TensorData::new(bits.reinterpret_into::<bf16>(), [count])
            }
        };
        self.keep(wanted, B::upload(data, &self.device));
        Ok(())
    }
}

impl Segment {
    /// Returns the bytes that a number of its values take in the file.
    fn stored_bytes(&self, stored: &Stored, count: usize) -> usize {
        match self.scaling.nvfp4 {
            Some(_) => count / VALUES_PER_BYTE,
            None => stored.encoding.bytes(count),
        }
    }

    /// Whether its bytes in memory are those of the file. Only formats of one byte keep their scales.
    fn is_copied(&self, stored: &Stored, target: &Encoding) -> bool {
        let Scaling { scales, rotation, .. } = &self.scaling;
        let keeps_scales = scales.is_none() || target.block() == Some((1, 1));
        *target == stored.encoding && rotation.is_none() && keeps_scales
    }
}

/// The way through one file.
struct Pass<'a, 'b> {
    files: &'a Files,
    shard: &'a Shard,
    /// Everything before it has been read.
    at: usize,
    sha256: Option<Sha256>,
    watch: &'a mut Watch<'b>,
    progress: LoadProgress,
    begun: Instant,
}

impl Pass<'_, '_> {
    /// Makes a matrix for products in INT8: of the file's own bytes, if they are in that format.
    ///
    /// # Errors
    /// As [`Self::fill`].
    fn rotated(
        &mut self,
        stored: &Stored,
        segment: &Segment,
        group: usize,
    ) -> Result<PackedMatrix, (usize, f32)> {
        let Segment { wanted, first, scaling, .. } = segment;
        let shape @ [rows, columns] = [wanted.shape[0], wanted.shape[1]];
        let mut bytes = zeros(rows * columns);
        let is_copied = scaling.int8_group(&stored.encoding) == Some(group);
        let scales = if let Some(scales) = scaling.scales.as_ref().filter(|_| is_copied) {
            self.fill(stored, segment, (&Encoding::I8, true), &mut bytes)?;
            (0..rows).map(|row| scales.values[(first / columns + row) / scales.tile[0]]).collect()
        } else {
            let mut values = zeros::<f32>(bytes.len());
            self.convert(stored, segment, &Encoding::F32, cast_slice_mut(&mut values))?;
            quantize_rows(&mut values, columns, group, &mut bytes)
        };
        Ok(PackedMatrix::rotated(shape, group, bytes, scales))
    }

    /// As [`Self::fill`], into a format without scales.
    fn convert(
        &mut self,
        stored: &Stored,
        segment: &Segment,
        target: &Encoding,
        out: &mut [u8],
    ) -> Result<(), (usize, f32)> {
        self.fill(stored, segment, (target, segment.is_copied(stored, target)), out)
    }

    /// Makes the values of a segment, while another thread takes the digest of their bytes.
    ///
    /// # Errors
    /// The first that is not finite, and where it is.
    fn fill(
        &mut self,
        stored: &Stored,
        segment: &Segment,
        (target, is_copied): (&Encoding, bool),
        out: &mut [u8],
    ) -> Result<(), (usize, f32)> {
        let source = &stored.encoding;
        let stored_bytes = |count| segment.stored_bytes(stored, count);
        let keeps_finite = segment.scaling.keeps_finite(source);
        let total: usize = segment.wanted.shape.iter().product();

        let pieces = (0..).step_by(PIECE_VALUES).zip(out.chunks_mut(target.bytes(PIECE_VALUES)));
        for (first, out) in pieces {
            let start = stored.bytes.start + stored_bytes(segment.first + first);
            let range = start..start + stored_bytes(PIECE_VALUES.min(total - first));
            self.pass_to(start);
            let bytes = &self.shard.bytes()[range.clone()];
            let task = |(task, (out, bytes)): (usize, (&mut [u8], &[u8]))| {
                if is_copied {
                    out.copy_from_slice(bytes);
                    if keeps_finite && source.is_surely_finite(bytes) {
                        return None;
                    }
                }

                let first = first + task * TASK_VALUES;
                let wide = &mut [0.0; TASK_VALUES][..TASK_VALUES.min(total - first)];
                match &segment.scaling.nvfp4 {
                    Some(nvfp4) => nvfp4.widen(self.files, segment.first + first, bytes, wide),
                    None => source.widen(bytes, 1.0, wide),
                }
                segment.scaling.apply(segment.first + first, wide);
                if !is_copied {
                    target.quantize(wide, out);
                }
                first_not_finite(wide).map(|at| (first + at, wide[at]))
            };

            let tasks = out.par_chunks_mut(target.bytes(TASK_VALUES));
            let tasks = tasks.zip(bytes.par_chunks(stored_bytes(TASK_VALUES)));
            let (sha256, watching) = (&mut self.sha256, self.watch.bytes.as_deref_mut());
            let (_, bad) = rayon::join(
                || see(sha256, watching, &self.shard.path, bytes),
                || tasks.enumerate().find_map_first(task),
            );
            self.read_up_to(range);
            bad.map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    /// Reads on to a place without making anything of what lies before it.
    fn pass_to(&mut self, place: usize) {
        while self.at < place {
            let range = self.at..place.min(self.at + PIECE_BYTES);
            let (bytes, watching) = (&self.shard.bytes()[range.clone()], &mut self.watch.bytes);
            see(&mut self.sha256, watching.as_deref_mut(), &self.shard.path, bytes);
            self.read_up_to(range);
        }
    }

    fn read_up_to(&mut self, range: Range<usize>) {
        self.at = range.end;
        self.progress.bytes += range.len() as u64;
        self.shard.release(range);
        self.tell();
    }

    fn tell(&mut self) {
        self.progress.elapsed = self.begun.elapsed();
        (self.watch.progress)(self.progress);
    }
}

fn see(sha256: &mut Option<Sha256>, watching: Option<Watching>, path: &Path, bytes: &[u8]) {
    if let Some(sha256) = sha256 {
        sha256.update(bytes);
    }
    if let Some(watching) = watching {
        watching(path, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comfyuis_rotated_int8_keeps_its_bytes_its_scales_and_its_group() {
        use burn_flex::{Flex, FlexDevice};
        use safetensors::{Dtype, tensor::TensorView};

        // No row reaches 127, so a conversion would change every byte; and it would take groups of 64.
        let bytes: Vec<u8> = (0..8 * 64).map(|at| (at % 50) as u8).collect();
        let (scale, format) = (
            0.25_f32.to_le_bytes(),
            br#"{"format": "int8_tensorwise", "convrot": true, "convrot_groupsize": 16}"#,
        );
        let tensors = [
            ("layers.0.a.weight", TensorView::new(Dtype::I8, vec![8, 64], &bytes)),
            ("layers.0.a.weight_scale", TensorView::new(Dtype::F32, vec![], &scale)),
            ("layers.0.a.comfy_quant", TensorView::new(Dtype::U8, vec![format.len()], format)),
        ];
        let tensors = tensors.map(|(name, view)| (name, view.expect("a tensor")));
        let folder = tempfile::tempdir().expect("a temporary folder");
        safetensors::serialize_to_file(tensors, None, &folder.path().join("model.safetensors"))
            .expect("a file");
        let weights = Weights::<Flex>::open(
            folder.path(),
            "transformer",
            "model",
            &FlexDevice,
            Precision::F32,
        );
        let mut weights = weights.expect("headers").stored_as(crate::storage::Storage::Narrow);
        let name = "layers.0.a.weight".to_owned();
        let wanted = Wanted { name: name.clone(), shape: vec![8, 64], is_used: true, stack: None };
        weights.expect(&[wanted]).expect("it is there");
        let mut weights = weights.in_int8(crate::storage::Int8Layers::All);
        weights.stream(&mut Watch { progress: &mut |_| {}, bytes: None }).expect("finite values");

        let Ok(crate::kernels::flex::Matrix::Packed(parts)) =
            weights.take_matrix(&[(name, [8, 64])])
        else {
            panic!("it is not packed");
        };
        assert_eq!((parts[0].bytes(), parts[0].rotation()), (&bytes[..], Some(16)));
        assert_eq!(parts[0].row_scales(), [0.25; 8]);
    }

    #[test]
    fn every_value_of_every_piece_and_task_is_scaled_and_in_its_place() {
        use safetensors::{Dtype, tensor::TensorView};

        let count = PIECE_VALUES + TASK_VALUES + 7;
        // The seven values from 1 to 1.75, again and again: no piece or task begins as the one before it.
        let bytes: Vec<u8> = (0..count).map(|at| 0x38 + (at % 7) as u8).collect();
        let scale = 0.25_f32.to_le_bytes();
        let tensors = [
            ("a.weight", TensorView::new(Dtype::F8_E4M3, vec![count], &bytes).expect("a tensor")),
            ("a.weight_scale", TensorView::new(Dtype::F32, vec![], &scale).expect("a tensor")),
        ];
        let folder = tempfile::tempdir().expect("a temporary folder");
        safetensors::serialize_to_file(tensors, None, &folder.path().join("model.safetensors"))
            .expect("a file");
        let device = &burn_flex::FlexDevice;
        let mut weights =
            Weights::<burn_flex::Flex>::open(folder.path(), "vae", "model", device, Precision::F32)
                .expect("headers");
        let wanted =
            Wanted { name: "a.weight".into(), shape: vec![count], is_used: true, stack: None };
        weights.expect(&[wanted]).expect("it is there");
        weights.stream(&mut Watch { progress: &mut |_| {}, bytes: None }).expect("finite values");
        let values = crate::tap::values(weights.take("a.weight", [count]).expect("it was read"));
        assert!(values.into_iter().eq((0..count).map(|at| 0.25 + (at % 7) as f32 / 32.0)));
    }
}
