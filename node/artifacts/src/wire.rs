//! Transfers artifacts between nodes as a stream of chunks, which the receiver hashes.

use super::checkpoints::CheckpointError;
use super::fetch::Fetched;
use super::owners::{FileOwner, Transfer, decoded};
use super::peers::Candidate;
use super::stall::{Probe, STALL_MAX, time_at_floor};
use super::{ARTIFACT_BYTES_MAX, Artifacts, digest_of};
use atelier_ports::{DialError, Purpose};
use atelier_proto::peer::v1::{FetchArtifactRequest, PutArtifactChunk};
use atelier_state::job::Digest;
use atelier_state::mutants::FeatureBug;
use bytes::{Bytes, BytesMut};
use futures_util::stream;
use std::time::Duration;
use tonic::{Code, Status};

/// Bytes of one chunk; well below what a message may have.
pub(crate) const CHUNK_BYTES: usize = 256 * 1024;
/// Before a busy peer is asked again.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// Why a peer could not be asked, or what it answered.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("{:?}: {}", .0.code(), .0.message())]
    Status(#[from] Box<Status>),
    #[error("no answer within {0:?}")]
    Late(Duration),
    #[error("it does not respond")]
    Unresponsive,
    #[error("its bytes have another digest")]
    Corrupt,
    #[error("its bytes are more than {ARTIFACT_BYTES_MAX}")]
    TooLarge,
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

/// Cuts bytes into chunks without copying them; no bytes are one empty chunk.
pub fn chunks_of(bytes: Bytes) -> impl Iterator<Item = Bytes> + Send + 'static {
    let count = bytes.len().div_ceil(CHUNK_BYTES).max(1);
    (0..count).map(move |number| {
        let start = number * CHUNK_BYTES;
        bytes.slice(start..bytes.len().min(start + CHUNK_BYTES))
    })
}

impl Artifacts {
    /// Sends an artifact to one peer, which has it on disk when this returns. A peer that is only
    /// busy is asked again until the copy deadline, because it may be the last one.
    pub(super) async fn send(
        &self,
        to: &Candidate,
        transfer: &Transfer,
        bytes: &Bytes,
    ) -> Result<(), CallError> {
        let clock = &self.parts.clock;
        let deadline = clock.now() + self.settings.copy_deadline;
        loop {
            match self.send_once(to, transfer, bytes).await {
                Err(CallError::Status(status))
                    if status.code() == Code::ResourceExhausted && clock.now() < deadline => {}
                sent => return sent,
            }
            clock.sleep(BUSY_PAUSE).await;
        }
    }

    async fn send_once(
        &self,
        to: &Candidate,
        transfer: &Transfer,
        bytes: &Bytes,
    ) -> Result<(), CallError> {
        let mut peer = self.parts.lines.peer(&to.address, Purpose::Artifact)?;
        let digest = transfer.digest;
        let mut first = PutArtifactChunk {
            digest: Bytes::copy_from_slice(&digest.0),
            data: Bytes::new(),
            cluster: self.settings.cluster.clone(),
            owners: transfer.owners.iter().map(FileOwner::encode).collect(),
        };
        let chunks = chunks_of(bytes.clone())
            .map(move |data| PutArtifactChunk { data, ..std::mem::take(&mut first) });
        let mut request = tonic::Request::new(stream::iter(chunks));
        if let Some(tenant) = &transfer.uploader {
            let tenant = tonic::metadata::BinaryMetadataValue::from_bytes(tenant.as_bytes());
            request.metadata_mut().insert_bin(crate::UPLOAD_TENANT, tenant);
        }
        let within = match FeatureBug::SlowCopyTimesOut.is_on() {
            true => self.settings.call + self.hedge_delay(bytes.len() as u64),
            false => time_at_floor(bytes.len() as u64),
        };

        let reply = Box::pin(self.parts.clock.timeout(within, peer.put_artifact(request)));
        let reply = self.probe(to, digest).during(reply).await.ok_or(CallError::Unresponsive)?;
        if let Err(status) = reply.ok_or(CallError::Late(within))? {
            self.uploads.note_refusal(transfer, &status);
            return Err(Box::new(status).into());
        }
        Ok(())
    }

    /// Fetches an artifact from one peer; none when that does not have it.
    pub(super) async fn receive(
        &self,
        from: &Candidate,
        digest: Digest,
    ) -> Result<Option<Fetched>, CallError> {
        let mut peer = self.parts.lines.peer(&from.address, Purpose::Artifact)?;
        let cluster = self.settings.cluster.clone();
        let digest_bytes = Bytes::copy_from_slice(&digest.0);
        let request = FetchArtifactRequest { digest: digest_bytes, cluster };

        let clock = &self.parts.clock;
        let fetched = async {
            let head = clock.timeout(STALL_MAX, peer.get_artifact(request)).await;
            let mut chunks = match head.ok_or(CallError::Late(STALL_MAX))? {
                Ok(reply) => reply.into_inner(),
                Err(status) if status.code() == Code::NotFound => return Ok(None),
                Err(status) => return Err(CallError::from(Box::new(status))),
            };

            let (mut bytes, mut owners) = (BytesMut::new(), None);
            loop {
                let chunk = clock.timeout(STALL_MAX, chunks.message()).await;
                let chunk = chunk.ok_or(CallError::Late(STALL_MAX))?.map_err(Box::new)?;
                let Some(chunk) = chunk else { break };
                if bytes.len() + chunk.data.len() > ARTIFACT_BYTES_MAX {
                    return Err(CallError::TooLarge);
                }
                bytes.extend_from_slice(&chunk.data);
                owners.get_or_insert_with(|| decoded(&chunk.owners).collect());
            }
            Ok(Some(Fetched { bytes: bytes.freeze(), owners: owners.unwrap_or_default() }))
        };

        // Only a peer that sends short chunks can reach this limit.
        let within = time_at_floor(ARTIFACT_BYTES_MAX as u64);
        let fetched = Box::pin(clock.timeout(within, fetched));
        let fetched = self.probe(from, digest).during(fetched).await;
        match fetched.ok_or(CallError::Unresponsive)?.ok_or(CallError::Late(within))?? {
            Some(file) if digest_of(&file.bytes).await != digest => Err(CallError::Corrupt),
            fetched => Ok(fetched),
        }
    }

    pub(super) fn probe<'a>(&'a self, peer: &'a Candidate, digest: Digest) -> Probe<'a> {
        Probe {
            clock: &*self.parts.clock,
            lines: &self.parts.lines,
            address: &peer.address,
            question: self.question([digest].into_iter()),
            timeout: self.settings.call,
        }
    }
}
