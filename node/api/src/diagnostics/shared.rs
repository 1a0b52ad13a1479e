//! Lets concurrent callers share one examination of this node.
//!
//! An examination syncs the log's disk and contacts every member. Dozens at once would delay Raft
//! enough to cause elections, and would report the delays that they cause.

use atelier_proto::client::v1 as wire;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;

#[derive(Default)]
pub(crate) struct SharedExamination {
    /// The number of examinations that have ended.
    ended: AtomicU64,
    /// The result of the last one. The caller that examines holds the lock.
    last: Mutex<wire::ExamineReply>,
}

impl SharedExamination {
    /// Returns the result of the examination that is running, or else runs `examine`.
    ///
    /// # Cancel safety
    /// If the caller that examines is dropped, the next one starts again.
    pub(super) async fn join(
        &self,
        examine: impl Future<Output = wire::ExamineReply>,
    ) -> wire::ExamineReply {
        let seen = self.ended.load(Ordering::Acquire);
        let mut last = self.last.lock().await;
        if self.ended.load(Ordering::Acquire) == seen {
            *last = examine.await;
            self.ended.fetch_add(1, Ordering::Release);
        }
        last.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;

    #[tokio::test]
    async fn concurrent_callers_share_one_examination_and_a_later_one_gets_its_own() {
        let shared = SharedExamination::default();
        let examine = |node| async move {
            tokio::task::yield_now().await;
            wire::ExamineReply { node, ..Default::default() }
        };
        let replies = join_all((1..=20).map(|caller| shared.join(examine(caller)))).await;
        assert!(replies.iter().all(|reply| reply.node == 1), "{replies:?}");
        assert_eq!(shared.join(examine(21)).await.node, 21);
    }
}
