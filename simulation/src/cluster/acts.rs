//! The operator's part of a plan.

use super::features::{Feature, Task};
use super::versions::Defect;
use serde::{Deserialize, Serialize};

/// Something that the operator does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Act {
    /// When, at the earliest.
    pub at_ms: u64,
    /// What it is.
    #[serde(flatten)]
    pub kind: ActKind,
}

/// The acts of an operator; machines are named by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "act", rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum ActKind {
    /// Hands the lead over.
    Transfer {
        /// To whom.
        to: u64,
    },
    /// Puts a spare machine into a peer's place.
    Replace {
        /// The peer.
        leaves: u64,
        /// The spare.
        comes: u64,
    },
    /// Lets a spare machine join, and gives it a vote.
    Add {
        /// The spare.
        comes: u64,
    },
    /// Takes a peer out.
    Remove {
        /// The peer.
        leaves: u64,
    },
    /// Takes a peer's vote away.
    Demote {
        /// Whose.
        peer: u64,
    },
    /// Gives a vote back.
    Promote {
        /// Whose.
        peer: u64,
    },
    /// Lets a peer have no new jobs, or jobs again.
    Drain {
        /// Which.
        peer: u64,
        /// Whether it drains.
        draining: bool,
    },
    /// Stops a peer and starts it as a newer version, which understands the newest feature level.
    Upgrade {
        /// Which.
        peer: u64,
    },
    /// Has the leader take a snapshot, and purge what is in it.
    Snapshot,
    /// Registers a model version.
    AddModel {
        /// Its number, from 1.
        version: u64,
        /// What is wrong with it.
        #[serde(default)]
        defect: Option<Defect>,
    },
    /// Starts a rollout.
    StartRollout {
        /// The candidate's number.
        version: u64,
        /// The canary's share of the leases.
        share_percent: u32,
        /// How long the canary phase lasts.
        soak_s: u32,
        /// Whether the canary phase lasts until a promotion.
        manual: bool,
    },
    /// Promotes the candidate.
    PromoteRollout,
    /// Aborts the rollout in progress, or reverts the last one.
    RollBack,
    /// Configures the nodes for a feature before they first start, whatever the act's time.
    Enable {
        /// Which.
        feature: Feature,
    },
    /// Runs a task beside the other acts.
    Run {
        /// Which.
        task: Task,
    },
    /// Lets a spare machine join as a learner.
    Join {
        /// The spare.
        comes: u64,
    },
}

impl ActKind {
    /// The machines that it names.
    pub(super) fn machines(&self) -> Vec<u64> {
        use ActKind::*;
        match *self {
            Replace { leaves, comes } | Run { task: Task::ReplaceOnce { leaves, comes } } => {
                vec![leaves, comes]
            }
            Transfer { to: machine }
            | Add { comes: machine }
            | Join { comes: machine }
            | Remove { leaves: machine }
            | Demote { peer: machine }
            | Promote { peer: machine }
            | Drain { peer: machine, .. }
            | Upgrade { peer: machine } => vec![machine],
            Run { task: Task::BackUp { peer, .. } | Task::ChangeVote { peer, .. } } => vec![peer],
            Enable { .. } | Run { .. } => Vec::new(),
            Snapshot | AddModel { .. } | StartRollout { .. } | PromoteRollout | RollBack => {
                Vec::new()
            }
        }
    }

    /// Returns the word for the kind.
    pub fn name(&self) -> &'static str {
        match self {
            ActKind::Transfer { .. } => "transfer",
            ActKind::Replace { .. } => "replace",
            ActKind::Add { .. } => "add",
            ActKind::Join { .. } => "join",
            ActKind::Remove { .. } => "remove",
            ActKind::Demote { .. } => "demote",
            ActKind::Promote { .. } => "promote",
            ActKind::Drain { draining: true, .. } => "drain",
            ActKind::Drain { draining: false, .. } => "resume",
            ActKind::Upgrade { .. } => "upgrade",
            ActKind::Snapshot => "snapshot",
            ActKind::AddModel { .. } => "add model",
            ActKind::StartRollout { .. } => "start rollout",
            ActKind::PromoteRollout => "promote rollout",
            ActKind::RollBack => "roll back",
            ActKind::Enable { .. } => "enable",
            ActKind::Run { task } => task.name(),
        }
    }

    /// Whether it is a request to the `Models` service.
    pub fn is_about_models(&self) -> bool {
        use ActKind::*;
        matches!(self, AddModel { .. } | StartRollout { .. } | PromoteRollout | RollBack)
    }

    /// Whether it is done by asking the cluster alone, which keeps its machines by it.
    pub fn is_a_call(&self) -> bool {
        match self {
            ActKind::Transfer { .. }
            | ActKind::Demote { .. }
            | ActKind::Promote { .. }
            | ActKind::Drain { .. }
            | ActKind::AddModel { .. }
            | ActKind::StartRollout { .. }
            | ActKind::PromoteRollout
            | ActKind::RollBack
            | ActKind::Snapshot => true,
            ActKind::Replace { .. }
            | ActKind::Add { .. }
            | ActKind::Join { .. }
            | ActKind::Remove { .. }
            | ActKind::Enable { .. }
            | ActKind::Run { .. }
            | ActKind::Upgrade { .. } => false,
        }
    }

    /// The spare that joins by it.
    pub fn comes(&self) -> Option<u64> {
        match *self {
            ActKind::Replace { comes, .. } | ActKind::Add { comes } | ActKind::Join { comes } => {
                Some(comes)
            }
            _ => None,
        }
    }

    /// The peer that leaves by it.
    pub fn leaves(&self) -> Option<u64> {
        match *self {
            ActKind::Replace { leaves, .. } | ActKind::Remove { leaves } => Some(leaves),
            _ => None,
        }
    }

    /// Whether a machine comes or leaves by it.
    pub fn moves(&self, machine: u64) -> bool {
        self.comes() == Some(machine) || self.leaves() == Some(machine)
    }
}
