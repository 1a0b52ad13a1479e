//! Calls about the members of the cluster.

use atelier_proto::client::v1 as wire;

use crate::budget::Kind;
use crate::client::{Client, Rpc, without_workers};
use crate::convert::{self, operations};
use crate::error::Error;
use crate::types::{Member, MemberChange, NodeId};

impl Client {
    /// Lists the members and the ephemeral workers as the responding node knows them.
    ///
    /// # Errors
    /// [`Error::Unavailable`] and [`Error::Deadline`] when no node responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        convert::members(self.wire_members().await?)
    }

    pub(crate) async fn wire_members(&self) -> Result<Vec<wire::Member>, Error> {
        let send = |mut rpc: Rpc, request| async move { rpc.list_members(request).await };
        Ok(self.call(Kind::Read, wire::ListMembersRequest {}, send).await?.members)
    }

    /// An older node lists its ephemeral workers too.
    pub(crate) async fn permanent_members(&self) -> Result<Vec<Member>, Error> {
        let send =
            |mut rpc: Rpc, request| async move { rpc.list_members(without_workers(request)).await };
        convert::members(self.call(Kind::Local, wire::ListMembersRequest {}, send).await?.members)
    }

    /// Adds a learner at an address under a new id; start its process with that id. `why` is the
    /// reason for the audit log, and may be empty.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: the address is taken, or another membership change is under way.
    /// - [`Error::UnknownChange`]: list the members before adding again, or there may be two.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: list the members.
    pub async fn add_member(&self, address: &str, why: &str) -> Result<Member, Error> {
        let request = operations::add_member(&self.options().who, address, why);
        let reply = self
            .call(Kind::Change("add the member"), request, |mut rpc, request| async move {
                rpc.add_member(request).await
            })
            .await?;
        convert::member(reply)
    }

    /// Makes a learner that has caught up a voter.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no such member.
    /// - [`Error::Conflict`]: it lags, there would be two voters, too few voters respond, or
    ///   another change is under way.
    /// - [`Error::UnknownChange`]: list the members to see its role.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: list the members.
    pub async fn promote_member(
        &self,
        node: NodeId,
        how: impl Into<MemberChange<'_>>,
    ) -> Result<Member, Error> {
        let request = operations::promote_member(&self.options().who, node, how.into());
        let reply = self
            .call(Kind::Change("promote the member"), request, |mut rpc, request| async move {
                rpc.promote_member(request).await
            })
            .await?;
        convert::member(reply)
    }

    /// Removes a member, once the others have copied its data.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no such member.
    /// - [`Error::Conflict`]: the rest would have no quorum, be two voters or lack data, or another
    ///   change is under way.
    /// - [`Error::Unavailable`]: the copying takes longer than the deadline; retry, or use
    ///   [`Client::remove_member_with_progress`].
    /// - [`Error::UnknownChange`]: list the members to see whether it is gone.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: list the members.
    pub async fn remove_member(
        &self,
        node: NodeId,
        how: impl Into<MemberChange<'_>>,
    ) -> Result<(), Error> {
        let request = operations::remove_member(&self.options().who, node, how.into());
        self.call(Kind::Change("remove the member"), request, |mut rpc, request| async move {
            rpc.remove_member(request).await
        })
        .await?;
        Ok(())
    }
}
