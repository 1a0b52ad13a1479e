//! Indexes of the jobs by queue, tenant and phase, for paging and for retention.
//!
//! Everything here is derived from the jobs: it is rebuilt from a snapshot and is not part of the
//! digest. An entry has 24 bytes. An unfinished job has two entries, and a finished image job three.
//! A pool's job is listed with the image jobs, and again for its pool.

use crate::job::{Job, JobId, Phase};
use crate::reply::LogIndex;
use crate::state::State;
use crate::webhooks::Webhooks;
use imbl::{OrdMap, OrdSet};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A [`Phase`] without its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
#[expect(missing_docs, reason = "`Phase` describes each")]
pub enum PhaseKind {
    Queued,
    Leased,
    Succeeded,
    Failed,
    Cancelled,
}

impl PhaseKind {
    /// Every phase.
    pub const ALL: [PhaseKind; 5] =
        [Self::Queued, Self::Leased, Self::Succeeded, Self::Failed, Self::Cancelled];

    /// Returns the kind of a phase.
    pub fn of(phase: &Phase) -> PhaseKind {
        match phase {
            Phase::Queued => Self::Queued,
            Phase::Leased(_) => Self::Leased,
            Phase::Succeeded => Self::Succeeded,
            Phase::Failed => Self::Failed,
            Phase::Cancelled => Self::Cancelled,
        }
    }
}

/// The jobs of one queue in some phases, of one tenant or of all.
#[derive(Clone, Debug)]
pub struct Selection<'a> {
    state: &'a State,
    queue: Queue,
    tenant: Option<Arc<str>>,
    phases: BTreeSet<PhaseKind>,
}

impl State {
    /// Selects the requests to a served model, or with `None` the image jobs and those of all pools.
    pub fn select(
        &self,
        queue: Option<&str>,
        tenant: Option<&str>,
        phases: BTreeSet<PhaseKind>,
    ) -> Selection<'_> {
        let queue = queue.map_or(Queue::Images, |name| Queue::Served(name.into()));
        Selection { state: self, queue, tenant: tenant.map(Arc::from), phases }
    }

    /// Selects the jobs of one pool.
    pub fn select_pool(
        &self,
        pool: &str,
        tenant: Option<&str>,
        phases: BTreeSet<PhaseKind>,
    ) -> Selection<'_> {
        Selection { queue: Queue::Pool(pool.into()), ..self.select(None, tenant, phases) }
    }
}

type Places<'a> = Box<dyn Iterator<Item = (u64, JobId)> + 'a>;

impl<'a> Selection<'a> {
    /// Counts the jobs without visiting them.
    pub fn count(&self) -> usize {
        let lists = self.phases.iter().filter_map(|phase| self.list(*phase, Order::Accepted));
        lists.map(|list| list.entries.len()).sum()
    }

    /// Whether it has a job of its state.
    pub fn contains(&self, job: &Job) -> bool {
        let phase = PhaseKind::of(&job.phase);
        let list = self.list(phase, Order::Accepted).filter(|_| self.phases.contains(&phase));
        list.is_some_and(|list| list.entries.contains(&(job.sequence, job.id().to_bytes())))
    }

    /// Returns the first jobs that were accepted, in that order.
    pub fn oldest(&self, count: usize) -> Vec<&'a Job> {
        let lists = self.phases.iter().filter_map(|phase| self.list(*phase, Order::Accepted));
        let mut entries = Vec::from_iter(lists.flat_map(|list| list.entries.iter().take(count)));
        entries.sort();
        let oldest = entries.into_iter().take(count);
        oldest.map(|(_, job)| self.state.indexed(&JobId::from_bytes(*job))).collect()
    }

    /// Walks the jobs whose sequence is below `before`, the last accepted first.
    pub fn accepted_before(&self, before: u64) -> impl Iterator<Item = &'a Job> + use<'a> {
        let lists = self.phases.iter().filter_map(|phase| self.list(*phase, Order::Accepted));
        descending(self.state, lists.map(|list| list.before((before, JobId(0)))).collect())
    }

    /// Walks the finished jobs whose end and id are below `before`, the last finished first.
    pub fn finished_before(
        &self,
        before: (LogIndex, JobId),
    ) -> impl Iterator<Item = &'a Job> + use<'a> {
        let state = self.state;
        let mut walks: Vec<Places<'a>> = Vec::new();
        for phase in &self.phases {
            if self.queue == Queue::Images && self.tenant.is_none() {
                let ended = match phase {
                    PhaseKind::Queued | PhaseKind::Leased => continue,
                    PhaseKind::Succeeded => &state.ended.succeeded,
                    PhaseKind::Failed => &state.ended.failed,
                    PhaseKind::Cancelled => &state.ended.cancelled,
                };
                walks.push(Box::new(ended.range(..before).rev().map(|(at, job)| (at.0, *job))));
            } else {
                let lists = [Order::Finished, Order::Backlog].map(|order| self.list(*phase, order));
                let before = (before.0.0, before.1);
                walks.extend(lists.into_iter().flatten().map(|list| list.before(before)));
            }
        }
        descending(state, walks)
    }

    fn list(&self, phase: PhaseKind, order: Order) -> Option<&'a List> {
        let key = Key { order, phase, queue: self.queue.clone(), tenant: self.tenant.clone() };
        self.state.lists.lists.get(&key)
    }
}

/// Merges descending walks.
fn descending<'a>(state: &'a State, walks: Vec<Places<'a>>) -> impl Iterator<Item = &'a Job> {
    let mut walks: Vec<_> = walks.into_iter().map(Iterator::peekable).collect();
    std::iter::from_fn(move || {
        let heads = walks.iter_mut().enumerate();
        let (_, at) = heads.filter_map(|(at, walk)| walk.peek().map(|head| (*head, at))).max()?;
        walks[at].next().map(|(_, job)| state.indexed(&job))
    })
}

/// All lists, and the tenants' ranks. Clones share their structure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lists {
    // None is empty. `State::ended` has the finished image jobs of all tenants together.
    pub(crate) lists: OrdMap<Key, List>,
    // By `Pool`.
    pub(crate) ranks: [Ranks; 4],
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) order: Order,
    pub(crate) phase: PhaseKind,
    pub(crate) queue: Queue,
    /// `None` for all tenants.
    pub(crate) tenant: Option<Arc<str>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Order {
    /// By `Job::sequence`.
    Accepted,
    /// The jobs that can be purged, by `Job::finished`.
    Finished,
    /// The jobs that await archiving or a delivery, by `Job::finished`.
    Backlog,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Queue {
    /// With the jobs of all pools.
    Images,
    Pool(Arc<str>),
    Served(Arc<str>),
    /// All served models, which share one retention limit.
    AnyServed,
}

/// A number of the list's order, and a job. A `JobId` would align the entry to 32 bytes.
pub(crate) type Entry = (u64, [u8; 16]);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct List {
    pub(crate) entries: OrdSet<Entry>,
    /// As `Job::bytes` counts them.
    pub(crate) bytes: u64,
}

impl List {
    fn before(&self, (number, job): (u64, JobId)) -> Places<'_> {
        let entries = self.entries.range(..(number, job.to_bytes())).rev();
        Box::new(entries.map(|(number, job)| (*number, JobId::from_bytes(*job))))
    }
}

/// Purgeable jobs among which retention compares the tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pool {
    CancelledImages,
    OtherImages,
    CancelledRequests,
    OtherRequests,
}

impl Pool {
    fn of(job: &Job, webhooks: &Webhooks) -> Option<Pool> {
        (job.can_be_purged() && !webhooks.protects(job.id())).then(|| {
            match (job.submit.is_transient(), job.phase == Phase::Cancelled) {
                (false, true) => Pool::CancelledImages,
                (false, false) => Pool::OtherImages,
                (true, true) => Pool::CancelledRequests,
                (true, false) => Pool::OtherRequests,
            }
        })
    }
}

/// A tenant's jobs or bytes, and the end of its oldest job. The greatest rank pays first.
pub(crate) type Rank = (u64, Reverse<u64>, Arc<str>);

/// The tenants of a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ranks {
    pub(crate) jobs: Ranking,
    pub(crate) bytes: Ranking,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ranking {
    pub(crate) tenants: OrdSet<Rank>,
    pub(crate) total: u64,
}

impl Lists {
    /// Indexes the jobs of a snapshot list by list, which is faster than job by job.
    pub(crate) fn of(jobs: &[Arc<Job>], webhooks: &Webhooks) -> Lists {
        let mut unsorted: BTreeMap<Key, (Vec<Entry>, u64)> = BTreeMap::new();
        let mut tenants = BTreeSet::new();
        for job in jobs {
            let job_bytes = job.bytes();
            let pool = Pool::of(job, webhooks);
            for (key, entry) in entries_of(job, pool.is_some()) {
                let (entries, bytes) = unsorted.entry(key).or_default();
                entries.push(entry);
                *bytes += job_bytes;
            }
            tenants.extend(pool.map(|pool| (pool, &job.submit.tenant)));
        }
        let mut lists = Lists::default();
        for (key, (mut entries, bytes)) in unsorted {
            entries.sort_unstable();
            lists.lists.insert(key, List { entries: entries.into_iter().collect(), bytes });
        }
        tenants.into_iter().for_each(|(pool, tenant)| lists.rank(pool, tenant));
        lists
    }

    pub(crate) fn insert(&mut self, job: &Job, webhooks: &Webhooks) {
        let bytes = job.bytes();
        self.change(job, webhooks, |list, entry| {
            assert!(list.entries.insert(entry).is_none(), "a job is listed once");
            list.bytes += bytes;
        });
    }

    pub(crate) fn remove(&mut self, job: &Job, webhooks: &Webhooks) {
        let bytes = job.bytes();
        self.change(job, webhooks, |list, entry| {
            assert!(list.entries.remove(&entry).is_some(), "a job is in its lists");
            list.bytes -= bytes;
        });
    }

    /// Returns a tenant's jobs in a pool: one list for each phase that has any.
    pub(crate) fn pooled(&self, pool: Pool, tenant: &Arc<str>) -> Vec<&List> {
        const CANCELLED: &[PhaseKind] = &[PhaseKind::Cancelled];
        const OTHER: &[PhaseKind] = &[PhaseKind::Failed, PhaseKind::Succeeded];
        let (queue, phases) = match pool {
            Pool::CancelledImages => (Queue::Images, CANCELLED),
            Pool::OtherImages => (Queue::Images, OTHER),
            Pool::CancelledRequests => (Queue::AnyServed, CANCELLED),
            Pool::OtherRequests => (Queue::AnyServed, OTHER),
        };
        let list = |phase: &PhaseKind| {
            let (queue, tenant) = (queue.clone(), Some(Arc::clone(tenant)));
            self.lists.get(&Key { order: Order::Finished, phase: *phase, queue, tenant })
        };
        phases.iter().filter_map(list).collect()
    }

    fn change(&mut self, job: &Job, webhooks: &Webhooks, change: impl Fn(&mut List, Entry)) {
        let pool = Pool::of(job, webhooks);
        if let Some(pool) = pool {
            self.unrank(pool, &job.submit.tenant);
        }
        for (key, entry) in entries_of(job, pool.is_some()) {
            let list = self.lists.entry(key.clone()).or_default();
            change(list, entry);
            if list.entries.is_empty() {
                self.lists.remove(&key);
            }
        }
        if let Some(pool) = pool {
            self.rank(pool, &job.submit.tenant);
        }
    }

    fn rank(&mut self, pool: Pool, tenant: &Arc<str>) {
        for (ranking, rank) in self.ranks_of(pool, tenant).into_iter().flatten() {
            ranking.total += rank.0;
            ranking.tenants.insert(rank);
        }
    }

    fn unrank(&mut self, pool: Pool, tenant: &Arc<str>) {
        for (ranking, rank) in self.ranks_of(pool, tenant).into_iter().flatten() {
            ranking.total -= rank.0;
            assert!(ranking.tenants.remove(&rank).is_some(), "a tenant with jobs is ranked");
        }
    }

    /// Returns both rankings of a pool with the tenant's rank in each; `None` if it has no jobs.
    fn ranks_of(&mut self, pool: Pool, tenant: &Arc<str>) -> Option<[(&mut Ranking, Rank); 2]> {
        let lists = self.pooled(pool, tenant);
        let oldest = lists.iter().filter_map(|list| list.entries.get_min()).min()?.0;
        let jobs: u64 = lists.iter().map(|list| list.entries.len() as u64).sum();
        let bytes: u64 = lists.iter().map(|list| list.bytes).sum();
        let rank = |amount: u64| (amount, Reverse(oldest), Arc::clone(tenant));
        let ranks = &mut self.ranks[pool as usize];
        Some([(&mut ranks.jobs, rank(jobs)), (&mut ranks.bytes, rank(bytes))])
    }
}

/// Returns the lists that a job belongs to, with its entry in each.
fn entries_of(job: &Job, is_purgeable: bool) -> impl Iterator<Item = (Key, Entry)> {
    let (phase, id) = (PhaseKind::of(&job.phase), job.id().to_bytes());
    let (queue, pool) = match job.submit.queue.clone() {
        Some(name) if job.submit.is_transient() => (Queue::Served(name), None),
        pool => (Queue::Images, pool.map(Queue::Pool)),
    };
    let tenant = Some(&job.submit.tenant);
    let entry = |order: Order, queue: &Queue, tenant: Option<&Arc<str>>| {
        let number = if order == Order::Accepted { job.sequence } else { job.finished.0 };
        (Key { order, phase, queue: queue.clone(), tenant: tenant.cloned() }, (number, id))
    };
    let finished = if is_purgeable { Order::Finished } else { Order::Backlog };
    let is_finished = job.phase.is_terminal();
    let is_finished_request = is_finished && job.submit.is_transient();
    let entries = [
        Some(entry(Order::Accepted, &queue, None)),
        Some(entry(Order::Accepted, &queue, tenant)),
        is_finished.then(|| entry(finished, &queue, tenant)),
        is_finished_request.then(|| entry(finished, &queue, None)),
        is_finished_request.then(|| entry(finished, &Queue::AnyServed, tenant)),
    ];
    let of_pool = pool.map(|pool| {
        let orders = [Some(Order::Accepted), is_finished.then_some(finished)];
        orders.map(|order| order.map(|it| [None, tenant].map(|tenant| entry(it, &pool, tenant))))
    });
    entries.into_iter().flatten().chain(of_pool.into_iter().flatten().flatten().flatten())
}
