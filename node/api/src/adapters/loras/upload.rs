//! Adds a LoRA that arrives as one stream, as a browser sends it.
//!
//! A proxy sends each request to another node, so pieces in separate requests would not meet.

use super::{Adding, check_lora_name, check_lora_size, trigger_words};
use crate::adapters::Adapters;
use crate::error::unavailable;
use crate::messages::loras as messages;
use crate::models::{excerpt, not_uploaded};
use crate::{RequestContext, beside};
use atelier_auth::Permission;
use atelier_engine::text_to_image::lora_files_to_wire;
use atelier_proto::client::v1 as wire;
use atelier_proto::transfer::patience;
use atelier_state::Digest;
use atelier_state::registry::{Blob, LoraFiles};
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use tokio::sync::Semaphore;
use tonic::{Code, Status};

/// Uploads that a node receives at once, each with one piece in memory. Further ones are refused.
const UPLOADS_MAX: usize = 4;
/// Each waits 10 s for another node's copy. A retry by the client would send the file again.
const COPY_ATTEMPTS: u32 = 30;

/// What a client says about a LoRA before it sends the file.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct LoraUpload {
    /// The name by which jobs use it.
    pub name: String,
    /// The length of the file.
    pub bytes: u64,
    /// Whether it may take the name of another LoRA.
    pub replace: bool,
    /// For the audit log.
    pub author: wire::Author,
}

/// The uploads that may still begin.
pub(crate) struct UploadSlots(Semaphore);

impl Default for UploadSlots {
    fn default() -> UploadSlots {
        UploadSlots(Semaphore::new(UPLOADS_MAX))
    }
}

impl Adapters {
    /// Checks an upload by the file's header, and returns the LoRA without a digest. Stores nothing.
    ///
    /// # Errors
    /// As [`Adapters::upload_lora`].
    pub async fn check_lora_upload(
        &self,
        context: &RequestContext,
        upload: LoraUpload,
        head: Bytes,
    ) -> Result<wire::LoraEntry, Status> {
        let operation = async {
            self.admit_lora_upload(context, &upload).await?;
            let LoraUpload { name, bytes, replace, .. } = upload;
            self.check_lora_head(head.clone(), bytes, None).await?;
            if !replace {
                self.check_name_is_free(&name, |_| false).await?;
            }
            let trigger_words = beside(move || trigger_words::of_head(&head)).await?;
            Ok(wire::LoraEntry { name, bytes, trigger_words, ..Default::default() })
        };
        self.requests.measured(context, "CheckLora", operation).await
    }

    /// Stores the weights of a LoRA and registers it. Repeating an upload succeeds.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for the name or the file, FAILED_PRECONDITION if the name is taken.
    ///
    /// # Cancel safety
    /// An incomplete file is deleted.
    pub async fn upload_lora(
        &self,
        context: &RequestContext,
        upload: LoraUpload,
        chunks: impl Stream<Item = Bytes> + Unpin,
    ) -> Result<wire::ListLorasReply, Status> {
        let operation = async {
            self.admit_lora_upload(context, &upload).await?;
            let LoraUpload { name, bytes, replace, author } = upload;
            if !replace {
                // A file of the same length may be the same file.
                self.check_name_is_free(&name, |known| known.weights.bytes == bytes).await?;
            }
            let files = LoraFiles { weights: self.receive(bytes, chunks).await?, config: None };
            let files = Some(lora_files_to_wire(files));
            let request = wire::AddLoraRequest { name, files, author: Some(author) };
            self.add_lora_files(context, request, Adding { replace, copy_attempts: COPY_ATTEMPTS })
                .await
        };
        self.requests.measured(context, "UploadLora", operation).await
    }

    /// Refuses what is known to fail, before the file is read.
    async fn admit_lora_upload(
        &self,
        context: &RequestContext,
        upload: &LoraUpload,
    ) -> Result<(), Status> {
        context.require(Permission::Admin)?;
        self.requests.check_stays()?;
        self.replica.author(context, Some(upload.author.clone()))?;
        check_lora_name(&upload.name)?;
        check_lora_size(upload.bytes, 0)?;
        self.models.prepare_registry_change(context).await.map(drop)
    }

    /// Refuses the name of a file in a `loras/` folder, which a registered LoRA would hide, and that
    /// of a registered LoRA unless `is_same` accepts its files.
    async fn check_name_is_free(
        &self,
        name: &str,
        is_same: impl Fn(LoraFiles) -> bool,
    ) -> Result<(), Status> {
        let registered = self.replica.state().registry().lora(name);
        let is_free = match registered {
            Some(known) => is_same(known),
            None => !self.library(true).await.contains_key(name),
        };
        if is_free { Ok(()) } else { Err(name_taken(name)) }
    }

    async fn receive(
        &self,
        bytes: u64,
        mut chunks: impl Stream<Item = Bytes> + Unpin,
    ) -> Result<Blob, Status> {
        let slot = self.lora_uploads.0.try_acquire();
        let _slot =
            slot.map_err(|_| unavailable(messages::lora_uploads_busy(UPLOADS_MAX), None))?;
        let mut name = Digest([0; 32]);
        self.entropy.fill(&mut name.0);
        let incoming = self.models.model_store()?.begin_incoming(name, bytes).await;
        let mut incoming = incoming.map_err(not_uploaded)?;
        let (mut buffer, mut received) = (BytesMut::new(), 0);
        let begun = self.clock.now();
        while let Some(length) = incoming.next_bytes() {
            while buffer.len() < length {
                let elapsed = self.clock.now().saturating_sub(begun);
                let wait = patience(received, elapsed);
                let chunk = tokio::select! {
                    biased;
                    chunk = chunks.next() => {
                        chunk.ok_or_else(|| messages::lora_upload_broken(received, bytes))
                    }
                    () = self.clock.sleep(wait) => {
                        Err(messages::lora_upload_too_slow((elapsed + wait).as_secs(), received))
                    }
                };
                let chunk = chunk.map_err(|message| message.status(Code::InvalidArgument))?;
                received += chunk.len() as u64;
                buffer.extend_from_slice(&chunk);
            }
            incoming.append(buffer.split_to(length).freeze()).await.map_err(not_uploaded)?;
        }
        incoming.finish().await.map_err(not_uploaded)
    }
}

pub(super) fn name_taken(name: &str) -> Status {
    messages::lora_name_taken(excerpt(name)).status(Code::FailedPrecondition)
}
