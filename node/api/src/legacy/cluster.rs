//! The released methods of `Gateway` for the cluster and its administration. Each calls its service.

use crate::input_images::Unreadable;
use crate::limits::response_budget::Reading;
use crate::mute::Mute;
use crate::requests::turns::Turn;
use crate::webhooks::Sender;
use crate::{Gateway, Listed, RequestContext};
use atelier_auth::{Attempt, Identity};
use atelier_ports::RaftStatus;
use atelier_ports::view::View;
use atelier_proto::client::v1 as wire;
use atelier_proto::worker_token::WorkerToken;
use atelier_state::LogIndex;
use bytes::Bytes;
use tonic::Status;

#[doc(hidden)]
impl Gateway {
    pub async fn catch_up_with_own_writes(&self) {
        self.replica.catch_up_with_own_writes().await
    }

    pub async fn catch_up_with_leader(&self) {
        self.replica.catch_up_with_leader().await
    }

    pub fn view(&self) -> View {
        self.replica.view()
    }

    pub async fn catch_up(&self, index: LogIndex) {
        self.replica.catch_up(index).await
    }

    pub fn raft_status(&self) -> RaftStatus {
        self.replica.raft_status()
    }

    pub async fn confirms_quorum(&self) -> bool {
        self.replica.confirms_quorum().await
    }

    pub async fn turn(&self) -> Result<Turn, Status> {
        self.requests.turn().await
    }

    pub async fn beside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        self.requests.beside(work).await
    }

    pub async fn rewritten(
        &self,
        work: impl FnOnce() -> Result<Bytes, Unreadable> + Send + 'static,
    ) -> Result<Bytes, Status> {
        self.requests.rewritten(work).await
    }

    pub fn response_budget(&self) -> &Reading {
        self.requests.response_budget()
    }

    pub fn is_leaving(&self) -> bool {
        self.requests.is_leaving()
    }

    pub fn is_closing(&self) -> bool {
        self.requests.is_closing()
    }

    pub fn read_identity(&self, context: &RequestContext) -> wire::WhoAmIReply {
        self.access.read_identity(context)
    }

    pub async fn read_keys(&self, context: &RequestContext) -> Result<wire::ListKeysReply, Status> {
        self.access.read_keys(context).await
    }

    pub async fn generate_key(
        &self,
        context: &RequestContext,
        request: wire::CreateKeyRequest,
    ) -> Result<(wire::Key, String), Status> {
        self.access.generate_key(context, request).await
    }

    pub async fn remove_key(
        &self,
        context: &RequestContext,
        request: wire::RevokeKeyRequest,
    ) -> Result<wire::Key, Status> {
        self.access.remove_key(context, request).await
    }

    pub async fn admit(
        &self,
        attempt: &Attempt<'_>,
        timeout: Option<&str>,
    ) -> Result<Identity, Status> {
        self.access.admit(attempt, timeout).await
    }

    pub async fn track_policy(&self, peers: &[String]) {
        self.access.track_policy(peers).await
    }

    pub fn unready_reasons(&self) -> Vec<String> {
        self.access.unready_reasons()
    }

    pub async fn generate_worker_token(
        &self,
        context: &RequestContext,
        request: wire::CreateKeyRequest,
    ) -> Result<(wire::Key, WorkerToken), Status> {
        self.access.generate_worker_token(context, request).await
    }

    pub async fn change_member(
        &self,
        context: &RequestContext,
        request: wire::SetMemberRequest,
    ) -> Result<wire::Member, Status> {
        self.members.change_member(context, request).await
    }

    pub async fn transfer_leadership(
        &self,
        context: &RequestContext,
        to: u64,
        author: Option<wire::Author>,
    ) -> Result<wire::TransferLeaderReply, Status> {
        self.members.transfer_leadership(context, to, author).await
    }

    pub async fn read_status(&self, context: &RequestContext) -> Result<wire::StatusReply, Status> {
        self.members.read_status(context).await
    }

    pub fn is_in_active_region(&self) -> bool {
        self.regions.is_in_active_region()
    }

    pub async fn read_regions(
        &self,
        context: &RequestContext,
    ) -> Result<wire::RegionsReply, Status> {
        self.regions.read_regions(context).await
    }

    pub fn mute_state(&self) -> Mute {
        self.muting.mute_state()
    }

    pub async fn mute(
        &self,
        context: &RequestContext,
        request: wire::MuteRequest,
    ) -> Result<wire::MuteReply, Status> {
        self.muting.mute(context, request).await
    }

    pub async fn unmute(&self, context: &RequestContext) -> Result<wire::UnmuteReply, Status> {
        self.muting.unmute(context).await
    }

    pub async fn back_up_to_storage(
        &self,
        context: &RequestContext,
        is_full: bool,
    ) -> Result<Option<wire::StoredBackup>, Status> {
        self.backups.back_up_to_storage(context, is_full).await
    }

    pub async fn read_all_backups(
        &self,
        context: &RequestContext,
    ) -> (Result<wire::ListBackupsReply, Status>, Result<wire::ListBackupsReply, Status>) {
        self.backups.read_all_backups(context).await
    }

    pub async fn read_scaling(&self, context: &RequestContext) -> Result<wire::Scaling, Status> {
        self.usage.read_scaling(context).await
    }

    pub async fn pool_scaling(&self, pool: &str) -> Result<wire::Scaling, Status> {
        self.usage.pool_scaling(pool).await
    }

    pub async fn read_usage(
        &self,
        context: &RequestContext,
        request: wire::GetUsageRequest,
    ) -> Result<Listed<wire::GetUsageReply>, Status> {
        self.usage.read_usage(context, request).await
    }

    pub async fn read_inventory(
        &self,
        context: &RequestContext,
        request: wire::GetInventoryRequest,
    ) -> Result<wire::InventoryReport, Status> {
        self.inventory.read_inventory(context, request).await
    }

    pub async fn diagnose_all(&self, context: &RequestContext) -> Vec<wire::ExamineReply> {
        self.diagnostics.diagnose_all(context).await
    }

    pub async fn webhook_secret(
        &self,
        context: &RequestContext,
        tenant: &str,
    ) -> Result<wire::WebhookSecret, Status> {
        self.webhooks.webhook_secret(context, tenant).await
    }

    pub async fn redeliver(&self, context: &RequestContext, id: &str) -> Result<wire::Job, Status> {
        self.webhooks.redeliver(context, id).await
    }

    pub async fn deliver_webhooks(&self, sender: &dyn Sender) {
        self.webhooks.deliver_webhooks(sender).await
    }

    pub async fn read_settings(
        &self,
        context: &RequestContext,
    ) -> Result<wire::SettingsReply, Status> {
        self.settings.read_settings(context).await
    }

    pub async fn read_settings_history(
        &self,
        context: &RequestContext,
    ) -> Result<Listed<wire::SettingsHistoryReply>, Status> {
        self.settings.read_settings_history(context).await
    }

    pub async fn read_audit_log(
        &self,
        context: &RequestContext,
        limit: u32,
    ) -> Result<Listed<wire::TrailReply>, Status> {
        self.settings.read_audit_log(context, limit).await
    }

    pub async fn change_settings(
        &self,
        context: &RequestContext,
        request: wire::SetSettingsRequest,
    ) -> Result<wire::SettingsReply, Status> {
        self.settings.change_settings(context, request).await
    }
}
