//! Records each member's disk identity, and detects a replaced or emptied disk.
//!
//! A node whose disk was emptied has lost its vote and the entries that it acknowledged. If it
//! rejoined under its old id, a majority could overturn a committed decision. So each data
//! directory gets a random id when it is created, and the membership stores it with the address:
//!
//! ```text
//!   membership: 2 → http://host:7861#disk ──► every request to node 2 names the expected disk
//!                                               └─► another disk rejects it: no vote, no append
//! ```
//!
//! An empty node that gets a request for another disk was emptied; it stops and reports that. A
//! disk can also be rolled back, by restoring an older copy or by losing acknowledged writes. A
//! heartbeat names the newest entry that the node acknowledged to that leader. A node that lacks
//! this entry stops, and refuses to start again.
//!
//! A learner has no vote to lose, so its disk id is recorded on promotion. Members that an older
//! version promoted have none, and requests to them name no disk.

use super::codec::DecodeError;
use super::network::MESSAGE_BYTES_MAX;
use atelier_ports::store::{COME_BACK, StoreError};
use atelier_ports::tasks;
use atelier_ports::{Dial, Line, Purpose, Store, Tree};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::raft_client::RaftClient;
use atelier_storage::{DiskId, identity};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

/// The gRPC metadata key for the expected disk id.
const METADATA: &str = "atelier-disk";
/// The timeout of a request for a node's disk id.
const ASK_MS: u64 = 1_000;
/// How long a clone is reported. It retires at once, so it is seen only once.
const CLONE_REPORTED: Duration = Duration::from_hours(24);

/// This node's disk id, and the reason why the node must not participate, if any.
#[derive(Clone)]
pub(super) struct OwnDisk {
    pub(super) node: u64,
    pub(super) id: DiskId,
    /// Distinguishes this process from one that runs on a copy of the disk.
    pub(super) process: Bytes,
    /// Where such a copy was last seen, and when.
    clone: Arc<Mutex<Option<(String, Instant)>>>,
    store: Arc<dyn Store>,
    unfit: Arc<OnceLock<String>>,
    /// Has a receiver while the directory is being marked as unusable.
    marking: watch::Sender<()>,
}

/// A node's report about its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DiskReport {
    /// The disk id; `None` from a version without disk ids.
    pub(super) id: Option<DiskId>,
    /// The node has never been initialised.
    pub(super) blank: bool,
    /// The address in its configuration; empty from a version that does not report it.
    pub(super) address: String,
    /// Its process id; empty from a version that does not report it.
    pub(super) process: Bytes,
    /// What it finds at the prober's address, if that was asked for.
    pub(super) holder: Option<pb::Holder>,
}

impl OwnDisk {
    pub(super) fn new(node: u64, id: DiskId, process: DiskId, store: Arc<dyn Store>) -> OwnDisk {
        let process = Bytes::copy_from_slice(process.as_bytes());
        let (clone, unfit, marking) = (Arc::default(), Arc::default(), watch::Sender::new(()));
        OwnDisk { node, id, process, clone, store, unfit, marking }
    }

    /// Records a prober that runs on a copy of this disk.
    pub(super) fn note_prober(&self, prober: &pb::Prober) {
        if prober.disk != self.id.as_bytes() || prober.process == self.process {
            return;
        }

        let place = prober.address.clone();
        tracing::warn!(place, "a copy of this node's data directory was started");
        *self.clone.lock().unwrap_or_else(PoisonError::into_inner) = Some((place, Instant::now()));
    }

    /// Returns where a copy of this disk was started recently.
    pub(super) fn recent_clone(&self) -> Option<String> {
        let clone = self.clone.lock().unwrap_or_else(PoisonError::into_inner).clone();
        clone.filter(|(_, seen)| seen.elapsed() < CLONE_REPORTED).map(|(place, _)| place)
    }

    /// Rejects a request for another disk. If this node is blank, it also stops.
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

    /// Stops this node because its directory is new although its id is not. Returns the reason.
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

    /// Stops this node for good because its log lacks an entry that it has acknowledged.
    pub(super) fn went_back(&self, acknowledged: u64, last: u64) {
        let node = self.node;
        let reason = format!(
            "node {node} has acknowledged entry {acknowledged}, and its log ends at entry {last} \
             or holds a different entry: an older copy of its directory was restored, or its disk \
             lost acknowledged writes; {COME_BACK}"
        );
        self.stop_and_mark(reason, identity::give_up);
    }

    /// Stops this node, and marks its undamaged directory so that it does not start again.
    pub(super) fn retire(&self, reason: String) {
        self.stop_and_mark(reason, identity::retire);
    }

    fn stop_and_mark(&self, reason: String, mark: fn(&dyn Store, &str) -> Result<(), StoreError>) {
        // Subscribe before the reason is visible, since that can start a shutdown.
        let marking = self.marking.subscribe();
        if self.unfit.set(reason.clone()).is_err() {
            return;
        }

        let store = self.store.clone();
        tasks::spawn(async move {
            let place = store.clone();
            let noted = tasks::blocking(move || mark(place.as_ref(), &reason)).await;
            let is_marked = matches!(noted, Ok(Ok(()))) && store.settled(Tree::Log).await.is_ok();
            drop(marking);
            if !is_marked {
                tracing::error!("cannot mark the directory as unusable; do not restart this node");
            }
        });
    }

    /// Waits for the write of [`Self::retire`]. Without it, the node could start again and vote.
    pub(super) async fn finish_marking(&self) {
        self.marking.closed().await;
    }

    /// Stops this node because it cannot decode the cluster's data. The directory stays valid for a
    /// newer version.
    pub(super) fn is_outdated(&self, unknown: &DecodeError) {
        let (node, version) = (self.node, env!("CARGO_PKG_VERSION"));
        self.unfit.get_or_init(|| {
            format!(
                "node {node} of version {version} cannot decode the cluster's data ({unknown}); \
                 upgrade this node to the version of the others, and keep its directory"
            )
        });
    }

    /// Returns why this node must not participate; `None` if no fault is known.
    pub(super) fn unfit(&self) -> Option<&String> {
        self.unfit.get()
    }
}

/// The disk id of each member for which this node has created a client.
#[derive(Clone, Debug, Default)]
pub(super) struct Disks(Arc<Mutex<BTreeMap<u64, DiskId>>>);

impl Disks {
    /// Records a node's disk id from the membership.
    pub(super) fn learn(&self, node: u64, disk: Option<DiskId>) {
        if let Some(disk) = disk {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(node, disk);
        }
    }

    /// Returns the disk id that requests to a node must name.
    pub(super) fn of(&self, node: u64) -> Option<DiskId> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&node).copied()
    }
}

/// Formats a node's membership record: `address#disk`, or only the address.
pub(super) fn member(address: &str, disk: Option<DiskId>) -> String {
    match disk {
        Some(disk) => format!("{address}#{disk}"),
        None => address.to_owned(),
    }
}

/// Returns the address in a membership record.
pub(super) fn address_of(member: &str) -> &str {
    member.split_once('#').map_or(member, |(address, _)| address)
}

/// Returns the disk id in a membership record.
pub(super) fn disk_of(member: &str) -> Option<DiskId> {
    member.split_once('#').and_then(|(_, disk)| disk.parse().ok())
}

/// Adds the expected disk id to a request.
pub(super) fn mean<T>(request: &mut Request<T>, disk: Option<DiskId>) {
    if let Some(disk) = disk {
        let text = disk.to_string().parse().expect("hexadecimal digits are metadata");
        request.metadata_mut().insert(METADATA, text);
    }
}

/// Requests a node's disk report.
///
/// # Errors
/// If the node is unreachable, rejects the request, or does not respond in time.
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
                holder: reply.holder,
            })
        }
        // A version without disk ids participates unchecked.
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
