//! The parts of a plan that use keys, object storage, LoRAs, HTTP, served models and pools.

use super::deeds::DeedKind;
use super::plan::{ActKind, FaultKind, Plan};
use super::sites::Site;
use serde::{Deserialize, Serialize};

/// Something in the nodes' configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Feature {
    /// Clients use API keys, which the operator creates.
    Keys,
    /// The cluster is closed from its first request.
    Secure,
    /// Object storage, with scheduled backups.
    Bucket,
    /// The image store has a limit that kept images exceed.
    SmallStore,
    /// Nodes serve HTTP.
    Http,
    /// Some nodes serve a language model instead of generating images.
    Chat,
    /// A node that joins later is configured with nothing but an address and the token.
    MinimalSpare,
    /// `retention.jobs` holds little more than the jobs of the tenants that are not greedy.
    TightRetention,
    /// Every third worker has more memory than the others.
    MixedSizes,
    /// The ephemeral workers but the first use a worker key, which the operator issues.
    WorkerKeys,
    /// The last two ephemeral workers serve a ComfyUI pool, and without `Chat` some nodes too.
    Pool,
    /// Disks for images can fill, and the catalogs of a pool's servers differ at each reading.
    Backlogs,
    /// A write is always proposed, and a healthy majority must commit it during every fault.
    Progress,
    /// Until healing, the disks for images are too small for a large workflow's result.
    SmallDisks,
}

/// An API key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Key {
    /// The operator's, which the clients without a tenant use too.
    Root,
    /// That of the first tenant.
    TenantA,
    /// That of the second tenant.
    TenantB,
    /// An admin key that is revoked later.
    FormerAdmin,
    /// A tenant's key that is revoked later.
    FormerTenant,
    /// That of the tenant which floods the cluster.
    Greedy,
}

/// Something that the operator does beside the acts on members and rollouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Task {
    /// Creates a key.
    CreateKey(Key),
    /// Revokes a key. Its holder then keeps trying it on every node.
    RevokeKey(Key),
    /// Closes the cluster. A caller without a key then keeps trying every node.
    Close,
    /// Uploads and registers a LoRA.
    AddLora(u64),
    /// Unregisters a LoRA.
    RemoveLora(u64),
    /// Uploads and registers the ControlNet.
    AddControlNet,
    /// Unregisters a model version.
    RemoveModel(u64),
    /// Requests a backup.
    BackUp {
        /// The node that makes it.
        peer: u64,
        /// Whether it is a full one.
        full: bool,
    },
    /// Makes the standby active, and lets the cluster choose again after so many seconds.
    SwitchRegion(u64),
    /// Mutes a site.
    Drill {
        /// Which.
        site: Site,
        /// For how long.
        for_s: u64,
    },
    /// Starts a restored copy beside the live cluster, with the same storage.
    Rehearse,
    /// Starts an empty cluster with the same name and storage beside the live one.
    StartNamesake,
    /// After the run: wipes every disk, starts an empty cluster, and then restores the lost one.
    WipeAll,
    /// Revokes the workers' key, and issues another.
    ReplaceWorkerKey,
    /// Issues a key to a worker that abuses it, and revokes that after so many seconds.
    AdmitDishonestWorker(u64),
    /// Gives a new tenant some jobs, and erases it.
    EraseTenant,
    /// Sets the pool's tenants.
    ListTenants {
        /// Whether it has the second tenant beside the first.
        both: bool,
    },
    /// Asks once to promote or demote a peer, and may give up midway.
    ChangeVote {
        /// Which.
        peer: u64,
        /// Whether it is to vote.
        votes: bool,
        /// When the operator gives up.
        timeout_ms: u64,
    },
    /// Asks once to replace a peer with a spare that has joined, and gives up when the swap begins.
    ReplaceOnce {
        /// The peer.
        leaves: u64,
        /// The spare.
        comes: u64,
    },
}

/// A job with options, and what its client does with the result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Order {
    /// Its number among the orders, from 1. Odd and even ones belong to different tenants.
    pub number: u64,
    /// The number of a LoRA. LoRA 0 is not registered, but lies in the first node's folder.
    pub lora: Option<u64>,
    /// Whether it has an input image.
    pub input: bool,
    /// Whether it has the ControlNet and a control image.
    pub control: bool,
    /// Its `max_runtime_s`.
    pub max_runtime_s: Option<u32>,
    /// The model version that it names; 0 is the one that the nodes are configured with.
    pub version: Option<u64>,
    /// Whether it is submitted and read over HTTP.
    pub http: bool,
    /// Whether its result is kept.
    pub keep: bool,
    /// Whether its image is large enough to fill a small store, or to occupy a slow link.
    pub large: bool,
    /// Whether the operator purges it.
    pub purge: bool,
    /// Whether another job is then submitted with its id.
    pub reuse: bool,
}

impl Task {
    fn needs(self) -> Option<Feature> {
        match self {
            Task::CreateKey(_) | Task::RevokeKey(_) | Task::Close => Some(Feature::Keys),
            Task::BackUp { .. } | Task::Rehearse | Task::StartNamesake | Task::WipeAll => {
                Some(Feature::Bucket)
            }
            Task::EraseTenant => Some(Feature::Bucket),
            Task::ReplaceWorkerKey => Some(Feature::WorkerKeys),
            Task::ListTenants { .. } => Some(Feature::Pool),
            _ => None,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Task::CreateKey(_) => "create key",
            Task::RevokeKey(_) => "revoke key",
            Task::Close => "close",
            Task::AddLora(_) => "add LoRA",
            Task::RemoveLora(_) => "remove LoRA",
            Task::AddControlNet => "add ControlNet",
            Task::RemoveModel(_) => "remove model",
            Task::BackUp { .. } => "back up",
            Task::SwitchRegion(_) => "switch region",
            Task::Drill { .. } => "drill",
            Task::Rehearse => "rehearse a restore",
            Task::StartNamesake => "start a namesake",
            Task::WipeAll => "wipe every disk",
            Task::ReplaceWorkerKey => "replace worker key",
            Task::AdmitDishonestWorker(_) => "admit a dishonest worker",
            Task::EraseTenant => "erase a tenant",
            Task::ListTenants { .. } => "list a pool's tenants",
            Task::ChangeVote { .. } => "change a vote",
            Task::ReplaceOnce { .. } => "replace once",
        }
    }
}

impl Plan {
    pub(super) fn features(&self) -> Vec<Feature> {
        let enabled =
            |kind| if let ActKind::Enable { feature } = kind { Some(feature) } else { None };
        self.acts.iter().filter_map(|act| enabled(act.kind)).collect()
    }

    /// Checks that the plan enables what its tasks, deeds and faults need.
    pub(super) fn check_features(&self) -> Result<(), String> {
        let (features, shape) = (self.features(), &self.shape);
        let mut needs: Vec<(String, Feature)> = Vec::new();
        for (_, task) in self.tasks() {
            let (is_met, what) = match task {
                Task::AddLora(_)
                | Task::RemoveLora(_)
                | Task::AddControlNet
                | Task::RemoveModel(_) => (shape.versioned, "versioned"),
                Task::SwitchRegion(_) | Task::Drill { .. } => (shape.sites.is_some(), "sites"),
                Task::ReplaceWorkerKey | Task::AdmitDishonestWorker(_) => {
                    (shape.fleet.is_some(), "fleet")
                }
                _ => (true, ""),
            };
            if !is_met {
                return Err(format!("the task \"{}\" needs \"{what}\" in the shape", task.name()));
            }
            needs.extend(task.needs().map(|it| (format!("the task \"{}\"", task.name()), it)));
        }
        for deed in &self.deeds {
            let all = match deed.kind {
                DeedKind::Order { order } => {
                    vec![(order.keep, Feature::Bucket), (order.http, Feature::Http)]
                }
                DeedKind::Workflow { workflow } => {
                    vec![(true, Feature::Pool), (workflow.keep, Feature::Bucket)]
                }
                DeedKind::Regenerate { .. } => {
                    [Feature::Bucket, Feature::Http, Feature::Keys].map(|it| (true, it)).into()
                }
                kind => vec![(matches!(kind, DeedKind::Chat { .. }), Feature::Chat)],
            };
            let name = || format!("the deed at {} ms", deed.at_ms);
            needs.extend(all.into_iter().filter(|it| it.0).map(|it| (name(), it.1)));
        }
        let has_bucket_fault =
            self.faults.iter().any(|it| matches!(it.kind, FaultKind::Bucket { .. }));
        needs.extend(has_bucket_fault.then(|| ("a bucket fault".to_owned(), Feature::Bucket)));
        needs.extend(
            features.contains(&Feature::Secure).then(|| ("\"secure\"".to_owned(), Feature::Keys)),
        );
        match needs.into_iter().find(|(_, feature)| !features.contains(feature)) {
            Some((what, feature)) => {
                let act = serde_json::json!({ "at_ms": 0, "act": "enable", "feature": feature });
                Err(format!("{what} needs the act {act}"))
            }
            None => Ok(()),
        }
    }

    /// Lists the tasks, each with its time.
    pub(super) fn tasks(&self) -> impl Iterator<Item = (u64, Task)> {
        self.acts.iter().filter_map(|act| match act.kind {
            ActKind::Run { task } => Some((act.at_ms, task)),
            _ => None,
        })
    }
}
