//! One run: starts the peers, lets clients and faults at them, heals, and demands rest.

use super::daemon;
use super::host::Host;
use super::log;
use super::network::Network;
use super::wires::{self, Slowness};
use crate::checkers;
use crate::checkers::linear::{Sight, Tally};
use crate::cluster::chronicle::{Chronicle, Event};
use crate::cluster::clients::{self, Answers, Told};
use crate::cluster::deeds;
use crate::cluster::diary::{Diary, Serving};
use crate::cluster::operator::{self, Desk};
use crate::cluster::{self, Fault, FaultKind, Plan, Run, Since, links};
use crate::world::{Failed, Failure};
use atelier_client::{Client, JobInfo, JobRequest, Phase, Status};
use atelier_raft::INVARIANT_BROKEN;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

/// Between two looks at the processes, and whether all has come to rest.
const LOOK: Duration = Duration::from_millis(200);
/// For the first leader: models are loaded meanwhile.
const FORMED: Duration = Duration::from_secs(60);
/// For one answer of one peer.
const ANSWER: Duration = Duration::from_secs(10);
/// For a fresh job, once everything has come to rest.
const FRESH: Duration = Duration::from_secs(30);
/// For a peer to find out that its log is spoilt.
pub(super) const REFUSED: Duration = Duration::from_secs(20);
/// What slow wires let through in a second.
const SLOW_KILOBITS: u64 = 2_000;
/// Jobs that are drawn for a second time are numbered from here.
const AGAIN: u64 = 2_000_000;

/// How a program ends that was interrupted by its user.
const INTERRUPTED: i32 = 130;

type Broken = (&'static str, String);

pub(super) struct Rig {
    plan: Plan,
    network: Network,
    hosts: BTreeMap<u64, Arc<Host>>,
    // The rig's own, each of which reaches one peer alone.
    clients: BTreeMap<u64, Client>,
    told: Told,
    desk: Desk,
    diary: Diary,
    chronicle: Chronicle,
    tally: Tally,
    entries: u64,
    origin: Instant,
    directory: PathBuf,
    // Of the wires between peers, where they lead through proxies.
    slowness: Option<Slowness>,
}

impl Rig {
    pub(super) fn new(plan: &Plan) -> Rig {
        let daemon = daemon().unwrap_or_else(|why| panic!("{why}"));
        let name = format!("atelier-rig-{}-{}", std::process::id(), plan.shape.seed);
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).expect("a temporary directory");
        let origin = Instant::now();
        let since: Since = Arc::new(move || origin.elapsed());
        let is_slow = |fault: &Fault| matches!(fault.kind, FaultKind::SlowLinks { .. });
        let by_proxy = plan.faults.iter().any(is_slow);
        let network = Network::new(plan.shape.peers, by_proxy);
        let chronicle = Chronicle::new(since.clone());
        let places = (daemon.as_path(), directory.as_path());
        let host = |id| Arc::new(Host::new(id, &plan.shape, places, &network, &chronicle));
        let client = |id| {
            let (name, seed) = (format!("rig-{id}"), plan.shape.seed);
            (id, clients::client(&network, &name, seed, &[id]))
        };
        Rig {
            clients: (1..=plan.shape.peers).map(client).collect(),
            hosts: (1..=plan.shape.peers).map(|id| (id, host(id))).collect(),
            plan: plan.clone(),
            network,
            told: Told::default(),
            desk: Desk::default(),
            diary: Diary::new(since, |_| ()),
            chronicle,
            tally: Tally::default(),
            entries: 0,
            origin,
            directory,
            slowness: by_proxy.then(Slowness::default),
        }
    }

    pub(super) async fn play(mut self) -> Run {
        let violation = tokio::select! {
            ended = self.course() => ended.err(),
            // Peers, disks and their directory are no business of whoever wanted to see a run.
            _ = tokio::signal::ctrl_c() => {
                self.hosts.values().for_each(|host| host.put_away());
                let _ = std::fs::remove_dir_all(&self.directory);
                std::process::exit(INTERRUPTED);
            }
        };
        let accepted = self.told.all().values().filter(|answers| answers.accepted).count();
        let run_ms = self.origin.elapsed().as_millis();
        self.hosts.values().for_each(|host| host.put_away());
        match &violation {
            // The logs and disks tell how it came about.
            Some(_) => println!("what the peers left: {}", self.directory.display()),
            None => std::fs::remove_dir_all(&self.directory).expect("a directory of ours"),
        }
        Run {
            violation,
            operations: self.diary.operations(),
            tally: self.tally,
            glances: Vec::new(),
            events: self.chronicle.events(),
            hash: String::new(),
            faults: self.plan.faults_by_kind(),
            failed: Failed::default(),
            acts: self.desk.done(),
            reached: BTreeMap::new(),
            calls: 0,
            accepted: u64::try_from(accepted).expect("a usize fits"),
            entries: self.entries,
            virtual_ms: u64::try_from(run_ms).expect("a run is short"),
        }
    }

    async fn course(&mut self) -> Result<(), Broken> {
        if let Some(slowness) = &self.slowness {
            wires::serve(self.plan.shape.peers, self.plan.shape.seed, slowness.clone()).await;
        }
        self.hosts.values().for_each(|host| host.start());
        // So that faults meet a cluster.
        self.agreed().await?;
        let origin = Instant::now();
        clients::play(&self.plan, &self.network, &self.told, &self.diary, origin);
        let serving = |(id, host): (&u64, &Arc<Host>)| (*id, host.clone() as Arc<dyn Serving>);
        let serving = self.hosts.iter().map(serving).collect();
        deeds::play(&self.plan, &self.network, &serving, (&self.told, &self.diary), origin);
        let around = (&self.desk, &self.chronicle);
        operator::play(&self.plan, &self.network, &[], around, origin);
        for (machine, client) in &self.clients {
            tokio::spawn(see_reigns(*machine, client.clone(), self.chronicle.clone()));
        }
        let befalling: Vec<_> = self
            .plan
            .faults
            .iter()
            .map(|fault| {
                let around = (self.network.clone(), self.chronicle.clone(), self.slowness.clone());
                let befalling = befall(fault.clone(), self.hosts.clone(), around, origin);
                // One that is interrupted starts no machine any more.
                AbortOnDropHandle::new(tokio::spawn(befalling))
            })
            .collect();
        let healed = origin + Duration::from_millis(self.plan.shape.heal_ms);
        let lasts =
            |befalling: &[AbortOnDropHandle<_>]| befalling.iter().any(|it| !it.is_finished());
        while Instant::now() < healed || lasts(&befalling) || !self.desk.has_ended() {
            self.look()?;
            sleep(LOOK).await;
        }
        for fault in befalling {
            fault.await.expect("a fault has ended")?;
        }
        let rest_by = Instant::now() + Duration::from_millis(self.plan.shape.settle_ms);
        loop {
            self.look()?;
            let Err(why) = self.rests().await else { break };
            if Instant::now() >= rest_by {
                return Err(("liveness", why));
            }
            sleep(LOOK).await;
        }
        self.judge().await?;
        self.draws_again().await?;
        self.draws_fresh().await?;
        self.look()?;
        self.judge_logs()?;
        self.judge_log().await?;
        self.tally = checkers::judge_operations(&self.diary.operations(), Sight::Clients)
            .map_err(|violation| (violation.property, violation.detail))?;
        Ok(())
    }

    /// Waits until all agree on a leader, and returns what every peer says of itself.
    async fn agreed(&self) -> Result<Vec<Status>, Broken> {
        let by = Instant::now() + FORMED;
        loop {
            self.look()?;
            match self.statuses().await {
                Ok(statuses) => return Ok(statuses),
                Err(why) if Instant::now() >= by => return Err(("liveness", why)),
                Err(_) => sleep(LOOK).await,
            }
        }
    }

    /// No process ends that nobody has ended.
    fn look(&self) -> Result<(), Broken> {
        match self.hosts.values().find_map(|host| host.ended_by_itself()) {
            Some(why) => Err(("process", why)),
            None => Ok(()),
        }
    }

    /// What every peer says of itself, where all agree on a leader.
    async fn statuses(&self) -> Result<Vec<Status>, String> {
        let mut statuses = Vec::new();
        for (id, client) in &self.clients {
            let asked = timeout(ANSWER, client.status()).await;
            let status = asked.map_err(|_| format!("peer {id} does not answer"))?;
            statuses.push(status.map_err(|error| format!("peer {id}: {error}"))?);
        }
        let leader = statuses[0].leader;
        let agree = leader.is_some() && statuses.iter().all(|status| status.leader == leader);
        if agree { Ok(statuses) } else { Err("the peers name no one leader".to_owned()) }
    }

    /// Says why the cluster has not come to rest.
    async fn rests(&mut self) -> Result<(), String> {
        self.told.waits(&self.plan)?;
        let statuses = self.statuses().await?;
        let known = |status: &Status| {
            let members = status.members.iter().map(|member| (member.node, member.role));
            let members: Vec<_> = members.collect();
            (status.applied_index, status.state_digest.clone(), members)
        };
        let first = known(&statuses[0]);
        if let Some(other) = statuses.iter().find(|status| known(status) != first) {
            return Err(format!(
                "peer {} is at {:?}, another at {first:?}",
                other.node,
                known(other)
            ));
        }
        self.entries = first.0;
        Ok(())
    }

    /// Compares what clients were told with what every peer answers.
    async fn judge(&self) -> Result<(), Broken> {
        for (id, client) in &self.clients {
            for (number, answers) in self.told.all() {
                judge_at(client, *id, number, &answers).await?;
            }
        }
        Ok(())
    }

    /// Every picture is that of an undisturbed run.
    async fn draws_again(&self) -> Result<(), Broken> {
        let client = &self.clients[&1];
        for (number, answers) in self.told.all() {
            let Some(ended) = answers.ended.filter(|job| job.phase == Phase::Succeeded) else {
                continue;
            };
            let first = clients::submission(number);
            let again = first.job_id(clients::job_id(AGAIN + number)).idempotency_key("");
            let drawn = draw(client, &again)
                .await
                .map_err(|why| ("liveness", format!("job {number} is drawn again: {why}")))?;
            let digests = |job: &JobInfo| -> Vec<String> {
                job.artifacts.iter().map(|artifact| artifact.digest.clone()).collect()
            };
            if digests(&drawn) != digests(&ended) || drawn.artifacts.is_empty() {
                let detail =
                    format!("job {number} has another picture than an undisturbed run gives");
                return Err(("artifact", detail));
            }
        }
        Ok(())
    }

    /// A fresh job succeeds through every peer.
    async fn draws_fresh(&self) -> Result<(), Broken> {
        for (id, client) in &self.clients {
            let drawn = draw(client, &clients::submission(1_000_000 + id)).await;
            drawn.map_err(|why| ("liveness", format!("a fresh job through peer {id}: {why}")))?;
        }
        Ok(())
    }

    /// The log did what it may, and the peers have the state that it makes. Ends them, as one reads their disks.
    async fn judge_log(&self) -> Result<(), Broken> {
        let statuses = self.agreed().await?;
        self.hosts.values().for_each(|host| host.kill());
        self.chronicle.note(Event::Act { text: "reads the logs that are left".to_owned() });
        let mut whole = 0;
        // A state may be too large to be digested with each question.
        let told = statuses.iter().filter(|status| !status.state_digest.is_empty());
        for Status { node, applied_index, state_digest, .. } in told {
            let entries = log::entries(&self.hosts[node].data(), *applied_index);
            match entries.map_err(|why| ("kept", format!("the log of peer {node}: {why}")))? {
                // What a snapshot has taken the place of is judged by what clients were told alone.
                None => {}
                Some(entries) => {
                    cluster::log::judge(&entries, &[], state_digest)?;
                    whole += 1;
                }
            }
        }
        let text = format!("reads the logs that are left: {whole} from their first entry on");
        self.chronicle.note(Event::ActEnds { text });
        Ok(())
    }

    /// Nothing in a peer panics, and none of its invariants breaks.
    fn judge_logs(&self) -> Result<(), Broken> {
        for (id, host) in &self.hosts {
            let log = host.log();
            for (property, text) in [("panic", "panicked at"), ("invariant", INVARIANT_BROKEN)] {
                if let Some(line) = log.lines().find(|line| line.contains(text)) {
                    return Err((property, format!("peer {id}: {line}")));
                }
            }
        }
        Ok(())
    }
}

/// Notes when a peer begins to lead and when it does no more, as it says itself.
async fn see_reigns(machine: u64, client: Client, chronicle: Chronicle) {
    let mut reign = None;
    loop {
        let status = timeout(ANSWER, client.status()).await.ok().and_then(Result::ok);
        let leads = status.filter(|status| status.leader == Some(status.node));
        let now = leads.map(|status| status.term);
        if now != reign {
            chronicle.note(Event::Follows { machine });
            now.into_iter().for_each(|term| chronicle.note(Event::Leads { machine, term }));
            reign = now;
        }
        sleep(LOOK).await;
    }
}

async fn draw(client: &Client, submission: &JobRequest) -> Result<JobInfo, String> {
    let fresh = async {
        let accepted =
            client.submit_request(submission).await.map_err(|error| error.to_string())?;
        let job = client.wait_info(&accepted).await.map_err(|error| error.to_string())?;
        match job.phase {
            Phase::Succeeded => Ok(job),
            other => Err(format!("it ended as {other:?}: {}", job.error)),
        }
    };
    timeout(FRESH, fresh).await.unwrap_or_else(|_| Err(format!("not drawn within {FRESH:?}")))
}

async fn judge_at(
    client: &Client,
    host: u64,
    number: u64,
    answers: &Answers,
) -> Result<(), Broken> {
    let asked = client.job_info(clients::job_id(number)).await;
    let job = asked.map_err(|error| {
        ("kept", format!("job {number} was accepted, peer {host} says: {error}"))
    })?;
    if answers.cancelled && job.phase != Phase::Cancelled {
        let detail = format!("job {number} was called off and is {:?}", job.phase);
        return Err(("cancelled", detail));
    }
    let Some(ended) = &answers.ended else { return Ok(()) };
    if job.phase != ended.phase || job.artifacts != ended.artifacts {
        let detail = format!("job {number} was told as {ended:?}, peer {host} has {job:?}");
        return Err(("result", detail));
    }
    if job.phase == Phase::Failed {
        let detail = format!("job {number} failed, and nothing made it: {}", job.error);
        return Err(("result", detail));
    }
    // The client compares what comes with the digest.
    for artifact in &job.artifacts {
        let fetched = client.artifact(artifact).await;
        fetched.map_err(|error| {
            ("kept", format!("the picture of job {number} through peer {host}: {error}"))
        })?;
    }
    Ok(())
}

/// Lets a fault begin, last and end.
async fn befall(
    fault: Fault,
    hosts: BTreeMap<u64, Arc<Host>>,
    (network, chronicle, slowness): (Network, Chronicle, Option<Slowness>),
    origin: Instant,
) -> Result<(), Broken> {
    let at = origin + Duration::from_millis(fault.at_ms);
    let until = at + Duration::from_millis(fault.for_ms);
    sleep_until(at).await;
    chronicle.note(Event::Fault { text: fault.kind.to_string(), for_ms: fault.for_ms });
    if let Some(peer) = fault.kind.peer() {
        return befall_machine(fault.kind, &hosts[&peer], until).await;
    }
    match fault.kind {
        FaultKind::PowerCut => {
            Host::hold(hosts.values());
            sleep_until(until).await;
            hosts.values().for_each(|host| host.release());
        }
        FaultKind::SlowLinks { by_ms } => {
            let slowness = slowness.expect("there are proxies where wires get slow");
            slowness.store(by_ms, Ordering::Relaxed);
            network.namespaces.limit(Some(SLOW_KILOBITS));
            sleep_until(until).await;
            network.namespaces.limit(None);
            slowness.store(0, Ordering::Relaxed);
        }
        FaultKind::Resets { percent } => {
            network.namespaces.lose(percent);
            sleep_until(until).await;
            network.namespaces.lose(0);
        }
        kind => {
            let links = links(kind, hosts.len() as u64);
            links.iter().for_each(|(from, to)| network.cut(*from, *to));
            sleep_until(until).await;
            links.iter().for_each(|(from, to)| network.mend(*from, *to));
        }
    }
    Ok(())
}

async fn befall_machine(kind: FaultKind, host: &Arc<Host>, until: Instant) -> Result<(), Broken> {
    match kind {
        FaultKind::Crash { .. } => {
            Host::hold([host]);
            sleep_until(until).await;
            host.release();
        }
        FaultKind::Kill { .. } => {
            host.hold_killed();
            sleep_until(until).await;
            host.release();
        }
        FaultKind::Pause { .. } => {
            host.signal(Signal::STOP);
            sleep_until(until).await;
            host.signal(Signal::CONT);
        }
        FaultKind::Skew { by_ms, .. } => {
            host.skew(by_ms);
            sleep_until(until).await;
            host.skew(0);
        }
        FaultKind::DiskFailure { .. } | FaultKind::FullDisk { .. } => {
            let is_full = matches!(kind, FaultKind::FullDisk { .. });
            host.fail_disk(if is_full { Failure::Full } else { Failure::Writes });
            sleep_until(until).await;
            host.mend_disk();
        }
        FaultKind::Damage { .. } => return spoil(host, until).await,
        other => unreachable!("this rig has no {}", other.name()),
    }
    Ok(())
}

/// Spoils a peer's log, from which it must not start.
async fn spoil(host: &Arc<Host>, until: Instant) -> Result<(), Broken> {
    let whole = host.spoil_log();
    let (life, _) = host.life();
    let by = until.max(Instant::now() + REFUSED);
    let mut ended = false;
    while !ended && Instant::now() < by {
        sleep(LOOK).await;
        ended = host.ended_by_itself().is_some() || !host.life().1;
    }
    let is_same = host.life().0 == life;
    host.restore_log(&whole);
    match ended || !is_same {
        true => Ok(()),
        false => Err(("damage", format!("peer {} starts from a spoilt log", host.id))),
    }
}
