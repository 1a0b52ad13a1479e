//! Checks that the queue accepts and assigns jobs.

use crate::facts::Roles;
use crate::finding::rfc3339;
use crate::thresholds::QUEUE_WARN_PERCENT;
use crate::{text, warning};
use atelier_proto::client::v1::setting_value::Value;
use atelier_proto::client::v1::{Finding, Member, QueueStatsReply, SettingChange, SettingsVersion};

pub(crate) fn check(queue: &QueueStatsReply, history: &[SettingsVersion]) -> Vec<Finding> {
    let mut findings = Vec::from_iter(queue.paused.then(|| paused(history)));
    let percent = queue.queued.saturating_mul(100).checked_div(queue.jobs_max);
    if percent.is_some_and(|percent| percent >= QUEUE_WARN_PERCENT) {
        let found = text::queue_nearly_full(queue.queued, queue.jobs_max);
        findings.push(warning(text::check_queue(), found, text::fix_queue_nearly_full()));
    }
    findings
}

fn paused(history: &[SettingsVersion]) -> Finding {
    let pauses = |change: &SettingChange| {
        let value = change.value.as_ref().and_then(|it| it.value.as_ref());
        change.key == "queue.paused" && value == Some(&Value::Flag(true))
    };
    let version = history.iter().find(|version| version.after.iter().any(pauses));
    let found = match version.and_then(|version| version.author.as_ref()) {
        Some(author) => text::paused_since(rfc3339(author.at_ms), &author.who, &author.why),
        None => text::paused_long_ago(),
    };
    warning(text::check_queue(), found, text::fix_resume_queue())
}

pub(crate) fn drained(members: &[Member]) -> Option<Finding> {
    let mut workers = members.iter().filter(|member| member.generates()).peekable();
    workers.peek()?;
    let is_drained = workers.all(|member| member.draining);
    is_drained
        .then(|| warning(text::check_workers(), text::all_drained(), text::fix_resume_member()))
}
