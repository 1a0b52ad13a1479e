//! Where each tensor of the reference is in a component's files.

use std::collections::BTreeMap;

use super::encoding::Encoding;
use super::files::{Files, Stored};
use super::names::{Dialect, is_companion};
use super::nvfp4::VALUES_PER_BYTE;
use super::scaling::{Companions, Scaling};

/// Where a tensor lies.
#[derive(Debug)]
pub(super) struct Entry {
    /// In [`Files::stored`].
    pub(super) stored: usize,
    pub(super) shape: Vec<usize>,
    /// The first value of it there; not 0 in what other programs store fused.
    pub(super) first: usize,
    /// Of the whole stored tensor; the error says why its quantisation is not supported.
    pub(super) scaling: Result<Scaling, String>,
}

impl Entry {
    /// Whether it consists of whole blocks of a supported format.
    pub(super) fn is_readable(&self, stored: &Stored) -> bool {
        if let Ok(Scaling { nvfp4: Some(_), .. }) = self.scaling {
            return true;
        }

        let Some((block_values, _)) = stored.encoding.block() else { return false };
        let count: usize = self.shape.iter().product();
        self.first.is_multiple_of(block_values) && count.is_multiple_of(block_values)
    }

    /// As [`super::Weights::keepable`].
    pub(super) fn keepable(&self, stored: &Stored) -> Encoding {
        match &self.scaling {
            Ok(Scaling { nvfp4: Some(_), .. }) => Encoding::Bf16,
            // Undoing the rotation at each product would cost too much, so it is done while loading.
            Ok(Scaling { rotation: Some(_), .. }) => Encoding::Q8_0,
            Ok(Scaling { scales: Some(_), .. }) if stored.encoding.block() != Some((1, 1)) => {
                Encoding::F32
            }
            _ => stored.encoding.clone(),
        }
    }
}

/// Where each tensor lies, by the reference's name.
pub(super) fn entries(component: &'static str, files: &Files) -> BTreeMap<String, Entry> {
    let dialect = Dialect::new(component, files.stored.iter().map(|stored| stored.name.as_str()));
    let companions = Companions::of(files);
    let mut entries = BTreeMap::new();
    for (at, stored) in files.stored.iter().enumerate() {
        if is_companion(&stored.name) {
            continue;
        }
        let scaling = companions.scaling(stored);
        let names = dialect.meaning(&stored.name);
        let parts = names.len();
        for (part, name) in names.into_iter().enumerate() {
            let mut shape = part_shape(stored, parts, &name);
            if let Ok(Scaling { nvfp4: Some(_), .. }) = scaling {
                shape[1] *= VALUES_PER_BYTE;
            }
            let first = part * shape.iter().product::<usize>();
            // A tensor under its own name outranks one that another program calls so.
            if stored.name == name || !entries.contains_key(&name) {
                entries.insert(name, Entry { stored: at, shape, first, scaling: scaling.clone() });
            }
        }
    }
    entries
}

/// The shape of one of several parts along the first axis, as the reference has it.
fn part_shape(stored: &Stored, parts: usize, name: &str) -> Vec<usize> {
    let mut shape = stored.shape.clone();
    if parts > 1 && shape.first().is_some_and(|rows| rows % parts == 0) {
        shape[0] /= parts;
    }
    // The original autoencoder attends by convolutions of one pixel.
    if name.contains(".attentions.") && shape.len() == 4 && shape[2..] == [1, 1] {
        shape.truncate(2);
    }
    if name.ends_with("_pad_token") && shape.len() == 1 {
        shape.insert(0, 1);
    }
    shape
}
