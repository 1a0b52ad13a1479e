//! Decides which model files a worker may read, and receives a cluster's first model and the
//! LoRAs of a worker's folder.

use super::{Service, invalid};
use atelier_artifacts::models::{Models, UploadError};
use atelier_engine::text_to_image::loras_of;
use atelier_proto::peer::v1 as pb;
use atelier_state::limits::MANIFEST_FILES_MAX;
use atelier_state::registry::{Blob, StorageFaultKind};
use atelier_state::{Digest, NodeId, State};
use std::sync::Arc;
use tonic::Status;

impl Service {
    /// Returns the store if the worker may read this file of it.
    pub(super) async fn models_to_read(
        &self,
        worker: NodeId,
        file: Option<&pb::Blob>,
    ) -> Result<&Arc<Models>, Status> {
        let file = blob_from_wire(file)?;
        self.confirmed(|state| check_needed(state, worker, file)).await?;
        self.models()
    }

    pub(super) async fn begin_file(
        &self,
        worker: NodeId,
        request: pb::BeginFileRequest,
    ) -> Result<pb::BeginFileReply, Status> {
        if request.file.is_none() {
            // The end of a session withdraws the offer, under the same lock.
            let sessions = self.sessions.lock();
            let offer = if sessions.contains_key(&worker) { request.offer } else { Vec::new() };
            let wanted = Vec::from_iter(self.models()?.set_offer(worker, offer));
            return Ok(pb::BeginFileReply { missing: Vec::new(), wanted });
        }

        let (models, file) = (self.models_to_write()?, blob_from_wire(request.file.as_ref())?);
        let missing = models.begin_upload(vec![(file, request.outline)]).await;
        Ok(pb::BeginFileReply { missing: missing.map_err(status_of)?.concat(), wanted: Vec::new() })
    }

    pub(super) async fn put_file_piece(
        &self,
        request: pb::PutFilePieceRequest,
    ) -> Result<(), Status> {
        let (models, file) = (self.models_to_write()?, blob_from_wire(request.file.as_ref())?);
        models.put_piece(file.digest, request.piece, request.data).await.map_err(status_of)
    }

    pub(super) async fn finish_files(&self, request: pb::FinishFilesRequest) -> Result<(), Status> {
        let (models, count) = (self.models_to_write()?, request.files.len());
        if count > MANIFEST_FILES_MAX {
            return Err(invalid(format!(
                "expected at most {MANIFEST_FILES_MAX} files, got {count}"
            )));
        }
        let files = request.files.iter().map(Some).map(blob_from_wire).collect::<Result<_, _>>()?;
        models.replicate(files).await.map_err(|error| match error.kind {
            StorageFaultKind::Disk => Status::internal(error.detail),
            StorageFaultKind::Unavailable => Status::unavailable(error.detail),
        })
    }

    /// The gate has checked the node credential.
    fn models_to_write(&self) -> Result<&Arc<Models>, Status> {
        if self.state().registry().active.is_some() && !self.models()?.has_offers() {
            return Err(Status::permission_denied(
                "the cluster has a model already; add another with `atelier model add`",
            ));
        }
        self.models()
    }

    fn models(&self) -> Result<&Arc<Models>, Status> {
        self.parts.models.as_ref().ok_or_else(|| Status::not_found("this node stores no files"))
    }
}

fn check_needed(state: &State, worker: NodeId, file: Blob) -> Result<(), Status> {
    let part = state.part(worker, []);
    let mut of_versions = part.registry.versions.iter().flat_map(|it| it.manifest.files().values());
    let loras = part.leases.iter().flat_map(|lease| loras_of(&lease.kind, &lease.parameters));
    if of_versions.any(|it| *it == file) || loras.flat_map(|it| it.blobs()).any(|it| it == file) {
        return Ok(());
    }
    Err(Status::permission_denied("neither this worker's model nor one of its jobs has the file"))
}

fn blob_from_wire(blob: Option<&pb::Blob>) -> Result<Blob, Status> {
    let blob = blob.ok_or_else(|| invalid("expected a file, got none"))?;
    let digest = atelier_codec::array("file.digest", &blob.digest).map_err(invalid)?;
    Ok(Blob { digest: Digest(digest), bytes: blob.bytes })
}

fn status_of(error: UploadError) -> Status {
    let text = error.to_string();
    match error {
        UploadError::Invalid(_) => Status::invalid_argument(text),
        UploadError::NotBegun => Status::not_found(text),
        UploadError::DamagedPiece => Status::data_loss(text),
        UploadError::Disk(_) => Status::internal(text),
    }
}
