//! One run: starts the machines, lets clients and faults at them, heals, and demands rest.

use super::chronicle::{Chronicle, Event};
use super::clients::{self, Told};
use super::clock::HostClock;
use super::deeds;
use super::diary::{Diary, Serving};
use super::eye::Onlooker;
use super::hardware::{Hardware, address};
use super::harm;
use super::host::Host;
use super::network::{Cut, Network};
use super::operator::{self, Desk};
use super::plan::{Fault, FaultKind, Plan};
use super::rest::{Broken, Rest, draw_fresh};
use super::site_monitor::SiteMonitor;
use super::{Plant, Run, Since};
use crate::checkers;
use crate::checkers::linear::{Sight, Tally};
use crate::checkers::raft::Glance;
use crate::world::Failure;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Between two questions for what the eye has seen, and whether all has come to rest.
const LOOK: Duration = Duration::from_millis(200);

/// A run under way.
pub(crate) struct Rig {
    plan: Plan,
    network: Network,
    hosts: Vec<Arc<Host>>,
    told: Told,
    desk: Desk,
    diary: Diary,
    onlooker: Onlooker,
    chronicle: Chronicle,
    tally: Tally,
    sites: Option<SiteMonitor>,
    reached: BTreeMap<String, u64>,
    origin: Instant,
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
        let host = |id| Arc::new(Host::new(id, &plan.shape, plant, around, clock()));
        let hosts: Vec<_> = (1..=plan.shape.peers + plan.shape.spares).map(host).collect();
        Rig {
            sites: SiteMonitor::new(plan, &hosts, &onlooker),
            hosts,
            plan: plan.clone(),
            network,
            told: Told::default(),
            desk: Desk::default(),
            diary: {
                let onlooker = onlooker.clone();
                Diary::new(since.clone(), move |index| onlooker.see(Glance::Acknowledged { index }))
            },
            onlooker,
            chronicle,
            tally: Tally::default(),
            reached: BTreeMap::new(),
            origin,
        }
    }

    /// Has the chronicle tell what entries change.
    pub(crate) fn telling(self) -> Rig {
        self.onlooker.tell_changes();
        self
    }

    pub(crate) async fn play(mut self) -> Run {
        let violation = self.course().await.err();
        let (hash, calls) = self.network.trace();
        let accepted = self.told.all().values().filter(|answers| answers.accepted).count();
        let virtual_ms = self.origin.elapsed().as_millis();
        let run = Run {
            violation,
            operations: self.diary.operations(),
            tally: self.tally,
            glances: self.onlooker.glances(),
            events: self.chronicle.events(),
            hash,
            faults: self.plan.faults_by_kind(),
            failed: self.hosts.iter().map(|host| host.hardware.disk.failed()).sum(),
            acts: self.desk.done(),
            reached: self.reached,
            calls,
            accepted: u64::try_from(accepted).expect("a usize fits"),
            entries: self.onlooker.committed(),
            virtual_ms: u64::try_from(virtual_ms).expect("virtual time is short"),
        };
        self.hosts.iter().for_each(|host| host.crash());
        run
    }

    async fn course(&mut self) -> Result<(), Broken> {
        for host in &self.hosts {
            let host = host.clone();
            tokio::spawn(async move { host.start().await });
        }
        clients::play(&self.plan, &self.network, &self.told, &self.diary, self.origin);
        let serving = |host: &Arc<Host>| (host.id, host.clone() as Arc<dyn Serving>);
        let serving = self.hosts.iter().map(serving).collect();
        deeds::play(&self.plan, &self.network, &serving, (&self.told, &self.diary), self.origin);
        let around = (&self.desk, &self.chronicle);
        operator::play(&self.plan, &self.network, &self.hosts, around, self.origin);
        for fault in self.plan.faults.clone() {
            let around = (self.network.clone(), self.onlooker.clone());
            tokio::spawn(befall(fault, self.hosts.clone(), around, self.origin));
        }
        let healed = self.origin + Duration::from_millis(self.plan.shape.heal_ms);
        // Each act has its time, so this ends.
        while Instant::now() < healed || !self.desk.has_ended() {
            self.look()?;
            sleep(LOOK).await;
        }
        self.hosts.iter().for_each(|host| host.hardware.device.heal());
        let rest_by = Instant::now() + Duration::from_millis(self.plan.shape.settle_ms);
        loop {
            self.look()?;
            let sites_rest = |()| self.sites.as_ref().map_or(Ok(()), SiteMonitor::rests);
            let Err(why) = self.rest().rests().and_then(sites_rest) else { break };
            if Instant::now() >= rest_by {
                return Err(("liveness", self.onlooker.explained(why)));
            }
            sleep(LOOK).await;
        }
        self.rest().judge_members(self.desk.belongs())?;
        self.rest().judge()?;
        let members = self.rest().members().map_err(|why| ("liveness", why))?;
        let members: Vec<u64> = members.iter().map(|host| host.id).collect();
        draw_fresh(&self.network, self.plan.shape.seed, &members, &self.onlooker).await?;
        self.onlooker.verdict()?;
        self.reached = self.rest().judge_log()?;
        if let Some(sites) = self.sites.take() {
            self.reached.extend(sites.finish()?);
        }
        self.tally = checkers::judge_operations(&self.diary.operations(), Sight::Clients)
            .map_err(|violation| (violation.property, violation.detail))?;
        Ok(())
    }

    fn look(&mut self) -> Result<(), Broken> {
        self.hosts.iter().for_each(|host| host.reap());
        let now_ms = u64::try_from(self.origin.elapsed().as_millis()).expect("a run is short");
        if let Some(Err((property, detail))) = self.sites.as_mut().map(|it| it.check(now_ms)) {
            self.onlooker.accuse(property, detail);
        }
        self.onlooker.verdict()
    }

    fn rest(&self) -> Rest<'_, Host> {
        let (plan, machines, told, onlooker) =
            (&self.plan, &self.hosts[..], &self.told, &self.onlooker);
        Rest { plan, machines, told, onlooker }
    }
}

/// Lets a fault begin, last and end.
async fn befall(
    fault: Fault,
    hosts: Vec<Arc<Host>>,
    (network, onlooker): (Network, Onlooker),
    origin: Instant,
) {
    let at = origin + Duration::from_millis(fault.at_ms);
    let until = at + Duration::from_millis(fault.for_ms);
    sleep_until(at).await;
    network.note(&format!("{} begins", fault.kind.name()));
    network.tell(Event::Fault { text: fault.kind.to_string(), for_ms: fault.for_ms });
    let parts = match fault.kind {
        FaultKind::Outage { site, how } => how.parts(site),
        kind => vec![kind],
    };
    let inject = |kind| inject(kind, &hosts, until, (&network, &onlooker));
    futures_util::future::join_all(parts.into_iter().map(inject)).await;
    network.note(&format!("{} ends", fault.kind.name()));
}

async fn inject(
    kind: FaultKind,
    hosts: &[Arc<Host>],
    until: Instant,
    (network, onlooker): (&Network, &Onlooker),
) {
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
            FaultKind::Bridge { peer } => *from != peer && *to != peer,
            _ => false,
        })
        .collect()
}
