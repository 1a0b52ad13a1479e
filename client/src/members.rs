//! Calls about the members of the cluster.

use atelier_proto::client::v1 as wire;
use atelier_proto::line::Line;

use crate::budget::Kind;
use crate::client::{Client, without_workers};
use crate::convert::{self, operations};
use crate::error::Error;
use crate::service::{ATELIER, AtelierClient};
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
        let request = wire::ListMembersRequest {};
        Ok(self.call(Kind::Read, &ATELIER, AtelierClient::list_members, request).await?.members)
    }

    /// An older node lists its ephemeral workers too.
    pub(crate) async fn permanent_members(&self) -> Result<Vec<Member>, Error> {
        let send = async |rpc: &mut AtelierClient<Line>, request| {
            rpc.list_members(without_workers(request)).await
        };
        let request = wire::ListMembersRequest {};
        convert::members(self.call(Kind::Local, &ATELIER, send, request).await?.members)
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
        let kind = Kind::Change("add the member");
        convert::member(self.call(kind, &ATELIER, AtelierClient::add_member, request).await?)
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
        let kind = Kind::Change("promote the member");
        convert::member(self.call(kind, &ATELIER, AtelierClient::promote_member, request).await?)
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
        let kind = Kind::Change("remove the member");
        self.call(kind, &ATELIER, AtelierClient::remove_member, request).await?;
        Ok(())
    }
}
