//! What a run of whole peers is to be: sizes, wishes and faults, all of it data.
//!
//! As in the core rig a run takes the plan and nothing else; its seed decides latencies alone.

pub use super::acts::{Act, ActKind};
use super::bucket::BucketFault;
use super::busy::Busy;
use super::deeds::{Deed, TWINS};
use super::fleet::Fleet;
use super::sites::{Outage, Site, Sites};
use crate::plan::{TIME_MS_MAX, within};
use crate::world::{Damage, Trouble};
use atelier_state::limits::FEATURES;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::NonZeroU64;

/// A whole run as data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Sizes and times.
    pub shape: Shape,
    /// What clients ask, by time.
    pub wishes: Vec<Wish>,
    /// What clients do besides, by time.
    #[serde(default)]
    pub deeds: Vec<Deed>,
    /// What goes wrong, by time.
    pub faults: Vec<Fault>,
    /// What the operator does, by time, one after another.
    #[serde(default)]
    pub acts: Vec<Act>,
}

/// Sizes and times of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Shape {
    /// Decides every latency of the run.
    pub seed: u64,
    /// Peers at the beginning, named from 1; all vote.
    pub peers: u64,
    /// Machines that stand by, numbered after the peers; none runs until the operator lets it join.
    #[serde(default)]
    pub spares: u64,
    /// Clients, each with the addresses of all peers.
    pub clients: u64,
    /// Time of one denoise step.
    pub step_ms: u64,
    /// Time after which silence is judged.
    pub lease_ms: u64,
    /// Entries between two snapshots.
    pub snapshot_entries: u64,
    /// Denoise steps between checkpoints; 0: none, as steps are quick.
    pub checkpoint_steps: u32,
    /// Milliseconds between two heartbeats of a leader; 0: the product's default. Election timeouts follow.
    #[serde(default)]
    pub heartbeat_ms: u64,
    /// The feature level that the peers of the first day understand until the operator upgrades them; 0: the newest.
    #[serde(default)]
    pub level: u32,
    /// Classes of engines, by turns over the machines: each computes otherwise. 0 and 1: all are the same.
    #[serde(default)]
    pub classes: u64,
    /// Whether engines have model versions and nodes have a model store.
    #[serde(default)]
    pub versioned: bool,
    /// The machine that is configured with another model than the rest; 0: none.
    #[serde(default)]
    pub odd_node: u64,
    /// The settings of a cluster that is spread over sites; `None` for one without regions.
    #[serde(default)]
    pub sites: Option<Sites>,
    /// The ephemeral workers; `None` for a cluster without any.
    #[serde(default)]
    pub fleet: Option<Fleet>,
    /// The times of a busy cluster; `None` for the product's own, and a fast bucket.
    #[serde(default)]
    pub busy: Option<Busy>,
    /// The bandwidth of each link between two nodes, also after healing; `None` for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_bytes_per_s: Option<NonZeroU64>,
    /// When all faults are over.
    pub heal_ms: u64,
    /// Time from then on, after which everything must have come to rest.
    pub settle_ms: u64,
}

/// A job that a client wants drawn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wish {
    /// When.
    pub at_ms: u64,
    /// Who, from 0.
    pub client: u64,
    /// Its number in this run, from 1.
    pub job: u64,
    /// When its client calls it off, after it was accepted; 0: never.
    pub cancel_ms: u64,
}

/// Peers that a plan may begin with, and as many machines that stand by.
const PEERS_MAX: u64 = 9;
/// Each client has connections of its own to every peer.
const CLIENTS_MAX: u64 = 100;
/// Jobs of a plan; further numbers are those of jobs that the rig submits itself.
const JOBS_MAX: u64 = TWINS - 1;
/// The shortest lease, in milliseconds: an eighth of it is between two signs of life, which the links take some of.
const LEASE_MS_MIN: u64 = 100;
/// The quickest heartbeat, in milliseconds, for the same reason.
const HEARTBEAT_MS_MIN: u64 = 10;
/// More entries than any run has.
const SNAPSHOT_ENTRIES_MAX: u64 = 1_000_000_000;
/// Ten years.
const SKEW_MS_MAX: u64 = 315_360_000_000;

impl Plan {
    /// Checks what a run takes for granted, since people cut plans down by hand.
    ///
    /// # Errors
    /// Says what was expected and what the plan has.
    pub fn check(&self) -> Result<(), String> {
        let Shape { peers, spares, clients, heal_ms, .. } = self.shape;
        within("peers", peers, 1, PEERS_MAX)?;
        if peers == 2 {
            return Err("peers is 2; expected 1, or 3 and more: the product refuses to begin with two voters".to_owned());
        }
        within("spares", spares, 0, PEERS_MAX)?;
        within("clients", clients, 1, CLIENTS_MAX)?;
        within("level", self.shape.level.into(), 0, FEATURES.into())?;
        within("snapshot_entries", self.shape.snapshot_entries, 1, SNAPSHOT_ENTRIES_MAX)?;
        self.check_times()?;
        self.check_versions()?;
        self.check_sites()?;
        self.check_features()?;
        self.check_fleet()?;
        self.check_pool()?;
        self.check_retention()?;
        let befallen = self.faults.iter().flat_map(|fault| fault.kind.machines());
        for machine in befallen.chain(self.acts.iter().flat_map(|act| act.kind.machines())) {
            within("the machine of a fault or an act", machine, 1, self.shape.machines())?;
        }
        for (at, fault) in self.faults.iter().enumerate() {
            let end_ms = fault.at_ms.saturating_add(fault.for_ms);
            within("the end of a fault, when all is healed,", end_ms, 0, heal_ms)?;
            if let Some(other) = self.faults[..at].iter().find(|other| other.ends_with(fault)) {
                return Err(format!(
                    "the faults \"{}\" at {} ms and \"{}\" at {} ms overlap, and the end of one would end both; \
                     begin one at least 1 ms after the other has ended",
                    other.kind, other.at_ms, fault.kind, fault.at_ms
                ));
            }
        }
        self.check_busy()?;
        for deed in &self.deeds {
            within("the peer of a deed", deed.peer, 0, peers)?;
            deed.kind.check()?;
        }
        for act in &self.acts {
            // Who joins has not been there; who leaves may have joined.
            let comes = act.kind.comes().unwrap_or(peers + 1);
            within("the machine that joins", comes, peers + 1, peers + spares.max(1))?;
        }
        self.wishes.iter().try_for_each(|wish| within("a job", wish.job, 1, JOBS_MAX))?;
        let asking = self.wishes.iter().map(|wish| wish.client);
        for client in asking.chain(self.deeds.iter().map(|deed| deed.client)) {
            within("the client of a wish or a deed", client, 0, clients - 1)?;
        }
        Ok(())
    }

    fn check_versions(&self) -> Result<(), String> {
        let Shape { versioned, odd_node, peers, settle_ms, .. } = self.shape;
        within("odd_node", odd_node, 0, peers)?;
        if !versioned && (odd_node > 0 || self.acts.iter().any(|act| act.kind.is_about_models())) {
            return Err("odd_node and acts on models need \"versioned\": true".to_owned());
        }
        for act in &self.acts {
            if let ActKind::StartRollout { share_percent, soak_s, .. } = act.kind {
                within("share_percent", share_percent.into(), 0, 100)?;
                within("soak_s, at most half of settle_ms,", soak_s.into(), 0, settle_ms / 2_000)?;
            }
        }
        Ok(())
    }

    fn check_times(&self) -> Result<(), String> {
        let Shape { lease_ms, step_ms, heartbeat_ms, heal_ms, settle_ms, .. } = self.shape;
        for (what, ms, least) in [
            ("lease_ms", lease_ms, LEASE_MS_MIN),
            ("step_ms", step_ms, 0),
            ("heartbeat_ms", heartbeat_ms, if heartbeat_ms > 0 { HEARTBEAT_MS_MIN } else { 0 }),
            ("heal_ms", heal_ms, 1),
            ("settle_ms", settle_ms, 0),
        ] {
            within(what, ms, least, TIME_MS_MAX)?;
        }
        let wishes = self.wishes.iter().map(|wish| ("a wish", wish.at_ms));
        let deeds = self.deeds.iter().map(|deed| ("a deed", deed.at_ms));
        let acts = self.acts.iter().map(|act| ("an act", act.at_ms));
        for (whose, at_ms) in wishes.chain(deeds).chain(acts) {
            within(&format!("the at_ms of {whose}"), at_ms, 0, heal_ms)?;
        }
        for fault in &self.faults {
            if let FaultKind::Resets { percent } = fault.kind {
                within("the percent of a fault", percent, 0, 100)?;
            }
            if let FaultKind::SlowLinks { by_ms }
            | FaultKind::SlowLine { by_ms, .. }
            | FaultKind::SlowDisk { by_ms, .. } = fault.kind
            {
                within("the by_ms of a fault", by_ms, 0, TIME_MS_MAX)?;
            }
            if let FaultKind::Skew { by_ms, .. } = fault.kind {
                within("the by_ms of a skew, either way,", by_ms.unsigned_abs(), 0, SKEW_MS_MAX)?;
            }
        }
        Ok(())
    }

    /// Checks a plan for a rig whose operator starts no machines, and that has not every kind of fault.
    ///
    /// # Errors
    /// Says what was expected and what the plan has.
    pub(crate) fn check_limited(&self, can_be: impl Fn(&FaultKind) -> bool) -> Result<(), String> {
        self.check()?;
        if self.shape.spares > 0 {
            return Err("this rig has no spares; the cluster rig does".to_owned());
        }
        if self.shape.fleet.is_some() {
            return Err("this rig has no ephemeral workers; the cluster rig does".to_owned());
        }
        if self.shape.busy.is_some() {
            return Err("this rig has no bucket; the cluster rig does".to_owned());
        }
        if self.shape.link_bytes_per_s.is_some() {
            return Err("this rig has no bandwidth limit; the cluster rig does".to_owned());
        }
        if self.shape.versioned {
            return Err("this rig has no model versions; the cluster rig does".to_owned());
        }
        if self.deeds.iter().any(|deed| deed.kind.needs_cluster_rig()) {
            return Err(
                "this rig has no orders, chat, workflows or floods; the cluster rig does".into()
            );
        }
        if let Some(act) = self.acts.iter().find(|act| !act.kind.is_a_call()) {
            let name = act.kind.name();
            return Err(format!("the operator of this rig has no {name}; the cluster rig's does"));
        }
        match self.faults.iter().find(|fault| !can_be(&fault.kind)) {
            Some(fault) => {
                Err(format!("this rig has no {}; the cluster rig does", fault.kind.name()))
            }
            None => Ok(()),
        }
    }
}

/// Something that goes wrong for a while.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// When it begins.
    pub at_ms: u64,
    /// How long it lasts.
    pub for_ms: u64,
    /// What it is.
    #[serde(flatten)]
    pub kind: FaultKind,
}

impl Fault {
    /// Whether the end of one would end the other too, since both set the same thing meanwhile.
    pub(super) fn ends_with(&self, other: &Fault) -> bool {
        let is_one = self.kind.sets().is_some_and(|it| other.kind.sets() == Some(it));
        is_one
            && self.at_ms <= other.at_ms + other.for_ms
            && other.at_ms <= self.at_ms + self.for_ms
    }
}

/// The kinds of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fault", rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum FaultKind {
    /// A peer loses its power, and whatever its disk had not synced; it starts at the end.
    Crash {
        /// Which.
        peer: u64,
    },
    /// A peer's process is killed, and its machine keeps whatever it had written; it starts at the end.
    Kill {
        /// Whose.
        peer: u64,
    },
    /// An ephemeral worker shuts down gracefully. At the end it is killed if it still runs, and
    /// another one starts.
    Stop {
        /// Which.
        peer: u64,
    },
    /// Every peer loses its power at once.
    PowerCut,
    /// A peer stands still, and goes on at the end as if nothing had been.
    Pause {
        /// Which.
        peer: u64,
    },
    /// A peer and all others do not hear one another. Clients still reach all.
    Isolate {
        /// Which.
        peer: u64,
    },
    /// A firewall between a peer and everybody else breaks their connections and refuses new ones, so that each takes
    /// the other for dead. Clients still reach all.
    Refuse {
        /// Which.
        peer: u64,
    },
    /// Two peers hear one another alone.
    Split {
        /// One of them.
        first: u64,
        /// The other.
        second: u64,
    },
    /// One peer is not heard by another, which it hears.
    OneWay {
        /// Who is not heard.
        from: u64,
        /// By whom.
        to: u64,
    },
    /// All hear one peer, and nobody else.
    Bridge {
        /// Which.
        peer: u64,
    },
    /// Every frame takes up to so much longer.
    SlowLinks {
        /// How much.
        by_ms: u64,
    },
    /// So many calls in a hundred are broken off: half of them before they arrive, half when they were answered.
    Resets {
        /// How many.
        percent: u64,
    },
    /// No checkpoint is handed over, nor found.
    CheckpointLoss,
    /// Something is wrong with a peer's engine.
    Engine {
        /// Whose.
        peer: u64,
        /// What.
        trouble: Trouble,
    },
    /// Every sync of a peer's disk takes so much longer.
    SlowDisk {
        /// Whose.
        peer: u64,
        /// How much.
        by_ms: u64,
    },
    /// A peer's disk fails its writes; the peer is started anew meanwhile, and at the end, with a disk that works.
    DiskFailure {
        /// Whose.
        peer: u64,
    },
    /// A peer's disk has no room for a further write; the peer is started anew meanwhile, and at the end, when there is some.
    FullDisk {
        /// Whose.
        peer: u64,
    },
    /// Nothing can be read from a peer's disk; the peer is started anew meanwhile, and at the end, with a disk that works.
    Unreadable {
        /// Whose.
        peer: u64,
    },
    /// A peer loses its power, and an entry of its log, its vote or its snapshot was written wrong. It must not start from
    /// that; the disk is mended at the end.
    Damage {
        /// Whose.
        peer: u64,
        /// How.
        how: Damage,
    },
    /// At the end a peer has the disk that it had at the beginning, until it is found out. Drawn into a time in which
    /// nothing else goes wrong: who was acknowledged what by such a peer is known as long as one leader leads.
    OldDisk {
        /// Whose.
        peer: u64,
    },
    /// A peer's wall clock is wrong.
    Skew {
        /// Whose.
        peer: u64,
        /// By how much.
        by_ms: i64,
    },
    /// A whole site fails. Several in quick succession make it flap.
    Outage {
        /// Which.
        site: Site,
        /// How.
        how: Outage,
    },
    /// The object storage fails.
    Bucket {
        /// How.
        how: BucketFault,
    },
    /// Every node loses its copy of one finished image.
    LostImage,
    /// A node's model files and LoRAs are corrupted, where two other nodes have them.
    DamagedFiles {
        /// Whose.
        peer: u64,
    },
    /// An ephemeral worker and the node that it is attached to at the beginning cannot reach each other.
    Detach {
        /// The worker.
        peer: u64,
        /// Whether their connections are refused; otherwise they are silent.
        #[serde(default)]
        refused: bool,
    },
    /// A node's disk has no space for images, while its log keeps working.
    FullStore {
        /// Whose.
        peer: u64,
    },
    /// Every round trip between one peer and the others takes longer, as under a large upload.
    SlowLine {
        /// Whose.
        peer: u64,
        /// How much.
        by_ms: u64,
    },
    /// Two peers do not reach each other, but both reach the rest.
    Unlink {
        /// One of them.
        first: u64,
        /// The other.
        second: u64,
    },
    /// A copy of a peer's disk runs on another machine. It needs a time without other faults, since
    /// only a running original exposes it.
    Clone {
        /// Whose.
        peer: u64,
    },
}

impl FaultKind {
    /// The machines that it names.
    pub(super) fn machines(&self) -> Vec<u64> {
        match *self {
            FaultKind::Outage { site, .. } => site.machines().to_vec(),
            FaultKind::OneWay { from: one, to: other }
            | FaultKind::Unlink { first: one, second: other }
            | FaultKind::Split { first: one, second: other } => vec![one, other],
            FaultKind::Isolate { peer }
            | FaultKind::Refuse { peer }
            | FaultKind::DamagedFiles { peer }
            | FaultKind::SlowLine { peer, .. }
            | FaultKind::Clone { peer }
            | FaultKind::Bridge { peer } => vec![peer],
            _ => self.peer().into_iter().collect(),
        }
    }

    /// What it sets at its beginning and sets back at its end, and at which machine. None where several are counted, or
    /// mended by hand.
    fn sets(&self) -> Option<(&'static str, u64)> {
        use FaultKind::*;
        match *self {
            Pause { peer } => Some(("pause", peer)),
            Outage { site, how: self::Outage::Frozen } => Some(("pause", site.machines()[0])),
            Engine { peer, .. } => Some(("engine", peer)),
            SlowDisk { peer, .. } => Some(("sync", peer)),
            DiskFailure { peer } | FullDisk { peer } | Unreadable { peer } => Some(("disk", peer)),
            Skew { peer, .. } => Some(("clock", peer)),
            FullStore { peer } => Some(("images", peer)),
            SlowLinks { .. } => Some(("latency", 0)),
            SlowLine { peer, .. } => Some(("latency", peer)),
            Clone { .. } => Some(("clone", 0)),
            Resets { .. } => Some(("calls", 0)),
            CheckpointLoss => Some(("checkpoints", 0)),
            Bucket { .. } => Some(("bucket", 0)),
            LostImage | DamagedFiles { .. } => None,
            Crash { .. }
            | Kill { .. }
            | Stop { .. }
            | Detach { .. }
            | PowerCut
            | Isolate { .. }
            | Refuse { .. }
            | Split { .. }
            | OneWay { .. }
            | Bridge { .. }
            | Damage { .. }
            | Unlink { .. }
            | Outage { .. }
            | OldDisk { .. } => None,
        }
    }

    /// Whether it makes a disk refuse something.
    pub(crate) fn fails_disk(&self) -> bool {
        matches!(self.sets(), Some(("disk", _)))
    }

    /// The machine that it befalls; none where it befalls links or all machines.
    pub fn peer(&self) -> Option<u64> {
        use FaultKind::*;
        match *self {
            Crash { peer }
            | Kill { peer }
            | Stop { peer }
            | Detach { peer, .. }
            | Pause { peer }
            | Engine { peer, .. }
            | SlowDisk { peer, .. }
            | DiskFailure { peer }
            | FullDisk { peer }
            | FullStore { peer }
            | Unreadable { peer }
            | Damage { peer, .. }
            | OldDisk { peer }
            | Skew { peer, .. } => Some(peer),
            PowerCut
            | Isolate { .. }
            | Refuse { .. }
            | Split { .. }
            | OneWay { .. }
            | Bridge { .. }
            | SlowLinks { .. }
            | Resets { .. }
            | Outage { .. }
            | Bucket { .. }
            | LostImage
            | DamagedFiles { .. }
            | SlowLine { .. }
            | Unlink { .. }
            | Clone { .. }
            | CheckpointLoss => None,
        }
    }

    /// Returns the word for the kind.
    pub fn name(&self) -> &'static str {
        match self {
            FaultKind::Crash { .. } => "crash",
            FaultKind::Kill { .. } => "killed process",
            FaultKind::Stop { .. } => "graceful stop",
            FaultKind::Detach { .. } => "lost attachment",
            FaultKind::PowerCut => "power cut",
            FaultKind::Pause { .. } => "pause",
            FaultKind::Isolate { .. } => "isolated peer",
            FaultKind::Refuse { .. } => "refused connections",
            FaultKind::Split { .. } => "split",
            FaultKind::OneWay { .. } => "one-way partition",
            FaultKind::Bridge { .. } => "bridge",
            FaultKind::SlowLinks { .. } => "slow links",
            FaultKind::Resets { .. } => "broken calls",
            FaultKind::CheckpointLoss => "lost checkpoints",
            FaultKind::Engine { trouble, .. } => trouble.name(),
            FaultKind::SlowDisk { .. } => "slow disk",
            FaultKind::FullDisk { .. } => "full disk",
            FaultKind::FullStore { .. } => "full image store",
            FaultKind::Unreadable { .. } => "unreadable disk",
            FaultKind::DiskFailure { .. } => "disk failure",
            FaultKind::Damage { how, .. } => how.name(),
            FaultKind::OldDisk { .. } => "older copy of a disk",
            FaultKind::Skew { .. } => "clock skew",
            FaultKind::Outage { how, .. } => how.name(),
            FaultKind::Bucket { how } => how.name(),
            FaultKind::LostImage => "lost image",
            FaultKind::DamagedFiles { .. } => "damaged model files",
            FaultKind::SlowLine { .. } => "slow line",
            FaultKind::Unlink { .. } => "lost link",
            FaultKind::Clone { .. } => "cloned disk",
        }
    }
}

impl Plan {
    /// A disk that is rolled back has the policy of its time, and needs calm around it.
    pub(super) fn has_old_disk(&self) -> bool {
        self.faults.iter().any(|it| matches!(it.kind, FaultKind::OldDisk { .. }))
    }

    /// How many faults there are of each kind.
    pub fn faults_by_kind(&self) -> BTreeMap<&'static str, u64> {
        let mut kinds = BTreeMap::new();
        for fault in &self.faults {
            *kinds.entry(fault.kind.name()).or_default() += 1;
        }
        kinds
    }
}
