//! Opens and closes the cluster, after checking that neither the caller nor a member is locked out.

use super::Access;
use crate::RequestContext;
use crate::error::status;
use crate::messages::{Message, errors};
use crate::models::excerpt;
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::{AnonymousUse, InspectReply, InspectRequest};
use atelier_proto::rpc;
use atelier_state::auth::{Anonymous, AuthChange, Role};
use atelier_state::{NodeId, State, features};
use futures_util::future::join_all;
use std::cmp::Reverse;
use std::time::Duration;
use tonic::{Code, Status};

/// How long a member has to respond to `Inspect`.
const INSPECT_MAX: Duration = Duration::from_secs(2);

/// A member's response to `Inspect`.
type Inspection = (NodeId, Result<InspectReply, Status>);

impl Access {
    /// Sets what callers without a key may do, or reports what that would affect.
    pub(crate) async fn change_anonymous(
        &self,
        context: &RequestContext,
        request: wire::SetAnonymousRequest,
    ) -> Result<wire::SetAnonymousReply, Status> {
        let wire::SetAnonymousRequest { anonymous, dry_run, who, why } = request;
        let change = async {
            let unknown = || errors::anonymous_level_unknown(excerpt(&anonymous));
            let level = Anonymous::ALL.into_iter().find(|level| level.code() == anonymous);
            let level = level.ok_or_else(|| unknown().status(Code::InvalidArgument))?;
            let author = self.replica.author(context, Some(wire::Author { who, why, at_ms: 0 }))?;
            let state = self.settled_state(context).await?;
            let members = self.inspect_members().await;
            let obstacles = obstacles(context, &state, level, &members);
            if !dry_run {
                if !obstacles.is_empty() {
                    return Err(status(Code::FailedPrecondition, obstacles, None, None));
                }
                self.change_auth(context, &state, AuthChange::SetAnonymous(level), author).await?;
            }
            Ok(wire::SetAnonymousReply {
                before: state.auth().anonymous.code().to_owned(),
                anonymous: level.code().to_owned(),
                callers: callers(members, level),
                obstacles: obstacles.iter().map(Message::to_string).collect(),
            })
        };
        self.requests.measured(context, rpc::SET_ANONYMOUS, change).await
    }

    /// Returns this node's response to `Inspect`.
    pub(crate) fn inspection(&self, same_token: bool) -> InspectReply {
        let has_token = self.authenticator.has_token();
        let anonymous = self.authenticator.anonymous_uses();
        InspectReply { has_token, same_token, anonymous }
    }

    async fn inspect_members(&self) -> Vec<Inspection> {
        let raft = self.replica.raft_status();
        let others = raft.addresses.iter().filter(|(node, _)| **node != raft.node);
        let others = others.map(|(node, at)| async move { (*node, self.inspect_at(at).await) });
        let mut members = vec![(raft.node, Ok(self.inspection(true)))];
        members.extend(join_all(others).await);
        members
    }

    async fn inspect_at(&self, address: &str) -> Result<InspectReply, Status> {
        let member = self.replica.leader.lines.credentials(address);
        let mut member = member.map_err(|error| Status::unavailable(error.to_string()))?;
        match self.clock.timeout(INSPECT_MAX, member.inspect(InspectRequest {})).await {
            Some(reply) => Ok(reply?.into_inner()),
            None => Err(Status::unavailable("timeout")),
        }
    }
}

/// Returns every reason to refuse the change.
fn obstacles(
    context: &RequestContext,
    state: &State,
    level: Anonymous,
    members: &[Inspection],
) -> Vec<Message> {
    let mut obstacles = Vec::new();
    if state.features() < features::API_KEYS {
        obstacles.push(errors::keys_need_level(features::API_KEYS, state.features()));
    }
    if level == Anonymous::Admin {
        return obstacles;
    }
    if state.auth().check(&AuthChange::SetAnonymous(level)).is_err() {
        obstacles.push(errors::permanent_admin_needed());
    }
    if context.principal.identity.key().is_none_or(|key| key.role != Role::Admin) {
        obstacles.push(errors::closing_needs_admin_key());
    }
    // Once the cluster is closed, another level changes nothing between nodes.
    if !state.auth().is_closed() {
        obstacles.extend(member_obstacles(members));
    }
    obstacles
}

/// The first member is this node, whose token the others are compared with.
fn member_obstacles(members: &[Inspection]) -> impl Iterator<Item = Message> {
    let has_token = matches!(members.first(), Some((_, Ok(own))) if own.has_token);
    members.iter().filter_map(move |(node, reply)| match reply {
        Ok(reply) if !reply.has_token => Some(errors::member_without_token(node)),
        Ok(reply) if has_token && !reply.same_token => Some(errors::member_token_differs(node)),
        Ok(_) => None,
        Err(status) => Some(errors::member_token_unchecked(node, status.message())),
    })
}

/// Returns the anonymous callers of all members that responded, most recent first.
fn callers(members: Vec<Inspection>, level: Anonymous) -> Vec<wire::AnonymousCaller> {
    let caller = |node: NodeId, seen: AnonymousUse| {
        let AnonymousUse { address, user_agent, permission, route, requests, last_ms } = seen;
        let refused = match level {
            Anonymous::Admin => false,
            Anonymous::Generate => permission != Role::Generate.code(),
            Anonymous::None => true,
        };
        let node = node.0;
        wire::AnonymousCaller {
            node,
            address,
            user_agent,
            permission,
            route,
            requests,
            last_ms,
            refused,
        }
    };
    let mut callers = Vec::new();
    for (node, reply) in members {
        let uses = reply.map(|reply| reply.anonymous).unwrap_or_default();
        callers.extend(uses.into_iter().map(|seen| caller(node, seen)));
    }
    callers.sort_by_key(|caller| Reverse(caller.last_ms));
    callers
}
