//! A tenant that floods the cluster, and the checks that this costs the others nothing.

use super::clients::{job_id, submission};
use super::context::{Context, retry};
use super::deeds::{Deed, DeedKind};
use super::engine::{FAULTY_JOB, LETHAL_JOB};
use super::features::{Feature, Key, Task};
use super::operator::configure;
use super::plan::{Act, ActKind, Plan};
use super::rest::{Broken, id_in_state};
use super::sites::allows_deed;
use super::{clients, orders, sizes, webhooks};
use crate::checkers::capacity;
use crate::checkers::retention::Retention;
use crate::checkers::stars::{self, Stars};
use crate::plan::within;
use crate::world::Rng;
use atelier_client::{Client, Error, JobRequest};
use atelier_state::{Job, LogIndex, Phase, State, features};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// A flood's jobs have this number plus their own.
const FIRST: u64 = 900_000;
/// The plain jobs of a plan with a tight retention. Fewer make the limit quicker to reach.
const WISHES_MAX: u64 = 20;
/// The stars that a tenant may have in a plan with starred floods.
const STARS_MAX: u64 = 4;
/// Between two changes of a star, so that they meet jobs in every phase.
const STAR_PAUSE: Duration = Duration::from_millis(700);

/// A batch of the greedy tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Flood {
    /// The number of its first job among those of all floods.
    pub first: u64,
    /// The number of its jobs.
    pub jobs: u64,
    /// What they are.
    pub kind: FloodKind,
}

/// The jobs of a flood.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FloodKind {
    /// Ordinary jobs.
    Images,
    /// Ordinary jobs that are cancelled at once.
    Cancelled,
    /// Jobs that fit only the large workers of a plan with mixed sizes.
    Large,
    /// Jobs that fit none of them.
    Oversized,
    /// Jobs that are starred, at submission or afterwards, in a plan without a bucket.
    Starred,
    /// Jobs with a webhook. Some fail, and some are cancelled, deleted or redelivered.
    Webhooks,
    /// Jobs that fail on every engine. The first gets its engine killed.
    Faulty,
}

impl Flood {
    pub(super) fn check(&self) -> Result<(), String> {
        within("the first job of a flood", self.first, 0, 90_000)?;
        within("the jobs of a flood", self.jobs, 1, 200)
    }
}

impl Plan {
    /// Adds a greedy tenant whose floods exceed the retention limit.
    ///
    /// The other clients then cancel nothing, because cancelled jobs are purged first and the
    /// history of operations has no purges.
    #[must_use]
    pub fn with_tight_retention(self) -> Plan {
        let mut plan = self.at_retention_limit();
        let rng = &mut Rng::of(plan.shape.seed, "cluster floods");
        let (heal_ms, limit) = (plan.shape.heal_ms, plan.retention_jobs());
        for _ in 0..3 {
            plan.add_flood(
                rng.between(heal_ms / 40..=heal_ms / 2),
                limit.div_ceil(3),
                FloodKind::Images,
            );
        }
        for _ in 0..rng.between(1..=3) {
            let at_ms = rng.between(heal_ms / 2..=heal_ms);
            plan.add_flood(at_ms, rng.between(10..=60), FloodKind::Cancelled);
        }
        plan
    }

    /// Lets the greedy tenant star more jobs than it may, unless the plan has a bucket.
    fn with_stars(mut self) -> Plan {
        let (rng, heal_ms) = (&mut Rng::of(self.shape.seed, "cluster stars"), self.shape.heal_ms);
        if !self.features().contains(&Feature::Bucket) {
            for latest_ms in [heal_ms / 10, heal_ms] {
                let at_ms = rng.between(heal_ms / 40..=latest_ms);
                self.add_flood(at_ms, 2 * STARS_MAX, FloodKind::Starred);
            }
        }
        self
    }

    /// Whether jobs are kept without a bucket.
    fn has_stars(&self) -> bool {
        self.floods().any(|flood| flood.kind == FloodKind::Starred)
            && !self.features().contains(&Feature::Bucket)
    }

    /// Sets the retention limit, and removes what cannot be combined with it.
    pub(super) fn at_retention_limit(mut self) -> Plan {
        self.wishes.retain(|wish| wish.job <= WISHES_MAX);
        self.wishes.iter_mut().for_each(|wish| wish.cancel_ms = 0);
        self.deeds.retain(|deed| match deed.kind {
            DeedKind::Again { job } => job <= WISHES_MAX,
            kind => allows_deed(kind),
        });
        self.enable_for_floods(Feature::TightRetention);
        self
    }

    /// Enables a feature, and gives the greedy tenant a key if the plan has keys.
    pub(super) fn enable_for_floods(&mut self, feature: Feature) {
        self.acts.push(Act { at_ms: 0, kind: ActKind::Enable { feature } });
        let task = Task::CreateKey(Key::Greedy);
        if self.features().contains(&Feature::Keys) && self.tasks().all(|it| it.1 != task) {
            self.acts.push(Act { at_ms: 1_000, kind: ActKind::Run { task } });
        }
        self.acts.sort_by_key(|act| act.at_ms);
    }

    pub(super) fn add_flood(&mut self, at_ms: u64, jobs: u64, kind: FloodKind) {
        let first = self.floods().map(|flood| flood.first + flood.jobs).max().unwrap_or(0);
        let kind = DeedKind::Flood { flood: Flood { first, jobs, kind } };
        self.deeds.push(Deed { at_ms, client: 0, peer: 0, kind });
        self.deeds.sort_by_key(|deed| deed.at_ms);
    }

    fn floods(&self) -> impl Iterator<Item = Flood> {
        self.deeds.iter().filter_map(|deed| match deed.kind {
            DeedKind::Flood { flood } => Some(flood),
            _ => None,
        })
    }

    /// Lists the numbers of the jobs with a webhook.
    pub(super) fn webhook_jobs(&self) -> impl Iterator<Item = u64> {
        let floods = self.floods().filter(|flood| flood.kind == FloodKind::Webhooks);
        floods.flat_map(|flood| FIRST + flood.first..FIRST + flood.first + flood.jobs)
    }

    /// Returns a limit that holds all jobs of the other tenants, and leaves the greedy tenant as
    /// many as the largest of them has.
    fn retention_jobs(&self) -> u64 {
        let mut plain: BTreeSet<u64> = self.wishes.iter().map(|wish| wish.job).collect();
        let mut orders = [0, self.regenerated_jobs().count() as u64];
        for deed in &self.deeds {
            match deed.kind {
                DeedKind::Again { job } => plain.extend([job]),
                DeedKind::Order { order } => orders[usize::from(order.number % 2 == 1)] += 1,
                _ => {}
            }
        }
        for workflow in self.workflows() {
            orders[usize::from(workflow.tenant() == Key::TenantA)] += 1;
        }
        // After healing, each member gets one more job.
        let tenants = [plain.len() as u64 + self.shape.machines(), orders[0], orders[1]];
        tenants.iter().sum::<u64>() + tenants.into_iter().max().unwrap_or(0)
    }

    pub(super) fn check_retention(&self) -> Result<(), String> {
        let is_tight = self.features().contains(&Feature::TightRetention);
        if !is_tight && self.webhook_jobs().next().is_some() {
            return Err("a flood of \"webhooks\" needs the feature \"tight_retention\"".into());
        }
        let is_allowed = self.wishes.iter().all(|wish| wish.cancel_ms == 0)
            && self.deeds.iter().all(|deed| allows_deed(deed.kind));
        match is_allowed || !is_tight {
            true => Ok(()),
            false => Err("\"tight_retention\" allows no cancel_ms and no deed on settings".into()),
        }
    }
}

/// Gives a tight retention to a third of the plans that roll no disk back.
pub(super) fn draw(rng: &mut Rng, plan: Plan) -> Plan {
    if rng.chance(33) && !plan.has_old_disk() {
        plan.with_tight_retention().with_stars()
    } else {
        plan
    }
}

/// Sets the limits of retention and of stars, if the plan has them.
pub(super) fn set_limit(context: &Context) {
    let Context { plan, operator, setup, .. } = context;
    if setup.has(Feature::TightRetention) {
        let peers: Vec<u64> = (1..=plan.shape.endpoints()).collect();
        let client = clients::operator(operator, plan.shape.seed, &peers);
        if plan.has_stars() {
            tokio::spawn(configure(client.clone(), [(stars::LIMIT, STARS_MAX)]));
        }
        tokio::spawn(configure(client, [("retention.jobs", plan.retention_jobs())]));
    }
}

/// Submits a flood. The tenant gives up on a cluster that does not respond for a minute.
pub(super) async fn submit(context: &Context, Flood { first, jobs, kind }: Flood) {
    let client = context.client(&context.tenant(Key::Greedy), &format!("greedy-{first}"));
    let numbers = FIRST + first..FIRST + first + jobs;
    let subject = match kind {
        FloodKind::Images | FloodKind::Cancelled | FloodKind::Starred => "thumbnail",
        FloodKind::Faulty => FAULTY_JOB,
        FloodKind::Webhooks => return webhooks::submit(context, numbers).await.unwrap_or(()),
        // Below this level, a job that is too large uses up its attempts.
        _ if context.newest().is_none_or(|view| view.state.features() < features::CAUSES) => return,
        FloodKind::Large => sizes::LARGE_JOB,
        FloodKind::Oversized => sizes::OVERSIZED_JOB,
    };
    let job = |number: u64| {
        let job = submission(number).tenant(Key::Greedy.name());
        let is_lethal = kind == FloodKind::Faulty && number == numbers.start;
        job.prompt(format!("{subject} {number}") + if is_lethal { LETHAL_JOB } else { "" })
            .keep(kind == FloodKind::Starred && number % 2 == 1)
    };
    let batch: Vec<JobRequest> = numbers.clone().map(job).collect();
    let submitted = retry(|_| async { client.submit_requests(&batch).await.ok() }).await;
    if submitted.is_some() && kind == FloodKind::Starred {
        return move_stars(&client, numbers).await;
    }
    if submitted.is_none() || kind != FloodKind::Cancelled {
        return;
    }
    for id in numbers.map(job_id) {
        let cancel = |_| async {
            let cancelled = client.cancel(id).await;
            matches!(cancelled, Ok(_) | Err(Error::Conflict { .. } | Error::NotFound { .. }))
                .then_some(())
        };
        retry(cancel).await;
    }
}

/// Removes the first star of a flood, and then tries to star each later job.
async fn move_stars(client: &Client, numbers: Range<u64>) {
    let first_starred = numbers.start | 1;
    for number in first_starred..numbers.end {
        tokio::time::sleep(STAR_PAUSE).await;
        let change = |_| async {
            let changed = match number == first_starred {
                true => client.stop_keeping(job_id(number)).await,
                false => client.keep(job_id(number)).await,
            };
            matches!(changed, Ok(_) | Err(Error::Conflict { .. } | Error::NotFound { .. }))
                .then_some(())
        };
        if retry(change).await.is_none() {
            return;
        }
    }
}

/// Says why the floods have not ended, or why retention has not reached its limit.
pub(super) fn rests(context: &Context) -> Result<(), String> {
    let Some(view) = context.newest().filter(|_| context.plan.floods().next().is_some()) else {
        return Ok(());
    };
    let images = || view.state.jobs().map(|(_, job)| job).filter(|job| !job.submit.is_transient());
    let is_due =
        |job: &&Job| !job.phase.is_terminal() && !sizes::waits_for_operator(&view.state, job);
    if let Some(job) = images().find(is_due) {
        return Err(format!("job {} of {} has not ended", job.id(), job.submit.tenant));
    }
    let retained = images().filter(|job| view.state.can_purge(job)).count() as u64;
    let limit = context.plan.retention_jobs();
    match retained > limit && context.setup.has(Feature::TightRetention) {
        true => Err(format!("{retained} jobs are retained, and the limit is {limit}")),
        false => Ok(()),
    }
}

/// Replays the log of a plan with floods through the checkers of what tenants share.
pub(super) fn judge(context: &Context) -> Result<(), Broken> {
    let Some(view) = context.newest().filter(|_| context.plan.floods().next().is_some()) else {
        return Ok(());
    };
    let manual = context.plan.deeds.iter().filter_map(|deed| match deed.kind {
        DeedKind::Order { order } if order.purge => Some(id_in_state(orders::FIRST + order.number)),
        DeedKind::Workflow { workflow } if workflow.purge => Some(id_in_state(workflow.job())),
        _ => None,
    });
    let deleted = context.plan.webhook_jobs().filter(|job| webhooks::is_deleted(*job));
    let deleted = deleted.chain(super::erasure::own_jobs());
    let manual = manual.chain(context.plan.regenerated_jobs().chain(deleted).map(id_in_state));
    let mut retention = Retention::new(Key::Greedy.name(), manual.collect());
    let (mut state, mut stars) = (State::new(), context.plan.has_stars().then(Stars::default));
    for (index, entry) in (1..).zip(context.onlooker.log(view.applied)) {
        for command in &entry.commands {
            let before = state.clone();
            let reply = state.apply(LogIndex(index), command);
            let seen = stars.as_mut().map_or(Ok(None), |it| it.see(command, &reply, &state));
            if let Some(event) = seen.map_err(|detail| ("stars", detail))? {
                context.count(event);
            }
            let around = (&before, &state);
            for job in retention.see(command, around).map_err(|detail| ("retention", detail))? {
                context.count(&format!("retention purges a {} job", job.phase.name()));
            }
            match capacity::check(context, command, around)
                .map_err(|detail| ("capacity", detail))?
            {
                Some(Phase::Failed) => context.count("a job fits no worker"),
                Some(_) => context.count("a job is too large for a worker"),
                None => {}
            }
        }
        state.mark_applied(LogIndex(index));
    }
    if state.succeeded().any(|(_, job)| sizes::needed_bytes(&job.submit.parameters) > 0) {
        context.count("a large job succeeds");
    }
    Ok(())
}
