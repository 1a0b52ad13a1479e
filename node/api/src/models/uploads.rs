//! Operations that receive the files of a model version or a LoRA, piece by piece.

use super::{Models, malformed};
use crate::RequestContext;
use crate::error::unavailable;
use crate::messages::errors;
use atelier_artifacts::models::UploadError;
use atelier_engine::text_to_image::blob_from_wire;
use atelier_ports::model_store::ModelStoreError;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::limits::MANIFEST_FILES_MAX;
use atelier_state::registry::{ManifestError, StorageFaultKind};
use std::sync::Arc;
use tonic::{Code, Status};

impl Models {
    /// Begins or resumes an upload, and returns the pieces that this node lacks.
    pub(crate) async fn begin_file_upload(
        &self,
        context: &RequestContext,
        request: wire::BeginUploadRequest,
    ) -> Result<wire::BeginUploadReply, Status> {
        let operation = async {
            self.requests.check_stays()?;
            if !(1..=MANIFEST_FILES_MAX).contains(&request.files.len()) {
                let error = ManifestError::Count(request.files.len());
                return Err(errors::invalid_request(error).status(Code::InvalidArgument));
            }
            let mut files = Vec::new();
            for file in request.files {
                files.push((blob_from_wire(file.content).map_err(malformed)?, file.outline));
            }
            self.require_registry().await?;
            let missing = self.model_store()?.begin_upload(files).await.map_err(not_uploaded)?;
            let files = missing.into_iter().map(|pieces| wire::MissingPieces { pieces }).collect();
            Ok(wire::BeginUploadReply { files })
        };
        self.requests.measured(context, rpc::BEGIN_UPLOAD, operation).await
    }

    /// Verifies and stores one piece of a file.
    pub(crate) async fn store_piece(
        &self,
        context: &RequestContext,
        request: wire::PutPieceRequest,
    ) -> Result<wire::PutPieceReply, Status> {
        let operation = async {
            let digest = request.digest.parse();
            let digest = digest
                .map_err(|error| errors::invalid_request(error).status(Code::InvalidArgument))?;
            let stored = self.model_store()?.put_piece(digest, request.piece, request.data).await;
            stored.map(|()| wire::PutPieceReply {}).map_err(not_uploaded)
        };
        self.requests.measured(context, rpc::PUT_PIECE, operation).await
    }

    /// Returns the store of model files.
    pub(crate) fn model_store(&self) -> Result<&Arc<atelier_artifacts::models::Models>, Status> {
        self.store.as_ref().ok_or_else(|| errors::no_model_store().status(Code::Unimplemented))
    }
}

pub(crate) fn not_uploaded(error: UploadError) -> Status {
    match error {
        UploadError::Invalid(why) => errors::invalid_request(why).status(Code::InvalidArgument),
        UploadError::NotBegun => errors::upload_not_begun().status(Code::NotFound),
        UploadError::DamagedPiece => errors::piece_damaged().status(Code::DataLoss),
        UploadError::Disk(why) => errors::files_not_stored(why).status(Code::ResourceExhausted),
    }
}

/// Returns the status for files that this node could not get.
pub(crate) fn not_stored(error: ModelStoreError) -> Status {
    match error.kind {
        StorageFaultKind::Disk => errors::files_not_stored(error).status(Code::ResourceExhausted),
        StorageFaultKind::Unavailable => unavailable(errors::files_unavailable(error), None),
    }
}
