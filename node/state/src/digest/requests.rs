//! Encodes the replies that the state keeps.

use super::Encoder;
use crate::reply::Reply;
use crate::requests::RequestId;

impl Encoder {
    pub(super) fn request(&mut self, id: RequestId, reply: &Reply) {
        self.number(id.since.0);
        self.number(id.nonce);
        let numbers = match *reply {
            Reply::Submitted { duplicate, log_index, .. } => [u64::from(duplicate), log_index.0],
            Reply::Assigned { token } => [2, token.0],
            Reply::NodeAllocated { node } => [3, node.0],
            Reply::Done => [4, 0],
            Reply::Refused(_) => [5, 0],
        };
        numbers.into_iter().for_each(|number| self.number(number));
        if let Reply::Submitted { job, .. } = reply {
            self.bytes(&job.to_bytes());
        }
    }
}
