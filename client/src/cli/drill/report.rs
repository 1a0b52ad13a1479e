//! The report of a drill, and its verdict against the objectives.

use atelier_client::{Member, NodeId};
use serde::Serialize;

use super::measure::{self, Load, Measured};
use super::recording::{EntranceCheck, Outcome, Probe, Recording, Sample};

/// What a drill does, and to which cluster.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Setup {
    pub(super) cluster: String,
    pub(super) target: String,
    pub(super) nodes: Vec<NodeId>,
    /// Whether the operator caused the outage.
    pub(super) observed: bool,
    pub(super) started: String,
    pub(super) who: String,
    pub(super) why: Option<String>,
    pub(super) entrance: Option<String>,
    pub(super) probe_interval_ms: u64,
    pub(super) objectives: Objectives,
    pub(super) layout: Vec<Node>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Objectives {
    pub(super) rto_ms: u64,
    pub(super) rpo_ms: u64,
    pub(super) entrance_rto_ms: Option<u64>,
}

/// A member at the start of the drill.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Node {
    pub(super) node: NodeId,
    pub(super) region: Option<String>,
    pub(super) role: &'static str,
    pub(super) slots: u32,
    pub(super) model: String,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    pub(super) passed: bool,
    #[serde(flatten)]
    pub(super) setup: Setup,
    #[serde(flatten)]
    pub(super) measured: Measured,
    pub(super) checks: Vec<Check>,
    pub(super) timeline: Timeline,
}

/// One condition of the verdict.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Check {
    /// A stable name.
    pub(super) check: &'static str,
    #[serde(skip)]
    pub(super) title: &'static str,
    pub(super) found: String,
    pub(super) objective: String,
    pub(super) passed: bool,
}

/// The raw observations, in milliseconds since the start of the drill.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Timeline {
    pub(super) outage_start_ms: u64,
    pub(super) outage_end_ms: u64,
    pub(super) probes: Vec<Probe>,
    pub(super) samples: Vec<Sample>,
    pub(super) entrance: Vec<EntranceCheck>,
}

impl From<&Member> for Node {
    fn from(member: &Member) -> Self {
        Self {
            node: member.node,
            region: member.labels.get("region").cloned(),
            role: if member.witness { "witness" } else { member.role.word() },
            slots: member.slots,
            model: member.model.clone(),
        }
    }
}

impl Report {
    /// Judges a recording; `None` if it has no outage. `stopped` is why the drill ended early.
    pub(super) fn new(
        setup: Setup,
        recording: &Recording,
        stopped: Option<String>,
    ) -> Option<Self> {
        let outage = recording.outage.as_ref()?;
        let measured = Measured::new(recording, outage, &setup.nodes);
        let active =
            measure::last_before(recording, outage).and_then(|it| it.active_region.as_ref());
        let mut active_nodes = setup.layout.iter().filter(|node| node.region.as_ref() == active);
        let must_switch = active.is_some() && active_nodes.all(|it| setup.nodes.contains(&it.node));
        let mut checks = checks(&setup, &measured, must_switch);
        checks.extend(stopped.map(|found| Check {
            check: "completed",
            title: "Drill completed",
            found,
            objective: "yes".to_owned(),
            passed: false,
        }));
        let mut probes = recording.probes.clone();
        for probe in probes.iter_mut().filter(|it| measure::is_unreadable(it, outage, &setup.nodes))
        {
            probe.outcome = Outcome::Unreadable;
        }
        let timeline = Timeline {
            outage_start_ms: outage.start,
            outage_end_ms: outage.end,
            probes,
            samples: recording.samples.clone(),
            entrance: recording.entrance.clone(),
        };
        let passed = checks.iter().all(|check| check.passed);
        Some(Self { passed, setup, measured, checks, timeline })
    }

    pub(super) fn verdict(&self) -> &'static str {
        if self.passed { "passed" } else { "FAILED" }
    }

    pub(super) fn outage_ms(&self) -> u64 {
        self.timeline.outage_end_ms - self.timeline.outage_start_ms
    }

    /// Returns the figures that have no objective, each with its title.
    pub(super) fn facts(&self) -> Vec<(&'static str, String)> {
        let measured = &self.measured;
        let load = |load: &Load| {
            let (busy, queued) = (load.busy_percent.unwrap_or(0), load.queued_max.unwrap_or(0));
            format!("{busy} % busy, {} probes, queue up to {queued}", load.probes_generated)
        };
        vec![
            ("Outage", seconds(self.outage_ms())),
            ("Detection time", measured.detection_ms.map_or("not detected".to_owned(), seconds)),
            ("Switch time", measured.switch_ms.map_or("no switch".to_owned(), seconds)),
            ("Standby load before", load(&measured.standby_load.before)),
            ("Standby load during", load(&measured.standby_load.during)),
            ("Standby load after", load(&measured.standby_load.after)),
        ]
    }
}

fn checks(setup: &Setup, it: &Measured, must_switch: bool) -> Vec<Check> {
    let Objectives { rto_ms, rpo_ms, entrance_rto_ms } = setup.objectives;
    let time = |check, title, found: Option<u64>, limit: Result<u64, &str>| Check {
        check,
        title,
        found: found.map_or("never".to_owned(), seconds),
        objective: limit.map_or_else(str::to_owned, |limit| format!("at most {}", seconds(limit))),
        passed: found.is_some_and(|found| found <= limit.unwrap_or(u64::MAX)),
    };
    let count = |check, title, found: usize, total: usize, is_within_rpo: bool| Check {
        check,
        title,
        found: format!("{found} of {total}"),
        objective: if is_within_rpo { "within the RPO" } else { "0" }.to_owned(),
        passed: found == 0 || (is_within_rpo && it.rpo_ms <= rpo_ms),
    };
    let (jobs, images) = (it.jobs_accepted, it.images_read + it.images_unreadable);
    let during = Err("during the outage");
    let mut checks = vec![
        time("rto", "Recovery time (RTO)", it.rto_ms, Ok(rto_ms)),
        time("rpo", "Recovery point (RPO)", Some(it.rpo_ms), Ok(rpo_ms)),
        count("jobs_lost", "Jobs lost", it.jobs_lost, jobs, rpo_ms > 0),
        count("jobs_duplicated", "Jobs duplicated", it.jobs_duplicated, jobs, false),
        count("jobs_failed", "Jobs failed or unfinished", it.jobs_failed, jobs, false),
        count("images_unreadable", "Images unreadable", it.images_unreadable, images, rpo_ms > 0),
        time("first_image", "First new image", it.first_image_ms, during),
    ];
    if must_switch {
        checks.push(time("region_switch", "Active region switched", it.region_switch_ms, during));
    }
    if let Some(limit) = entrance_rto_ms {
        checks.push(time("entrance", "Entrance recovered", it.entrance_rto_ms, Ok(limit)));
    }
    if !setup.observed {
        checks.push(time("rejoin", "Target rejoined", it.rejoin_ms, Err("after the outage")));
    }
    checks
}

pub(super) fn seconds(ms: u64) -> String {
    format!("{:.2} s", ms as f64 / 1e3)
}

#[cfg(test)]
mod tests;
