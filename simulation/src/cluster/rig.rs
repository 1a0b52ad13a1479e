//! One run: starts the machines, lets clients and faults at them, heals, and demands rest.

use super::blob_monitor::BlobMonitor;
use super::bucket::{Bucket, FAST_MS};
use super::caller::Caller;
use super::chronicle::{Chronicle, Event};
use super::clients::{self, Told};
use super::clock::HostClock;
use super::context::Context;
use super::diary::{Diary, Serving};
use super::eye::Onlooker;
use super::features::Feature;
use super::files::Scratch;
use super::fleet::{self, FleetMonitor};
use super::hardware::{Hardware, Setup, address, keep_full};
use super::harm;
use super::host::Host;
use super::network::{Cut, Network};
use super::operator::{self, Desk};
use super::plan::{Fault, FaultKind, Plan};
use super::rest::{Broken, Rest, draw_fresh};
use super::site_monitor::SiteMonitor;
use super::sites::Site;
use super::versions::{self, Defect};
use super::{Plant, Run, Since};
use super::{
    backups, clones, deeds, erasure, greedy, intruder, neighbours, orders, pools, progress,
    regeneration, results, success, survival, tasks, webhooks,
};
use super::{small_disks, unmounts};
use crate::checkers;
use crate::checkers::linear::{Sight, Tally};
use crate::checkers::raft::Glance;
use crate::world::{Failure, Rng};
use atelier_state::limits::FEATURES;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Between two questions for what the eye has seen, and whether all has come to rest.
const LOOK: Duration = Duration::from_millis(200);

/// A run under way.
pub(crate) struct Rig {
    context: Arc<Context>,
    told: Told,
    desk: Desk,
    diary: Diary,
    chronicle: Chronicle,
    tally: Tally,
    sites: Option<SiteMonitor>,
    fleet: FleetMonitor,
    blobs: BlobMonitor,
    reached: BTreeMap<String, u64>,
}

impl Rig {
    pub(crate) fn new(plan: &Plan, plant: Option<Plant>) -> Rig {
        let origin = Instant::now();
        let since: Since = Arc::new(move || origin.elapsed());
        let chronicle = Chronicle::new(since.clone());
        let network = Network::new(plan.shape.seed, chronicle.clone());
        let onlooker = Onlooker::new(chronicle.clone());
        let around = (&network, &onlooker);
        let clock = || HostClock::new(since.clone());
        let (shape, features) = (&plan.shape, plan.features());
        let bucket =
            features.contains(&Feature::Bucket).then(|| Bucket::new(shape.seed, keep_full(shape)));
        let bucket =
            bucket.map(|it| if unmounts::has_directory(plan) { it.into_directory() } else { it });
        let scratch = shape.versioned.then(|| Arc::new(Scratch::new(shape.seed)));
        let setup = Setup { features, bucket, scratch, ..Setup::default() };
        let host = |id| Arc::new(Host::new(id, (shape, &setup), plant, around, clock()));
        let hosts = (1..=shape.machines()).map(host).collect();
        let diary = {
            let onlooker = onlooker.clone();
            Diary::new(since.clone(), move |index| onlooker.see(Glance::Acknowledged { index }))
        };
        let (plan, operator, ledger) =
            (plan.clone(), Caller::new(&network, None), Default::default());
        let context =
            Arc::new(Context { plan, setup, network, operator, hosts, onlooker, origin, ledger });
        prepare(&context);
        context.setup.receiver.start(&context);
        Rig {
            sites: SiteMonitor::new(&context),
            fleet: FleetMonitor::default(),
            blobs: BlobMonitor::default(),
            context,
            told: Told::default(),
            desk: Desk::default(),
            diary,
            chronicle,
            tally: Tally::default(),
            reached: BTreeMap::new(),
        }
    }

    /// Has the chronicle tell what entries change.
    pub(crate) fn telling(self) -> Rig {
        self.context.onlooker.tell_changes();
        self
    }

    pub(crate) async fn play(mut self) -> Run {
        let context = self.context.clone();
        let Context { plan, network, hosts, onlooker, origin, .. } = &*context;
        let neighbours = neighbours::play(&context);
        let violation = tokio::select! {
            biased;
            ended = self.course() => ended.err(),
            never = neighbours => match never {},
        };
        self.reached.extend(context.ledger().counts.clone());
        let (hash, calls) = network.trace();
        let accepted = self.told.all().values().filter(|answers| answers.accepted).count();
        let virtual_ms = origin.elapsed().as_millis();
        let run = Run {
            violation,
            operations: self.diary.operations(),
            tally: self.tally,
            glances: onlooker.glances(),
            events: self.chronicle.events(),
            hash,
            faults: plan.faults_by_kind(),
            failed: hosts.iter().map(|host| host.hardware.disk.failed()).sum(),
            acts: self.desk.done(),
            reached: self.reached,
            calls,
            accepted: u64::try_from(accepted).expect("a usize fits"),
            entries: onlooker.committed(),
            virtual_ms: u64::try_from(virtual_ms).expect("virtual time is short"),
        };
        hosts.iter().for_each(|host| host.crash());
        run
    }

    async fn course(&mut self) -> Result<(), Broken> {
        let context = self.context.clone();
        let Context { plan, hosts, onlooker, .. } = &*context;
        self.start();
        // Each act has its time, so this ends.
        while context.now_ms() < plan.shape.heal_ms || !self.desk.has_ended() {
            self.look()?;
            sleep(LOOK).await;
        }
        hosts.iter().for_each(|host| host.hardware.device.heal());
        small_disks::heal(&context);
        context.bucket().inspect(|bucket| bucket.set_latency(FAST_MS));
        self.converge().await?;
        success::judge(&context)?;
        pools::judge(&context).await?;
        self.converge().await?;
        webhooks::judge(&context)?;
        greedy::judge(&context)?;
        self.rest().judge_members(self.desk.belongs())?;
        self.rest().judge()?;
        let members = self.rest().members().map_err(|why| ("liveness", why))?;
        let members: Vec<u64> = members.iter().map(|host| host.id).collect();
        draw_fresh(&context.operator, plan.shape.seed, &members, onlooker).await?;
        intruder::judge(&context)?;
        results::judge(&context, &members).await?;
        regeneration::judge(&context, &members).await?;
        erasure::judge(&context, &members).await?;
        backups::judge(&context, &members).await?;
        self.converge().await?;
        self.blobs.finish(&context)?;
        self.reached = self.rest().judge_log()?;
        if let Some(sites) = self.sites.take() {
            self.reached.extend(sites.finish()?);
        }
        self.tally = checkers::judge_operations(&self.diary.operations(), Sight::Clients)
            .map_err(|violation| (violation.property, violation.detail))?;
        neighbours::wipe_all(&context).await
    }

    /// Starts the machines, the clients, the operator and the faults.
    fn start(&self) {
        let Context { plan, hosts, operator: caller, origin, .. } = &*self.context;
        for host in hosts {
            let host = host.clone();
            tokio::spawn(async move { host.start().await });
        }
        fleet::play(&self.context);
        clients::play(plan, caller, &self.told, &self.diary, *origin);
        let serving = |host: &Arc<Host>| (host.id, host.clone() as Arc<dyn Serving>);
        let serving = hosts.iter().filter(|it| !it.hardware.is_ephemeral()).map(serving).collect();
        deeds::play(plan, caller, &serving, (&self.told, &self.diary), *origin);
        operator::play(plan, caller, hosts, (&self.desk, &self.chronicle), *origin);
        tasks::play(&self.context);
        progress::watch(&self.context);
        orders::play(&self.context);
        greedy::set_limit(&self.context);
        for fault in plan.faults.clone() {
            tokio::spawn(befall(fault, self.context.clone()));
        }
    }

    async fn converge(&mut self) -> Result<(), Broken> {
        let rest_by = Instant::now() + Duration::from_millis(self.context.plan.shape.settle_ms);
        loop {
            self.look()?;
            let sites_rest = |()| self.sites.as_ref().map_or(Ok(()), SiteMonitor::rests);
            let rests = self.rest().rests().and_then(|()| self.context.rests());
            let rests = rests.and_then(|()| fleet::rests(&self.context));
            let rests = rests.and_then(|()| pools::rests(&self.context));
            let rests = rests.and_then(|()| greedy::rests(&self.context));
            let rests = rests.and_then(|()| webhooks::rests(&self.context));
            let rests = rests.and_then(sites_rest).map_err(|why| ("liveness", why));
            let Err((property, why)) = rests.and_then(|()| self.check_survival()) else {
                return Ok(());
            };
            if Instant::now() >= rest_by {
                return Err((property, self.context.onlooker.explained(why)));
            }
            sleep(LOOK).await;
        }
    }

    fn check_survival(&self) -> Result<(), Broken> {
        let members = self.rest().members().map_err(|why| ("liveness", why))?;
        survival::check(&self.context, &members).map_err(|why| ("survival", why))
    }

    fn look(&mut self) -> Result<(), Broken> {
        let context = &self.context;
        context.hosts.iter().for_each(|host| host.reap());
        let is_upgrading = || context.newest().is_none_or(|view| view.state.features() < FEATURES);
        if self.desk.is_changing() || context.plan.shape.level > 0 && is_upgrading() {
            context.note_change();
        }
        if let Some(Err((property, detail))) = self.sites.as_mut().map(SiteMonitor::check) {
            context.onlooker.accuse(property, detail);
        }
        if let Err((property, detail)) = self.fleet.check(context) {
            context.onlooker.accuse(property, detail);
        }
        if let Err((property, detail)) = self.blobs.check(context).and(small_disks::check(context))
        {
            context.onlooker.accuse(property, detail);
        }
        if let Some((busy, first_ms)) = context.plan.shape.busy.zip(context.plan.replacements_ms())
        {
            let is_near = context.now_ms().abs_diff(first_ms) < 1_000;
            let is_slow = is_near || context.now_ms() > first_ms && self.desk.is_changing();
            context.network.slow_transfers(if is_slow { busy.transfer_ms } else { 0 });
        }
        if let Some(detail) = context.bucket().and_then(Bucket::violation) {
            context.onlooker.accuse("storage", detail);
        }
        context.onlooker.verdict()
    }

    fn rest(&self) -> Rest<'_, Host> {
        let Context { plan, hosts, onlooker, .. } = &*self.context;
        Rest { plan, machines: hosts, told: &self.told, onlooker }
    }
}

/// Spreads the machines over their sites, fills their folders, and slows the links and the bucket.
fn prepare(context: &Context) {
    let Context { plan, hosts, network, .. } = context;
    network.set_bandwidth(plan.shape.link_bytes_per_s);
    if plan.shape.sites.is_some() {
        let latency_ms = Rng::of(plan.shape.seed, "distance").between(1..=15);
        let sites = hosts.iter().map(|host| (address(host.id), Site::of(host.id)));
        network.spread(sites.collect(), Duration::from_millis(latency_ms));
    }
    if let Some((bucket, busy)) = context.bucket().zip(plan.shape.busy) {
        bucket.set_latency(busy.bucket_ms);
    }
    let mut files = hosts.iter().filter_map(|host| host.hardware.files.as_ref());
    files.next().inspect(|first| first.install_folder_lora());
    for others in files {
        for (version, defect) in plan.versions().filter(|it| it.1 == Some(Defect::TooLarge)) {
            let blobs = versions::manifest(version, defect).blobs();
            blobs
                .into_iter()
                .filter(|it| Defect::of([*it]).is_some())
                .for_each(|it| others.refuse(it));
        }
    }
}

/// Lets a fault begin, last and end.
async fn befall(fault: Fault, context: Arc<Context>) {
    let network = &context.network;
    context.sleep_until(fault.at_ms).await;
    let until = context.origin + Duration::from_millis(fault.at_ms + fault.for_ms);
    network.note(&format!("{} begins", fault.kind.name()));
    network.tell(Event::Fault { text: fault.kind.to_string(), for_ms: fault.for_ms });
    fleet::watch_leases(&context, &fault);
    match fault.kind {
        FaultKind::Outage { site, how } => {
            let parts = how.parts(site, context.hosts.len() as u64).into_iter();
            futures_util::future::join_all(parts.map(|kind| inject(kind, &context, until))).await;
        }
        FaultKind::Bucket { how } => {
            if unmounts::may_begin(&context, how) {
                context.bucket().inspect(|bucket| bucket.set_fault(Some(how)));
            }
            sleep_until(until).await;
            context.bucket().inspect(|bucket| bucket.set_fault(None));
        }
        FaultKind::LostImage => results::lose_image(&context).await,
        FaultKind::DamagedFiles { peer } => damage_files(&context, peer),
        FaultKind::Clone { peer } => clones::run(&context, peer, until).await,
        FaultKind::Stop { peer } => fleet::stop(&context, peer, until).await,
        FaultKind::Detach { peer, refused } => fleet::detach(&context, peer, refused, until).await,
        kind => inject(kind, &context, until).await,
    }
    network.note(&format!("{} ends", fault.kind.name()));
}

fn damage_files(context: &Context, machine: u64) {
    let others = context.permanent_hosts().filter(|host| host.id != machine);
    let others: Vec<_> = others.filter_map(|host| host.hardware.files.as_ref()).collect();
    let has_copies = |digest| others.iter().filter(|files| files.holds(digest)).count() >= 2;
    if context.host(machine).hardware.files.as_ref().is_some_and(|it| it.damage(has_copies) > 0) {
        context.count("a model file is damaged");
    }
}

async fn inject(kind: FaultKind, context: &Context, until: Instant) {
    let Context { hosts, network, onlooker, .. } = context;
    match kind.peer() {
        Some(peer) => {
            let host = &hosts[usize::try_from(peer - 1).expect("a peer of the plan")];
            befall_machine(kind, host, until, onlooker).await;
        }
        None if kind == FaultKind::PowerCut => {
            hosts.iter().for_each(|host| host.hold());
            sleep_until(until).await;
            futures_util::future::join_all(hosts.iter().map(|host| host.release())).await;
        }
        None => befall_network(kind, hosts.len() as u64, until, network).await,
    }
}

async fn befall_machine(kind: FaultKind, host: &Host, until: Instant, onlooker: &Onlooker) {
    let Hardware { disk, clock, device, .. } = &host.hardware;
    match kind {
        FaultKind::Crash { .. } => {
            host.hold();
            sleep_until(until).await;
            host.release().await;
        }
        FaultKind::Kill { .. } => {
            host.hold_killed();
            sleep_until(until).await;
            host.release().await;
        }
        FaultKind::Pause { .. } => {
            host.pause();
            sleep_until(until).await;
            host.resume();
        }
        FaultKind::DiskFailure { .. } => host.fail_disk_until(Failure::Writes, until).await,
        FaultKind::FullDisk { .. } => host.fail_disk_until(Failure::Full, until).await,
        FaultKind::FullStore { .. } => {
            host.hardware.is_store_full.store(true, Ordering::SeqCst);
            sleep_until(until).await;
            host.hardware.is_store_full.store(false, Ordering::SeqCst);
        }
        FaultKind::Unreadable { .. } => host.fail_disk_until(Failure::Reads, until).await,
        FaultKind::Damage { how, .. } => harm::damage(host, how, until, onlooker).await,
        FaultKind::OldDisk { .. } => harm::resurrect(host, until, onlooker).await,
        FaultKind::SlowDisk { by_ms, .. } => {
            disk.slow(by_ms);
            sleep_until(until).await;
            disk.slow(0);
        }
        FaultKind::Engine { trouble, .. } => {
            device.suffer(Some(trouble));
            sleep_until(until).await;
            device.suffer(None);
        }
        FaultKind::Skew { by_ms, .. } => {
            clock.skew(by_ms);
            sleep_until(until).await;
            clock.skew(0);
        }
        other => unreachable!("{} befalls no single machine", other.name()),
    }
}

async fn befall_network(kind: FaultKind, peers: u64, until: Instant, network: &Network) {
    match kind {
        FaultKind::SlowLinks { by_ms } => {
            network.slow(by_ms);
            sleep_until(until).await;
            network.slow(0);
        }
        FaultKind::SlowLine { peer, by_ms } => {
            network.slow_line(address(peer), by_ms);
            sleep_until(until).await;
            network.slow_line(address(peer), 0);
        }
        FaultKind::Resets { percent } => {
            network.reset(percent);
            sleep_until(until).await;
            network.reset(0);
        }
        FaultKind::CheckpointLoss => {
            network.lose(Some("Checkpoint"));
            sleep_until(until).await;
            network.lose(None);
        }
        _ => {
            let how = match kind {
                FaultKind::Refuse { .. } => Cut::Refusing,
                _ => Cut::Silent,
            };
            let links =
                links(kind, peers).into_iter().map(|(from, to)| (address(from), address(to)));
            let links: Vec<_> = links.collect();
            links.iter().for_each(|(from, to)| network.cut(from, to, how));
            sleep_until(until).await;
            links.iter().for_each(|(from, to)| network.mend(from, to, how));
        }
    }
}

/// The links that a fault cuts, each with its direction.
pub(crate) fn links(kind: FaultKind, peers: u64) -> Vec<(u64, u64)> {
    let pairs = (1..=peers).flat_map(|from| (1..=peers).map(move |to| (from, to)));
    let pairs = pairs.filter(|(from, to)| from != to);
    pairs
        .filter(|(from, to)| match kind {
            FaultKind::Isolate { peer } | FaultKind::Refuse { peer } => {
                *from == peer || *to == peer
            }
            FaultKind::Split { first, second } => {
                [first, second].contains(from) != [first, second].contains(to)
            }
            FaultKind::OneWay { from: silent, to: deaf } => (*from, *to) == (silent, deaf),
            FaultKind::Unlink { first, second } => {
                [(first, second), (second, first)].contains(&(*from, *to))
            }
            FaultKind::Bridge { peer } => *from != peer && *to != peer,
            _ => false,
        })
        .collect()
}
