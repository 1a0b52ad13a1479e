//! Hands each admitted request to the module that serves it.

use super::account::Account;
use super::capacity::Permit;
use super::gate::Admitted;
use super::{Service, session};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::workers_server::Workers;
use futures_util::stream::{self, BoxStream, StreamExt};
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};

pub(super) struct Handlers(pub(super) Arc<Service>);

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Workers for Handlers {
    type AttachStream = BoxStream<'static, Result<pb::ToWorker, Status>>;
    type GetImageStream = BoxStream<'static, Result<pb::FetchArtifactChunk, Status>>;

    async fn enroll(&self, request: Request<pb::EnrollRequest>) -> Reply<pb::EnrollReply> {
        let credential = admitted(&request).credential;
        self.0.enroll(credential, request.into_inner()).await.map(Response::new)
    }

    async fn attach(
        &self,
        request: Request<Streaming<pb::FromWorker>>,
    ) -> Reply<Self::AttachStream> {
        let (account, messages) = of_worker(request);
        Ok(Response::new(session::start(self.0.clone(), account, messages)))
    }

    async fn report(&self, request: Request<pb::ReportRequest>) -> Reply<pb::ReportReply> {
        let (account, request) = of_worker(request);
        self.0.report(&account, request).await.map(Response::new)
    }

    async fn put_image(
        &self,
        request: Request<Streaming<pb::PutImageChunk>>,
    ) -> Reply<pb::StoredImage> {
        let (account, chunks) = of_worker(request);
        self.0.put_image(&account, chunks).await.map(Response::new)
    }

    async fn get_image(
        &self,
        request: Request<pb::GetImageRequest>,
    ) -> Reply<Self::GetImageStream> {
        let (permit, (account, request)) = (permit(&request), of_worker(request));
        let image = self.0.get_image(account.identity.node, request).await?;
        permit.hold(image.len())?;
        let chunks = atelier_artifacts::chunks_of(image);
        Ok(Response::new(
            stream::iter(chunks)
                .map(|data| Ok(pb::FetchArtifactChunk { data, owners: Vec::new() }))
                .boxed(),
        ))
    }

    async fn save_checkpoint(
        &self,
        request: Request<pb::SaveCheckpointRequest>,
    ) -> Reply<pb::SaveCheckpointReply> {
        let (account, request) = of_worker(request);
        self.0.save_checkpoint(account.identity.node, request).await.map(Response::new)
    }

    async fn load_checkpoint(
        &self,
        request: Request<pb::LoadCheckpointRequest>,
    ) -> Reply<pb::FetchCheckpointReply> {
        let (permit, (account, request)) = (permit(&request), of_worker(request));
        let checkpoint = self.0.load_checkpoint(account.identity.node, request).await?;
        permit.hold(checkpoint.as_ref().map_or(0, |it| it.latents.len()))?;
        Ok(Response::new(pb::FetchCheckpointReply { checkpoint }))
    }

    async fn get_file_outline(
        &self,
        request: Request<pb::GetOutlineRequest>,
    ) -> Reply<pb::GetOutlineReply> {
        let (account, request) = of_worker(request);
        let models = self.0.models_to_read(account.identity.node, request.file.as_ref()).await?;
        models.outline_from_any_node(request).await.map(Response::new)
    }

    async fn get_file_piece(
        &self,
        request: Request<pb::GetPieceRequest>,
    ) -> Reply<pb::GetPieceReply> {
        let (account, request) = of_worker(request);
        let models = self.0.models_to_read(account.identity.node, request.file.as_ref()).await?;
        models.piece_from_any_node(request).await.map(Response::new)
    }

    async fn begin_file(
        &self,
        request: Request<pb::BeginFileRequest>,
    ) -> Reply<pb::BeginFileReply> {
        let (account, request) = of_worker(request);
        self.0.begin_file(account.identity.node, request).await.map(Response::new)
    }

    async fn put_file_piece(
        &self,
        request: Request<pb::PutFilePieceRequest>,
    ) -> Reply<pb::PutFilePieceReply> {
        self.0.put_file_piece(request.into_inner()).await?;
        Ok(Response::new(pb::PutFilePieceReply {}))
    }

    async fn finish_files(
        &self,
        request: Request<pb::FinishFilesRequest>,
    ) -> Reply<pb::FinishFilesReply> {
        self.0.finish_files(request.into_inner()).await?;
        Ok(Response::new(pb::FinishFilesReply {}))
    }
}

fn admitted<T>(request: &Request<T>) -> &Admitted {
    request.extensions().get().expect("every request passes the gate")
}

fn permit<T>(request: &Request<T>) -> Arc<Permit> {
    admitted(request).permit.clone().expect("all but Attach have a lane")
}

fn of_worker<T>(request: Request<T>) -> (Arc<Account>, T) {
    let account = admitted(&request).account.clone().expect("all but Enroll name a worker");
    (account, request.into_inner())
}
