//! Checks each pool's queue and servers, and the setting that names the default pool.

use crate::finding::finding;
use crate::thresholds::QUEUE_WARN_PERCENT;
use crate::workers::{EXAMPLES_MAX, host};
use crate::{Facts, fleet, text, warning};
use atelier_proto::client::v1::{Finding, FindingLevel, Member, Pool};
use std::collections::BTreeMap;

const COMFYUI: &str = "comfyui";

/// Returns the findings. It needs a leader, which alone knows the workers' state.
pub(crate) fn check(facts: &Facts) -> Vec<Finding> {
    let each = |pool| [Some(capacity(facts, pool)), models(facts, pool)];
    let findings = facts.queue.pools.iter().flat_map(each);
    findings.chain([default_pool(facts)]).flatten().collect()
}

/// Whether a member works for a pool.
pub(crate) fn has_member(facts: &Facts, member: &Member) -> bool {
    !member.protocol.is_empty() || facts.queue.pools.iter().any(|it| it.name == member.serves)
}

/// A pool without workers is fine until a job waits, since it may scale from zero.
fn capacity(facts: &Facts, pool: &Pool) -> Finding {
    let Pool { name, queued, leased, slots, jobs_max, .. } = pool;
    let (mut found, mut fixes) = (vec![text::pool_size(name, slots, leased, queued)], Vec::new());
    let is_stuck = *slots == 0 && *queued > 0;
    if is_stuck {
        found.push(text::pool_has_no_worker());
        fixes.push(text::fix_start_pool_worker(name, &pool.protocol));
    }
    if queued.saturating_mul(100).checked_div(*jobs_max) >= Some(QUEUE_WARN_PERCENT) {
        found.push(text::queue_nearly_full(queued, jobs_max));
        fixes.push(text::fix_queue_nearly_full());
    }
    // A permanent node reports its server in its own findings.
    let workers = facts.members.iter().filter(|it| it.serves == *name);
    let unfit = Vec::from_iter(workers.filter_map(|it| {
        let report = it.worker.as_ref().filter(|report| report.engine == "unfit")?;
        Some(text::worker_fault(it.node, host(it), &report.detail))
    }));
    let level = match (is_stuck, unfit.is_empty()) {
        (true, false) => FindingLevel::Fail,
        (_, true) if fixes.is_empty() => FindingLevel::Ok,
        _ => FindingLevel::Warn,
    };
    if !unfit.is_empty() {
        found.push(text::pool_servers_unfit(unfit.len()));
        found.extend(unfit.into_iter().take(EXAMPLES_MAX));
        fixes.push(text::fix_pool_servers());
    }
    finding(text::check_pool(), level, found, fixes)
}

/// A workflow names its models, so only the servers of other pools must agree.
fn models(facts: &Facts, pool: &Pool) -> Option<Finding> {
    let mut nodes: BTreeMap<&str, u64> = BTreeMap::new();
    for worker in fleet::staying(&facts.members) {
        if worker.serves == pool.name && worker.slots > 0 && !worker.model.is_empty() {
            nodes.entry(&worker.model).or_insert(worker.node);
        }
    }
    (pool.protocol != COMFYUI && nodes.len() > 1).then(|| {
        let mut found = vec![text::pool_models_differ(&pool.name, nodes.len())];
        let examples = nodes.iter().take(EXAMPLES_MAX);
        found.extend(examples.map(|(model, node)| text::model_on_nodes(model, node)));
        warning(text::check_pool(), found, text::fix_pool_models())
    })
}

fn default_pool(facts: &Facts) -> Option<Finding> {
    let name = facts.comfy_pool.as_ref()?;
    let exists = facts.queue.pools.iter().any(|it| it.name == *name && it.protocol == COMFYUI);
    (!exists).then(|| {
        warning(text::check_pool(), text::comfy_pool_unknown(name), text::fix_comfy_pool())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{ephemeral, level, member, reporting};
    use atelier_proto::client::v1::Scaling;

    /// Returns the findings about workers and pools of a cluster without an image engine.
    fn judged(workers: Vec<Member>, change: impl FnOnce(&mut Facts)) -> Vec<String> {
        let (name, protocol) = ("fast".to_owned(), "openai-images".to_owned());
        let slots = workers.iter().map(|it| it.slots).sum();
        let mut facts = Facts { scaling: Some(Scaling::default()), ..Facts::default() };
        facts.members.push(Member { slots: 0, ..member(1, "") });
        facts.members.extend(workers.into_iter().map(|it| Member { serves: name.clone(), ..it }));
        facts.queue.pools.push(Pool { name, protocol, slots, ..Pool::default() });
        change(&mut facts);
        let checks = ["pool", "fleet", "workers", "served model"];
        let findings = crate::judge(&facts).into_iter().map(|(_, it)| it);
        let findings = findings.filter(|it| checks.contains(&it.check.as_str()));
        findings.map(|it| format!("{} {}: {}", level(&it), it.check, it.found)).collect()
    }

    #[test]
    fn a_pool_needs_a_worker_only_while_jobs_wait() {
        let ready = judged(vec![ephemeral(2)], |_| {});
        assert_eq!(ready, ["ok pool: fast: 1 ready slots, 0 running and 0 waiting jobs"]);
        assert!(judged(vec![], |_| {})[0].starts_with("ok pool"));
        let waiting = judged(vec![], |facts| facts.queue.pools[0].queued = 3);
        assert!(waiting[0].starts_with("warn pool") && waiting[0].ends_with("no worker is ready"));
    }

    #[test]
    fn an_unfit_server_is_named_once_with_its_reason() {
        let unfit = reporting(2, |it| (it.engine, it.detail) = ("unfit".into(), "refused".into()));
        for (queued, level) in [(0, "warn"), (1, "fail")] {
            let workers = vec![Member { slots: 0, ..unfit.clone() }];
            let found = judged(workers, |facts| facts.queue.pools[0].queued = queued);
            assert!(found[0].starts_with(level) && found[0].ends_with("node 2 (gpu-2): refused"));
            assert_eq!(found.len(), 1, "{found:?}");
        }
    }

    #[test]
    fn different_models_and_a_missing_default_pool_are_warnings() {
        let workers = || vec![ephemeral(2), Member { model: "flux@b".into(), ..ephemeral(3) }];
        assert!(judged(workers(), |_| {})[1].ends_with("flux@b on 3; toy@a on 2"));
        let with_default = |name: &str| {
            judged(workers(), |facts| {
                facts.queue.pools[0].protocol = COMFYUI.to_owned();
                facts.comfy_pool = Some(name.to_owned());
            })
        };
        assert_eq!(with_default("fast").len(), 1);
        assert!(with_default("studio")[1].starts_with("warn pool: comfy.pool is studio"));
    }

    #[test]
    fn a_pools_worker_does_not_hide_that_image_jobs_have_none() {
        let waiting = Some(Scaling { jobs_waiting: 1, ..Scaling::default() });
        let found = judged(vec![ephemeral(2)], |facts| facts.scaling = waiting);
        assert!(found[0].starts_with("warn fleet: no worker is ready"), "{found:?}");
    }
}
