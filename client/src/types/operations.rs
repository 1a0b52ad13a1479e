//! What operators ask of a cluster and of one peer.

use std::collections::BTreeMap;

use super::NodeId;

/// A change to a member. Omitted properties are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberUpdate {
    /// Whether it gets no new jobs.
    pub draining: Option<bool>,
    /// Labels to set. `region` and `zone` have a meaning.
    pub labels_set: BTreeMap<String, String>,
    /// Labels to remove.
    pub labels_removed: Vec<String>,
    /// The reason, for the audit log; may be empty.
    pub why: String,
}

/// The options of a membership change. A string converts to one with only a reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberChange<'a> {
    /// The reason, for the audit log; may be empty.
    pub why: &'a str,
    /// Proceeds even if too few voters respond to commit the change. It then waits in the log until
    /// more do, and so does every later write.
    pub force: bool,
    /// Allows a result of two voters, which tolerates no failure. Otherwise that is refused.
    pub accept_two_voters: bool,
}

impl<'a> From<&'a str> for MemberChange<'a> {
    fn from(why: &'a str) -> Self {
        Self { why, ..Self::default() }
    }
}

/// The new member of a replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replacement {
    /// A node that will be started at this address.
    Address(String),
    /// An existing learner.
    Learner(NodeId),
}

/// A snapshot that one node took.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The last log index that it includes.
    pub log_index: u64,
    /// Its size.
    pub bytes: u64,
}

/// A backup of the cluster that one node made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// The file's path on that node.
    pub place: String,
    /// The last log index that it includes.
    pub log_index: u64,
    /// The file's size.
    pub bytes: u64,
    /// Images that belong to it.
    pub pictures: u64,
    /// Of these, images that no node could provide.
    pub missing: u64,
}

/// One node's state digest at a mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkDigest {
    /// The node.
    pub node: NodeId,
    /// Equal on all nodes unless one has diverged.
    pub state_digest: String,
}

/// A node's checks of itself and of its connections to the other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Examination {
    /// The node.
    pub node: NodeId,
    /// One per check.
    pub findings: Vec<Finding>,
    /// Its clock when it responded, milliseconds since 1970.
    pub wall_ms: u64,
}

/// What one check found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The check's name.
    pub check: String,
    /// Its severity.
    pub level: FindingLevel,
    /// What was found.
    pub found: String,
    /// What to do; empty when there is nothing to do.
    pub fix: String,
}

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FindingLevel {
    /// No problem.
    Ok,
    /// It works, but needs attention.
    Warn,
    /// It does not work.
    Fail,
}

impl FindingLevel {
    /// The lower-case word for it.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }
}
