//! Serves this node's model files to its peers over gRPC.

use super::Models;
use super::store::Store;
use atelier_ports::Line;
use atelier_ports::model_store::ModelStoreError;
use atelier_proto::peer::v1 as wire;
use atelier_proto::peer::v1::files_client::FilesClient;
use atelier_proto::peer::v1::files_server::{Files, FilesServer};
use atelier_proto::pieces;
use atelier_state::NodeId;
use atelier_state::job::Digest;
use atelier_state::registry::{Blob, LoraFiles, StorageFaultKind};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Request, Response, Status};

/// For a peer that is asked on a worker's behalf. It may have to hash a large file first.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(600);

/// The implementation of the `Files` service.
pub struct FilesService(Arc<Models>);

impl Models {
    /// Returns the service from which peers fetch files.
    pub fn server(self: &Arc<Self>) -> FilesServer<FilesService> {
        FilesServer::new(FilesService(self.clone()))
    }

    /// Returns a file's outline from this node, or else from a peer. It ignores `cluster`.
    ///
    /// # Errors
    /// NOT_FOUND if no node that responds has the file.
    pub async fn outline_from_any_node(
        self: &Arc<Self>,
        mut request: wire::GetOutlineRequest,
    ) -> Result<wire::GetOutlineReply, Status> {
        request.cluster.clone_from(&self.parts.cluster);
        let own = FilesService(self.clone()).get_outline(Request::new(request.clone())).await;
        self.or_from_peers(own, |mut files| {
            let request = request.clone();
            async move { files.get_outline(request).await }
        })
        .await
    }

    /// As [`Models::outline_from_any_node`], for a piece.
    ///
    /// # Errors
    /// Also INVALID_ARGUMENT if the file has no such piece.
    pub async fn piece_from_any_node(
        self: &Arc<Self>,
        mut request: wire::GetPieceRequest,
    ) -> Result<wire::GetPieceReply, Status> {
        request.cluster.clone_from(&self.parts.cluster);
        let own = FilesService(self.clone()).get_piece(Request::new(request.clone())).await;
        self.or_from_peers(own, |mut files| {
            let request = request.clone();
            async move { files.get_piece(request).await }
        })
        .await
    }

    async fn or_from_peers<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        own: Result<Response<T>, Status>,
        ask: impl Fn(FilesClient<Line>) -> F,
    ) -> Result<T, Status> {
        match own {
            Err(status) if status.code() != Code::InvalidArgument => {}
            own => return own.map(Response::into_inner),
        }
        for peer in self.peers() {
            if let Ok(reply) = self.call(&peer.address, FORWARD_TIMEOUT, ask(peer.files)).await {
                return Ok(reply);
            }
        }
        Err(Status::not_found(
            "no reachable node has the file; start a node that has it, or add the model or \
             LoRA again",
        ))
    }
}

impl FilesService {
    fn models_for(&self, cluster: &str) -> Result<&Models, Status> {
        let own = &self.0.parts.cluster;
        if cluster == own {
            return Ok(&self.0);
        }
        Err(Status::permission_denied(format!(
            "this node belongs to cluster {own:?}, the request to {cluster:?}"
        )))
    }
}

#[tonic::async_trait]
impl Files for FilesService {
    async fn get_outline(
        &self,
        request: Request<wire::GetOutlineRequest>,
    ) -> Result<Response<wire::GetOutlineReply>, Status> {
        let wire::GetOutlineRequest { cluster, file } = request.into_inner();
        let (models, blob) = (self.models_for(&cluster)?, blob_from_wire(file)?);
        let outline = models.store.locked(blob.digest, move |store| store.outline(blob)).await;
        Ok(Response::new(wire::GetOutlineReply { outline: outline.ok_or_else(|| absent(blob))? }))
    }

    async fn get_piece(
        &self,
        request: Request<wire::GetPieceRequest>,
    ) -> Result<Response<wire::GetPieceReply>, Status> {
        let wire::GetPieceRequest { cluster, file, piece, verify } = request.into_inner();
        let (store, blob) = (&self.models_for(&cluster)?.store, blob_from_wire(file)?);
        let count = pieces::count(blob.bytes);
        if piece >= count {
            let text = format!("expected a piece below {count}, got {piece}");
            return Err(Status::invalid_argument(text));
        }
        let data = if verify {
            store.locked(blob.digest, move |store| store.verified_piece(blob, piece)).await
        } else if store.holds(blob).await {
            let range = pieces::range(blob.bytes, piece);
            let read = move |store: &Store| store.read(blob.digest, range).map(Some);
            store.run(read).await
        } else {
            Ok(None)
        };
        let data = data.map_err(|error| {
            Status::unavailable(format!("cannot read the file {:.12}: {error}", blob.digest))
        })?;
        Ok(Response::new(wire::GetPieceReply { data: data.ok_or_else(|| absent(blob))?.into() }))
    }

    async fn replicate(
        &self,
        request: Request<wire::ReplicateRequest>,
    ) -> Result<Response<wire::ReplicateReply>, Status> {
        let wire::ReplicateRequest { cluster, files } = request.into_inner();
        let models = self.models_for(&cluster)?;
        let blobs = files.into_iter().map(Some).map(blob_from_wire).collect::<Result<_, _>>()?;
        models.fetch_missing(blobs).await.map_err(status_of)?;
        Ok(Response::new(wire::ReplicateReply {}))
    }

    async fn get_transfer(
        &self,
        request: Request<wire::GetTransferRequest>,
    ) -> Result<Response<wire::GetTransferReply>, Status> {
        let (bytes, total_bytes) = self.models_for(&request.get_ref().cluster)?.progress.totals();
        Ok(Response::new(wire::GetTransferReply { bytes, total_bytes }))
    }

    async fn list_library(
        &self,
        request: Request<wire::ListLibraryRequest>,
    ) -> Result<Response<wire::ListLibraryReply>, Status> {
        let wire::ListLibraryRequest { cluster, refresh } = request.into_inner();
        Ok(Response::new(self.models_for(&cluster)?.own_listing(refresh).await))
    }

    async fn import_lora(
        &self,
        request: Request<wire::ImportLoraRequest>,
    ) -> Result<Response<wire::LoraFiles>, Status> {
        let wire::ImportLoraRequest { cluster, name, worker } = request.into_inner();
        let models = self.models_for(&cluster)?;
        let files = match worker {
            Some(worker) => models.import_offered(NodeId(worker), &name).await,
            None => models.import_own(&name).await,
        };
        Ok(Response::new(lora_to_wire(files.map_err(status_of)?)))
    }

    async fn read_lora(
        &self,
        request: Request<wire::ReadLoraRequest>,
    ) -> Result<Response<wire::ReadLoraReply>, Status> {
        let request = request.into_inner();
        self.models_for(&request.cluster)?.read_own_lora(request).await.map(Response::new)
    }
}

pub(crate) fn blob_to_wire(blob: Blob) -> wire::Blob {
    wire::Blob { digest: blob.digest.0.to_vec().into(), bytes: blob.bytes }
}

pub(crate) fn blob_from_wire(blob: Option<wire::Blob>) -> Result<Blob, Status> {
    let wire::Blob { digest, bytes } = blob.unwrap_or_default();
    let digest = digest[..].try_into().map_err(|_| {
        Status::invalid_argument(format!("expected a digest of 32 bytes, got {}", digest.len()))
    })?;
    Ok(Blob { digest: Digest(digest), bytes })
}

pub(super) fn lora_to_wire(files: LoraFiles) -> wire::LoraFiles {
    let (weights, config) = (Some(blob_to_wire(files.weights)), files.config.map(blob_to_wire));
    wire::LoraFiles { weights, config }
}

pub(super) fn lora_from_wire(files: wire::LoraFiles) -> Result<LoraFiles, Status> {
    let config = files.config.map(Some).map(blob_from_wire).transpose()?;
    Ok(LoraFiles { weights: blob_from_wire(files.weights)?, config })
}

fn absent(blob: Blob) -> Status {
    Status::not_found(format!("this node does not have the file {:.12}", blob.digest))
}

fn status_of(error: ModelStoreError) -> Status {
    match error.kind {
        StorageFaultKind::Disk => Status::resource_exhausted(error.detail),
        StorageFaultKind::Unavailable => Status::not_found(error.detail),
    }
}
