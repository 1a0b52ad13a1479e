//! The demo's final report.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use atelier_client::{Job, NodeId};

use super::layout::Layout;
use super::nodes::Peers;
use crate::cli::job::timeline::Timeline;
use crate::cli::output::text::{dash, seconds};
use crate::cli::output::wording::Wording;

/// A picture and how it came about.
pub(super) struct Report {
    pub(super) files: Vec<PathBuf>,
    pub(super) job: Job,
    pub(super) leader: NodeId,
    pub(super) start: Duration,
    pub(super) timeline: Timeline,
    /// The flags of `generate` for the same size and steps, each after a space.
    pub(super) flags: String,
    /// What happened in the failover, if one was shown.
    pub(super) failover: Vec<String>,
}

impl Report {
    /// The whole report. `stays` when the cluster outlives it.
    pub(super) fn text(&self, layout: &Layout, peers: &Peers, stays: bool) -> String {
        let mut text = String::new();
        self.result(&mut text);
        self.times(&mut text);
        if !self.failover.is_empty() {
            line(&mut text, &format!("\nFailover:\n  {}", self.failover.join("\n  ")));
        }
        self.more(&mut text, layout, peers, stays);
        text.trim_end().to_owned()
    }

    fn result(&self, text: &mut String) {
        for file in &self.files {
            line(text, &format!("\nimage    {}", file.display()));
        }
        if let Some(parameters) = &self.job.parameters {
            line(text, &format!("prompt   {}, seed {}", parameters.prompt, parameters.seed));
        }
        line(text, &format!("job      {}", self.job.job));
        line(text, &format!("leader   node {}", self.leader));
        line(text, &format!("worker   node {}", dash(self.job.node)));
    }

    fn times(&self, text: &mut String) {
        line(text, "");
        let rows = self.timeline.rows();
        let total: Duration = rows.iter().map(|(_, took)| *took).sum();
        let steps = self.job.parameters.as_ref().map_or(0, |parameters| parameters.steps);
        line(text, &row("cluster startup", self.start));
        for (stage, took) in rows {
            match (stage, steps) {
                ("denoise", 1..) => line(
                    text,
                    &row(
                        &format!("denoise, {}", Wording::stdout().count(steps, "step", "steps")),
                        took,
                    ),
                ),
                _ => line(text, &row(stage, took)),
            }
        }
        line(text, &row("submit to image", total));
    }

    fn more(&self, text: &mut String, layout: &Layout, peers: &Peers, stays: bool) {
        let atelier = program();
        let endpoints = layout.endpoints().join(",");
        let place = layout.cluster.display();
        if stays {
            line(text, "\nThe cluster is up. In another terminal:");
        } else {
            line(
                text,
                "\nThere is no terminal, so the cluster stops now. In a terminal it keeps \
                 running, and you can try:",
            );
        }
        line(text, &format!("  export ATELIER_ENDPOINTS={endpoints}"));
        let flags = &self.flags;
        line(
            text,
            &format!("  {atelier} generate \"a dog on a red background\" -o dog.png{flags}"),
        );
        line(text, &format!("  {atelier} generate \"蓝色背景上的猫\" -o cat.png --seed 7{flags}"));
        line(text, &format!("  {atelier} status"));
        line(text, &format!("  {atelier} job list"));
        if let Some(node) = layout.nodes.first() {
            line(text, &format!("or open http://127.0.0.1:{}/ in a browser", node.http_port));
        }
        if stays {
            self.kills(text, layout, peers);
        }
        if layout.is_toy {
            line(text, "\nThis model is a toy that knows a few icons on plain backgrounds.");
            line(text, "For the real model, pass its Hugging Face id (33 GB) or a directory:");
            let flags = "--model Tongyi-MAI/Z-Image-Turbo --prompt \"a red fox in the snow\"";
            line(text, &format!("  {atelier} demo {flags}"));
        }
        line(text, &format!("\nConfiguration, logs and data are in {place}"));
        if stays {
            line(text, "Ctrl-C stops the cluster.");
        }
    }

    fn kills(&self, text: &mut String, layout: &Layout, peers: &Peers) {
        line(
            text,
            "\nKill a node while it generates: the job fails over and produces the same image.",
        );
        let is_mixed = layout.generating().count() < layout.nodes.len();
        for (node, pid) in peers.pids() {
            let role = if node == self.leader { ", the leader" } else { "" };
            let has_engine = layout.generating().any(|other| other.id == node);
            let engine = if is_mixed && has_engine { ", generates" } else { "" };
            line(text, &format!("  kill -9 {pid}    # node {node}{role}{engine}"));
        }
        line(text, "The demo restarts a dead node after a short delay.");
        if let Some(node) = layout.only_engine() {
            let waits = "a job waits until it has loaded the model again";
            line(text, &format!("Node {node} has the only engine: if you kill it, {waits}."));
        }
    }
}

fn row(stage: &str, took: Duration) -> String {
    format!("{stage:<22} {:>9}", seconds(took))
}

fn line(text: &mut String, words: &str) {
    // Writing to a string cannot fail.
    let _ = writeln!(text, "{words}");
}

/// This program as it was called.
fn program() -> String {
    std::env::args().next().unwrap_or_else(|| "atelier".to_owned())
}
