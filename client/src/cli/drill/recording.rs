//! What a drill observes. Times are milliseconds since its start, on the client's monotonic clock.

use std::ops::Range;

use atelier_client::{Job, JobId, NodeId};
use serde::Serialize;

#[derive(Debug, Default)]
pub(super) struct Recording {
    /// In the order of submission.
    pub(super) probes: Vec<Probe>,
    pub(super) samples: Vec<Sample>,
    pub(super) entrance: Vec<EntranceCheck>,
    /// While every target was down. The end is `u64::MAX` until it is known.
    pub(super) outage: Option<Range<u64>>,
    /// Why the last submission failed.
    pub(super) last_error: Option<String>,
}

/// One probe job.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Probe {
    #[serde(serialize_with = "as_text")]
    pub(super) job: JobId,
    pub(super) sent_ms: u64,
    pub(super) accepted_ms: Option<u64>,
    /// When the job was seen to have succeeded.
    pub(super) finished_ms: Option<u64>,
    /// The worker that generated the image.
    pub(super) node: Option<NodeId>,
    /// When the image was read from the surviving nodes.
    pub(super) read_ms: Option<u64>,
    pub(super) outcome: Outcome,
    /// The job as it ended, for fetching its image.
    #[serde(skip)]
    pub(super) ended: Option<Job>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    NotAccepted,
    Unfinished,
    Succeeded,
    Failed,
    Lost,
    Duplicated,
    Unreadable,
}

/// The cluster as a surviving node reported it at one moment.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Sample {
    pub(super) at_ms: u64,
    /// `None` unless a leader confirmed this sample.
    pub(super) leader: Option<NodeId>,
    pub(super) active_region: Option<String>,
    /// The targets that the leader considers dead or unresponsive.
    pub(super) targets_down: usize,
    /// Running jobs and slots of the nodes that are not targets.
    pub(super) standby_leases: u32,
    pub(super) standby_slots: u32,
    pub(super) queued: u64,
}

/// One request through the entrance.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct EntranceCheck {
    pub(super) sent_ms: u64,
    pub(super) ok: bool,
}

impl Probe {
    pub(super) fn new(job: JobId, sent_ms: u64) -> Self {
        let (accepted_ms, finished_ms, node, read_ms, ended) = Default::default();
        let outcome = Outcome::NotAccepted;
        Self { job, sent_ms, accepted_ms, finished_ms, node, read_ms, outcome, ended }
    }
}

impl Recording {
    /// Returns the first acceptance of a probe that was submitted at `from_ms` or later.
    pub(super) fn accepted_after(&self, from_ms: u64) -> Option<u64> {
        let first = self.probes.partition_point(|probe| probe.sent_ms < from_ms);
        self.probes[first..].iter().filter_map(|probe| probe.accepted_ms).min()
    }

    pub(super) fn count(&self, outcome: Outcome) -> usize {
        self.probes.iter().filter(|probe| probe.outcome == outcome).count()
    }
}

fn as_text<S: serde::Serializer>(job: &JobId, out: S) -> Result<S::Ok, S::Error> {
    out.collect_str(job)
}
