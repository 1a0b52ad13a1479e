//! Runs the probe jobs, samples the cluster, and checks what became of each probe.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use atelier_client::{
    Author, Client, Entropy, Error, JobId, JobInfo, JobRequest, NodeId, Phase, Role,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::entrance::Entrance;
use super::recording::{EntranceCheck, Outcome, Probe, Recording, Sample};

/// The tenant of probe jobs.
const TENANT: &str = "drill";
/// The width and height of a probe's image.
const SIDE: u32 = 64;
/// Probes overtake the queue, so that a backlog does not count as an outage.
const PRIORITY: u8 = 9;
/// The time between samples, and between requests through the entrance.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Probes that are checked at the same time.
const CHECKS_MAX: usize = 8;
/// The most jobs that one request lists or purges.
const PAGE_JOBS: u32 = 1_000;

pub(super) struct Monitor {
    /// Knows every member, as an application's client does.
    everyone: Client,
    /// Knows only the members that are not targets.
    survivors: Client,
    targets: Vec<NodeId>,
    /// The start of every probe's prompt, unique to this drill.
    prompt: String,
    first_seed: u64,
    start: Instant,
    recording: Mutex<Recording>,
}

impl Monitor {
    pub(super) fn new(everyone: Client, survivors: Client, targets: Vec<NodeId>) -> Arc<Self> {
        let prompt = format!("drill {} probe ", JobId::generate());
        let first_seed = Entropy::os().draw() >> 32;
        let (start, recording) = (Instant::now(), Mutex::default());
        Arc::new(Self { everyone, survivors, targets, prompt, first_seed, start, recording })
    }

    pub(super) fn now_ms(&self) -> u64 {
        super::millis(self.start.elapsed())
    }

    pub(super) fn recording(&self) -> MutexGuard<'_, Recording> {
        self.recording.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the recording meets a condition, and returns whether it did within `limit`.
    pub(super) async fn until(&self, limit: Duration, is_met: impl Fn(&Recording) -> bool) -> bool {
        let poll = async {
            while !is_met(&self.recording()) {
                sleep(SAMPLE_INTERVAL / 4).await;
            }
        };
        timeout(limit, poll).await.is_ok()
    }

    /// Submits probes at a fixed rate, whatever became of earlier ones, until it is dropped.
    pub(super) async fn submit_probes(self: Arc<Self>, every: Duration) {
        let mut ticks = interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut recording = self.recording();
            let (number, job) = (recording.probes.len(), JobId::generate());
            recording.probes.push(Probe::new(job, self.now_ms()));
            tokio::spawn(self.clone().run_probe(number, job));
        }
    }

    async fn run_probe(self: Arc<Self>, number: usize, job: JobId) {
        let request = JobRequest::new(format!("{}{number}", self.prompt)).job_id(job);
        // Distinct images, so that a copy of one cannot stand in for another.
        let seed = self.first_seed + number as u64;
        let request = request.width(SIDE).height(SIDE).steps(1).seed(seed);
        let request = request.tenant(TENANT).priority(PRIORITY);
        let accepted = match self.everyone.submit_request(&request).await {
            Ok(accepted) => accepted,
            Err(error) => return self.recording().last_error = Some(error.to_string()),
        };
        self.update(number, |probe| {
            (probe.accepted_ms, probe.outcome) = (Some(self.now_ms()), Outcome::Unfinished);
        });
        match self.survivors.wait_info(&accepted).await.map(JobInfo::into_summary) {
            Ok(job) if job.phase == Phase::Succeeded => self.update(number, |probe| {
                (probe.finished_ms, probe.node) = (Some(self.now_ms()), job.node);
                (probe.outcome, probe.ended) = (Outcome::Succeeded, Some(job));
            }),
            Ok(job) => {
                self.recording().last_error = Some(job.error);
                self.update(number, |probe| probe.outcome = Outcome::Failed);
            }
            Err(Error::NotFound { .. }) => self.update(number, |it| it.outcome = Outcome::Lost),
            Err(error) => self.recording().last_error = Some(error.to_string()),
        }
    }

    fn update(&self, number: usize, change: impl FnOnce(&mut Probe)) {
        change(&mut self.recording().probes[number]);
    }

    pub(super) async fn take_samples(self: Arc<Self>) {
        loop {
            if let Ok(Ok(sample)) = timeout(SAMPLE_TIMEOUT, self.sample()).await {
                self.recording().samples.push(sample);
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    async fn sample(&self) -> Result<Sample, Error> {
        let (status, regions) =
            tokio::try_join!(self.survivors.status(), self.survivors.regions())?;
        let members = || status.members.iter();
        let is_dead = |node: NodeId| {
            members().any(|member| member.node == node && !member.alive)
                || regions.workers.iter().any(|it| it.node == node && it.unresponsive)
        };
        let standby = || members().filter(|member| !self.targets.contains(&member.node));
        // A node that cannot reach its leader reports only itself as alive.
        let is_confirmed = members().filter(|member| member.alive).count() > 1
            || members().filter(|member| member.role == Role::Voter).count() == 1;
        Ok(Sample {
            at_ms: self.now_ms(),
            leader: members().find(|it| is_confirmed && it.leader && it.alive).map(|it| it.node),
            active_region: regions.active.clone(),
            targets_down: self.targets.iter().filter(|node| is_dead(**node)).count(),
            standby_leases: standby().map(|member| member.leases).sum(),
            standby_slots: standby().map(|member| member.slots).sum(),
            queued: status.queued,
        })
    }

    pub(super) async fn check_entrance(self: Arc<Self>, entrance: Arc<Entrance>) {
        let mut requests = JoinSet::new();
        loop {
            let (monitor, entrance) = (self.clone(), entrance.clone());
            requests.spawn(async move {
                let (sent_ms, ok) = (monitor.now_ms(), entrance.check().await.is_ok());
                monitor.recording().entrance.push(EntranceCheck { sent_ms, ok });
            });
            while requests.try_join_next().is_some() {}
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Reads finished images from the moment that the cluster serves without the targets.
    ///
    /// Nothing is read earlier, because a read may leave a copy on a surviving node.
    pub(super) async fn read_images_in_outage(self: Arc<Self>) {
        let has_recovered = |recording: &Recording| {
            recording.outage.as_ref().is_some_and(|it| recording.accepted_after(it.start).is_some())
        };
        self.until(Duration::MAX, has_recovered).await;
        loop {
            self.read_images().await;
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    async fn read_images(&self) {
        let unread = |(number, probe): (usize, &Probe)| {
            let is_unread = probe.outcome == Outcome::Succeeded && probe.read_ms.is_none();
            is_unread.then(|| Some((number, probe.ended.clone()?))).flatten()
        };
        let unread: Vec<_> =
            self.recording().probes.iter().enumerate().filter_map(unread).collect();
        let read =
            stream::iter(unread).for_each_concurrent(CHECKS_MAX, |(number, job)| async move {
                match self.survivors.fetch(&job).await {
                    Ok(_) => self.update(number, |probe| probe.read_ms = Some(self.now_ms())),
                    Err(_) => self.update(number, |probe| probe.outcome = Outcome::Unreadable),
                }
            });
        read.await;
    }

    /// Checks that the cluster has every accepted probe exactly once, and reads the unread images.
    pub(super) async fn verify(&self) -> Result<(), Error> {
        let accepted =
            |(number, probe): (usize, &Probe)| probe.accepted_ms.map(|_| (number, probe.job));
        let accepted: Vec<_> =
            self.recording().probes.iter().enumerate().filter_map(accepted).collect();
        let look_up = |(number, job)| async move {
            match self.everyone.job_info(job).await {
                Ok(job) => Ok(job.log_index),
                Err(Error::NotFound { .. }) => {
                    self.update(number, |probe| probe.outcome = Outcome::Lost);
                    Ok(u64::MAX)
                }
                Err(error) => Err(error),
            }
        };
        let found = stream::iter(accepted).map(look_up).buffer_unordered(CHECKS_MAX);
        let indexes: Vec<u64> = found.try_collect().await?;
        self.read_images().await;
        self.find_duplicates(indexes.into_iter().min().unwrap_or(u64::MAX)).await
    }

    /// Looks for a second job with a probe's prompt, among the jobs since a log index.
    async fn find_duplicates(&self, since: u64) -> Result<(), Error> {
        let (mut jobs, mut numbers, mut after) = (BTreeSet::new(), BTreeSet::new(), String::new());
        loop {
            let page = self.everyone.job_infos("", &[], PAGE_JOBS, &after).await?;
            for job in page.jobs.iter().filter(|job| jobs.insert(job.job)) {
                let prompt = job.parameters.as_ref().map_or("", |image| &image.prompt);
                let number = prompt.strip_prefix(&self.prompt).and_then(|it| it.parse().ok());
                if let Some(number) = number.filter(|number: &usize| !numbers.insert(*number))
                    && let Some(probe) = self.recording().probes.get_mut(number)
                {
                    probe.outcome = Outcome::Duplicated;
                }
            }
            match page.next {
                Some(next) if page.jobs.iter().any(|job| job.log_index >= since) => after = next,
                _ => return Ok(()),
            }
        }
    }

    /// Cancels the probes that may still run, so that none outlives the drill.
    pub(super) async fn cancel_unfinished(&self) {
        let is_open =
            |probe: &&Probe| matches!(probe.outcome, Outcome::Unfinished | Outcome::NotAccepted);
        let open: Vec<_> =
            self.recording().probes.iter().filter(is_open).map(|it| it.job).collect();
        // An error means that the job has ended or was never accepted.
        let cancel = |job| async move { drop(self.everyone.cancel(job).await) };
        stream::iter(open).for_each_concurrent(CHECKS_MAX, cancel).await;
    }

    /// Deletes the probes and their images.
    pub(super) async fn purge(&self, author: &Author) -> Result<(), Error> {
        let jobs: Vec<_> = self.recording().probes.iter().map(|probe| probe.job).collect();
        for page in jobs.chunks(PAGE_JOBS as usize) {
            self.everyone.purge(page, author).await?;
        }
        Ok(())
    }
}
