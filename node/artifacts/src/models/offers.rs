//! The `loras/` folders of ephemeral workers, which cannot be dialled.
//!
//! ```text
//!   worker ── offer: its names, and the digests that it knows ──► its node ◄── import, for a job
//!          ◄─ reply: the names that imports wait for ───────────
//!          ── upload of these ──────────────────────────────────►
//! ```
//!
//! A worker hashes and uploads only the LoRAs that jobs name.

use super::service::{lora_from_wire, lora_to_wire};
use super::{Models, blocking, unavailable};
use atelier_ports::model_store::{ModelStore, ModelStoreError};
use atelier_proto::peer::v1::OfferedLora;
use atelier_state::NodeId;
use atelier_state::registry::LoraFiles;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long an import waits. The upload continues, so a retry can succeed.
const IMPORT_WAIT: Duration = Duration::from_secs(120);
/// The interval at which an import looks for its files.
const IMPORT_POLL: Duration = Duration::from_millis(100);

/// One attached worker's folder, which is not empty.
#[derive(Default)]
pub(super) struct Offer {
    loras: Vec<OfferedLora>,
    /// The names that imports have waited for since the last reply.
    wanted: BTreeSet<String>,
}

impl Models {
    /// On a worker: lists its folder for an offer.
    pub async fn own_offer(&self) -> Vec<OfferedLora> {
        let (library, listing) = (self.library.clone(), self.library.listing(false).await);
        blocking(move || {
            let loras = listing.iter().map(|(name, entry)| OfferedLora {
                name: name.clone(),
                bytes: entry.weights.bytes,
                files: library.hashed_files(entry).map(lora_to_wire),
                worker: 0,
            });
            loras.collect()
        })
        .await
    }

    /// On a worker: uploads a LoRA of its folder.
    ///
    /// # Errors
    /// The LoRA cannot be read, or the node does not take it.
    pub async fn upload_lora(&self, name: &str) -> Result<(), ModelStoreError> {
        let files = self.import_own(name).await?;
        self.copy_to_permanent_nodes(files.blobs().collect()).await
    }

    /// Replaces a worker's offer, and returns the names that it should upload.
    pub fn set_offer(&self, worker: NodeId, loras: Vec<OfferedLora>) -> BTreeSet<String> {
        let mut offers = self.offers.lock();
        let earlier = offers.remove(&worker).unwrap_or_default();
        if !loras.is_empty() {
            offers.insert(worker, Offer { loras, wanted: BTreeSet::new() });
        }
        earlier.wanted
    }

    /// Whether a worker offers LoRAs to this node.
    pub fn has_offers(&self) -> bool {
        !self.offers.lock().is_empty()
    }

    /// Lists the offered LoRAs, each from the oldest worker that has its name.
    pub(super) fn offered(&self) -> Vec<OfferedLora> {
        let mut by_name = BTreeMap::new();
        let offers = self.offers.lock();
        for (worker, offer) in offers.iter() {
            for lora in &offer.loras {
                let of_worker = || OfferedLora { worker: worker.0, ..lora.clone() };
                by_name.entry(&lora.name).or_insert_with(of_worker);
            }
        }
        by_name.into_values().collect()
    }

    /// Has an attached worker upload a LoRA, unless this node has its files.
    pub(super) async fn import_offered(
        &self,
        worker: NodeId,
        name: &str,
    ) -> Result<LoraFiles, ModelStoreError> {
        let import = async {
            loop {
                let offered = {
                    let offers = self.offers.lock();
                    offers.get(&worker)?.loras.iter().find(|it| it.name == name)?.files.clone()
                };
                if let Some(Ok(files)) = offered.map(lora_from_wire)
                    && self.holds(files.blobs().collect()).await
                {
                    return Some(files);
                }

                self.offers.lock().get_mut(&worker)?.wanted.insert(name.to_owned());
                self.parts.clock.sleep(IMPORT_POLL).await;
            }
        };

        self.parts.clock.timeout(IMPORT_WAIT, import).await.flatten().ok_or_else(|| {
            unavailable(format!(
                "the LoRA {name:?} has not arrived from worker {worker}; retry, or see its log"
            ))
        })
    }
}
