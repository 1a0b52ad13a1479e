//! Checks what the ephemeral workers report with their heartbeats.
//!
//! There may be thousands, so each kind of fault is one finding with a count and a few examples.

use crate::facts::Roles;
use crate::finding::finding;
use crate::thresholds::{GPU_WARN_CELSIUS, LOADING_WARN_S, RESTARTS_WARN};
use crate::{Facts, Message, fleet, pools, text};
use atelier_proto::client::v1::FindingLevel::{self, Fail, Warn};
use atelier_proto::client::v1::{Finding, Member, WorkerReport};

/// The workers that a finding names.
pub(crate) const EXAMPLES_MAX: usize = 3;
/// The level of a finding that only informs.
const ADVICE: FindingLevel = FindingLevel::Ok;

/// Returns the findings. It needs a leader, which alone has the reports.
pub(crate) fn check(facts: &Facts) -> Vec<Finding> {
    let findings = [
        unfit(facts),
        loading(facts),
        restarting(facts),
        hot(facts),
        out_of_rotation(facts),
        outdated(facts),
        detached(facts),
        with_cluster_token(facts),
    ];
    findings.into_iter().flatten().collect()
}

/// Names the first few workers.
pub(crate) fn examples<'a>(workers: impl IntoIterator<Item = &'a Member>) -> Vec<Message> {
    workers.into_iter().take(EXAMPLES_MAX).map(named).collect()
}

fn named(worker: &Member) -> Message {
    text::worker_named(worker.node, host(worker))
}

pub(crate) fn host(worker: &Member) -> &str {
    worker.address.split_once("://").map_or(&worker.address, |(_, host)| host)
}

/// Returns one finding about all workers for which `describe` has a message.
fn summarise(
    facts: &Facts,
    (level, fix): (FindingLevel, Message),
    headline: impl FnOnce(usize) -> Message,
    describe: impl Fn(&Member, &WorkerReport) -> Option<Message>,
) -> Option<Finding> {
    let workers = facts.members.iter().filter(|member| member.is_ephemeral());
    let mut found = Vec::from_iter(workers.filter_map(|it| describe(it, it.worker.as_ref()?)));
    let count = Some(found.len()).filter(|count| *count > 0)?;
    found.truncate(EXAMPLES_MAX);
    found.insert(0, headline(count));
    Some(finding(text::check_workers(), level, found, fix))
}

/// Includes a worker that has just exited, whose last report gives the cause. A pool's workers are
/// in the pool's finding.
fn unfit(facts: &Facts) -> Option<Finding> {
    let jobs_wait = fleet::signal(facts).is_some_and(|signal| signal.jobs_waiting > 0);
    let level = if jobs_wait && !fleet::has_usable_worker(facts) { Fail } else { Warn };
    summarise(facts, (level, text::fix_workers_unfit()), text::workers_unfit, |it, report| {
        let is_unfit = report.engine == "unfit" || report.unfit_engines > 0;
        (is_unfit && !pools::has_member(facts, it))
            .then(|| text::worker_fault(it.node, host(it), &report.detail))
    })
}

/// A worker does not report for how long it has loaded, so the age of the queue stands for that.
fn loading(facts: &Facts) -> Option<Finding> {
    let is_late =
        fleet::signal(facts).is_some_and(|it| it.slots == 0 && it.oldest_wait_s >= LOADING_WARN_S);
    let level = if is_late { Warn } else { ADVICE };
    summarise(facts, (level, text::fix_workers_loading()), text::workers_loading, |it, report| {
        (it.alive && report.engine == "loading").then(|| named(it))
    })
}

fn restarting(facts: &Facts) -> Option<Finding> {
    let fix = text::fix_workers_restarting();
    summarise(facts, (Warn, fix), text::workers_restarting, |it, report| {
        (it.alive && report.restarts >= RESTARTS_WARN)
            .then(|| text::worker_restarts(it.node, host(it), report.restarts))
    })
}

fn hot(facts: &Facts) -> Option<Finding> {
    summarise(facts, (Warn, text::fix_workers_hot()), text::workers_hot, |it, _| {
        let celsius = it.celsius.filter(|celsius| it.alive && *celsius > GPU_WARN_CELSIUS)?;
        Some(text::worker_temperature(it.node, host(it), celsius))
    })
}

fn out_of_rotation(facts: &Facts) -> Option<Finding> {
    let (excluded, fix) = (fleet::out_of_rotation(facts), text::fix_workers_out_of_rotation());
    summarise(facts, (Warn, fix), text::workers_out_of_rotation, |it, _| {
        (it.alive && excluded.contains(&it.node)).then(|| named(it))
    })
}

fn outdated(facts: &Facts) -> Option<Finding> {
    let versions = facts.visits.iter().map(|visit| &visit.reply.version);
    let (newest, name) = versions.filter_map(|it| Some((release(it)?, it))).max()?;
    let headline = |count| text::workers_outdated(count, name);
    summarise(facts, (Warn, text::fix_workers_outdated()), headline, |it, report| {
        (it.alive && release(&report.version)? < newest)
            .then(|| text::worker_version(it.node, host(it), &report.version))
    })
}

/// Returns the numbers of a version, without a pre-release or build suffix.
fn release(version: &str) -> Option<Vec<u64>> {
    version.split(['-', '+']).next()?.split('.').map(|number| number.parse().ok()).collect()
}

/// No warning, since rented machines vanish all the time.
fn detached(facts: &Facts) -> Option<Finding> {
    let fix = text::fix_workers_detached();
    summarise(facts, (ADVICE, fix), text::workers_detached, |it, report| {
        (!it.draining && (!it.alive || report.attached_to == 0)).then(|| named(it))
    })
}

fn with_cluster_token(facts: &Facts) -> Option<Finding> {
    let fix = text::fix_use_worker_token();
    summarise(facts, (ADVICE, fix), text::workers_with_cluster_token, |it, report| {
        (it.alive && report.key.is_empty()).then(|| named(it))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Visit;
    use crate::fixtures::{ephemeral, level, reporting};
    use atelier_proto::client::v1::{ExamineReply, RegionsReply, Scaling, Worker};

    fn found(workers: Vec<Member>, scaling: Scaling) -> Vec<String> {
        let reply = ExamineReply { node: 1, version: "0.10.0".to_owned(), ..Default::default() };
        let broken = vec![Worker { node: 9, breaker_open: true, ..Worker::default() }];
        let facts = Facts {
            members: workers,
            visits: vec![Visit::new(1, reply, 0)],
            scaling: Some(scaling),
            regions: Some(RegionsReply { workers: broken, ..RegionsReply::default() }),
            ..Facts::default()
        };
        check(&facts).iter().map(|it| format!("{}: {}", level(it), it.found)).collect()
    }

    fn of(worker: Member) -> Vec<String> {
        found(vec![worker], Scaling::default())
    }

    fn broken(node: u64, detail: &str) -> Member {
        reporting(node, |it| (it.engine, it.detail) = ("unfit".to_owned(), detail.to_owned()))
    }

    #[test]
    fn an_unfit_worker_is_named_and_is_a_failure_if_no_other_can_run_the_jobs() {
        let text = "workers with an unfit engine: 1; node 2 (gpu-2): no CUDA";
        let waiting = Scaling { jobs_waiting: 5, ..Scaling::default() };
        assert_eq!(found(vec![broken(2, "no CUDA")], waiting), [format!("fail: {text}")]);
        let mixed = vec![broken(2, "no CUDA"), ephemeral(3)];
        assert_eq!(found(mixed, waiting), [format!("warn: {text}")]);
        assert_eq!(of(reporting(2, |it| it.unfit_engines = 1)).len(), 1, "one of its GPUs");
    }

    #[test]
    fn a_thousand_workers_with_one_fault_are_a_count_and_three_examples() {
        let workers = (10..1_010).map(|node| broken(node, "x")).collect();
        let text = "warn: workers with an unfit engine: 1000; node 10 (gpu-10): x; \
                    node 11 (gpu-11): x; node 12 (gpu-12): x";
        assert_eq!(found(workers, Scaling::default()), [text]);
    }

    #[test]
    fn a_workers_text_cannot_steer_the_terminal() {
        let found = of(broken(2, "a\x1b[2J\nok\tb\u{9b}\u{202e}c"));
        assert!(found[0].ends_with(": a [2J ok b  c"), "{found:?}");
    }

    #[test]
    fn loading_is_a_warning_once_jobs_have_waited_long_for_a_slot() {
        let level = |slots, oldest_wait_s| {
            let worker = reporting(2, |it| it.engine = "loading".to_owned());
            found(vec![worker], Scaling { slots, oldest_wait_s, ..Scaling::default() })[0][..2]
                .to_owned()
        };
        assert_eq!([level(0, 899), level(1, 900), level(0, 900)], ["ok", "ok", "wa"]);
    }

    #[test]
    fn each_other_fault_is_one_finding() {
        let version = |version: &str| of(reporting(2, |it| it.version = version.to_owned()));
        let at = |celsius| of(Member { celsius: Some(celsius), ..ephemeral(2) });
        let restarts = |count| of(reporting(2, |it| it.restarts = count));
        let healthy = [version("0.10.0"), version("0.11.0-rc1"), version("?"), at(90), restarts(2)];
        assert_eq!(healthy.concat(), [""; 0]);
        let faulty = [
            version("0.9.1"),
            at(91),
            restarts(3),
            of(ephemeral(9)),
            of(reporting(2, |it| it.attached_to = 0)),
            of(reporting(2, |it| it.key.clear())),
        ];
        let expected = [
            "warn: workers older than version 0.10.0: 1; node 2 (gpu-2) has 0.9.1",
            "warn: workers with a hot GPU: 1; node 2 (gpu-2) is at 91 °C",
            "warn: workers whose engines keep restarting: 1; node 2 (gpu-2), 3 times",
            "warn: workers out of rotation: 1; node 9 (gpu-9)",
            "ok: workers that are attached to no node: 1; node 2 (gpu-2)",
            "ok: workers that hold the cluster token: 1; node 2 (gpu-2)",
        ];
        assert_eq!(faulty.concat(), expected);
    }
}
