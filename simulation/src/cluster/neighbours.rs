//! Other clusters with the live one's name and storage: restored copies, and empty ones.
//!
//! Each is one node on a network of its own, with another class of engine. It archives and backs up
//! as any cluster does, and the bucket's checker sees what that does to the live cluster's objects.

use super::caller::Caller;
use super::chronicle::{Chronicle, Event};
use super::clients::{self, submission};
use super::clock::HostClock;
use super::context::{Context, retry};
use super::engine::{FAULTY_JOB, has_word};
use super::features::{Feature, Key, Task};
use super::fleet::{Fleet, TTL_DEFAULT_S};
use super::hardware::{Hardware, Setup, address, keep_full};
use super::network::{Network, SimulatedDial};
use super::plan::Shape;
use super::pools::client::check_restored;
use super::rest::{Broken, id_in_state};
use super::sizes::waits_for_larger_worker;
use super::webhooks::Receiver;
use super::{Since, backups, orders};
use crate::checkers::pools::POOL;
use atelier_backup::{Backup, BucketError, RestoreError, RestoreTarget, restore_into};
use atelier_client::{Client, JobRequest, Phase as Ended};
use atelier_fleet::client::RemoteWorker;
use atelier_peer::peer::Peer;
use atelier_ports::Log;
use atelier_ports::tasks::Group;
use atelier_state::{Job, NodeId, Phase, State};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The number of a neighbour's own job. No job of the live cluster may have it.
const JOB: u64 = 790_000;
/// How long a neighbour's operator waits for its backups.
const BACKUPS_MAX: Duration = Duration::from_secs(20);
/// Half of the restores take place this much later, which is beyond the age limit of jobs.
const OLD_BACKUP_MS: i64 = 8 * 24 * 60 * 60 * 1_000;

/// Runs the rehearsals and namesakes of a plan, one after another.
pub(super) fn play(context: &Arc<Context>) -> impl Future<Output = Infallible> + use<> {
    let is_own = |(_, task): &(u64, Task)| matches!(task, Task::Rehearse | Task::StartNamesake);
    let tasks: Vec<_> =
        context.plan.tasks().filter(is_own).filter(|_| context.bucket().is_some()).collect();
    let (context, pending) =
        (context.clone(), context.pending("a neighbouring cluster".to_owned()));
    async move {
        for (number, (at_ms, task)) in (1..).zip(tasks) {
            context.sleep_until(at_ms).await;
            context.onlooker.tell(Event::Act { text: format!("{task:?}") });
            let done = match task {
                Task::Rehearse => restore(&context, number, false).await,
                _ => start_empty(&context, number).await,
            };
            match done {
                Ok(true) => context.count(&format!("operator {}", task.name())),
                Ok(false) => {}
                Err(why) => context.onlooker.accuse("restore", why),
            }
        }
        drop(pending);
        std::future::pending().await
    }
}

/// Loses every disk, starts again with empty ones, and then restores the lost cluster.
pub(super) async fn wipe_all(context: &Context) -> Result<(), Broken> {
    let is_planned = context.plan.tasks().any(|(_, task)| task == Task::WipeAll);
    let Some(bucket) = context.bucket().filter(|it| is_planned && !it.retained().is_empty()) else {
        return Ok(());
    };
    let id = context.newest().map(|view| view.state.cluster().id);
    context.hosts.iter().for_each(|host| host.hold());
    let number = context.plan.acts.len() as u64 + 1;
    start_empty(context, number).await.map_err(|why| ("restore", why))?;
    match Group::new(0).member(backups::fetch(&bucket.copy(), "")).await {
        Err(RestoreError::Bucket(BucketError::SeveralClusters(_))) => {}
        Ok(backup) if Some(backup.state.cluster().id) == id => {}
        other => return Err(("restore", format!("it selects {:?}", other.map(|it| it.path)))),
    }
    restore(context, number + 1, true).await.map_err(|why| ("restore", why))?;
    context.count(&format!("operator {}", Task::WipeAll.name()));
    bucket.violation().map_or(Ok(()), |detail| Err(("storage", detail)))
}

async fn start_empty(context: &Context, number: u64) -> Result<bool, String> {
    let mut node = Neighbour::new(context, number);
    node.start().await?;
    node.use_storage().await;
    node.check_owner().map(|()| true)
}

/// Restores the newest complete backup, if there is one. With `is_last`, the storage has no faults.
async fn restore(context: &Context, number: u64, is_last: bool) -> Result<bool, String> {
    let Some((bucket, newest)) =
        context.bucket().and_then(|it| Some((it.copy(), it.retained().pop()?)))
    else {
        return Ok(false);
    };
    let mut node = Neighbour::new(context, number);
    if context.plan.shape.seed.is_multiple_of(2) {
        node.hardware.clock.skew(OLD_BACKUP_MS);
    }
    let restore = async {
        let backup = backups::fetch(&bucket, &newest.directory).await?;
        node.restore(&backup).await.map(|()| backup.state)
    };
    let restored = node.group.member(restore).await;
    let state = restored.map_err(|error| format!("{}: {error}", newest.directory))?;
    if state.auth().key_named(Key::Root.name()).is_some() {
        node.operator.use_key(Key::Root);
    }
    node.start().await?;
    node.check_restored(&state).await.map_err(|why| format!("{}: {why}", newest.directory))?;
    node.check_retained(&state).map_err(|why| format!("{}: {why}", newest.directory))?;
    node.finish_workflows(&state).await.map_err(|why| format!("{}: {why}", newest.directory))?;
    let results = context.ledger().results.clone();
    for mut result in results.into_iter().filter(|it| is_last && it.order.keep) {
        // The id may name another run than the one that is archived; the image must still be there.
        let job = state.job(id_in_state(orders::FIRST + result.order.number));
        result.is_reused = result.order.reuse || job.is_some_and(|job| !job.phase.is_terminal());
        let client = node.client();
        let read = retry(|_| result.read(&client)).await.unwrap_or(Err("no response".to_owned()));
        read.map_err(|why| format!("the kept result of order {}: {why}", result.order.number))?;
    }
    node.use_storage().await;
    node.check_owner().map(|()| true)
}

struct Neighbour<'a> {
    context: &'a Context,
    network: Network,
    operator: Caller,
    hardware: Hardware,
    group: Group,
    peer: Option<Peer>,
}

impl<'a> Neighbour<'a> {
    fn new(context: &'a Context, number: u64) -> Neighbour<'a> {
        let (live, origin) = (&context.plan.shape, context.origin);
        let since: Since = Arc::new(move || origin.elapsed());
        // The low bits of the seed decide the retention, which is the same everywhere.
        let seed = live.seed ^ (number << 48);
        let shape = Shape {
            seed,
            peers: 1,
            spares: 0,
            level: 0,
            odd_node: 0,
            sites: None,
            fleet: None,
            busy: None,
            classes: 2,
            step_ms: 5,
            ..live.clone()
        };
        // A restored copy has the backup's webhooks, but its jobs may end differently.
        let (features, receiver) = (Vec::new(), Receiver::default());
        let setup = Setup { features, receiver, cluster: number, ..context.setup.clone() };
        let hardware = Hardware::new(1, &shape, &setup, None, HostClock::new(since.clone()));
        hardware.device.heal();
        let network = Network::new(seed, Chronicle::new(since));
        let (operator, group) = (Caller::new(&network, None), hardware.group(1));
        Neighbour { context, network, operator, hardware, group, peer: None }
    }

    async fn restore(&self, backup: &Backup) -> Result<(), RestoreError> {
        let Hardware { disk, shelf, files, clock, .. } = &self.hardware;
        let data =
            files.as_ref().map(|files| files.data()).unwrap_or_else(|| "/no-model-files".into());
        let target = RestoreTarget { data, node: Some(NodeId(1)), address: address(1) };
        let now_ms = atelier_ports::Clock::wall_ms(clock);
        let chance = (self.context.now_ms() as u32).to_le_bytes();
        restore_into(backup, &target, (shelf, || Ok(disk.open())), now_ms, chance).await?;
        disk.kill();
        Ok(())
    }

    async fn start(&mut self) -> Result<(), String> {
        let dial = Arc::new(SimulatedDial { network: self.network.clone(), from: address(1) });
        let (config, outside) = (self.hardware.config(1), self.hardware.outside(1, dial));
        let start = Peer::start_with(&config, outside, None, self.hardware.overrides(1));
        let started = self.group.member(start).await;
        let peer =
            self.peer.insert(started.map_err(|error| format!("it does not start: {error}"))?);
        self.network.join(address(1), peer.routes(), self.group.clone());
        let ready = timeout(Duration::from_secs(60), peer.ready()).await;
        ready.map_err(|_| format!("it is not ready: {}", peer.unready_reasons().join(", ")))
    }

    /// Checks that a restored node finishes the backup's jobs on the stable version, and is as closed.
    async fn check_restored(&self, backup: &State) -> Result<(), String> {
        match retry(|_| self.generate(submission(JOB))).await {
            Some(Ended::Succeeded) => {}
            other => return Err(format!("a new job ends as {other:?}")),
        }
        let unfinished =
            backup.jobs().filter(|(_, it)| !it.phase.is_terminal() && it.submit.queue.is_none());
        let unfinished: Vec<_> = unfinished.map(|(id, _)| *id).collect();
        let finished = |_| async {
            let is_over = |state: &State| {
                let mut jobs = unfinished.iter().filter_map(|id| state.job(*id));
                jobs.all(|job| job.phase.is_terminal() || waits_for_larger_worker(state, job))
            };
            self.state().filter(is_over)
        };
        let state = retry(finished).await.ok_or("its unfinished jobs do not end")?;
        for job in unfinished.iter().filter_map(|id| state.job(*id)) {
            let is_valid = !has_word(&job.submit.parameters, FAULTY_JOB);
            let last_error = job.attempts.last().filter(|_| is_valid && job.phase == Phase::Failed);
            if let Some(attempt) = last_error {
                return Err(format!("job {} fails: {}", job.id(), attempt.error));
            }
            (job.phase == Phase::Succeeded).then(|| self.context.count("a restored job finishes"));
        }
        let stable = backup.registry().active_version().filter(|_| backup.registry().pinned);
        let model = state.job(id_in_state(JOB)).and_then(|job| job.model.as_ref());
        if stable.is_some_and(|stable| model != Some(stable.manifest.label())) {
            return Err(format!("a new job runs on {model:?}, which is not the stable version"));
        }
        if state.registry().rollout_in_progress().is_some() {
            return Err("it goes on with a rollout".to_owned());
        }
        backup
            .registry()
            .rollout_in_progress()
            .inspect(|_| self.context.count("a restore ends a rollout"));
        let anonymous = clients::client(&Caller::new(&self.network, None), "visitor", 0, &[1]);
        if backup.auth().is_closed() && anonymous.job_infos("", &[], 1, "").await.is_ok() {
            return Err("it is open, and the cluster was closed".to_owned());
        }
        Ok(())
    }

    /// Checks that the backup's finished images are there, however old it is.
    fn check_retained(&self, backup: &State) -> Result<(), String> {
        let state = self.state().ok_or("it does not run")?;
        let is_at_limit = backup.terminal_count() >= backup.settings().retention_jobs() / 2;
        match backup.succeeded().find(|(id, _)| state.job(**id).is_none()) {
            Some((id, _)) if !is_at_limit => Err(format!("job {id} is purged after the restore")),
            _ => Ok(()),
        }
    }

    /// Starts a worker of the pool, and checks that the backup's unfinished workflows end on it. Those
    /// whose model it lacks may wait for another worker.
    async fn finish_workflows(&self, backup: &State) -> Result<(), String> {
        let unfinished = backup.jobs().filter(|(_, it)| !it.phase.is_terminal());
        let unfinished = unfinished.filter(|(_, it)| it.submit.is_workflow()).map(|(id, _)| *id);
        let unfinished = Vec::from_iter(unfinished);
        if unfinished.is_empty() {
            return Ok(());
        }
        let fleet = Some(Fleet { workers: 2, ttl_s: TTL_DEFAULT_S, only_engines: false });
        let live = self.context.plan.shape.clone();
        let shape =
            Shape { peers: 1, spares: 0, sites: None, fleet, busy: None, step_ms: 5, ..live };
        let setup = Setup { features: vec![Feature::Pool], ..Setup::default() };
        let machine = *shape.pool_workers().start();
        let hardware = Hardware::new(machine, &shape, &setup, None, self.hardware.clock.clone());
        let dial = SimulatedDial { network: self.network.clone(), from: address(machine) };
        let (parts, options) = hardware.worker(1, Arc::new(dial));
        let models = shape.pool_models(machine);
        let is_settled = |state: &State, job: &Job| {
            let is_awaiting = state.pool(POOL).is_some_and(|pool| !pool.awaited.is_empty());
            let lacks_model =
                self.context.workflow(job.id()).is_none_or(|it| !models.contains(&it.model));
            job.phase.is_terminal() || (is_awaiting && lacks_model)
        };
        let ended = |_| async {
            self.state().filter(|state| {
                unfinished.iter().filter_map(|id| state.job(*id)).all(|job| is_settled(state, job))
            })
        };
        let work = async {
            let worker =
                RemoteWorker::start(parts, options).await.map_err(|end| end.to_string())?;
            let state = retry(ended).await;
            worker.stop().await;
            state.ok_or("its unfinished workflows do not end".to_owned())
        };
        let state = self.group.member(work).await?;
        let jobs = unfinished.iter().filter_map(|id| state.job(*id));
        let mut ended = jobs.filter(|job| job.phase.is_terminal());
        ended.try_for_each(|job| check_restored(self.context, job, models))
    }

    /// Keeps other results under the ids of the live cluster's, and backs up until retention applies.
    async fn use_storage(&self) {
        let results = self.context.ledger().results.clone();
        for result in results.iter().filter(|it| it.order.keep).take(3) {
            let job = submission(orders::FIRST + result.order.number).idempotency_key("");
            let job = job.tenant(result.tenant.name()).keep(true);
            let _ = timeout(BACKUPS_MAX, self.generate(job)).await;
        }
        let back_up = async {
            for _ in 0..=keep_full(&self.context.plan.shape) {
                let _ = self.client().back_up_to_storage(true).await;
            }
        };
        let _ = timeout(BACKUPS_MAX, back_up).await;
    }

    /// Checks that it has written only below its own id.
    fn check_owner(&self) -> Result<(), String> {
        let both = self.hardware.bucket().zip(self.state());
        both.map_or(Ok(()), |(bucket, state)| bucket.check_owner(&[state.cluster().id]))
    }

    async fn generate(&self, job: JobRequest) -> Option<Ended> {
        let client = self.client();
        Some(client.wait_info(&client.submit_request(&job).await.ok()?).await.ok()?.phase)
    }

    fn client(&self) -> Client {
        clients::client(&self.operator, "operator", 0, &[1])
    }

    fn state(&self) -> Option<State> {
        Some(self.peer.as_ref()?.raft().view().borrow().state.clone())
    }
}

impl Drop for Neighbour<'_> {
    fn drop(&mut self) {
        self.network.leave(&address(1));
        self.group.kill();
    }
}
