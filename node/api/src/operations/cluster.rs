//! Operations on the cluster: status, members, settings, the audit log and maintenance.

use super::Listed;
use crate::{Gateway, RequestContext};
use atelier_proto::client::v1 as wire;
use tonic::Status;

impl Gateway {
    /// Reads this node's view of the cluster; needs no leader.
    pub async fn read_status(&self, context: &RequestContext) -> Result<wire::StatusReply, Status> {
        self.measured(context, "Status", self.do_status()).await
    }

    /// Lists the members; needs no leader.
    pub(crate) async fn read_members(
        &self,
        context: &RequestContext,
    ) -> Result<wire::ListMembersReply, Status> {
        let list = async { Ok(wire::ListMembersReply { members: self.do_list_members().await }) };
        self.measured(context, "ListMembers", list).await
    }

    /// Adds a learner.
    pub(crate) async fn add_learner(
        &self,
        context: &RequestContext,
        request: wire::AddMemberRequest,
    ) -> Result<wire::Member, Status> {
        let author = self.author(context, request.author.clone())?;
        self.measured(
            context,
            "AddMember",
            self.do_add_member(&request.address, author, context.deadline),
        )
        .await
    }

    /// Makes a learner a voter.
    pub(crate) async fn promote(
        &self,
        context: &RequestContext,
        request: wire::PromoteMemberRequest,
    ) -> Result<wire::Member, Status> {
        let author = self.author(context, request.author.clone())?;
        self.measured(
            context,
            "PromoteMember",
            self.do_promote_member(&request, author, context.deadline),
        )
        .await
    }

    /// Makes a voter a learner.
    pub(crate) async fn demote(
        &self,
        context: &RequestContext,
        request: wire::DemoteMemberRequest,
    ) -> Result<wire::Member, Status> {
        let author = self.author(context, request.author.clone())?;
        self.measured(
            context,
            "DemoteMember",
            self.do_demote_member(&request, author, context.deadline),
        )
        .await
    }

    /// Replaces a member with a new one.
    pub(crate) async fn replace(
        &self,
        context: &RequestContext,
        request: wire::ReplaceMemberRequest,
    ) -> Result<wire::Member, Status> {
        let author = self.author(context, request.author.clone())?;
        self.measured(
            context,
            "ReplaceMember",
            self.do_replace_member(request, author, context.deadline),
        )
        .await
    }

    /// Removes a member.
    pub(crate) async fn remove(
        &self,
        context: &RequestContext,
        request: wire::RemoveMemberRequest,
    ) -> Result<(), Status> {
        let author = self.author(context, request.author.clone())?;
        self.measured(
            context,
            "RemoveMember",
            self.do_remove_member(&request, author, context.deadline),
        )
        .await
    }

    /// Drains or resumes a member, or changes its labels.
    pub async fn change_member(
        &self,
        context: &RequestContext,
        request: wire::SetMemberRequest,
    ) -> Result<wire::Member, Status> {
        let author = self.author(context, request.author.clone())?;
        self.measured(context, "SetMember", self.do_set_member(request, author, context.deadline))
            .await
    }

    /// Transfers leadership to node `to`, or to the most up-to-date voter if that is 0.
    pub async fn transfer_leadership(
        &self,
        context: &RequestContext,
        to: u64,
        author: Option<wire::Author>,
    ) -> Result<wire::TransferLeaderReply, Status> {
        let author = self.author(context, author)?;
        self.measured(
            context,
            "TransferLeader",
            self.do_transfer_leader(to, author, context.deadline),
        )
        .await
    }

    /// Reads the cluster's settings.
    pub async fn read_settings(
        &self,
        context: &RequestContext,
    ) -> Result<wire::SettingsReply, Status> {
        self.measured(context, "GetSettings", async {
            self.freshen(context).await?;
            Ok(self.do_get_settings().await)
        })
        .await
    }

    /// Changes settings, all or none.
    pub async fn change_settings(
        &self,
        context: &RequestContext,
        request: wire::SetSettingsRequest,
    ) -> Result<wire::SettingsReply, Status> {
        self.measured(context, "SetSettings", self.do_set_settings(context, request)).await
    }

    /// Lists the changes of the settings, newest first.
    pub async fn read_settings_history(
        &self,
        context: &RequestContext,
    ) -> Result<Listed<wire::SettingsHistoryReply>, Status> {
        self.listed(context, "SettingsHistory", async { Ok(self.do_settings_history()) }).await
    }

    /// Lists the audit log, newest first; a limit of 0 means all of it.
    pub async fn read_audit_log(
        &self,
        context: &RequestContext,
        limit: u32,
    ) -> Result<Listed<wire::TrailReply>, Status> {
        self.listed(context, "Trail", async { Ok(self.do_trail(limit)) }).await
    }

    /// Takes a snapshot on this node.
    pub(crate) async fn create_snapshot(
        &self,
        context: &RequestContext,
    ) -> Result<wire::TakeSnapshotReply, Status> {
        let author = self.author(context, None)?;
        self.measured(context, "TakeSnapshot", self.do_take_snapshot(author)).await
    }

    /// Backs up the cluster on this node.
    pub(crate) async fn create_backup(
        &self,
        context: &RequestContext,
    ) -> Result<wire::BackUpReply, Status> {
        let author = self.author(context, None)?;
        self.measured(context, "BackUp", self.do_back_up(author)).await
    }

    /// Appends a mark to the log, at which every node keeps its state for comparison.
    pub(crate) async fn create_mark(
        &self,
        context: &RequestContext,
    ) -> Result<wire::PlaceMarkReply, Status> {
        self.measured(context, "PlaceMark", self.do_place_mark(context.deadline)).await
    }

    /// Returns the digest of this node's state at a mark.
    pub(crate) async fn read_digest(
        &self,
        context: &RequestContext,
        log_index: u64,
    ) -> Result<wire::DigestAtReply, Status> {
        self.measured(context, "DigestAt", self.do_digest_at(log_index, context.deadline)).await
    }

    /// Runs this node's diagnostics.
    pub(crate) async fn diagnose(
        &self,
        context: &RequestContext,
    ) -> Result<wire::ExamineReply, Status> {
        self.measured(context, "Examine", async { Ok(self.do_examine().await) }).await
    }

    /// Runs the diagnostics of every member, this node first. The transport records the metrics.
    pub async fn diagnose_all(&self, context: &RequestContext) -> Vec<wire::ExamineReply> {
        context.run(self.examine_all()).await
    }
}
