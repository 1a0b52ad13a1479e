//! Calls of operators: about the lead, about members, and about one peer alone.

use atelier_proto::client::v1 as wire;

use crate::budget::Kind;
use crate::client::Client;
use crate::convert::{self, operations};
use crate::error::Error;
use crate::service::{ATELIER, AtelierClient};
use crate::types::{
    Backup, Examination, MarkDigest, Member, MemberChange, MemberUpdate, NodeId, Replacement,
    Snapshot,
};

impl Client {
    /// Makes a voter a learner.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no such member.
    /// - [`Error::Conflict`]: the other voters would have no quorum, or another change is under
    ///   way.
    /// - [`Error::UnknownChange`]: list the members to see its role.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: list the members.
    pub async fn demote_member(
        &self,
        node: NodeId,
        how: impl Into<MemberChange<'_>>,
    ) -> Result<Member, Error> {
        let request = operations::demote_member(&self.options().who, node, how.into());
        let kind = Kind::Change("demote the member");
        convert::member(self.call(kind, &ATELIER, AtelierClient::demote_member, request).await?)
    }

    /// Replaces a member in one change, once the new member has caught up. Allow a long deadline:
    /// the new member's process may have to be started first. A retry continues where the first
    /// attempt stopped.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no such member.
    /// - [`Error::Conflict`]: the new member has not caught up, too few voters respond, data would
    ///   be lost, or another change is under way.
    /// - [`Error::Unavailable`]: copying the old member's data takes longer than the deadline;
    ///   retry, or use [`Client::replace_member_with_progress`].
    /// - [`Error::UnknownChange`]: list the members, and retry if they are unchanged.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: list the members.
    pub async fn replace_member(
        &self,
        node: NodeId,
        replacement: &Replacement,
        how: impl Into<MemberChange<'_>>,
    ) -> Result<Member, Error> {
        let request =
            operations::replace_member(&self.options().who, node, replacement, how.into());
        let kind = Kind::Change("replace the member");
        convert::member(self.call(kind, &ATELIER, AtelierClient::replace_member, request).await?)
    }

    /// Changes whether a member is draining, and its labels. Safe to retry.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no such member.
    /// - [`Error::Conflict`]: not every node understands this yet; upgrade them all first.
    /// - [`Error::UnknownChange`]: retry it.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: list the members.
    pub async fn set_member(&self, node: NodeId, update: &MemberUpdate) -> Result<Member, Error> {
        let request = operations::set_member(&self.options().who, node, update);
        let kind = Kind::Change("change the member");
        convert::member(self.call(kind, &ATELIER, AtelierClient::set_member, request).await?)
    }

    /// Transfers leadership and returns the new leader. The default target is the voter with the
    /// most up-to-date log.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: the target is not a voter or lags, or there is no other voter.
    /// - [`Error::UnknownChange`]: ask for the status to learn who leads.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: ask for the status.
    pub async fn transfer_leader(&self, to: Option<NodeId>) -> Result<NodeId, Error> {
        let request = wire::TransferLeaderRequest { node: to.unwrap_or(0) };
        let kind = Kind::Change("hand the lead over");
        let reply = self.call(kind, &ATELIER, AtelierClient::transfer_leader, request).await?;
        Ok(reply.leader)
    }

    /// Makes the responding node take a snapshot. To choose the node, connect only to it.
    ///
    /// # Errors
    /// [`Error::Unavailable`] and [`Error::Deadline`] when it does not respond.
    ///
    /// # Cancel safety
    /// When dropped the snapshot is still taken.
    pub async fn take_snapshot(&self) -> Result<Snapshot, Error> {
        let request = wire::TakeSnapshotRequest {};
        let reply = self.call(Kind::Local, &ATELIER, AtelierClient::take_snapshot, request).await?;
        Ok(Snapshot { log_index: reply.log_index, bytes: reply.bytes })
    }

    /// Makes the responding node back up the cluster; `None` if it has no `backup.directory`. To
    /// choose the node, connect only to it. Allow a long deadline: the first backup copies every
    /// image.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: the backup failed; the text says what to fix.
    /// - [`Error::Unavailable`] and [`Error::Deadline`] when it does not respond.
    ///
    /// # Cancel safety
    /// When dropped the backup is still made.
    pub async fn back_up(&self) -> Result<Option<Backup>, Error> {
        let request = wire::BackUpRequest {};
        let reply = self.call(Kind::Local, &ATELIER, AtelierClient::back_up, request).await?;
        let wire::BackUpReply { place, log_index, bytes, pictures, missing } = reply;
        Ok((!place.is_empty()).then_some(Backup { place, log_index, bytes, pictures, missing }))
    }

    /// Appends a mark to the log, at which the nodes' states can be compared, and returns its
    /// index.
    ///
    /// # Errors
    /// As [`Client::transfer_leader`]; an extra mark is harmless.
    ///
    /// # Cancel safety
    /// When dropped there may be an unused mark.
    pub async fn place_mark(&self) -> Result<u64, Error> {
        let request = wire::PlaceMarkRequest {};
        let reply = self.call(Kind::Read, &ATELIER, AtelierClient::place_mark, request).await?;
        Ok(reply.log_index)
    }

    /// Returns the responding node's state digest at a mark, once it has applied that index. To
    /// choose the node, connect only to it.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the node skipped the mark by installing a snapshot, or too many were
    /// placed since: place another one.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn digest_at(&self, log_index: u64) -> Result<MarkDigest, Error> {
        let request = wire::DigestAtRequest { log_index };
        let reply = self.call(Kind::Local, &ATELIER, AtelierClient::digest_at, request).await?;
        Ok(MarkDigest { node: reply.node, state_digest: reply.state_digest })
    }

    /// Runs the responding node's checks of itself and of its connections to the other nodes. To
    /// choose the node, connect only to it.
    ///
    /// # Errors
    /// [`Error::Unavailable`] and [`Error::Deadline`] when it does not respond.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn examine(&self) -> Result<Examination, Error> {
        let request = wire::ExamineRequest::default();
        let reply = self.call(Kind::Local, &ATELIER, AtelierClient::examine, request).await?;
        operations::examination(reply)
    }
}
