//! The gRPC service `atelier.client.v1.Backups`: translates each request to an operation.

use crate::Gateway;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::backups_server::Backups;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Backups for Gateway {
    async fn start_backup(
        &self,
        request: Request<wire::StartBackupRequest>,
    ) -> Result<Response<wire::StartBackupReply>, Status> {
        self.backups
            .queue_backup(&self.context_of(&request), request.get_ref().full)
            .await
            .map(Response::new)
    }

    async fn wait_backup(
        &self,
        request: Request<wire::WaitBackupRequest>,
    ) -> Result<Response<wire::WaitBackupReply>, Status> {
        self.backups
            .await_backup(&self.context_of(&request), request.get_ref().ticket)
            .await
            .map(Response::new)
    }

    async fn list_backups(
        &self,
        request: Request<wire::ListBackupsRequest>,
    ) -> Result<Response<wire::ListBackupsReply>, Status> {
        self.backups
            .read_backups(&self.context_of(&request), request.get_ref().storage)
            .await
            .map(Response::new)
    }
}
