//! Says by name which blobs have too few copies.

use super::{Care, NAMES_MAX, Owner};
use crate::Artifacts;
use crate::copies::Goal;
use atelier_state::NodeId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The leader checks what is unsafe again after this time, or ten times as long as that took.
const REPEAT_MIN: Duration = Duration::from_secs(10);

/// What a report covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// The registry. Its cost does not grow with the number of jobs.
    Registered,
    /// Also the images and files of all jobs.
    All,
}

/// How safe a blob is, by the copies that members have confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Condition {
    /// It has all its copies.
    Safe,
    /// The loss of one region could take every copy.
    OneRegion,
    /// It has fewer copies than it should.
    TooFew,
    /// No responding member has it.
    Missing,
}

/// The blobs of one owner.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Item {
    /// What needs them.
    pub owner: Owner,
    /// The permanent nodes that have all of them.
    pub holders: Vec<NodeId>,
    /// The copies of the rarest one.
    pub copies: usize,
    /// The copies that each should have.
    pub wanted: usize,
    /// That of the least safe one.
    pub condition: Condition,
}

/// What the members hold of what the cluster needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// Every model, LoRA and ControlNet, and at most 100 unsafe others. The worst come first.
    pub items: Vec<Item>,
    /// The owners with a blob in one region or with too few copies, and none missing.
    pub short: u64,
    /// The owners with a missing blob.
    pub missing: u64,
    /// The members that store blobs and did not answer.
    pub silent: BTreeSet<NodeId>,
    /// False if the time ran out before every blob was checked.
    pub is_complete: bool,
    /// In the leader's report: when its last survey of everything began, by this node's clock.
    pub surveyed_at: Duration,
}

impl Artifacts {
    /// Asks the members now, for about `within` at most. The copies of `without` do not count.
    pub async fn report(&self, scope: Scope, without: Option<NodeId>, within: Duration) -> Report {
        let only = (scope == Scope::Registered).then(BTreeSet::new);
        self.report_on(only, without, within).await.0
    }

    /// Reports on everything, or `only` on the registry and some other owners. Also returns all
    /// owners that are not safe.
    async fn report_on(
        &self,
        only: Option<BTreeSet<Owner>>,
        without: Option<NodeId>,
        within: Duration,
    ) -> (Report, BTreeSet<Owner>) {
        let (begun, mut status) = (self.parts.clock.now(), self.parts.status.borrow().clone());
        status.addresses.retain(|node, _| Some(*node) != without);
        let mut goal = self.goal(&status);
        goal.excluded.extend(without);
        let mut survey = self.survey(only, &goal).await;
        survey.timeout = survey.timeout.min(within);
        let mut items = BTreeMap::<Owner, Item>::new();
        while let Some(batch) = survey.next().await {
            for (need, mut holders) in batch {
                holders.retain(|node| Some(*node) != without);
                let item = Item::new(need.owner, holders, &goal.for_care(need.care));
                if let Some(known) = items.get_mut(&item.owner) {
                    known.merge(&item);
                } else if item.owner.is_registered() || item.condition != Condition::Safe {
                    items.insert(item.owner.clone(), item);
                }
            }
            if self.parts.clock.now().saturating_sub(begun) >= within {
                break;
            }
        }

        let mut items: Vec<Item> = items.into_values().collect();
        let at_risk = items.iter().filter(|item| item.condition != Condition::Safe);
        let at_risk = BTreeSet::from_iter(at_risk.map(|item| item.owner.clone()));
        let count = |least| items.iter().filter(|item| item.condition >= least).count() as u64;
        let missing = count(Condition::Missing);
        let short = at_risk.len() as u64 - missing;
        items.sort_by_key(|item| Reverse(item.condition));
        let mut others = 0..NAMES_MAX;
        items.retain(|item| item.owner.is_registered() || others.next().is_some());
        let (silent, is_complete) = (&survey.silent() - &goal.excluded, survey.left.is_empty());
        (Report { items, short, missing, silent, is_complete, ..Report::default() }, at_risk)
    }

    /// Returns the leader's latest report; `None` on other nodes.
    pub fn last_report(&self) -> Option<Arc<Report>> {
        self.last_report.lock().clone().filter(|_| self.parts.status.borrow().is_leader)
    }

    /// Keeps [`Artifacts::last_report`] up to date. Never returns.
    ///
    /// | Event | What the leader checks |
    /// |---|---|
    /// | It is elected, or a member or a label changes, or a member fails or returns | Everything |
    /// | The collection interval has passed | Everything |
    /// | A job with a missing blob is deleted, since other jobs may share that blob | Everything |
    /// | Something was unsafe, and [`REPEAT_MIN`] has passed | That, and the registry |
    pub(crate) async fn run_reports(&self) {
        let clock = &self.parts.clock;
        let (mut seen, mut at_risk) = (None, BTreeSet::new());
        let [mut surveyed_at, mut survey_due, mut recheck_due] = [Duration::ZERO; 3];
        loop {
            clock.sleep(crate::repair::CHECK_EVERY).await;
            let status = self.parts.status.borrow().clone();
            if !status.is_leader {
                (*self.last_report.lock(), seen) = (None, None);
                continue;
            }

            let (conditions, begun) =
                (Some((self.goal(&status), self.unresponsive())), clock.now());
            let is_recheck = !at_risk.is_empty() && begun >= recheck_due;
            let is_survey = conditions != seen
                || begun >= survey_due
                || (is_recheck && self.reports_deleted_job_as_missing());
            if !(is_survey || is_recheck) || !status.follows_closely() {
                continue;
            }

            let only = (!is_survey).then_some(at_risk);
            let report;
            (report, at_risk) = self.report_on(only, None, Duration::MAX).await;
            let pause = REPEAT_MIN.max(clock.now().saturating_sub(begun) * 10);
            recheck_due = clock.now() + pause;
            if is_survey {
                surveyed_at = begun;
                survey_due = clock.now() + pause.max(self.settings.collect_every);
            }
            *self.last_report.lock() = Some(Arc::new(Report { surveyed_at, ..report }));
            seen = conditions;
        }
    }

    fn reports_deleted_job_as_missing(&self) -> bool {
        let (state, Some(report)) = (self.state(), self.last_report()) else { return false };
        let missing = report.items.iter().filter(|item| item.condition == Condition::Missing);
        missing.filter_map(|item| item.owner.job()).any(|job| state.job(job).is_none())
    }
}

impl Goal {
    /// Returns the goal of the blobs that are kept with this care.
    pub(crate) fn for_care(&self, care: Care) -> std::borrow::Cow<'_, Goal> {
        let mut goal = std::borrow::Cow::Borrowed(self);
        if care < Care::Replicated {
            (goal.to_mut().copies, goal.to_mut().regions) = (1, BTreeMap::new());
        }
        goal
    }
}

impl Item {
    fn new(owner: Owner, mut holders: Vec<NodeId>, goal: &Goal) -> Item {
        let is_missing = holders.is_empty();
        holders.retain(|node| !goal.excluded.contains(node));
        holders.sort();
        let condition = match holders.len() {
            _ if is_missing => Condition::Missing,
            copies if copies < goal.copies => Condition::TooFew,
            _ if goal.lacks_region(&holders) => Condition::OneRegion,
            _ => Condition::Safe,
        };
        Item { owner, copies: holders.len(), holders, wanted: goal.copies, condition }
    }

    fn merge(&mut self, other: &Item) {
        self.holders.retain(|node| other.holders.contains(node));
        self.copies = self.copies.min(other.copies);
        self.condition = self.condition.max(other.condition);
    }
}
