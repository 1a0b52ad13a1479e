//! The metrics that an ephemeral worker serves itself. It has no state, so the cluster's are omitted
//! instead of being shown as zero.

use super::{Metrics, Observed};

/// The beginnings of the families that describe a process, its machine and its engines.
const FAMILIES: [&str; 15] = [
    "batch_size",
    "build",
    "certificate_expiry",
    "disk_",
    "engine_",
    "gpu_",
    "image_pixels",
    "images",
    "job_attempts",
    "jobs_too_large",
    "model_info",
    "queue_wait",
    "ready",
    "stage_duration",
    "step",
];

impl Metrics {
    /// Writes the metrics of this process and its engines in the OpenMetrics text format.
    pub fn render_engines(&self, ready: bool) -> String {
        let (state, raft) = (&Default::default(), &Default::default());
        let all = self.render(&Observed { state, raft, ready, now_ms: 0 });
        let mut is_kept = false;
        let lines = all.split_inclusive('\n').filter(|line| {
            if let Some(family) = line.strip_prefix("# HELP atelier_") {
                is_kept = FAMILIES.iter().any(|kept| family.starts_with(kept));
            }
            is_kept || line.starts_with("# EOF")
        });
        lines.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn a_worker_reports_its_engines_and_nothing_about_the_cluster() {
        let text = Metrics::new(Path::new("/"), None).render_engines(true);
        for line in ["atelier_ready 1", "atelier_steps_total 0", "atelier_images_total 0", "# EOF"]
        {
            assert!(text.lines().any(|it| it == line), "{line} in\n{text}");
        }
        for family in ["atelier_raft", "atelier_queue_depth", "atelier_slots", "atelier_worker"] {
            assert!(!text.contains(family), "{family} in\n{text}");
        }
    }
}
