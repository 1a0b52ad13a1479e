//! The life of the daemon's process: signals, the engines' children, readiness told to the outside.

use super::notify::{READY, STOPPING, notify};
use super::{
    Instruments, Listeners, Outside, Peer, Signals, StartError, TASK_END_MAX, WorkerSetup,
    run_worker,
};
use crate::config::{Config, LogFormat};
use atelier_engine::gpu::Cards;
use atelier_engine::port::Engine;
use atelier_engine::process::child::ChildCommand;
use atelier_engine::process::{ChildEngine, ChildSettings, Fleet, OwnCards};
use futures_util::future::join_all;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// One engine: where it draws, and what starts its process.
pub struct Place {
    /// The device as the log names it, for example `cuda:1` or `cpu`.
    pub device: String,
    /// The card that nobody else draws on, as `CUDA_VISIBLE_DEVICES` names it; none on the processor.
    pub card: Option<String>,
    /// Makes the command of the process.
    pub command: ChildCommand,
}

/// Why the daemon ended other than by leaving in good order.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The peer did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The cluster goes on without this peer: it was removed, or the cluster was recovered.
    #[error("{0}")]
    GivenUp(String),
    /// A second signal came while the peer was leaving.
    #[error(
        "shutdown interrupted by a second signal; jobs are reassigned when their leases expire"
    )]
    Impatient,
}

/// Runs a peer until a signal asks it to leave.
///
/// Each of `places` gets an engine, and as many jobs are drawn at a time; there are none on a witness. An
/// ephemeral worker's configuration must have passed through [`super::claim_directory`], and is run by [`run_worker`].
///
/// # Errors
/// - [`RunError::Start`]: mend what the text says.
/// - [`RunError::Impatient`]: it was ended in the middle of leaving.
pub async fn run(
    config: Config,
    mut signals: Signals,
    places: Vec<Place>,
    instruments: Instruments,
) -> Result<(), RunError> {
    if config.ephemeral {
        return run_worker(config, WorkerSetup::default(), signals, places, instruments).await;
    }
    tracing::info!(
        node = config.node,
        version = env!("CARGO_PKG_VERSION"),
        configuration = config.effective(),
        "starting"
    );
    // Before the model is loaded: an address that is taken is told at once.
    let listeners = Listeners::bind(&config)?;
    let engine_end = CancellationToken::new();
    let settings = child_settings(&config);
    let (engine, keepers) = start_engines(places, settings, instruments.cards.clone(), &engine_end);
    let mut outside = tokio::select! {
        outside = Outside::open(&config, engine) => outside?,
        name = signals.next() => {
            told_to_leave(name);
            return Ok(());
        }
    };
    outside.instruments = instruments;
    let peer = tokio::select! {
        peer = Peer::start(&config, outside, Some(listeners)) => peer?,
        name = signals.next() => {
            told_to_leave(name);
            return Ok(());
        }
    };
    let name = tokio::select! {
        name = signals.next() => name,
        why = peer.given_up() => {
            engine_end.cancel();
            peer.abandon().await;
            return Err(RunError::GivenUp(why));
        }
        never = announce(&peer, &config) => match never {},
    };
    told_to_leave(name);
    notify(STOPPING);
    let leave = async {
        peer.stop().await;
        end_engines(engine_end, keepers).await;
    };
    unless_interrupted(leave, &mut signals).await
}

/// Waits for a shutdown, unless a second signal comes first.
pub(super) async fn unless_interrupted(
    leave: impl Future<Output = ()>,
    signals: &mut Signals,
) -> Result<(), RunError> {
    tokio::select! {
        () = leave => Ok(()),
        name = signals.next() => {
            tracing::warn!(signal = name, "second signal; exiting immediately");
            Err(RunError::Impatient)
        }
    }
}

/// Starts an engine at each place, and makes one of them all; join the tasks when they were told to end.
pub(super) fn start_engines(
    places: Vec<Place>,
    settings: ChildSettings,
    cards: Option<Arc<dyn Cards>>,
    end: &CancellationToken,
) -> (Option<Arc<dyn Engine>>, Vec<JoinHandle<()>>) {
    let names: Vec<String> = places.iter().filter_map(|place| place.card.clone()).collect();
    let start = |Place { device, card: _, command }: Place| {
        let _span = tracing::info_span!("engine", %device).entered();
        let (engine, keeper) = ChildEngine::spawn(command, settings.clone(), end.clone());
        (engine as Arc<dyn Engine>, keeper)
    };
    let (engines, mut tasks): (Vec<_>, Vec<_>) = places.into_iter().map(start).unzip();
    if engines.is_empty() {
        return (None, tasks);
    }
    let cards = cards.filter(|_| !names.is_empty());
    let (fleet, task) = Fleet::spawn(engines, cards.map(|cards| OwnCards { cards, names }));
    tasks.push(task);
    (Some(fleet), tasks)
}

pub(super) async fn end_engines(end: CancellationToken, keepers: Vec<JoinHandle<()>>) {
    end.cancel();
    if tokio::time::timeout(TASK_END_MAX, join_all(keepers)).await.is_err() {
        tracing::warn!("an engine process did not exit in time");
    }
}

/// Tells the outside once that the peer is ready, and then waits for ever.
async fn announce(peer: &Peer, config: &Config) -> std::convert::Infallible {
    peer.ready().await;
    notify(READY);
    let scheme = if config.tls.are_named() { "https" } else { "http" };
    if let Some(address) = peer.http_address() {
        announce_url(&format!("{scheme}://{address}"), config.log_format);
    }
    std::future::pending().await
}

pub(super) fn announce_url(url: &str, format: LogFormat) {
    match format {
        LogFormat::Text => say(&format!("Running on local URL: {url}\n")),
        // Standard output is the log's then.
        LogFormat::Json => tracing::info!(url, "serving"),
    }
}

fn say(line: &str) {
    let mut stdout = std::io::stdout().lock();
    // Whoever closed our standard output does not want the line.
    let _ = stdout.write_all(line.as_bytes()).and_then(|()| stdout.flush());
}

pub(super) fn told_to_leave(signal: &'static str) {
    tracing::info!(signal, "shutdown requested");
}

pub(super) fn child_settings(config: &Config) -> ChildSettings {
    ChildSettings {
        silence: Duration::from_millis(config.engine.silence_ms),
        silence_steps: config.engine.silence_steps,
        start_failures_max: config.engine.start_retries.max(1),
        has_configured_model: config.engine.names_a_model(),
        ..ChildSettings::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{Pid, Signal, kill_process};
    use std::net::SocketAddr;
    use tokio::net::UnixDatagram;
    use tokio::process::Command;

    /// Names the data directory of [`child`]; where it is not set, that one is not meant.
    const DIRECTORY: &str = "DATA_OF_CHILD";
    /// Generous, since the machine may be busy.
    const SOON: Duration = Duration::from_secs(60);

    /// The peer of the test below, in a process of its own: variables and signals are a process's.
    #[tokio::test(flavor = "multi_thread")]
    async fn child() {
        let Some(directory) = std::env::var_os(DIRECTORY) else { return };
        let mut config = Config { node: 1, data: directory.into(), ..Config::default() };
        config.engine.enabled = false;
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        (config.listen.http, config.listen.grpc) = (any, any);
        let signals = Signals::install().expect("signals");
        run(config, signals, Vec::new(), Instruments::default()).await.expect("it leaves well");
    }

    #[tokio::test]
    async fn systemd_is_told_when_a_peer_serves_and_when_it_leaves() {
        let directory = tempfile::tempdir().expect("a directory");
        let socket = directory.path().join("notify");
        let manager = UnixDatagram::bind(&socket).expect("a socket");
        let mut child = Command::new(std::env::current_exe().expect("this program"))
            .args(["--exact", "peer::run::tests::child", "--nocapture"])
            .env(DIRECTORY, directory.path().join("data"))
            .env("NOTIFY_SOCKET", &socket)
            .stderr(std::process::Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("it starts");
        let told = async || {
            let mut text = [0; 64];
            let length = tokio::time::timeout(SOON, manager.recv(&mut text)).await;
            let length = length.expect("told in time").expect("told");
            String::from_utf8_lossy(&text[..length]).into_owned()
        };
        assert_eq!(told().await, READY);
        let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())).expect("it runs");
        // It neither ends the peer, nor makes the next signal a second one.
        kill_process(pid, Signal::HUP).expect("it is ours");
        kill_process(pid, Signal::TERM).expect("it is ours");
        assert_eq!(told().await, STOPPING);
        let ended = tokio::time::timeout(SOON, child.wait()).await.expect("it ends in time");
        assert!(ended.expect("it ended").success());
    }
}
