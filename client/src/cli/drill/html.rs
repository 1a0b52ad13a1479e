//! Renders a report as one HTML page that needs no scripts and no other files.

use super::recording::{Outcome, Sample};
use super::report::{Report, seconds};
use crate::cli::output::text::{named, with_toy_marked};

/// The timeline's width, the space for its labels, and the height of a lane, in SVG units.
const WIDTH: f64 = 980.0;
const LABELS: f64 = 120.0;
const LANE: f64 = 44.0;

pub(super) fn page(report: &Report) -> String {
    let setup = &report.setup;
    let title = format!("Drill of {}", escape(&setup.target));
    let how = if setup.observed { "taken down by the operator" } else { "muted" };
    let about = [
        Some(format!("Cluster {}", setup.cluster)),
        Some(setup.started.clone()),
        Some(format!("{} {how}", named(&setup.nodes))),
        setup.entrance.as_ref().map(|url| format!("entrance {url}")),
        (!setup.who.is_empty()).then(|| format!("by {}", setup.who)),
        setup.why.clone(),
    ];
    let about = escape(&about.into_iter().flatten().collect::<Vec<_>>().join(" · "));
    let checks = report.checks.iter().map(|check| {
        let result = if check.passed { "passed" } else { "FAILED" };
        let cells = cells("td", &[check.title, &check.found, &check.objective]);
        format!("{cells}<td class={}>{result}</td>", class(check.passed))
    });
    let checks = table(&["Check", "Found", "Objective", "Result"], checks);
    let facts = report.facts().into_iter().map(|(title, value)| cells("td", &[title, &value]));
    let facts = table(&["Measure", "Found"], facts);
    let layout = setup.layout.iter().map(|node| {
        let (id, slots) = (node.node.to_string(), node.slots.to_string());
        let model = with_toy_marked(&node.model);
        cells("td", &[&id, node.region.as_deref().unwrap_or("-"), node.role, &slots, &model])
    });
    let layout = table(&["Node", "Region", "Role", "Slots", "Model"], layout);
    let (class, verdict) = (class(report.passed), report.verdict());
    let (style, timeline) = (include_str!("page.css"), timeline(report));
    format!(
        "<!doctype html>\n<html lang=en>\n<meta charset=utf-8>\n\
         <meta name=viewport content=\"width=device-width\">\n\
         <title>{title}: {verdict}</title>\n<style>\n{style}</style>\n\
         <h1>{title}: <span class={class}>{verdict}</span></h1>\n<p class=note>{about}</p>\n\
         <h2>Timeline</h2>\n{timeline}\n\
         <p class=note>Seconds from the start of the outage, which is shaded. Each bar is one \
         probe or sample; red marks a failure.</p>\n\
         <h2>Objectives</h2>\n{checks}\n<h2>Measurements</h2>\n{facts}\n\
         <h2>Members</h2>\n{layout}\n</html>\n"
    )
}

fn table(header: &[&str], rows: impl Iterator<Item = String>) -> String {
    let rows: String = rows.map(|cells| format!("<tr>{cells}</tr>\n")).collect();
    format!("<table>\n<tr>{}</tr>\n{rows}</table>", cells("th", header))
}

fn cells(tag: &str, texts: &[&str]) -> String {
    texts.iter().map(|text| format!("<{tag}>{}</{tag}>", escape(text))).collect()
}

fn class(is_good: bool) -> &'static str {
    if is_good { "ok" } else { "bad" }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// An SVG of lanes over a common time axis.
struct Chart {
    end_ms: u64,
    /// The bottom of the current lane.
    y: f64,
    svg: String,
}

fn timeline(report: &Report) -> String {
    let (timeline, measured) = (&report.timeline, &report.measured);
    let (start, samples) = (timeline.outage_start_ms, &timeline.samples);
    let times =
        samples.iter().map(|it| it.at_ms).chain(timeline.probes.iter().map(|it| it.sent_ms));
    let end_ms = times.fold(timeline.outage_end_ms, u64::max) + 500;
    let mut chart = Chart { end_ms, y: 0.0, svg: String::new() };
    let events = [
        ("detected", measured.detection_ms),
        ("switched", measured.switch_ms),
        ("RTO", measured.rto_ms),
    ];
    for (name, after) in events.into_iter().filter_map(|(name, ms)| Some((name, ms?))) {
        chart.y += 18.0;
        chart.rect(start, start + after, 10.0, "info");
        chart.text(chart.x(start + after) + 4.0, chart.y, &format!("{name} {}", seconds(after)));
    }
    let probes = || timeline.probes.iter();
    let wait = |sent: u64, until: Option<u64>| until.map(|at| at - sent);
    let accepted = probes().map(|it| (it.sent_ms, wait(it.sent_ms, it.accepted_ms)));
    chart.bars("Time to accept", seconds, accepted.collect());
    let finished = probes().filter(|it| it.accepted_ms.is_some()).map(|it| {
        (it.sent_ms, wait(it.sent_ms, it.finished_ms.filter(|_| it.outcome == Outcome::Succeeded)))
    });
    chart.bars("Time to image", seconds, finished.collect());
    let jobs = |count: u64| count.to_string();
    let of =
        |value: fn(&Sample) -> u64| samples.iter().map(|it| (it.at_ms, Some(value(it)))).collect();
    chart.bars("Jobs on standby", jobs, of(|sample| sample.standby_leases.into()));
    chart.bars("Queued jobs", jobs, of(|sample| sample.queued));
    if report.setup.entrance.is_some() {
        chart.lane("Entrance", LANE / 2.0 + 6.0);
        for check in &timeline.entrance {
            chart.rect(check.sent_ms, check.sent_ms + 150, 14.0, class(check.ok));
        }
    }
    chart.states("Leader", samples, |it| it.leader.map(|node| format!("node {node}")));
    if samples.iter().any(|sample| sample.active_region.is_some()) {
        chart.states("Active region", samples, |sample| sample.active_region.clone());
    }
    chart.finish(start, timeline.outage_end_ms)
}

impl Chart {
    fn x(&self, at_ms: u64) -> f64 {
        LABELS + (WIDTH - LABELS) * at_ms as f64 / self.end_ms as f64
    }

    fn rect(&mut self, from_ms: u64, to_ms: u64, height: f64, class: &str) {
        let (x, y) = (self.x(from_ms), self.y - height);
        let width = (self.x(to_ms) - x).max(1.0);
        self.svg += &format!(
            "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" \
             class=\"{class}\"/>\n"
        );
    }

    fn text(&mut self, x: f64, y: f64, text: &str) {
        self.svg += &format!("<text x=\"{x:.1}\" y=\"{y:.1}\">{}</text>\n", escape(text));
    }

    fn lane(&mut self, title: &str, height: f64) {
        self.y += height;
        self.text(0.0, self.y - (height - 24.0).max(0.0), title);
        self.rect(0, self.end_ms, 1.0, "soft");
    }

    /// Adds a lane with a bar for each value, and a red one where the value is missing.
    fn bars(&mut self, title: &str, unit: fn(u64) -> String, values: Vec<(u64, Option<u64>)>) {
        self.lane(title, LANE);
        let max = values.iter().filter_map(|(_, value)| *value).max().unwrap_or(0);
        self.text(0.0, self.y - 4.0, &format!("(max {})", unit(max)));
        for (at_ms, value) in values.into_iter().filter(|(_, value)| *value != Some(0)) {
            let share = value.map_or(1.0, |value| value as f64 / max as f64);
            let class = if value.is_some() { "info" } else { "bad" };
            self.rect(at_ms, at_ms + 150, (share * (LANE - 8.0)).max(2.0), class);
        }
    }

    /// Adds a lane with a labelled band for each run of samples with the same state.
    fn states(&mut self, title: &str, samples: &[Sample], state: fn(&Sample) -> Option<String>) {
        self.lane(title, LANE / 2.0 + 6.0);
        let runs: Vec<_> =
            samples.chunk_by(|a, b| state(a) == state(b)).map(|run| &run[0]).collect();
        for (index, first) in runs.iter().enumerate() {
            let to_ms = runs.get(index + 1).map_or(self.end_ms, |next| next.at_ms);
            let (label, x) = (state(first), self.x(first.at_ms));
            let shade = ["ok soft", "info soft"][index % 2];
            self.rect(first.at_ms, to_ms, 20.0, if label.is_some() { shade } else { "bad soft" });
            let room = (self.x(to_ms) - x - 4.0) / 7.0;
            let label = label.unwrap_or_default();
            let forms = [label.as_str(), label.trim_start_matches("node ")];
            if let Some(form) = forms.iter().find(|form| form.chars().count() as f64 <= room) {
                self.text(x + 4.0, self.y - 6.0, form);
            }
        }
    }

    /// Shades the outage and adds the time axis.
    fn finish(mut self, start_ms: u64, end_ms: u64) -> String {
        self.rect(start_ms, end_ms, self.y, "faint");
        let steps = [1, 2, 5, 10, 30, 60, 120, 300].map(|seconds| seconds * 1_000);
        let step = steps.into_iter().find(|step| self.end_ms / step < 16).unwrap_or(600_000);
        self.y += 5.0;
        for at_ms in (start_ms % step..self.end_ms - step / 3).step_by(step as usize) {
            self.rect(at_ms, at_ms, 5.0, "");
            let label = format!("{:.0}", (at_ms as f64 - start_ms as f64) / 1e3);
            self.text(self.x(at_ms) - 3.0 * label.len() as f64, self.y + 13.0, &label);
        }
        let (height, svg) = (self.y + 18.0, self.svg);
        format!(
            "<svg viewBox=\"0 0 {WIDTH} {height}\" role=img aria-label=\"Timeline\">\n{svg}</svg>"
        )
    }
}
