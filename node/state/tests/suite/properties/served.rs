//! The random commands, spread over the image queue and two served models.

use super::{Op, Step};
use atelier_state::Command;
use proptest::prelude::*;

/// Jobs and nodes mostly stay in the queue of their id, so that leases are common.
pub(super) fn steps() -> impl Strategy<Value = Vec<Step>> {
    super::steps().prop_map(|mut steps| {
        for (at, step) in steps.iter_mut().enumerate() {
            let queue = |id: u64| {
                let index = (id % 4 + u64::from(at % 11 == 0)) % 4;
                [Some("speech"), None, Some("chat"), Some("chat")][index as usize].map(Into::into)
            };
            match &mut step.op {
                Op::Plain(Command::Submit(submit)) => submit.queue = queue(submit.job.0 as u64),
                Op::Register(register, ..) => register.serves = queue(register.node.0),
                Op::Complete(job, _, artifacts) if queue(job.0 as u64).is_some() => {
                    artifacts.clear()
                }
                Op::Revoke(job, token) if at % 2 == 0 => step.op = Op::Decline(*job, token.clone()),
                _ => {}
            }
            if matches!(step.op, Op::Complete(..)) && at % 2 == 0 {
                let consumed = atelier_state::usage::Consumption::new(9, at as u64, 3);
                step.op = Op::Metered(consumed, step.op.clone().into());
            }
        }
        steps
    })
}
