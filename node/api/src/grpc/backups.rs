//! The gRPC service `atelier.client.v1.Backups`: translates each request to an operation.

use super::rows::rpcs;
use crate::Gateway;
use atelier_proto::client::v1::backups_server::Backups;

impl Backups for Gateway {
    rpcs! { |self, context, request|
        start_backup(StartBackupRequest) -> StartBackupReply =
            self.backups.queue_backup(context, request.full);
        wait_backup(WaitBackupRequest) -> WaitBackupReply =
            self.backups.await_backup(context, request.ticket);
        list_backups(ListBackupsRequest) -> ListBackupsReply =
            self.backups.read_backups(context, request.storage);
    }
}
