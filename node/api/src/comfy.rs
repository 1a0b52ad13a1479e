//! The decisions behind ComfyUI's API.

mod cache;
mod catalog;
#[cfg(test)]
mod invariants;
mod union;

pub use catalog::Catalog;

/// What a node remembers for ComfyUI's clients.
#[derive(Default)]
pub(crate) struct Memory {
    catalogs: catalog::Catalogs,
}
