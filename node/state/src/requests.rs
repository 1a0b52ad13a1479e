//! Recognises a command that was sent again, by its id.
//!
//! A sender cannot tell a lost request from a lost reply, so it sends the same [`Command::Identified`]
//! again. The state keeps the replies to the newest commands that it has applied, and returns one
//! instead of applying its command twice. A refusal changes nothing, and is not kept.

use crate::command::Command;
use crate::reply::{LogIndex, Refusal, Reply};
use crate::state::State;

/// The replies that are kept. Filled by every proposer; at the limit the oldest is dropped, and a
/// late copy of its command is applied like a new one.
pub(crate) const REQUESTS_MAX: usize = 4_096;

/// Identifies one command through all its copies. Ids are ordered by their age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct RequestId {
    /// The sender's applied index when it made the id.
    pub since: LogIndex,
    /// Random.
    pub nonce: u64,
}

impl RequestId {
    /// Creates an id.
    pub fn new(since: LogIndex, nonce: u64) -> RequestId {
        RequestId { since, nonce }
    }
}

/// Whether a submission was recognised by its own id or key. Its reply may name the index of its
/// entry, so each copy is applied again.
pub(crate) fn is_repeat(reply: &Reply) -> bool {
    matches!(reply, Reply::Submitted { duplicate: true, .. })
}

impl State {
    /// Returns the reply to a command that was applied recently.
    pub fn reply_to(&self, id: RequestId) -> Option<&Reply> {
        self.requests.get(&id)
    }

    /// Applies `command`, unless a copy of it was applied already.
    pub(crate) fn apply_once(
        &mut self,
        index: LogIndex,
        id: RequestId,
        command: &Command,
    ) -> Result<Reply, Refusal> {
        if let Some(reply) = self.reply_to(id) {
            return Ok(reply.clone());
        }

        let reply = self.execute(index, command)?;
        if is_repeat(&reply) {
            return Ok(reply);
        }

        self.requests.insert(id, reply.clone());
        if self.requests.len() > REQUESTS_MAX {
            let (oldest, _) = *self.requests.get_min().expect("it is not empty");
            self.requests.remove(&oldest);
        }
        assert!(self.requests.len() <= REQUESTS_MAX);
        Ok(reply)
    }
}
