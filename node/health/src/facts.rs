//! The input of the rules for a cluster.

use crate::{Message, Unformed, failure, text};
use atelier_proto::client::v1 as wire;
use atelier_proto::metadata::EPHEMERAL_LABEL;
use std::time::Duration;

/// What an observer, a client or a node, has read about a cluster. What it could not read is empty.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Facts {
    /// The observer's clock, in Unix milliseconds.
    pub now_ms: u64,
    /// Whether the observer is a client, whose clock no visit covers.
    pub is_client: bool,
    /// The members, with the leader's opinion of which are alive.
    pub members: Vec<wire::Member>,
    /// One for each permanent member; before any is known, one for each node that responds.
    pub visits: Vec<Visit>,
    /// Present if no node has committed anything.
    pub unformed: Option<Unformed>,
    /// The error of each of a client's endpoints that is no member's address.
    pub silent_endpoints: Vec<String>,
    /// The cluster id that each of a client's endpoints reports.
    pub cluster_ids: Vec<(String, u64)>,
    /// The model registry.
    pub models: Option<wire::ModelsReply>,
    /// The regions and the health of the workers.
    pub regions: Option<wire::RegionsReply>,
    /// The scaling signal.
    pub scaling: Option<wire::Scaling>,
    /// The counts of the queue, and whether it is paused.
    pub queue: wire::QueueStatsReply,
    /// The settings history, newest first. It is needed only while the queue is paused.
    pub history: Vec<wire::SettingsVersion>,
    /// The setting `comfy.pool`, if it is set and the observer sees all pools.
    pub comfy_pool: Option<String>,
    /// The anonymous access, and the keys that the caller may see.
    pub keys: Option<wire::ListKeysReply>,
    /// The result of [`copies::check`](crate::copies::check).
    pub copies: Vec<wire::Finding>,
}

/// The examination of one member.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Visit {
    /// The member that was asked.
    pub node: u64,
    /// The reply, which is another node's if that runs at the member's address.
    pub reply: wire::ExamineReply,
    /// How far its clock is ahead of the observer's.
    pub skew_ms: i64,
    /// From a client to the node that responded; `None` if a node is the observer.
    pub round_trip: Option<Duration>,
}

impl Visit {
    /// Records a reply that was sent at `sent_ms` on the observer's clock.
    pub fn new(node: u64, reply: wire::ExamineReply, sent_ms: u64) -> Visit {
        let skew_ms = reply.wall_ms.wrapping_sub(sent_ms).cast_signed();
        Visit { node, reply, skew_ms, round_trip: None }
    }

    /// Records that a member did not respond.
    pub fn failed(node: u64, found: Message, fix: Message) -> Visit {
        Visit::unexamined(node, failure(text::check_responds(), found, fix))
    }

    pub(crate) fn unexamined(node: u64, finding: wire::Finding) -> Visit {
        let reply = wire::ExamineReply { node, findings: vec![finding], ..Default::default() };
        Visit { node, reply, ..Visit::default() }
    }

    /// Whether the reply has the member's own findings.
    pub fn is_examined(&self) -> bool {
        self.reply.node == self.node && self.findings_of(&text::check_responds()).next().is_none()
    }

    /// Whether the member runs. A client may know its version although it was not examined.
    pub(crate) fn responds(&self) -> bool {
        self.is_examined() || (self.reply.node == self.node && !self.reply.version.is_empty())
    }

    /// Selects by the check's name, which is as stable as its code, and which older nodes send too.
    pub(crate) fn findings_of(
        &self,
        check: &Message,
    ) -> impl Iterator<Item = &wire::Finding> + use<'_> {
        let check = check.to_string();
        self.reply.findings.iter().filter(move |finding| finding.check == check)
    }
}

/// The properties of a member that several rules use.
pub(crate) trait Roles {
    fn is_voter(&self) -> bool;
    fn is_ephemeral(&self) -> bool;
    /// Whether it has slots for image jobs.
    fn generates(&self) -> bool;
    fn region(&self) -> Option<&str>;
}

impl Roles for wire::Member {
    fn is_voter(&self) -> bool {
        self.role() == wire::MemberRole::Voter
    }

    fn is_ephemeral(&self) -> bool {
        self.labels.get(EPHEMERAL_LABEL).is_some_and(|value| value == "true")
    }

    fn generates(&self) -> bool {
        self.slots > 0 && self.serves.is_empty()
    }

    fn region(&self) -> Option<&str> {
        self.labels.get("region").map(String::as_str).filter(|region| !region.is_empty())
    }
}
