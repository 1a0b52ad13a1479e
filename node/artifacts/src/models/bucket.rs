//! Copies model files and LoRAs to object storage, checks them there, and downloads them.
//!
//! ```text
//!   models/blobs/DIGEST/N       16 MiB of a file, counted from 0
//!   models/blobs/DIGEST/done    the file's length and outline; written after its pieces
//!   models/versions/ID.json     a version's name and manifest; written after its files
//! ```
//!
//! Pieces are named by content, so any node may write or resume a file. Nothing is deleted: an
//! older backup may need a version that has since been removed.

mod download;
mod layout;
mod upload;
mod verify;

pub(super) use download::download_file;
pub use download::{download, download_loras, download_version, find_version};
pub use upload::{Uploaded, count_missing, put_verified, repair, upload, upload_loras};
pub use verify::{verify, verify_loras};

use crate::inventory::{Care, Owner, needs};
use atelier_ports::blobs::{BlobError, BlobStore};
use atelier_ports::model_store::ModelStoreError;
use atelier_state::State;
use atelier_state::registry::Blob;
use std::collections::BTreeSet;

/// Pieces that are transferred at once. Each takes 16 MiB of memory.
const PIECES_IN_FLIGHT: usize = 3;

/// Why model files were not copied or confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    /// The storage failed.
    #[error(transparent)]
    Storage(#[from] BlobError),
    /// The object with this URL does not exist.
    #[error("{0} is missing; a backup by a cluster that has the model uploads it again")]
    Missing(String),
    /// The object with this URL has the wrong content.
    #[error(
        "{0} is damaged; after `atelier backup verify`, a full backup by a cluster that has the \
         model replaces it"
    )]
    Damaged(String),
    /// No version, or more than one, has the requested name.
    #[error("{0}")]
    UnknownVersion(String),
    /// This machine cannot provide or store a file.
    #[error("{0}")]
    Local(String),
}

impl From<ModelStoreError> for BucketError {
    fn from(error: ModelStoreError) -> BucketError {
        BucketError::Local(error.detail)
    }
}

/// Returns the files that a restore needs: those of the active version and of the LoRAs.
async fn files_in_use(
    bucket: &dyn BlobStore,
    state: &State,
) -> Result<BTreeSet<Blob>, BucketError> {
    let active = state.registry().active_version();
    let mut files = active.map(|it| it.manifest.blobs()).unwrap_or_default();
    files.extend(backed_up(state, |owner| is_lora(owner) && owner.is_registered()));
    for file in lora_files(state) {
        // The versions before cluster ids did not back up the files of jobs.
        if state.cluster().id != 0 || bucket.get(&layout::done_name(file)).await?.is_some() {
            files.insert(file);
        }
    }
    Ok(files)
}

/// Returns the files of a backup other than those of model versions.
fn lora_files(state: &State) -> BTreeSet<Blob> {
    backed_up(state, is_lora)
}

fn is_lora(owner: &Owner) -> bool {
    !matches!(owner, Owner::Model(_))
}

fn backed_up(state: &State, is_wanted: impl Fn(&Owner) -> bool) -> BTreeSet<Blob> {
    let needs = needs(state).filter(|need| need.care >= Care::BackedUp && is_wanted(&need.owner));
    needs.filter_map(|need| need.file).collect()
}
