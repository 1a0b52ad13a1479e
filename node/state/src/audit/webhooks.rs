//! Checks the indexes of webhooks against their records, and what one command did to them.

use super::{Invariant, Violation, ensure, violation};
use crate::command::Command;
use crate::features;
use crate::state::State;
use crate::webhooks::Delivery;
use imbl::ordmap::DiffItem;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(state: &State) -> Result<(), Violation> {
    let (mut backlog, mut tenants, mut unkept) = (BTreeSet::new(), BTreeMap::new(), 0);
    let webhooks = &state.webhooks;
    for (id, webhook) in webhooks.records.iter() {
        let job = state.job(*id).filter(|job| {
            state.features.0 >= features::WEBHOOKS
                && !job.submit.is_transient()
                && (job.accepted..=state.applied).contains(&webhook.round)
                && (job.phase.is_terminal() || webhook.delivery == Delivery::Requested)
        });
        let job =
            job.ok_or_else(|| violation(Invariant::S7, format!("job {id}: a bad webhook")))?;
        if webhook.delivery.is_pending() {
            *tenants.entry(job.submit.tenant.clone()).or_insert(0) += 1;
            backlog.extend(job.phase.is_terminal().then(|| (job.finished.max(webhook.round), *id)));
            unkept += usize::from(job.can_be_purged());
        }
    }
    let fits = webhooks.backlog.iter().eq(&backlog)
        && webhooks.tenants.iter().eq(&tenants)
        && (webhooks.pending, webhooks.unkept) == (tenants.values().sum(), unkept);
    ensure(fits, Invariant::S7, || "the pending webhooks are miscounted".to_owned())
}

pub(super) fn check_step(
    before: &State,
    command: &Command,
    after: &State,
) -> Result<(), Violation> {
    for item in before.webhooks.records.diff(&after.webhooks.records) {
        let (id, is_allowed) = match (item, command.action()) {
            (DiffItem::Add(id, new), _) => {
                (id, before.job(*id).is_none() && before.settings.allows_webhook(&new.target.url))
            }
            (DiffItem::Update { old: (id, old), new: (_, new) }, Command::SetDelivery(set)) => {
                let is_named = (set.job, set.round, set.delivery) == (*id, old.round, new.delivery);
                (id, is_named && old.target == new.target)
            }
            (DiffItem::Update { new: (id, new), .. }, Command::ChangeCluster(_)) => {
                (id, new.is_repeat && !after.indexed(id).phase.is_terminal())
            }
            (DiffItem::Update { old: (id, _), .. }, _) => (id, false),
            (DiffItem::Remove(id, old), action) => {
                let may_go = !old.delivery.is_pending() || matches!(action, Command::Delete(_));
                (id, may_go && after.job(*id).is_none())
            }
        };
        ensure(is_allowed, Invariant::S5, || {
            format!("the webhook of job {id} changed by {}", command.action().kind())
        })?;
    }
    Ok(())
}
