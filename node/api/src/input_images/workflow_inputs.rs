//! Stores the input files of workflows unchanged, and checks the names by which graphs use them.
//!
//! A job makes its inputs readable for its tenant. So a name holds a proof that follows from the
//! tenant and the content, and a digest that was only seen somewhere opens nothing.

use super::{Inputs, Uploader};
use crate::RequestContext;
use crate::error::not_fetched;
use crate::messages::pools as text;
use atelier_artifacts::{ARTIFACT_BYTES_MAX, FetchError};
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::Digest;
use atelier_workflow::InputName;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use tonic::{Code, Status};

/// Separates the proofs from every other use of BLAKE3. Changing it invalidates all names.
const PROOF_CONTEXT: &str = "atelier workflow input proof v1";

impl Inputs {
    /// Stores a file for a tenant's workflows. Only the extension of `file_name` is used, and an
    /// empty `tenant` is the caller's.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for a file that is empty, too large or another tenant's upload, and
    /// RESOURCE_EXHAUSTED at the tenant's upload limit.
    pub async fn put_input(
        &self,
        context: &RequestContext,
        tenant: &str,
        file_name: &str,
        content: Bytes,
    ) -> Result<wire::Input, Status> {
        let store = self.store_input(context.tenant_of(tenant), file_name, content);
        self.requests.measured(context, rpc::PUT_INPUT, Box::pin(store)).await
    }

    /// As [`Inputs::put_input`], for a file that arrives in chunks.
    pub(crate) async fn put_input_chunks(
        &self,
        context: &RequestContext,
        chunks: impl Stream<Item = Result<wire::InputChunk, Status>> + Unpin,
    ) -> Result<wire::Input, Status> {
        let store = async {
            let mut first = None;
            let data = chunks.map(|chunk| {
                let wire::InputChunk { data, file_name, tenant } = chunk?;
                first.get_or_insert((file_name, tenant));
                Ok(data)
            });
            let content = self.gather(data, text::input_too_large).await?;
            let (file_name, tenant) = first.unwrap_or_default();
            let _turn = self.requests.turn().await?;
            self.store_input(context.tenant_of(&tenant), &file_name, content).await
        };
        self.requests.measured(context, rpc::PUT_INPUT, Box::pin(store)).await
    }

    async fn store_input(
        &self,
        tenant: &str,
        file_name: &str,
        content: Bytes,
    ) -> Result<wire::Input, Status> {
        self.replica.check_has_pools().await?;
        let fault = match content.len() {
            0 => Some(text::input_empty()),
            length if length > ARTIFACT_BYTES_MAX => {
                Some(text::input_too_large(ARTIFACT_BYTES_MAX))
            }
            // That mark lets its tenant read the file, and nothing removes it here.
            _ if atelier_imaging::tenant_of(&content).is_some_and(|marked| marked != tenant) => {
                Some(text::input_of_other_tenant())
            }
            _ => None,
        };
        if let Some(fault) = fault {
            return Err(fault.status(Code::InvalidArgument));
        }
        let proof = self.proof_of(tenant, content.clone()).await?;
        let stored = self.keep_file(tenant, content.clone()).await?;
        let name = InputName::new(stored.digest, proof, file_name, &content);
        Ok(wire::Input { name: name.to_string(), bytes: stored.bytes })
    }

    /// Checks that a tenant has uploaded an input, and resets its age, so that it is not collected
    /// before the log names it.
    ///
    /// # Errors
    /// NOT_FOUND alike for a file that has expired and for a wrong proof.
    pub(crate) async fn renew_input(
        &self,
        context: &RequestContext,
        tenant: &str,
        name: &InputName,
    ) -> Result<(), Status> {
        let missing = || text::workflow_input_not_found(name).status(Code::NotFound);
        let digest: Digest = name.digest.parse().map_err(|_| missing())?;
        let _turn = self.requests.turn().await?;
        let content = self.results.fetch_upload(context, tenant, digest).await?.map_err(
            |error| match error {
                FetchError::NotFound(_) => missing(),
                error => not_fetched(error),
            },
        )?;
        if self.proof_of(tenant, content.clone()).await? != name.proof {
            return Err(missing());
        }
        if !self.sent_uploads.is_recent(digest, self.clock.now()) {
            return self.keep_file(tenant, content).await.map(drop);
        }
        // The other copies are young, and a witness has none of its own.
        if let Err(error) = self.artifacts.renew_upload(tenant, content).await {
            tracing::debug!(%digest, %error, "input not renewed on this node");
        }
        Ok(())
    }

    async fn keep_file(&self, tenant: &str, content: Bytes) -> Result<wire::Artifact, Status> {
        let stored = self.keep(&Uploader::of(tenant), content).await?;
        self.note_sent(&stored);
        Ok(stored)
    }

    pub(crate) async fn proof_of(&self, tenant: &str, content: Bytes) -> Result<u64, Status> {
        let mut hasher = Box::new(blake3::Hasher::new_derive_key(PROOF_CONTEXT));
        hasher.update(&(tenant.len() as u64).to_le_bytes()).update(tenant.as_bytes());
        self.requests
            .beside(move || {
                let mut proof = [0; 8];
                hasher.update(&content).finalize_xof().fill(&mut proof);
                Ok(u64::from_be_bytes(proof))
            })
            .await
    }
}
