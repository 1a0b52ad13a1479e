//! Gathers the facts about the whole cluster for the health rules. Needs no leader.

use super::{Diagnostics, unreachable};
use crate::messages::errors;
use crate::{RequestContext, convert, models, regions};
use atelier_auth::Permission;
use atelier_health::{Facts, Message, Unformed, Visit, text, thresholds, warning};
use atelier_ports::RaftStatus;
use atelier_proto::client::v1 as wire;
use atelier_state::limits::{NODES_MAX, WORKERS_MAX};
use atelier_state::{NodeId, features};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use tonic::{Code, Request, Status};

/// For each part of a diagnosis; the parts run concurrently. The web UI waits for 8 s.
const DEADLINE: Duration = Duration::from_secs(7);
/// For the leader to respond. Longer than for a status, so that a busy leader is not called absent.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

const _: () = assert!(thresholds::WORKERS_MAX == WORKERS_MAX);

impl Diagnostics {
    /// Returns the findings of every member, this node first. Its reply also has those about the
    /// whole cluster. The transport records the metrics.
    pub async fn diagnose_all(&self, context: &RequestContext) -> Vec<wire::ExamineReply> {
        let facts = context.run(Box::pin(self.facts(context))).await;
        let findings = atelier_health::judge(&facts);
        let emptied = |Visit { node, reply, .. }: Visit| {
            let reply = if reply.node == node { reply } else { wire::ExamineReply::default() };
            wire::ExamineReply { node, findings: Vec::new(), copies: Vec::new(), ..reply }
        };
        let mut replies = Vec::from_iter(facts.visits.into_iter().map(emptied));
        for (node, finding) in findings {
            if let Some(reply) =
                replies.iter_mut().find(|it| node.is_none_or(|node| it.node == node))
            {
                reply.findings.push(wire::Finding { cluster_wide: node.is_none(), ..finding });
            }
        }
        replies
    }

    /// Lets another member examine itself for a client that cannot reach it.
    pub(super) async fn relay_examination(
        &self,
        node: NodeId,
    ) -> Result<wire::ExamineReply, Status> {
        let status = self.replica.raft_status();
        let Some(address) = status.addresses.get(&node) else {
            return Err(errors::member_not_found(node).status(Code::NotFound));
        };
        let reply = self.visit_other(node, address).await.reply;
        Ok(wire::ExamineReply { relayed_by: status.node.0, ..reply })
    }

    async fn facts(&self, context: &RequestContext) -> Facts {
        let status = self.replica.raft_status();
        let others = status.addresses.iter().filter(|(node, _)| **node != status.node);
        let others = others.take(NODES_MAX).map(|(node, address)| self.visit_other(*node, address));
        let (own, others, surveyed, mut facts) = tokio::join!(
            self.visit(status.node, async { Ok(self.examine_self().await) }),
            join_all(others),
            self.survey_copies(),
            self.replicated_facts(context),
        );
        facts.visits = [own].into_iter().chain(others).collect();
        let leader = facts.visits.iter().find(|visit| status.leader == Some(NodeId(visit.node)));
        let reported = leader.map(|it| it.reply.copies.clone()).filter(|it| !it.is_empty());
        facts.copies = surveyed.or(reported).unwrap_or_else(copies_unchecked);
        facts.unformed = unformed(&status, &facts.visits);
        facts
    }

    /// Returns `None` where the leader's examination has the findings.
    async fn survey_copies(&self) -> Option<Vec<wire::Finding>> {
        if self.inventory.polls_use_leader() {
            return None;
        }

        let findings = self.clock.timeout(DEADLINE, self.inventory.polled_copy_findings()).await;
        Some(findings.unwrap_or_else(copies_unchecked))
    }

    /// Reads what the caller could also read from other routes.
    async fn replicated_facts(&self, context: &RequestContext) -> Facts {
        let opinions = self.replica.leader.opinions(LEADER_TIMEOUT);
        let opinions = match tokio::join!(opinions, self.replica.catch_up_briefly()) {
            (Ok(opinions), ()) => opinions,
            (Err(_), ()) => self.replica.opinions().await,
        };
        let alive: BTreeSet<NodeId> =
            opinions.iter().filter_map(|(node, it)| it.alive.then_some(*node)).collect();
        let (state, raft) = (self.replica.state(), self.replica.raft_status());
        let mut facts = Facts::default();
        facts.now_ms = self.clock.wall_ms();
        facts.members = convert::members(&raft, &state, &opinions);
        facts.models = Some(models::reply::models(&state, &alive));
        facts.regions = Some(regions::reply::of(&state, &raft, &alive));
        facts.queue = convert::queue_stats(&state, context.principal.identity.confined_to());
        if context.principal.identity.confined_to().is_none() {
            facts.comfy_pool = state.settings().comfy_pool().map(str::to_owned);
        }
        if facts.queue.paused {
            facts.history = convert::settings_history(&state).versions;
        }
        if state.features() >= features::FLEET {
            facts.scaling = self.usage.read_scaling(context).await.ok();
        }
        facts.keys = self.visible_keys(context).await;
        facts
    }

    /// Only an admin sees all keys, and only on a node that cannot have missed a revocation.
    async fn visible_keys(&self, context: &RequestContext) -> Option<wire::ListKeysReply> {
        let is_admin = context.principal.identity.may(Permission::Admin);
        if is_admin && self.authenticator.check_current().is_ok() {
            let stale = RequestContext { allows_stale: true, ..context.clone() };
            return self.access.read_keys(&stale).await.ok();
        }
        let wire::WhoAmIReply { key, anonymous, .. } = self.access.read_identity(context);
        Some(wire::ListKeysReply { keys: Vec::from_iter(key), anonymous })
    }

    async fn visit_other(&self, node: NodeId, address: &str) -> Visit {
        let ask = async {
            let invalid = |error| (text::peer_address_invalid(error), text::fix_advertise());
            let mut peer = self.replica.leader.lines.front(address).map_err(invalid)?;
            let reply = peer.examine(Request::new(wire::ExamineRequest::default())).await;
            reply.map(tonic::Response::into_inner).map_err(|error| unreachable(address, &error))
        };
        self.visit(node, ask).await
    }

    /// A member that does not respond in time is a finding itself.
    async fn visit(
        &self,
        node: NodeId,
        examination: impl Future<Output = Result<wire::ExamineReply, (Message, Message)>>,
    ) -> Visit {
        match self.clock.timeout(DEADLINE, examination).await {
            Some(Ok(reply)) => Visit::new(node.0, reply, self.clock.own_wall_ms()),
            Some(Err((found, fix))) => Visit::failed(node.0, found, fix),
            None => {
                let found = text::examination_timed_out(DEADLINE.as_secs());
                Visit::failed(node.0, found, text::fix_unreachable())
            }
        }
    }
}

fn unformed(status: &RaftStatus, visits: &[Visit]) -> Option<Unformed> {
    if status.committed.0 > 0 || visits.iter().any(|visit| visit.reply.applied_index > 0) {
        return None;
    }
    let mut unformed = Unformed::default();
    for visit in visits {
        let list = if visit.is_examined() { &mut unformed.here } else { &mut unformed.missing };
        let address = status.addresses.get(&NodeId(visit.node)).cloned();
        list.push(address.unwrap_or_else(|| format!("node {}", visit.node)));
    }
    Some(unformed)
}

fn copies_unchecked() -> Vec<wire::Finding> {
    vec![warning(text::check_copies(), text::copies_unchecked(), text::fix_copies_unchecked())]
}
