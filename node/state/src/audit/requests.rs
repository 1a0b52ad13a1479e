//! Checks the replies that the state keeps, and that a copy of a command changes nothing.

use super::{Invariant, Violation, check_step, ensure};
use crate::command::Command;
use crate::features::RECORDED_FACTS;
use crate::reply::Reply;
use crate::requests::{REQUESTS_MAX, RequestId, is_repeat};
use crate::state::State;

pub(super) fn check(state: &State) -> Result<(), Violation> {
    let count = state.requests.len();
    let count_max = if state.features() >= RECORDED_FACTS { REQUESTS_MAX } else { 0 };
    ensure(count <= count_max, Invariant::S6, || format!("{count} replies are kept"))
}

pub(super) fn check_identified(
    before: &State,
    (id, command): (RequestId, &Command),
    reply: &Reply,
    after: &State,
) -> Result<(), Violation> {
    let unchanged = State { applied: after.applied, ..before.clone() };
    if let Reply::Refused(_) = reply {
        return ensure(unchanged == *after, Invariant::S8, || {
            format!("the refused request {id:?} has changed the state")
        });
    }
    if let Some(first) = before.reply_to(id) {
        return ensure(first == reply && unchanged == *after, Invariant::S8, || {
            format!("request {id:?} was applied again, with the reply {reply:?}")
        });
    }

    let may_be_missing = after.requests.len() == REQUESTS_MAX || is_repeat(reply);
    ensure(after.reply_to(id).map_or(may_be_missing, |kept| kept == reply), Invariant::S8, || {
        format!("the reply to request {id:?} is not kept")
    })?;
    let without_reply = State { requests: before.requests.clone(), ..after.clone() };
    check_step(before, command, reply, &without_reply)
}
