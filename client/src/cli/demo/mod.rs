//! `atelier demo`: starts a local cluster, generates an image and suggests next steps.
//!
//! ```text
//!   plan ─► layout (ports, configuration) ─► peers (atelierd × n) ─► ready ─► generate ─► report
//!                                              │                                            │
//!                                              └──── stopped at the end, whatever happens ◄─┘  Ctrl-C
//! ```

pub(crate) mod args;
mod engines;
mod failover;
mod layout;
mod nodes;
pub(crate) mod plan;
mod process;
mod report;
mod toy;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

use atelier_client::{
    Client, Event, Image, JobInfo, JobRequest, NodeId, Options, Phase, Stage, Survey,
};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::cli::connection::context::{Context, PATIENCE_DRAW};
use crate::cli::daemon;
use crate::cli::failure::{Exit, Failure};
use crate::cli::job::stall;
use crate::cli::job::timeline::Timeline;
use crate::cli::output::files;
use crate::cli::output::progress::{LiveLine, Progress};
use crate::cli::output::text::note;
use crate::cli::output::wording::count;
use args::DemoArgs;
use engines::EngineWatch;
use layout::Layout;
use nodes::{Peers, STOP_TIMEOUT};
use report::Report;

/// How often a peer that starts is looked at.
const POLL: Duration = Duration::from_millis(50);
/// Without an answer by then all peers are stopped at once.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// A peer that died is started again after this: time to see the others go on without it.
const RESTART_PAUSE: Duration = Duration::from_secs(10);

/// Both ways in which a person stops a program.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        let interrupt = signal(SignalKind::interrupt())?;
        Ok(Self { interrupt, terminate: signal(SignalKind::terminate())? })
    }

    async fn recv(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

pub(super) async fn run(context: &Context, mut args: DemoArgs) -> Result<Exit, Failure> {
    let mut signals = Signals::new()?;
    let deadline = context.connection.timeout.map(|timeout| Instant::now() + timeout);
    let interrupted = || Failure::new(Exit::Interrupted, "interrupted");
    let atelierd = server(&args)?;
    toy::use_by_default(&mut args)?;
    let layout = tokio::select! {
        layout = prepare(&args, atelierd) => layout?,
        () = until(deadline) => {
            let late = Failure::new(Exit::Failed, "the model was not ready in time");
            return Err(late.hint("increase --timeout; an interrupted download resumes"));
        }
        () = signals.recv() => return Err(interrupted()),
    };
    if let Some(words) = layout.note() {
        note(&words);
    }
    if let Some(model) = args.model.as_ref().or(args.transformer.as_ref()) {
        note(&format!(
            "starting {} with the model {}",
            count(args.peers, "node", "nodes"),
            model.display()
        ));
    }
    let mut peers = Peers::start(&layout)?;
    // Children are started only here, on the main thread: they are told when it dies.
    let drawn = tokio::select! {
        drawn = draw(context, &layout, &mut peers, &args, deadline) => drawn,
        () = signals.recv() => Err(interrupted()),
    };
    let result = match drawn {
        Ok(report) => {
            let stays = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
            context.output.line(&report.text(&layout, &peers, stays))?;
            if stays {
                tokio::select! {
                    never = restart_dead(&layout, &mut peers, &context.line) => match never {},
                    () = signals.recv() => note(""),
                }
            }
            Ok(Exit::Ok)
        }
        Err(failure) => Err(failure),
    };
    note("stopping the nodes");
    tokio::select! {
        () = stop(&layout, &mut peers) => {}
        // Asked twice: `Peers` kills what is left when it is dropped.
        () = signals.recv() => {}
    }
    result
}

/// Stops the peers, the one that leads by now last.
async fn stop(layout: &Layout, peers: &mut Peers) {
    let deadline = Instant::now() + STOP_TIMEOUT;
    let leader = match Client::connect(layout.endpoints(), Options::default()) {
        Ok(client) => timeout(LEADER_TIMEOUT, client.survey()).await.ok(),
        Err(_) => None,
    };
    peers.stop(leader.and_then(|survey| survey.leader()), deadline).await;
}

/// The server given by `--atelierd`, or else the installed one.
fn server(args: &DemoArgs) -> Result<PathBuf, Failure> {
    match &args.atelierd {
        None => daemon::locate(Exit::Usage),
        Some(path) if path.is_file() => Ok(path.clone()),
        Some(path) => Err(daemon::missing(
            Exit::Usage,
            format!("--atelierd {} is not a file", path.display()),
        )),
    }
}

/// Plans the engines, and lays out the cluster's directory.
async fn prepare(args: &DemoArgs, atelierd: PathBuf) -> Result<Layout, Failure> {
    let engines = plan::engines(args, &atelierd).await?;
    if let Some(words) = &engines.note {
        note(words);
    }
    let shows_failover = failover::is_shown(args, engines.nodes.len())?;
    Ok(Layout::prepare(args, atelierd, engines, shows_failover)?)
}

/// Returns at the deadline; never without one.
async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Waits for the cluster, draws the picture and writes it.
async fn draw(
    context: &Context,
    layout: &Layout,
    peers: &mut Peers,
    args: &DemoArgs,
    deadline: Option<Instant>,
) -> Result<Report, Failure> {
    let started = Instant::now();
    let client = Client::connect(layout.endpoints(), Options::default())?;
    let (progress, engines) = (Progress::new(&context.line), EngineWatch::new(layout)?);
    let (unfinished, is_running) = (Cell::new("the nodes were not ready"), Cell::new(false));
    let observe = |event: &Event| {
        engines.changed.set(Instant::now());
        is_running.set(event.job.phase == Phase::Leased);
        progress.fill(steps_done(event));
    };
    let work = async {
        progress.say("waiting for the nodes to be ready");
        ready(peers).await?;
        unfinished.set("the cluster did not get a leader and a ready engine");
        progress.fill(None);
        progress.say("waiting for a leader and an engine");
        let leader = able(&client, peers).await?;
        unfinished.set("the image was not generated");
        let start = started.elapsed();
        engines.warn_of_cpu_fallback(&progress).await;

        let (request, flags) = request(args);
        let mut timeline = Timeline::new(Instant::now());
        let generated = client.run(&request, |_, event| {
            timeline.observe(event, Instant::now());
            observe(event);
            progress.tell(event);
        });
        let (job, images) = tokio::select! {
            result = generated => result.map_err(anyhow::Error::from)?,
            never = restart_dead(layout, peers, &context.line) => match never {},
        };
        let timeline = timeline.finish(Instant::now());
        job.warnings().iter().for_each(|warning| progress.remark(&format!("warning: {warning}")));
        let files = save(args, &layout.picture(&args.prompt, request.get_seed()), &job, images)?;
        let (job, failover) = (job.summary().clone(), Vec::new());
        let mut report = Report { files, job, leader, start, timeline, flags, failover };
        if layout.shows_failover {
            unfinished.set("the failover did not finish");
            progress.say("running a job again, and killing its worker");
            report.failover = failover::show(&client, layout, peers, &report.job, observe).await?;
            report.leader = able(&client, peers).await?;
        }
        Ok(report)
    };
    let has_lease = async || {
        let status = client.status().await;
        is_running.get() && status.is_ok_and(|status| status.leader.is_some())
    };
    tokio::select! {
        biased;
        report = work => return report,
        unfit = engines.unfit(&progress, || !is_running.get()) => return Err(unfit),
        () = until(deadline) => {}
        () = stall::stalled(&engines.changed, PATIENCE_DRAW, has_lease), if deadline.is_none() => {}
    }
    let (what, logs) = (unfinished.get(), layout.cluster.display());
    Err(Failure::new(Exit::Failed, format!("{what} in time; see the logs in {logs}")))
}

fn save(
    args: &DemoArgs,
    path: &Path,
    job: &JobInfo,
    images: Vec<Image>,
) -> Result<Vec<PathBuf>, Failure> {
    if images.is_empty() {
        return Err(Failure::new(Exit::Failed, format!("job {} has no images", job.id())));
    }
    Ok(files::write(path, &args.metadata.apply(job, images))?)
}

/// The demo's job, and the flags that give `atelier generate` the same size and steps.
fn request(args: &DemoArgs) -> (JobRequest, String) {
    let ((width, height), steps) = (args.size.unwrap_or_default(), args.steps.unwrap_or(0));
    let named = [("width", width), ("height", height), ("steps", steps)].into_iter();
    let flags =
        named.filter(|(_, value)| *value > 0).map(|(name, value)| format!(" --{name} {value}"));
    let request = JobRequest::new(&args.prompt).seed(args.seed).width(width).height(height);
    (request.steps(steps), flags.collect())
}

/// The finished and total steps of a job that is denoising.
fn steps_done(event: &Event) -> Option<(u64, u64)> {
    let at = event.progress.as_ref().filter(|at| at.token == event.job.token)?;
    let is_denoising = event.job.phase == Phase::Leased && at.stage == Stage::Denoise;
    is_denoising.then_some((at.step.into(), at.steps.into()))
}

/// Waits until every peer says that it is ready.
async fn ready(peers: &mut Peers) -> anyhow::Result<()> {
    loop {
        peers.fail_on_exit()?;
        if peers.all_ready()? {
            return Ok(());
        }
        sleep(POLL).await;
    }
}

/// Waits until every peer answers, they agree on a leader and one of them can draw.
async fn able(client: &Client, peers: &mut Peers) -> anyhow::Result<NodeId> {
    loop {
        peers.fail_on_exit()?;
        let survey = client.survey().await;
        if let Some(leader) = leader_of_all(&survey) {
            return Ok(leader);
        }
        sleep(POLL).await;
    }
}

fn leader_of_all(survey: &Survey) -> Option<NodeId> {
    let leader = survey.leader()?;
    let agreed = survey
        .answers
        .iter()
        .all(|answer| matches!(&answer.status, Ok(status) if status.leader == Some(leader)));
    let able = survey.members.iter().any(|member| member.slots > 0);
    (agreed && able).then_some(leader)
}

/// Restarts each peer that dies, after a pause.
async fn restart_dead(layout: &Layout, peers: &mut Peers, line: &LiveLine) -> Infallible {
    // When each that ended is started again.
    let mut due = BTreeMap::new();
    loop {
        for node in peers.dead() {
            let at = *due.entry(node).or_insert_with(|| {
                let meanwhile = match layout.only_engine() == Some(node) {
                    true => "jobs wait for its engine",
                    false => "the other nodes continue",
                };
                line.remark(&format!(
                    "node {node} {}; {meanwhile}; restarting it in {} s",
                    peers.how_it_ended(node),
                    RESTART_PAUSE.as_secs()
                ));
                Instant::now() + RESTART_PAUSE
            });
            if Instant::now() < at {
                continue;
            }
            line.remark(&match peers.restart(layout, node) {
                Ok(pid) => format!("node {node} restarted, pid {pid}"),
                Err(error) => format!("node {node} cannot be restarted: {error:#}"),
            });
            due.remove(&node);
        }
        sleep(POLL).await;
    }
}
