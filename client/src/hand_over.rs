//! Removes or replaces a member, and waits while the staying members copy its data.

use std::time::Duration;

use atelier_proto::line::Line;
use atelier_proto::metadata::{HAND_OVER, HAND_OVER_ITEM};
use tokio::time::{Instant, sleep};
use tonic::{Code, Response, Status};

use crate::balancer::Wish;
use crate::budget::Kind;
use crate::client::Client;
use crate::convert::{self, operations};
use crate::error::{Error, Tried};
use crate::service::{ATELIER, AtelierClient, Method};
use crate::types::{Member, MemberChange, NodeId, Replacement};

/// How long the progress may stand still, unless the deadline is longer. A node ends a transfer
/// that stalls, so this only guards against a node that hangs.
const STALL_MAX: Duration = Duration::from_secs(30 * 60);

/// How a member is removed or replaced.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct MemberRemoval<'a> {
    /// The reason, and the checks to waive.
    pub change: MemberChange<'a>,
    /// Copies nothing, so that what only this member stores is lost.
    /// [`InventoryScope::Without`](crate::InventoryScope::Without) shows what that is.
    /// [`MemberChange::force`] implies it.
    pub skip_hand_over: bool,
}

impl<'a> From<MemberChange<'a>> for MemberRemoval<'a> {
    fn from(change: MemberChange<'a>) -> Self {
        Self { change, skip_hand_over: false }
    }
}

/// How far the staying members are with copying the data of a leaving one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HandOverProgress {
    /// The part of `total` that is done.
    pub done: u64,
    /// The work that is known so far, in no particular unit.
    pub total: u64,
    /// What is being copied; empty while the members are checked.
    pub item: String,
}

impl Client {
    /// As [`Client::remove_member`], but waits beyond the deadline while the copying progresses.
    ///
    /// # Errors
    /// As [`Client::remove_member`]; [`Error::Unavailable`] after 30 minutes without progress.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: list the members. The copying continues.
    pub async fn remove_member_with_progress(
        &self,
        node: NodeId,
        how: MemberRemoval<'_>,
        on_progress: impl FnMut(&HandOverProgress),
    ) -> Result<(), Error> {
        let mut request = operations::remove_member(&self.options().who, node, how.change);
        request.skip_hand_over = how.skip_hand_over;
        let send = AtelierClient::remove_member;
        self.call_until_copied("remove the member", send, request, on_progress).await.map(drop)
    }

    /// As [`Client::replace_member`], but waits beyond the deadline while the copying progresses.
    ///
    /// # Errors
    /// As [`Client::replace_member`]; [`Error::Unavailable`] after 30 minutes without progress.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: list the members. The copying continues.
    pub async fn replace_member_with_progress(
        &self,
        node: NodeId,
        replacement: &Replacement,
        how: MemberRemoval<'_>,
        on_progress: impl FnMut(&HandOverProgress),
    ) -> Result<Member, Error> {
        let who = &self.options().who;
        let mut request = operations::replace_member(who, node, replacement, how.change);
        request.skip_hand_over = how.skip_hand_over;
        let send = AtelierClient::replace_member;
        let reply = self.call_until_copied("replace the member", send, request, on_progress).await;
        convert::member(reply?)
    }

    /// Repeats a change for as long as it returns progress. Each repeat has a new deadline.
    async fn call_until_copied<Q: Clone, R>(
        &self,
        change: &'static str,
        method: impl Method<AtelierClient<Line>, Q, R>,
        message: Q,
        mut on_progress: impl FnMut(&HandOverProgress),
    ) -> Result<R, Error> {
        let (mut last, mut moved) = (HandOverProgress::default(), Instant::now());
        loop {
            let send = async move |rpc: &mut AtelierClient<Line>, request| {
                or_progress(method(rpc, request).await)
            };
            let outcome = self.call(Kind::Change(change), &ATELIER, send, message.clone()).await?;
            let progress = match outcome {
                Ok(reply) => return Ok(reply),
                Err(progress) => progress,
            };
            on_progress(&progress);
            if progress != last {
                (last, moved) = (progress, Instant::now());
            } else if moved.elapsed() >= STALL_MAX.max(self.options().deadline) {
                let address = self.choose(Wish::Leader).address;
                let why = format!("copying has made no progress for {:.0?}", moved.elapsed());
                return Err(Error::Unavailable {
                    tried: vec![Tried { address, why }],
                    leader: None,
                });
            }
            sleep(self.options().backoff_min).await;
        }
    }
}

/// Turns a status with progress into a response, so that it is not retried on another node.
fn or_progress<R>(
    response: Result<Response<R>, Status>,
) -> Result<Response<Result<R, HandOverProgress>>, Status> {
    match response {
        Ok(reply) => Ok(reply.map(Ok)),
        Err(status) => progress_of(&status).map(|it| Response::new(Err(it))).ok_or(status),
    }
}

fn progress_of(status: &Status) -> Option<HandOverProgress> {
    let metadata = (status.code() == Code::Unavailable).then(|| status.metadata())?;
    let (done, total) = metadata.get(HAND_OVER)?.to_str().ok()?.split_once('/')?;
    let item = metadata.get_bin(HAND_OVER_ITEM).and_then(|item| item.to_bytes().ok());
    let item = String::from_utf8_lossy(&item.unwrap_or_default()).into_owned();
    Some(HandOverProgress { done: done.parse().ok()?, total: total.parse().ok()?, item })
}
