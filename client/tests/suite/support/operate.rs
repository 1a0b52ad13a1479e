//! The queue and the settings of a scripted cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use atelier_proto::client::v1 as wire;
use tonic::{Code, Status};

use super::{World, finished};

/// A prompt of a batch of which nobody knows what became.
pub(super) const UNKNOWN: &str = "of unknown outcome";
/// What a batch is told for which there is no room.
pub(super) const FULL: &str = "the queue is full";
/// The moment of every change.
const AT_MS: u64 = 1_795_290_570_000;

/// Settings that differ from their defaults, and how they came to.
#[derive(Default)]
pub(crate) struct Settings {
    version: u64,
    values: BTreeMap<String, (wire::SettingValue, u64)>,
    history: Vec<wire::SettingsVersion>,
    /// Without it, lists are ignored, as by an older node.
    pub(super) has_lists: bool,
}

/// A change of members as it was asked for.
pub(super) fn change(what: impl Display, author: Option<wire::Author>, force: bool) -> String {
    let wire::Author { who, why, .. } = author.unwrap_or_default();
    let told = |word: &str, text: String| match text.is_empty() {
        true => text,
        false => format!(" {word} {text}"),
    };
    let (who, why) = (told("by", who), told("because of", why));
    format!("{what}{who}{why}{}", if force { ", forced" } else { "" })
}

fn value(value: wire::setting_value::Value) -> Option<wire::SettingValue> {
    Some(wire::SettingValue { value: Some(value) })
}

fn number(of: u64) -> Option<wire::SettingValue> {
    value(wire::setting_value::Value::Number(of))
}

impl Settings {
    pub(super) fn get(&self) -> wire::SettingsReply {
        let setting = |key: &str, default, most, unit: &str, about: &str| wire::Setting {
            key: key.to_owned(),
            value: self.values.get(key).map_or(default, |(value, _)| Some(*value)),
            default,
            least: 0,
            most,
            unit: unit.to_owned(),
            about: about.to_owned(),
            version: self.values.get(key).map_or(0, |(_, version)| *version),
        };
        let flag = value(wire::setting_value::Value::Flag(false));
        let mut settings = vec![
            setting("jobs.attempts_max", number(3), 10, "attempts", "attempts of a job"),
            setting("queue.jobs_max", number(100_000), 100_000, "jobs", "jobs that may wait"),
            setting("queue.paused", flag, 1, "", "gives out nothing"),
            setting("queue.tenant_jobs_max", number(0), 100_000, "jobs", "jobs of one tenant"),
        ];
        let limits = self.values.keys().filter(|key| key.starts_with("limits."));
        settings.extend(limits.map(|key| setting(key, number(0), 10_000_000, "", "")));
        wire::SettingsReply { version: self.version, settings, lists: self.lists() }
    }

    fn lists(&self) -> Vec<wire::ListSetting> {
        let mut lists = BTreeMap::from([("comfy.pool", Vec::new())]);
        for (key, item) in self.values.keys().filter_map(|key| key.split_once('=')) {
            lists.entry(key).or_default().push(item.to_owned());
        }
        let list = |(key, items): (&str, Vec<String>)| wire::ListSetting {
            key: key.to_owned(),
            items,
            ..Default::default()
        };
        lists.into_iter().filter(|_| self.has_lists).map(list).collect()
    }

    /// Each item that a list gains or loses is a flag.
    fn item_changes(&self, list: &wire::ListSetting) -> Vec<wire::SettingChange> {
        let prefix = format!("{}=", list.key);
        let old = BTreeSet::from_iter(self.values.keys().filter_map(|it| it.strip_prefix(&prefix)));
        let new = BTreeSet::from_iter(list.items.iter().map(String::as_str));
        let change = |item: &&str| wire::SettingChange {
            key: format!("{prefix}{item}"),
            value: value(wire::setting_value::Value::Flag(true)).filter(|_| new.contains(item)),
        };
        old.symmetric_difference(&new).map(change).collect()
    }

    pub(super) fn set(
        &mut self,
        mut request: wire::SetSettingsRequest,
    ) -> Result<wire::SettingsReply, Status> {
        if request.expected_version.is_some_and(|expected| expected != self.version) {
            let text = format!("the settings have version {} by now", self.version);
            return Err(Status::failed_precondition(text));
        }
        self.version += 1;
        let lists = request.lists.iter().filter(|_| self.has_lists);
        request.changes.extend(lists.flat_map(|list| self.item_changes(list)));
        let before = request.changes.iter().map(|change| {
            let value = self.values.get(&change.key).map(|(value, _)| *value);
            wire::SettingChange { key: change.key.clone(), value }
        });
        let before = before.collect();
        for change in &request.changes {
            match change.value {
                Some(value) => self.values.insert(change.key.clone(), (value, self.version)),
                None => self.values.remove(&change.key),
            };
        }
        let author = wire::Author { at_ms: AT_MS, ..request.author.unwrap_or_default() };
        let (version, after, author) = (self.version, request.changes, Some(author));
        self.history.insert(0, wire::SettingsVersion { version, before, after, author });
        Ok(self.get())
    }

    pub(super) fn history(&self) -> wire::SettingsHistoryReply {
        wire::SettingsHistoryReply { versions: self.history.clone() }
    }

    pub(super) fn paused(&self) -> bool {
        let paused = value(wire::setting_value::Value::Flag(true));
        self.values.get("queue.paused").map(|(value, _)| *value) == paused
    }

    pub(super) fn trail(&self) -> wire::TrailReply {
        let record = |version: &wire::SettingsVersion| wire::TrailRecord {
            log_index: 10 + version.version,
            act: format!("settings: version {}", version.version),
            author: version.author.clone(),
        };
        wire::TrailReply { records: self.history.iter().map(record).collect() }
    }
}

impl World {
    /// How a peer says that it is.
    pub(super) fn status_of(&self, node: u64) -> wire::StatusReply {
        let own = wire::StatusReply { node, version: "0.1.0".into(), ..Default::default() };
        if self.emptied.contains(&node) {
            return wire::StatusReply { stopped: true, ..own };
        }
        wire::StatusReply {
            leader: u64::from(!self.is_leaderless(node)),
            term: 3,
            last_log_index: 10,
            commit_index: 9,
            applied_index: 9,
            queued: 2,
            leased: 1,
            terminal: 5,
            state_digest: "ab".repeat(32),
            members: self.seen_by(node),
            features: match (&self.pools, &self.fleet) {
                (Some(_), _) => atelier_client::POOLS_LEVEL,
                (None, Some(_)) => atelier_client::FLEET_LEVEL,
                (None, None) => 2,
            },
            paused: self.settings.paused(),
            cluster: "studio".into(),
            ..own
        }
    }

    /// What a peer finds out about itself.
    pub(super) fn findings_of(&self, node: u64) -> Vec<wire::Finding> {
        let finding = |check: &str, level: wire::FindingLevel, found: &str, fix: &str| {
            let [check, found, fix] = [check, found, fix].map(str::to_owned);
            wire::Finding { check, level: level.into(), found, fix, ..Default::default() }
        };
        let mut findings = vec![
            finding("fsync", wire::FindingLevel::Ok, "slowest of 8: 2.0 ms", ""),
            finding("disk", wire::FindingLevel::Warn, "1.0 GiB free", "make room"),
        ];
        if let Some(found) = &self.engine {
            use wire::FindingLevel::{Fail, Warn};
            findings.push(finding(
                "engine",
                if found.starts_with("unfit") { Fail } else { Warn },
                found,
                "",
            ));
        }
        if self.emptied.contains(&node) {
            let found = "takes no part any more: its disk was emptied; `atelier member replace`";
            findings.push(finding("raft", wire::FindingLevel::Fail, found, "do as that says"));
        }
        findings
    }

    /// The backup that a peer makes. The second one has no directory for them.
    pub(super) fn backup_of(&self, node: u64) -> wire::BackUpReply {
        if node == 2 {
            return wire::BackUpReply::default();
        }
        let (place, missing) =
            (format!("/mnt/nas/studio-node-{node}/9.backup"), self.pictures_missing);
        wire::BackUpReply { place, log_index: 9, bytes: 4_096, pictures: 3, missing }
    }

    pub(super) fn settings_of(&self, node: u64) -> wire::SettingsReply {
        match self.emptied.contains(&node) {
            true => Settings::default().get(),
            false => self.settings.get(),
        }
    }

    pub(super) fn history_of(&self, node: u64) -> wire::SettingsHistoryReply {
        match self.emptied.contains(&node) {
            true => wire::SettingsHistoryReply::default(),
            false => self.settings.history(),
        }
    }

    /// Whether a peer knows no leader.
    pub(super) fn is_leaderless(&self, node: u64) -> bool {
        self.leaderless || self.cut_off.contains(&node)
    }

    /// The members as a peer sees them.
    pub(super) fn seen_by(&self, node: u64) -> Vec<wire::Member> {
        if self.emptied.contains(&node) {
            return Vec::new();
        }
        let mut members = self.members.clone();
        if self.leader_died || self.is_leaderless(node) {
            for member in &mut members {
                member.leader &= !self.is_leaderless(node);
                member.alive = member.node == node;
            }
        }
        members
    }

    pub(super) fn drain(&mut self, node: u64, draining: Option<bool>) {
        let known = self.members.iter_mut().filter(|member| member.node == node);
        known.for_each(|member| member.draining = draining.unwrap_or(member.draining));
    }

    /// Retries under the id that follows.
    pub(super) fn retry(&mut self, id: &str) -> Result<wire::SubmitReply, Status> {
        let failed = self.jobs.get(id).ok_or_else(|| Status::not_found(format!("no job {id}")))?;
        let mut job = wire::Job { retry_of: id.to_owned(), ..failed.clone() };
        job.phase = wire::Phase::Queued.into();
        job.job_id = format!("{}Z", &id[..id.len() - 1]);
        let job_id = job.job_id.clone();
        let duplicate = self.jobs.insert(job_id.clone(), job).is_some();
        Ok(wire::SubmitReply { job_id, duplicate, log_index: 9 })
    }

    pub(super) fn list(&self, request: wire::ListJobsRequest) -> wire::ListJobsReply {
        let wire::ListJobsRequest { phases, limit, after, pool, .. } = request;
        // The phase in which a job ends is told before it has ended, but for those that failed.
        let failed = i32::from(wire::Phase::Failed);
        let some_failed = self.jobs.values().any(|job| job.phase == failed);
        let told_apart = phases == [failed] && some_failed;
        let is_in_pool =
            |job: &wire::Job| self.pools.is_none() || ["", &*job.pool].contains(&&*pool);
        let is_asked = |job: &&wire::Job| (!told_apart || job.phase == failed) && is_in_pool(job);
        let all: Vec<_> = self.jobs.values().rev().filter(is_asked).cloned().collect();
        let total = all.len() as u64;
        let behind = all.into_iter().filter(|job| after.is_empty() || job.job_id < after);
        let limit = if limit == 0 { 100 } else { limit as usize };
        let mut jobs: Vec<_> = behind.take(limit + 1).collect();
        let more = jobs.len() > limit;
        jobs.truncate(limit);
        let next = jobs.last().filter(|_| more).map(|job| job.job_id.clone()).unwrap_or_default();
        wire::ListJobsReply { jobs, total, next }
    }

    pub(super) fn purge(&mut self, request: &wire::PurgeJobsRequest) -> wire::PurgeJobsReply {
        let before = self.jobs.len();
        match request.job_ids.as_slice() {
            [] => self.jobs.clear(),
            ids => self.jobs.retain(|id, _| !ids.contains(id)),
        }
        let left = self.jobs.len();
        wire::PurgeJobsReply { purged: (before - left) as u32, left: left as u64 }
    }

    pub(super) fn queue_stats(&self) -> wire::QueueStatsReply {
        let tenant = |tenant: &str, queued, weight| wire::TenantStats {
            tenant: tenant.to_owned(),
            queued,
            leased: 1,
            weight,
        };
        let priority =
            |priority, queued, oldest_ms| wire::PriorityStats { priority, queued, oldest_ms };
        wire::QueueStatsReply {
            queued: 5,
            delayed: 1,
            leased: 2,
            succeeded: 7,
            failed: 3,
            cancelled: 1,
            forgotten: 40,
            paused: self.settings.paused(),
            priorities: vec![priority(4, 3, 1_795_290_563_000), priority(9, 2, 0)],
            tenants: vec![tenant("default", 4, 1), tenant("studio", 1, 10)],
            jobs_max: 100_000,
            tenant_jobs_max: 0,
            served: Vec::new(),
            pools: Vec::new(),
        }
    }

    /// What a failed job shows of its attempts.
    pub(super) fn job(&self, id: &str) -> Option<wire::Job> {
        if let Some(fleet) = self.fleet.as_ref().filter(|it| !it.waiting_reason.is_empty()) {
            let waiting_reason = fleet.waiting_reason.to_owned();
            return Some(wire::Job { waiting_reason, ..self.jobs.get(id)?.clone() });
        }
        let end = self.end.unwrap_or(wire::Phase::Succeeded);
        let mut job = finished(self.jobs.get(id)?, end);
        if end == wire::Phase::Failed {
            let attempt = |token, error: &str| wire::FailedAttempt {
                node: 2,
                token,
                error: error.to_owned(),
                failed_ms: AT_MS,
            };
            job.failed_attempts =
                vec![attempt(5, "the engine died"), attempt(7, "the engine ran out of memory")];
            (job.deadline_ms, job.max_runtime_s) = (AT_MS + 1_000, 60);
        }
        Some(job)
    }
}

/// The outcome of one job of a batch; a prompt of nothing is refused.
pub(super) fn outcome(accepted: Result<wire::SubmitReply, &str>) -> wire::BatchOutcome {
    let outcome = match accepted {
        Ok(reply) => wire::batch_outcome::Outcome::Accepted(reply),
        Err(message) => wire::batch_outcome::Outcome::Refused(wire::BatchRefusal {
            code: match message {
                UNKNOWN => Code::DeadlineExceeded as u32,
                FULL => Code::ResourceExhausted as u32,
                _ => Code::InvalidArgument as u32,
            },
            message: message.to_owned(),
        }),
    };
    wire::BatchOutcome { outcome: Some(outcome) }
}
