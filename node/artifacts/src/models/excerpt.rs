//! Reads part of a LoRA on any member, without transferring the file.

use super::hashing::Reader;
use super::service::{blob_from_wire, blob_to_wire};
use super::{Models, blocking};
use atelier_proto::peer::v1::{ReadLoraReply, ReadLoraRequest};
use atelier_proto::pieces::PIECE_BYTES;
use atelier_state::registry::Blob;
use atelier_state::roster::NodeId;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use tonic::Status;

/// For one peer. A user's list waits for it.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Where the weights of a LoRA are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoraLocation {
    /// In the store of some members.
    Stored(Blob),
    /// Under this name in the `loras/` folder of these members.
    Folder(String, BTreeSet<NodeId>),
}

impl Models {
    /// Reads from this node, or else from a peer. The result ends with the file, and has at most
    /// [`PIECE_BYTES`]. `None`: no member that responds has the file.
    pub async fn read_lora(
        &self,
        location: &LoraLocation,
        start: u64,
        bytes: u64,
    ) -> Option<ReadLoraReply> {
        let mut peers = self.peers();
        let (file, name) = match location {
            LoraLocation::Stored(blob) => (Some(blob_to_wire(*blob)), String::new()),
            LoraLocation::Folder(name, holders) => {
                peers.retain(|peer| holders.contains(&peer.node));
                (None, name.clone())
            }
        };
        let cluster = self.parts.cluster.clone();
        let request = ReadLoraRequest { cluster, file, name, start, bytes };
        if let Ok(reply) = self.read_own_lora(request.clone()).await {
            return Some(reply);
        }
        for mut peer in peers {
            if let Ok(reply) =
                self.call(&peer.address, READ_TIMEOUT, peer.files.read_lora(request.clone())).await
            {
                return Some(reply);
            }
        }
        None
    }

    pub(super) async fn read_own_lora(
        &self,
        request: ReadLoraRequest,
    ) -> Result<ReadLoraReply, Status> {
        let ReadLoraRequest { file, name, start, bytes, .. } = request;
        let reader = if file.is_some() {
            let digest = blob_from_wire(file)?.digest;
            self.store.run(move |store| store.reader(digest)).await
        } else {
            let listing = self.library.listing(false).await;
            let entry = listing.get(&name).ok_or_else(|| Status::not_found("not in loras/"))?;
            self.library.reader(&entry.weights.path)
        };
        let excerpt = blocking(move || read(&reader, start, bytes)).await;
        excerpt.map_err(|error| Status::not_found(format!("cannot read the LoRA: {error}")))
    }
}

fn read(file: &Reader, start: u64, bytes: u64) -> io::Result<ReadLoraReply> {
    let stamp = file.stamp()?;
    let start = start.min(stamp.bytes);
    let end = (start + bytes.min(PIECE_BYTES)).min(stamp.bytes);
    let data = file.read(start..end, Vec::new())?.into();
    Ok(ReadLoraReply { data, modified_ns: stamp.modified_ns })
}
