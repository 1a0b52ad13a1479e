//! The order in which jobs are served.
//!
//! Inside a priority jobs go by their start tags, then by acceptance. Among the priorities, ageing
//! decides. Tags and ages are part of the state, so a new leader serves in the same order.

use crate::ageing::{Ageing, Counts};
use crate::fair::PRIORITIES;
use crate::job::{Job, JobId};
use crate::limits::PRIORITY_MAX;
use crate::roster::NodeId;
use imbl::{OrdMap, OrdSet};
use std::cmp::Reverse;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// A job's place among those of its priority. It follows from what was accepted and never changes,
/// so a job that comes back finds it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Place {
    /// 9 comes first.
    pub(crate) priority: Reverse<u8>,
    /// The start in the fair share.
    pub(crate) tag: u64,
    /// Among equals, who came first.
    pub(crate) sequence: u64,
}

/// What is kept of a job that waits for a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Waiting {
    pub(crate) job: JobId,
    pub(crate) stamp: u64,
}

/// The jobs of one tenant that the same nodes have declined. If the first of them cannot start, the
/// others probably cannot either, so placement passes over them at once.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    pub(crate) tenant: Arc<str>,
    /// In ascending order.
    pub(crate) declined: Arc<[NodeId]>,
}

/// Jobs that wait for a slot.
pub(crate) type Jobs = OrdMap<Place, Waiting>;

/// Neighbours that are counted together: `rank` counts blocks, then walks one.
#[derive(Clone, Copy, Debug)]
struct Block {
    jobs: usize,
    // Of the job that began it.
    stamp: u64,
}

/// The jobs that wait: for a slot, or for the end of their back-off. Clones share their structure.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    jobs: Jobs,
    // By the place that they begin at; where they begin depends on the past and is no truth.
    blocks: OrdMap<Place, Block>,
    // The same places, by group.
    groups: OrdSet<(Group, Place)>,
    delayed: OrdSet<(u64, JobId)>,
    // All of both, by acceptance.
    arrivals: OrdMap<(Reverse<u8>, u64), JobId>,
    counts: Counts,
}

/// A block with more jobs is split into two.
const BLOCK_JOBS_MAX: usize = 512;
/// A block with fewer jobs is joined with the next where both have at most twice as many.
const BLOCK_JOBS_MIN: usize = 128;

const _: () = assert!(4 * BLOCK_JOBS_MIN <= BLOCK_JOBS_MAX);

/// A rank up to here is exact; beyond, what other priorities have before a job is estimated.
const RANK_EXACT: usize = 256;

impl PartialEq for Queue {
    fn eq(&self, other: &Queue) -> bool {
        self.jobs == other.jobs
            && self.groups == other.groups
            && self.delayed == other.delayed
            && self.arrivals == other.arrivals
            && self.counts == other.counts
    }
}

impl Eq for Queue {}

impl Place {
    /// Returns the place of a job.
    pub(crate) fn of(job: &Job) -> Place {
        let Job { submit, tag, sequence, .. } = job;
        Place { priority: Reverse(submit.priority), tag: *tag, sequence: *sequence }
    }

    fn first(priority: Reverse<u8>) -> Place {
        Place { priority, tag: 0, sequence: 0 }
    }

    fn last(priority: Reverse<u8>) -> Place {
        Place { priority, tag: u64::MAX, sequence: u64::MAX }
    }

    fn turn(self, stamp: u64, ageing: &Ageing) -> (u64, u64) {
        ageing.turn(self.priority.0, self.sequence, stamp)
    }
}

impl Queue {
    /// Counts the jobs that wait, for a slot or for the end of their back-off.
    pub(crate) fn len(&self) -> usize {
        self.arrivals.len()
    }

    /// Counts the jobs that wait for the end of their back-off.
    pub(crate) fn delayed_len(&self) -> usize {
        self.delayed.len()
    }

    /// Counts the jobs of a priority.
    pub(crate) fn len_of(&self, priority: u8) -> usize {
        self.counts[usize::from(priority)]
    }

    /// Counts the jobs of each priority.
    pub(crate) fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Returns the job of a priority that was accepted first.
    pub(crate) fn oldest_of(&self, priority: u8) -> Option<JobId> {
        let class = (Reverse(priority), 0)..=(Reverse(priority), u64::MAX);
        self.arrivals.range(class).next().map(|(_, job)| *job)
    }

    /// Walks the jobs that wait for a slot, in serving order.
    pub(crate) fn serving(&self, ageing: Ageing) -> impl Iterator<Item = JobId> {
        self.try_serving(ageing, Some).flatten()
    }

    /// Calls `lease` for each job in serving order, and yields its results. A job for which it
    /// returns `None` leaves the turn to the next of its priority.
    pub(crate) fn try_serving<T>(
        &self,
        ageing: Ageing,
        lease: impl FnMut(JobId) -> Option<T>,
    ) -> impl Iterator<Item = Option<T>> {
        self.try_serving_of(&self.jobs, ageing, lease)
    }

    /// As [`Queue::try_serving`], for some of the jobs.
    pub(crate) fn try_serving_of<T>(
        &self,
        jobs: &Jobs,
        mut ageing: Ageing,
        mut lease: impl FnMut(JobId) -> Option<T>,
    ) -> impl Iterator<Item = Option<T>> {
        let class = |priority| jobs.range(Place::first(priority)..=Place::last(priority));
        let waiting = (0..=PRIORITY_MAX).rev().filter(|priority| self.len_of(*priority) > 0);
        let mut classes: Vec<_> =
            waiting.map(|priority| class(Reverse(priority)).peekable()).collect();
        std::iter::from_fn(move || {
            let heads = classes.iter_mut().enumerate().filter_map(|(at, class)| {
                class.peek().map(|(place, it)| (place.turn(it.stamp, &ageing), at))
            });
            let (_, at) = heads.min()?;
            let (place, waiting) = classes[at].next()?;

            let leased = lease(waiting.job);
            if leased.is_some() {
                ageing.serve(place.priority.0, &self.counts);
            }
            Some(leased)
        })
    }

    /// Returns the earliest tag of a tenant's jobs that wait for a slot in one priority.
    pub(crate) fn first_tag(&self, tenant: &Arc<str>, priority: u8) -> Option<u64> {
        let group = Group { tenant: Arc::clone(tenant), ..Group::default() };
        let own = self.firsts_from(group).take_while(|(group, _)| group.tenant == *tenant);
        own.filter(|(_, place)| place.priority.0 == priority).map(|(_, place)| place.tag).min()
    }

    /// Returns the first jobs of each priority in each group that `may_start`. The groups share
    /// `total` jobs, and each has from 1 to `each_max`.
    pub(crate) fn heads(
        &self,
        may_start: impl Fn(&Group) -> bool,
        total: usize,
        each_max: usize,
    ) -> Jobs {
        let firsts = self.firsts_from(Group::default()).filter(|(group, _)| may_start(group));
        let firsts = Vec::from_iter(firsts);
        let count = (total / firsts.len().max(1)).clamp(1, each_max);

        let head = |(group, first): &(Group, Place)| {
            let all = (group.clone(), *first)..=(group.clone(), Place::last(first.priority));
            self.groups.range(all).take(count).map(|(_, place)| (*place, self.jobs[place]))
        };
        firsts.into_iter().flat_map(head).collect()
    }

    /// Walks the first place of each priority in each group, without visiting the other places.
    fn firsts_from(&self, group: Group) -> impl Iterator<Item = &(Group, Place)> {
        let first = self.groups.range((group, Place::first(Reverse(PRIORITY_MAX)))..).next();
        std::iter::successors(first, |(group, place)| {
            let last = (group.clone(), Place::last(place.priority));
            self.groups.range((Excluded(last), Unbounded)).next()
        })
    }

    /// Walks the jobs that wait for the end of their back-off, the earliest first.
    pub(crate) fn delayed(&self) -> impl Iterator<Item = (JobId, u64)> {
        self.delayed.iter().map(|(retry_at_ms, job)| (*job, *retry_at_ms))
    }

    /// Counts the jobs that are served before one that waits for a slot.
    ///
    /// Exact up to `RANK_EXACT`, and an estimate beyond. Its cost is a step for each of those, for
    /// each block, and for the jobs of one block: some hundreds with a hundred thousand jobs.
    pub(crate) fn rank(&self, job: &Job, ageing: Ageing) -> usize {
        let near = self.serving(ageing).take(RANK_EXACT).position(|it| it == job.id());
        near.unwrap_or_else(|| self.rank_far(job, ageing).max(RANK_EXACT))
    }

    fn rank_far(&self, job: &Job, ageing: Ageing) -> usize {
        let own = Place::of(job);
        let (begin, _) = self.block_of(own).expect("a waiting job is counted");
        let earlier = self.blocks.range(Place::first(own.priority)..begin);
        let in_earlier_blocks: usize = earlier.map(|(_, block)| block.jobs).sum();
        let ahead = in_earlier_blocks + self.jobs.range(begin..own).count();

        if let Some(ages) = ageing.ages.filter(|_| ageing.jobs > 0) {
            // Unlike `counts`, the blocks leave out the jobs in back-off.
            let mut waiting = [0; PRIORITIES];
            for (place, block) in &self.blocks {
                waiting[usize::from(place.priority.0)] += block.jobs;
            }
            return ages.estimate_rank(own.priority.0, ahead, &waiting, ageing.jobs);
        }

        let turn = own.turn(job.stamp, &ageing);
        let others = self.blocks.iter().filter(|(place, block)| {
            place.priority != own.priority && place.turn(block.stamp, &ageing) < turn
        });
        ahead + others.map(|(_, block)| block.jobs).sum::<usize>()
    }

    /// Adds a job. That its place is free is the caller's to know; in a snapshot the audit finds it.
    pub(crate) fn insert(&mut self, job: &Job, group: Group) {
        let place = Place::of(job);
        self.arrivals.insert((place.priority, place.sequence), job.id());
        self.counts[usize::from(place.priority.0)] += 1;
        if job.is_delayed() {
            self.delayed.insert((job.retry_at_ms, job.id()));
        } else {
            let waiting = Waiting { job: job.id(), stamp: job.stamp };
            self.groups.insert((group, place));
            if self.jobs.insert(place, waiting).is_none() {
                self.count_in(place, job.stamp);
            }
        }
    }

    pub(crate) fn remove(&mut self, job: &Job, group: Group) {
        let place = Place::of(job);
        let arrival = self.arrivals.remove(&(place.priority, place.sequence));
        assert_eq!(arrival, Some(job.id()), "a queued job is among the arrivals");
        self.counts[usize::from(place.priority.0)] -= 1;
        if job.is_delayed() {
            let entry = self.delayed.remove(&(job.retry_at_ms, job.id()));
            assert!(entry.is_some(), "a delayed job is among the delayed");
        } else {
            let waiting = self.jobs.remove(&place);
            assert!(waiting.is_some(), "a queued job has its place in the queue");
            self.groups.remove(&(group, place));
            self.count_out(place);
        }
    }

    /// Moves a job to another group, unless it is in its backoff.
    pub(crate) fn regroup(&mut self, job: &Job, from: Group, to: Group) {
        let place = Place::of(job);
        if self.groups.remove(&(from, place)).is_some() {
            self.groups.insert((to, place));
        }
    }

    /// Finds the block that a place belongs to: the last that begins at or before it.
    fn block_of(&self, place: Place) -> Option<(Place, Block)> {
        let first = Place::first(place.priority);
        let before = self.blocks.range(first..=place).next_back();
        before.map(|(begin, block)| (*begin, *block))
    }

    fn count_in(&mut self, place: Place, stamp: u64) {
        let (begin, mut block) = match self.block_of(place) {
            Some(found) => found,
            // Before all others of its priority: their first block begins here now.
            None => {
                let last = Place::last(place.priority);
                let next = self.blocks.range(place..=last).next().map(|(at, it)| (*at, *it));
                if let Some((at, _)) = next {
                    self.blocks.remove(&at);
                }
                let jobs = next.map_or(0, |(_, block)| block.jobs);
                (place, Block { jobs, stamp })
            }
        };
        block.jobs += 1;
        if block.jobs > BLOCK_JOBS_MAX {
            let half = block.jobs / 2;
            let middle = self.jobs.range(begin..).nth(half).expect("the block has more jobs");
            let upper = Block { jobs: block.jobs - half, stamp: middle.1.stamp };
            self.blocks.insert(*middle.0, upper);
            block.jobs = half;
        }
        self.blocks.insert(begin, block);
    }

    fn count_out(&mut self, place: Place) {
        let (begin, mut block) = self.block_of(place).expect("a waiting job is counted");
        assert!(block.jobs > 0);
        block.jobs -= 1;
        if block.jobs < BLOCK_JOBS_MIN {
            let last = Place::last(place.priority);
            let others = self.blocks.range(begin..=last).nth(1).map(|(at, it)| (*at, *it));
            if let Some((at, next)) = others
                && block.jobs + next.jobs <= 2 * BLOCK_JOBS_MIN
            {
                self.blocks.remove(&at);
                block.jobs += next.jobs;
            }
        }
        if block.jobs == 0 {
            self.blocks.remove(&begin);
        } else {
            self.blocks.insert(begin, block);
        }
    }

    /// Returns the job at a place; for the audit.
    pub(crate) fn at(&self, place: Place) -> Option<Waiting> {
        self.jobs.get(&place).copied()
    }

    /// Says whether a job waits for the end of its back-off; for the audit.
    pub(crate) fn is_delayed(&self, job: &Job) -> bool {
        self.delayed.contains(&(job.retry_at_ms, job.id()))
    }

    /// Says whether the counts agree with the jobs; for the audit.
    pub(crate) fn is_consistent(&self) -> bool {
        let mut left = self.jobs.keys().peekable();
        let mut begins = self.blocks.iter().peekable();
        while let Some((begin, block)) = begins.next() {
            let end = begins.peek().map(|(place, _)| **place);
            let mut jobs = 0;
            while let Some(place) = left.next_if(|place| end.is_none_or(|end| **place < end)) {
                if *place < *begin || place.priority != begin.priority {
                    return false;
                }
                jobs += 1;
            }
            if jobs != block.jobs || jobs == 0 {
                return false;
            }
        }
        let counted: usize = self.counts.iter().sum();
        left.next().is_none()
            && self.jobs.len() + self.delayed.len() == self.arrivals.len()
            && self.groups.len() == self.jobs.len()
            && counted == self.arrivals.len()
    }
}
