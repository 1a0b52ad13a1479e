//! Follows a member to a new address.
//!
//! ```text
//!   the member announces it ──► each receiver checks the disk there ──► and uses it for a while
//!                                                                  └──► the leader records it
//! ```
//!
//! Receivers use an address before it is recorded, because the election of that leader may need the
//! member's vote. A wrong address is harmless: each request names its node and that node's disk.

use super::disk_identity::{self, address_of, disk_of};
use super::node::RaftNode;
use super::options::RaftOptions;
use super::types::Raft;
use atelier_ports::{Dial, Purpose, RaftStatus, tasks};
use atelier_proto::peer::v1::{DiskRequest, Holder, Prober};
use atelier_state::NodeId;
use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, Precondition};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

/// How long an announced address is used. A member repeats its announcement until it is recorded.
const ANNOUNCEMENT_LASTS: Duration = Duration::from_secs(15);
/// For checking and recording one announcement.
const FOLLOW_MAX: Duration = Duration::from_secs(5);
/// For the response of a member's address, with a new connection over a slow link.
const HOLDER_MAX: Duration = Duration::from_secs(3);
/// Announcements that are checked at a time. Further ones are dropped, and their senders repeat them.
const CHECKS_MAX: usize = 16;

/// The members' current addresses. openraft keeps a leader's connections when an address changes.
#[derive(Default)]
pub(super) struct Addresses {
    /// Set once Raft has started.
    pub(super) status: OnceLock<watch::Receiver<RaftStatus>>,
    announced: Mutex<BTreeMap<u64, (String, Instant)>>,
}

/// Checks and records announcements.
#[derive(Clone)]
pub(super) struct Moves {
    raft: Raft,
    options: RaftOptions,
    dial: Arc<dyn Dial>,
    addresses: Arc<Addresses>,
    checks: Arc<Semaphore>,
}

impl Addresses {
    /// Returns a member's address, unless that is still `known`.
    pub(super) fn other_than(&self, node: u64, known: &str) -> Option<String> {
        let other = |address: &String| (address != known).then(|| address.clone());
        match self.announced().get(&node) {
            Some((address, at)) if at.elapsed() < ANNOUNCEMENT_LASTS => other(address),
            _ => other(self.status.get()?.borrow().addresses.get(&NodeId(node))?),
        }
    }

    fn announced(&self) -> MutexGuard<'_, BTreeMap<u64, (String, Instant)>> {
        self.announced.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RaftNode {
    /// Tells the members, and whichever are at `others`, that this node is now at the address of its
    /// options. Repeat it until the membership has that address.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn announce_address(&self, others: &[String]) {
        let (moves, mut members) = (&self.inner.moves, self.members());
        let RaftOptions { node, address, .. } = &moves.options;
        members.addresses.remove(node);
        if members.is_leader {
            moves.follow_in_background(node.0, address.clone(), false);
        }

        let receivers = BTreeSet::from_iter(members.addresses.values().chain(others));
        join_all(receivers.into_iter().map(|at| moves.announce(node.0, address, 0, at))).await;
    }
}

impl Moves {
    pub(super) fn new(
        raft: Raft,
        options: RaftOptions,
        dial: Arc<dyn Dial>,
        addresses: Arc<Addresses>,
    ) -> Moves {
        Moves { raft, options, dial, addresses, checks: Arc::new(Semaphore::new(CHECKS_MAX)) }
    }

    pub(super) fn own_address(&self) -> &str {
        &self.options.address
    }

    /// Names a prober by its IP address if it claims the member's, as a clone of a whole machine does.
    pub(super) fn locate(&self, mut prober: Prober, sender: Option<SocketAddr>) -> Prober {
        let is_claimed = self.recorded(prober.node).is_some_and(|(_, at)| at == prober.address);
        if let Some(sender) = sender.filter(|_| is_claimed) {
            prober.address = sender.ip().to_string();
        }
        prober
    }

    /// Asks which process runs at a prober's recorded address, and tells it of the prober.
    pub(super) async fn find_holder(&self, prober: Prober) -> Option<Holder> {
        let (membership_index, address) = self.recorded(prober.node)?;
        let (cluster, to) = (self.options.cluster.clone(), prober.node);
        let request = DiskRequest { cluster, to, prober: Some(prober), ..Default::default() };
        let line = self.dial.line(&address, Purpose::Control).ok()?;
        let report = disk_identity::send_over(line, request, HOLDER_MAX).await.ok()?;

        let disk = report.id?.as_bytes().to_vec().into();
        Some(Holder { membership_index, address, disk, process: report.process })
    }

    /// Returns the log index of the membership, and a member's address there.
    pub(super) fn recorded(&self, node: u64) -> Option<(u64, String)> {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let address = address_of(membership.membership().get_node(&node)?).to_owned();
        Some((membership.log_id().map_or(0, |id| id.index()), address))
    }

    /// Handles an announcement. With `may_relay`, a follower passes it on to its leader.
    pub(super) fn follow_in_background(&self, node: u64, address: String, may_relay: bool) {
        let Ok(permit) = self.checks.clone().try_acquire_owned() else { return };
        let moves = self.clone();
        tasks::spawn(async move {
            if let Ok(Err(reason)) =
                timeout(FOLLOW_MAX, moves.follow(node, &address, may_relay)).await
            {
                tracing::warn!(node, address, reason, "a member's new address is not accepted");
            }
            drop(permit);
        });
    }

    async fn follow(&self, node: u64, address: &str, may_relay: bool) -> Result<(), String> {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let Some(member) = membership.membership().get_node(&node) else { return Ok(()) };
        if address_of(member) == address {
            return Ok(());
        }

        self.check(node, member, address).await?;
        self.addresses.announced().insert(node, (address.to_owned(), Instant::now()));

        let leader = self.raft.metrics().borrow_watched().current_leader;
        if leader == Some(self.options.node.0) {
            let moved = BTreeMap::from([(node, disk_identity::member(address, disk_of(member)))]);
            // Otherwise this could undo a promotion, or bring back a member that was just removed.
            let last_membership_log_id = *membership.log_id();
            let unchanged = [Precondition::LastMembershipLogId { last_membership_log_id }];
            let changed =
                self.raft.change_membership_if(ChangeMembers::SetNodes(moved), true, unchanged);
            if changed.await.is_ok() {
                tracing::info!(node, from = address_of(member), to = address, "a member has moved");
            }
        } else if may_relay
            && let Some(leader) = leader
            && let Some(at) = membership.membership().get_node(&leader)
        {
            // The member does not know where the leader is if that has moved too.
            self.announce(node, address, leader, address_of(at)).await;
        }
        Ok(())
    }

    /// Checks that the member's disk is at the new address, and that no copy of it runs at the old one.
    async fn check(&self, node: u64, member: &str, address: &str) -> Result<(), String> {
        let ask = |at| disk_identity::ask(self.dial.as_ref(), &self.options.cluster, node, at);
        let old = address_of(member);
        let (at_old, at_new) = tokio::join!(ask(old), ask(address));
        if at_old.as_ref().is_ok_and(|report| report.address != address) {
            return Err(format!("another process is still this member at {old}; stop one of them"));
        }

        match at_new {
            Ok(report) if disk_of(member).is_none_or(|disk| report.id == Some(disk)) => Ok(()),
            Ok(_) => Err("it has another data directory than the member".to_owned()),
            // Behind NAT, a node may not reach its own address.
            Err(_) if node == self.options.node.0 && at_old.is_err() => Ok(()),
            Err(status) => Err(format!(
                "it does not respond there ({}); check its listen.advertise, its certificate and \
                 the firewall",
                status.message()
            )),
        }
    }

    async fn announce(&self, moved_node: u64, address: &str, to: u64, at: &str) {
        let (cluster, moved_to) = (self.options.cluster.clone(), address.to_owned());
        let request = DiskRequest { cluster, to, moved_node, moved_to, ..Default::default() };
        drop(disk_identity::send(self.dial.as_ref(), at, request).await);
    }
}
