//! Records each member's disk identity, and detects a replaced or emptied disk.
//!
//! A node whose disk was emptied has forgotten whom it promised its vote and which entries it said were durable. If
//! it took part again under its old id, a majority could agree on something else than before. So each directory has
//! an id of its own, drawn when it is made, and the membership names it beside the address:
//!
//! ```text
//!   membership: 2 → http://host:7861#disk ──► every request to node 2 says which disk it is meant for
//!                                               └─► a node with another disk refuses: no vote, no append
//! ```
//!
//! A node that is empty and is asked as a member with another disk was emptied; it takes no part any more and says
//! so. The same disk may have gone back in time: an older copy of the directory was put into its place, or it dropped
//! what it had said was written. A leader's heartbeat names the newest entry that the node acknowledged to it, and a
//! node that does not hold that entry takes no part any more, with this start and every later one.
//!
//! A learner has no vote to forget, so its disk is asked for when it is promoted. Members that an earlier version
//! promoted have no disk in the membership, and are asked without one.

use super::codec::DecodeError;
use super::network::MESSAGE_BYTES_MAX;
use atelier_ports::store::COME_BACK;
use atelier_ports::tasks;
use atelier_ports::{Dial, Line, Purpose, Store};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::raft_client::RaftClient;
use atelier_storage::{DiskId, identity};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

/// Metadata of a request that names the disk it is meant for.
const METADATA: &str = "atelier-disk";
/// The longest wait for a node's answer which disk it has.
const ASK_MS: u64 = 1_000;
/// How long a clone is reported. It retires at once, so it is seen only once.
const CLONE_REPORTED: Duration = Duration::from_hours(24);

/// This node's disk, and whether it turned out not to be what the cluster knows.
#[derive(Clone)]
pub(super) struct OwnDisk {
    pub(super) node: u64,
    pub(super) id: DiskId,
    /// Tells this process from another one with a copy of the disk.
    pub(super) process: Bytes,
    /// Where such a copy was last seen, and when.
    clone: Arc<Mutex<Option<(String, Instant)>>>,
    store: Arc<dyn Store>,
    unfit: Arc<OnceLock<String>>,
    /// Has a receiver while the directory is being marked as unusable.
    marking: watch::Sender<()>,
}

/// What a node says of its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DiskReport {
    /// Its id; none from a version that has none.
    pub(super) id: Option<DiskId>,
    /// It has never taken part in anything.
    pub(super) blank: bool,
    /// The address in its configuration; empty from a version that does not report it.
    pub(super) address: String,
    /// Its process; empty from a version that does not report it.
    pub(super) process: Bytes,
    /// The log index of its membership, and the prober's address there.
    pub(super) prober_address: (u64, String),
}

impl OwnDisk {
    pub(super) fn new(node: u64, id: DiskId, process: DiskId, store: Arc<dyn Store>) -> OwnDisk {
        let process = Bytes::copy_from_slice(process.as_bytes());
        let (clone, unfit, marking) = (Arc::default(), Arc::default(), watch::Sender::new(()));
        OwnDisk { node, id, process, clone, store, unfit, marking }
    }

    /// Records a prober that runs on a copy of this disk.
    pub(super) fn note_prober(&self, prober: &pb::Prober, own: &str, sender: Option<SocketAddr>) {
        if prober.disk != self.id.as_bytes() || prober.process == self.process {
            return;
        }

        // A clone of the whole machine has this node's configuration.
        let place = match sender {
            Some(sender) if prober.address == own => sender.ip().to_string(),
            _ => prober.address.clone(),
        };
        tracing::warn!(place, "a copy of this node's data directory was started");
        *self.clone.lock().unwrap_or_else(PoisonError::into_inner) = Some((place, Instant::now()));
    }

    /// Returns where a copy of this disk was started recently.
    pub(super) fn recent_clone(&self) -> Option<String> {
        let clone = self.clone.lock().unwrap_or_else(PoisonError::into_inner).clone();
        clone.filter(|(_, seen)| seen.elapsed() < CLONE_REPORTED).map(|(place, _)| place)
    }

    /// Refuses a request that is meant for another disk.
    pub(super) fn check(
        &self,
        request: &MetadataMap,
        blank: impl FnOnce() -> bool,
    ) -> Result<(), Status> {
        let Some(expected) = request.get(METADATA) else { return Ok(()) };
        let expected = expected.to_str().ok().and_then(|text| text.parse().ok());
        if expected == Some(self.id) {
            return Ok(());
        }
        if blank() {
            self.was_emptied("a member asked it for another disk");
        }
        let node = self.node;
        let reason = format!("the request is for another disk than node {node} has here");
        Err(Status::failed_precondition(reason))
    }

    /// Notes that this directory is new though the node is not.
    pub(super) fn was_emptied(&self, seen: &str) -> String {
        let node = self.node;
        let reason = format!(
            "the data directory of node {node} is new, but the cluster knows node {node} with \
             another one ({seen}): its disk was emptied or replaced, so its vote and log are lost; \
             restore the old directory, or {COME_BACK}"
        );
        self.unfit.get_or_init(|| reason).clone()
    }

    /// Keeps this node out of the cluster until it restarts.
    pub(super) fn stay_out(&self, reason: String) {
        self.unfit.get_or_init(|| reason);
    }

    /// Notes that this directory lacks an entry that the node has acknowledged, here and on the disk.
    pub(super) fn went_back(&self, acknowledged: u64, last: u64) {
        let node = self.node;
        let reason = format!(
            "node {node} has acknowledged entry {acknowledged}, and its log ends at entry {last} \
             or holds a different entry: an older copy of its directory was restored, or its disk \
             lost acknowledged writes; {COME_BACK}"
        );
        self.retire(reason);
    }

    /// Stops this node, and marks its directory so that it does not start again.
    pub(super) fn retire(&self, reason: String) {
        // Before the reason is visible, since that can start a shutdown.
        let marking = self.marking.subscribe();
        if self.unfit.set(reason.clone()).is_err() {
            return;
        }
        let store = self.store.clone();
        tasks::spawn(async move {
            let noted = tasks::blocking(move || identity::give_up(store.as_ref(), &reason)).await;
            drop(marking);
            if !matches!(noted, Ok(Ok(()))) {
                tracing::error!("cannot mark the directory as unusable; do not restart this node");
            }
        });
    }

    /// Waits for the write of [`Self::retire`]. Without it, the node could start again and vote.
    pub(super) async fn finish_marking(&self) {
        self.marking.closed().await;
    }

    /// Notes that the cluster writes what this version does not know. The directory is sound, and a later version goes
    /// on with it.
    pub(super) fn is_outdated(&self, unknown: &DecodeError) {
        let (node, version) = (self.node, env!("CARGO_PKG_VERSION"));
        self.unfit.get_or_init(|| {
            format!(
                "node {node} of version {version} cannot decode the cluster's data ({unknown}); \
                 upgrade this node to the version of the others, and keep its directory"
            )
        });
    }

    /// Says why this node takes no part; none while its disk is the one that it should be, as far as is known.
    pub(super) fn unfit(&self) -> Option<&String> {
        self.unfit.get()
    }
}

/// Which disk each member has, as far as this node has connected to it.
#[derive(Clone, Debug, Default)]
pub(super) struct Disks(Arc<Mutex<BTreeMap<u64, DiskId>>>);

impl Disks {
    /// Notes what the membership says of a node.
    pub(super) fn learn(&self, node: u64, disk: Option<DiskId>) {
        if let Some(disk) = disk {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(node, disk);
        }
    }

    /// Says which disk a request to a node is meant for.
    pub(super) fn of(&self, node: u64) -> Option<DiskId> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&node).copied()
    }
}

/// What the membership holds of a node.
pub(super) fn member(address: &str, disk: Option<DiskId>) -> String {
    match disk {
        Some(disk) => format!("{address}#{disk}"),
        None => address.to_owned(),
    }
}

/// The address in what the membership holds.
pub(super) fn address_of(member: &str) -> &str {
    member.split_once('#').map_or(member, |(address, _)| address)
}

/// The disk in what the membership holds.
pub(super) fn disk_of(member: &str) -> Option<DiskId> {
    member.split_once('#').and_then(|(_, disk)| disk.parse().ok())
}

/// Says which disk a request is meant for.
pub(super) fn mean<T>(request: &mut Request<T>, disk: Option<DiskId>) {
    if let Some(disk) = disk {
        let text = disk.to_string().parse().expect("hexadecimal digits are metadata");
        request.metadata_mut().insert(METADATA, text);
    }
}

/// Asks a node which disk it has.
///
/// # Errors
/// Says why there is no answer.
///
/// # Cancel safety
/// Changes nothing.
pub(super) async fn ask(
    dial: &dyn Dial,
    cluster: &str,
    node: u64,
    address: &str,
) -> Result<DiskReport, Status> {
    let request = pb::DiskRequest { cluster: cluster.to_owned(), to: node, ..Default::default() };
    send(dial, address, request).await
}

/// As [`ask`], with any request.
pub(super) async fn send(
    dial: &dyn Dial,
    address: &str,
    request: pb::DiskRequest,
) -> Result<DiskReport, Status> {
    let line = dial.line(address, Purpose::Control);
    let line = line.map_err(|error| Status::invalid_argument(error.to_string()))?;
    send_over(line, request, Duration::from_millis(ASK_MS)).await
}

/// As [`send`], over a connection that the caller keeps.
pub(super) async fn send_over(
    line: Line,
    request: pb::DiskRequest,
    timeout: Duration,
) -> Result<DiskReport, Status> {
    let mut client = RaftClient::new(line).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let answer = tokio::time::timeout(timeout, client.disk(request)).await;
    match answer {
        Ok(Ok(reply)) => {
            let reply = reply.into_inner();
            Ok(DiskReport {
                id: DiskId::from_bytes(&reply.disk),
                blank: reply.blank,
                address: reply.address,
                process: reply.process,
                prober_address: (reply.membership_index, reply.prober_address),
            })
        }
        // A version that has no ids takes part as it always did.
        Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => {
            Ok(DiskReport { blank: true, ..DiskReport::default() })
        }
        Ok(Err(status)) => Err(status),
        Err(_) => Err(Status::deadline_exceeded(format!("no response within {timeout:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_storage::MemoryStore;

    #[test]
    fn a_member_is_an_address_and_perhaps_a_disk() {
        let disk = DiskId::from_bytes(&[7; 16]).expect("sixteen bytes");
        let with = member("http://host:7861", Some(disk));
        assert_eq!((address_of(&with), disk_of(&with)), ("http://host:7861", Some(disk)));
        let without = member("http://host:7861", None);
        assert_eq!((address_of(&without), disk_of(&without)), ("http://host:7861", None));
    }

    #[test]
    fn a_request_for_another_disk_is_refused_and_an_empty_node_learns_of_its_loss() {
        let [own, other] = [1, 2].map(|n| DiskId::from_bytes(&[n; 16]).expect("sixteen bytes"));
        let disk = OwnDisk::new(3, own, own, Arc::new(MemoryStore::new()));
        let meant = |id| {
            let mut request = Request::new(());
            mean(&mut request, id);
            request.metadata().clone()
        };
        assert!(disk.check(&meant(None), || true).is_ok());
        assert!(disk.check(&meant(Some(own)), || true).is_ok());
        assert!(disk.check(&meant(Some(other)), || false).is_err());
        assert_eq!(disk.unfit(), None, "a node that holds a log is asked by mistake");
        assert!(disk.check(&meant(Some(other)), || true).is_err());
        let reason = disk.unfit().expect("it is new and should not be");
        assert!(reason.contains("node 3") && reason.contains("`atelier member replace "));
    }
}
