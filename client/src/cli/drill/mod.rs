//! `atelier drill`: rehearses the loss of a node or a region, and measures the recovery.
//!
//! ```text
//!   check ──► baseline ──► outage (mute or observe) ──► return ──► verify ──► report, record
//!             └────────────── monitor: probe jobs and samples ──────┘
//! ```

pub(crate) mod args;
mod entrance;
mod html;
mod measure;
mod monitor;
mod outage;
mod recording;
pub(crate) mod report;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use atelier_client::{Author, Client, Member, MutePlan, Options};
use atelier_files::atomic::{self, Durability};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cli::connection::context::{Context, PATIENCE_ASK, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::operator;
use crate::cli::output::json::{self, Body, Document};
use crate::cli::output::text::{joined, named, note, rfc3339};
use args::{DrillArgs, Target};
use entrance::Entrance;
use monitor::Monitor;
use outage::{STALL_MAX, Targets};
use recording::{Outcome, Recording};
use report::{Objectives, Report, Setup};

const MUTE_MAX: Duration = Duration::from_secs(600);
const OBSERVATION_MAX: Duration = Duration::from_secs(3_600);
/// Lets every target accept its mute before the first one falls silent.
const MUTE_DELAY: Duration = Duration::from_secs(1);
/// How long probes run before and after the outage.
const BASELINE: Duration = Duration::from_secs(3);
/// The limit for the first probe, for the targets to rejoin, and for the last probes.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A drill whose preconditions hold.
struct Drill {
    args: DrillArgs,
    client: Client,
    plan: MutePlan,
    targets: Targets,
    monitor: Arc<Monitor>,
    entrance: Option<Arc<Entrance>>,
    setup: Setup,
}

/// Why a drill ended early.
enum Stop {
    Interrupted,
    Stalled,
    Unverified(String),
}

/// The signals that interrupt a drill.
struct Signals([Signal; 3]);

pub(crate) async fn run(context: &Context, args: DrillArgs) -> Result<Exit, Failure> {
    check_arguments(&args)?;
    let mut signals = Signals::new()?;
    let drill = signals.guard(Drill::prepare(context, args)).await;
    let drill = drill.ok_or_else(|| context.interrupted())??;
    let Some(path) = drill.args.report.as_ref().filter(|_| !drill.args.dry_run) else {
        if context.output.is_json() {
            context.output.document(&Document::from(Body::DrillPlan(drill.setup)))?;
        } else {
            let nodes = named(&drill.plan.targets);
            context.output.line(&format!("the cluster can lose {nodes}; nothing was changed"))?;
        }
        return Ok(Exit::Ok);
    };
    let ended = drill.conduct(&mut signals).await;
    let report = ended.and_then(|stop| Ok((drill.report(stop.as_ref())?, stop)));
    // Best effort: the cluster may be the reason why the drill failed.
    drop(timeout(PATIENCE_ASK, drill.monitor.cancel_unfinished()).await);
    let (report, stop) = report?;
    let saved = save(path, &report);
    let passed = report.passed;
    let rto = Duration::from_millis(report.measured.rto_ms.unwrap_or(report.outage_ms()));
    print(context, report)?;
    if matches!(stop, Some(Stop::Interrupted)) {
        saved?;
        return Err(context.interrupted());
    }
    if let Some(Err(error)) = signals.guard(drill.record(passed, rto)).await {
        note(&format!("warning: could not record the drill or purge its probes: {error}"));
    }
    saved?;
    Ok(if passed { Exit::Ok } else { Exit::Failed })
}

fn check_arguments(args: &DrillArgs) -> Result<(), Failure> {
    let limit = if args.observe { OBSERVATION_MAX } else { MUTE_MAX };
    if args.duration > limit || args.duration.subsec_nanos() != 0 {
        let what = format!("--for: expected whole seconds from 1s to {}s", limit.as_secs());
        return Err(Failure::new(Exit::Usage, what));
    }
    let Some(path) = &args.report else {
        let missing = Failure::new(Exit::Usage, "a drill needs a file for its report");
        return args.dry_run.then_some(()).ok_or(missing.hint("add --report drill.html"));
    };
    let fault = if path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/") {
        "it is a directory".to_owned()
    } else if !atomic::directory_of(path).is_dir() {
        "its directory does not exist".to_owned()
    } else if let Err(error) = tempfile::tempfile_in(atomic::directory_of(path)) {
        error.kind().to_string()
    } else {
        return Ok(());
    };
    Err(Failure::new(Exit::Usage, format!("cannot write {}: {fault}", path.display()))
        .hint("give --report a file name in a directory that exists and is writable"))
}

impl Drill {
    async fn prepare(context: &Context, args: DrillArgs) -> Result<Self, Failure> {
        let client = context.client(PATIENCE_CHANGE)?;
        let status = client.status().await?;
        let lost = select(&args.target, &status.members)?;
        let why = args.why.clone().unwrap_or_default();
        let plan = MutePlan {
            targets: lost.iter().map(|member| member.node).collect(),
            duration: args.duration.min(MUTE_MAX),
            delay: MUTE_DELAY,
            author: Author { who: operator::who(), why, at_ms: 0 },
        };
        client.check_mute(&plan).await?;
        let entrance = args.entrance.as_ref().map(|url| Entrance::new(url, &args.entrance_ca));
        let entrance = entrance.transpose()?.map(Arc::new);
        if let Some(entrance) = &entrance {
            entrance.check().await.map_err(|error| {
                Failure::new(Exit::Conflict, format!("the entrance is not serving: {error}"))
                    .hint("--entrance takes the HTTP address that clients use")
            })?;
        }
        let direct = |it: &&Member| Ok((it.node, context.client_of(&it.address, PATIENCE_CHANGE)?));
        let targets = Targets(lost.iter().map(direct).collect::<Result<_, Failure>>()?);
        let alive = || status.members.iter().filter(|it| it.alive && !it.is_ephemeral());
        let options = Options { tls: context.connection.tls.read()?, ..Options::default() };
        let everyone = context.connect(alive().map(|it| &it.address), options.clone())?;
        let survivors = alive().filter(|member| !plan.targets.contains(&member.node));
        let options = Options { learn_members: false, stale_reads: true, ..options };
        let survivors = context.connect(survivors.map(|member| &member.address), options)?;
        let setup = Setup {
            cluster: status.cluster.clone(),
            target: args.target.to_string(),
            nodes: plan.targets.clone(),
            observed: args.observe,
            started: rfc3339(millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())),
            who: plan.author.who.clone(),
            why: args.why.clone(),
            entrance: args.entrance.as_ref().map(|url| url.0.to_string()),
            probe_interval_ms: millis(args.interval),
            objectives: Objectives {
                rto_ms: millis(args.rto),
                rpo_ms: millis(args.rpo),
                entrance_rto_ms: entrance.is_some().then_some(millis(args.entrance_rto)),
            },
            layout: status.members.iter().map(Into::into).collect(),
        };
        let monitor = Monitor::new(everyone, survivors, plan.targets.clone());
        Ok(Self { args, client, plan, targets, monitor, entrance, setup })
    }

    /// Runs the phases of the drill. No target is muted when it returns.
    async fn conduct(&self, signals: &mut Signals) -> Result<Option<Stop>, Failure> {
        let (monitor, mut load, mut watchers) = (&self.monitor, JoinSet::new(), JoinSet::new());
        load.spawn(monitor.clone().submit_probes(self.args.interval));
        watchers.spawn(monitor.clone().take_samples());
        watchers.spawn(monitor.clone().read_images_in_outage());
        if let Some(entrance) = &self.entrance {
            watchers.spawn(monitor.clone().check_entrance(entrance.clone()));
        }
        let Some(baseline) = signals.guard(self.baseline()).await else {
            return Ok(Some(Stop::Interrupted));
        };
        baseline?;
        let (nodes, seconds) = (named(&self.plan.targets), self.args.duration.as_secs());
        let stop = if self.args.observe {
            note(&format!("watching for {seconds} s: take {nodes} down now"));
            let observed = signals.guard(self.targets.observe(monitor, self.args.duration)).await;
            outage::end_outage(monitor, monitor.now_ms());
            observed.is_none().then_some(Stop::Interrupted)
        } else {
            self.targets.mute(monitor, &self.plan).await?;
            note(&format!("muted {nodes} for {seconds} s; Ctrl-C ends the mute early"));
            let stop = match signals.guard(outage::keeps_serving(monitor)).await {
                Some(is_serving) => (!is_serving).then_some(Stop::Stalled),
                None => Some(Stop::Interrupted),
            };
            if stop.is_some() {
                self.targets.unmute(monitor).await;
            }
            stop
        };
        if matches!(stop, Some(Stop::Interrupted)) || monitor.recording().outage.is_none() {
            return Ok(stop);
        }
        Ok(match signals.guard(self.wind_down(load, watchers)).await {
            Some(verified) => stop.or(verified.err().map(|it| Stop::Unverified(it.to_string()))),
            None => Some(Stop::Interrupted),
        })
    }

    /// Runs probes on the healthy cluster, which leaves images that the outage must not lose.
    async fn baseline(&self) -> Result<(), Failure> {
        note("running probe jobs on the healthy cluster");
        let works = |it: &Recording| it.count(Outcome::Succeeded) > 0 && !it.samples.is_empty();
        if !self.monitor.until(WAIT_MAX, works).await {
            let what =
                format!("no probe job succeeded in {WAIT_MAX:?}, so the drill did not start");
            return Err(Failure::new(Exit::Conflict, what)
                .why(self.monitor.recording().last_error.clone())
                .hint("`atelier doctor` shows what is wrong"));
        }
        sleep(BASELINE).await;
        let leader = self.monitor.recording().samples.iter().rev().find_map(|it| it.leader);
        if matches!(self.args.target, Target::Leader)
            && leader != self.plan.targets.first().copied()
        {
            let what = "the leader changed before the drill started";
            return Err(Failure::new(Exit::Conflict, what).hint("run the drill again"));
        }
        Ok(())
    }

    /// Waits for the targets and the last probes, and verifies all probes.
    async fn wind_down(
        &self,
        load: JoinSet<()>,
        watchers: JoinSet<()>,
    ) -> Result<(), atelier_client::Error> {
        note("waiting for the last probe jobs");
        if !self.args.observe {
            self.monitor.until(WAIT_MAX, |it| measure::rejoined_at(it).is_some()).await;
        }
        sleep(BASELINE).await;
        drop(load);
        self.monitor.until(WAIT_MAX, |it| it.count(Outcome::Unfinished) == 0).await;
        drop(watchers);
        let verified = self.monitor.verify().await;
        // A submission that was in flight above may have been accepted since.
        self.monitor.until(PATIENCE_ASK, |it| it.count(Outcome::Unfinished) == 0).await;
        verified
    }

    fn report(&self, stop: Option<&Stop>) -> Result<Report, Failure> {
        let stopped = stop.map(|stop| match stop {
            Stop::Interrupted => "interrupted".to_owned(),
            Stop::Stalled => {
                format!("no job was accepted for {STALL_MAX:?}, so the mute was ended")
            }
            Stop::Unverified(error) => format!("the probe jobs could not be verified: {error}"),
        });
        Report::new(self.setup.clone(), &self.monitor.recording(), stopped).ok_or_else(|| {
            if stop.is_some() {
                return Failure::new(Exit::Interrupted, "interrupted before any outage");
            }
            let (nodes, seconds) = (named(&self.plan.targets), self.args.duration.as_secs());
            Failure::new(Exit::Failed, format!("no outage was observed in {seconds} s"))
                .why([format!("there was no time when all of the target ({nodes}) was down")])
                .hint("take the target down while the drill runs, or omit --observe to mute it")
        })
    }

    /// Records the result. The probes of a failed drill are kept for diagnosis.
    async fn record(&self, passed: bool, rto: Duration) -> Result<(), atelier_client::Error> {
        self.client.record_drill(&self.setup.target, passed, rto, &self.plan.author).await?;
        if passed { self.monitor.purge(&self.plan.author).await } else { Ok(()) }
    }
}

/// Returns the permanent members that a target names, which must all be alive.
fn select<'a>(target: &Target, members: &'a [Member]) -> Result<Vec<&'a Member>, Failure> {
    let is_named = |member: &&Member| match target {
        Target::Node { id } => member.node == *id,
        Target::Leader => member.leader,
        Target::Region { name } => member.labels.get("region") == Some(name),
    };
    let (ephemeral, selected): (Vec<&Member>, Vec<&Member>) =
        members.iter().filter(is_named).partition(|member| member.is_ephemeral());
    // They would keep generating, and the drill would pass on their images.
    if ephemeral.iter().any(|it| selected.is_empty() || it.alive && !it.draining) {
        let what = format!("cannot drill {target}: a drill cannot mute ephemeral workers");
        return Err(Failure::new(Exit::Conflict, what)
            .hint("to drill a region, first stop or drain its ephemeral workers")
            .hint("to rehearse the loss of an ephemeral worker, kill its process"));
    }
    if selected.is_empty() {
        return Err(Failure::new(Exit::NotFound, format!("the cluster has no {target}"))
            .hint("`atelier member list` shows the members and their labels"));
    }
    match joined(selected.iter().filter(|member| !member.alive).map(|member| member.node)) {
        Some(down) => Err(Failure::new(Exit::Conflict, format!("already down: node {down}"))
            .hint("a drill starts from a healthy target; start or remove the nodes that are down")),
        None => Ok(selected),
    }
}

fn save(path: &Path, report: &Report) -> Result<(), Failure> {
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    let text = if extension == "html" || extension == "htm" {
        html::page(report)
    } else {
        json::pretty(&Document::from(Body::Drill(Box::new(report.clone())))) + "\n"
    };
    atomic::write(path, text.as_bytes(), atomic::ORDINARY, Durability::Contents).map_err(
        |error| Failure::new(Exit::Failed, format!("cannot write {}: {error}", path.display())),
    )?;
    note(&format!("wrote {}", path.display()));
    Ok(())
}

fn print(context: &Context, report: Report) -> Result<(), Failure> {
    if context.output.is_json() {
        return context.output.document(&Document::from(Body::Drill(Box::new(report))));
    }
    let checks = report.checks.iter().map(|check| {
        let result = if check.passed { "ok" } else { "FAILED" };
        [check.title, &check.found, &check.objective, result].map(str::to_owned).to_vec()
    });
    let facts = report.facts().into_iter();
    let facts = facts.map(|(title, value)| [title, &value, "-", "-"].map(str::to_owned).to_vec());
    let rows: Vec<_> = checks.chain(facts).collect();
    context.output.table(&["measure", "found", "objective", "result"], &rows)?;
    note(&format!("drill of {}: {}", report.setup.target, report.verdict()));
    Ok(())
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        let (interrupt, terminate) = (SignalKind::interrupt(), SignalKind::terminate());
        Ok(Self([signal(interrupt)?, signal(terminate)?, signal(SignalKind::hangup())?]))
    }

    /// Runs `work`; returns `None` if a signal arrives first, or has arrived since the last call.
    async fn guard<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            result = work => Some(result),
            _ = interrupt.recv() => None,
            _ = terminate.recv() => None,
            _ = hangup.recv() => None,
        }
    }
}

fn millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}
