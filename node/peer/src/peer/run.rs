//! Runs a node's process from its start to its exit.
//!
//! | State | Event | Result |
//! |---|---|---|
//! | starting | a signal | exit at once |
//! | serving | a signal | stopping |
//! | serving | the node was removed, or the cluster recovered without it | [`NodeEnd::Expelled`] |
//! | serving | a background task fails | [`RunError::GivenUp`], at once |
//! | stopping | the graceful shutdown ends | exit |
//! | stopping | a second signal | [`RunError::Impatient`] |

use super::notify::{READY, STOPPING, notify};
use super::{
    Instruments, Listeners, OriginError, Outside, Peer, Place, Signals, Stage, StartError, TaskSet,
    engines,
};
use crate::config::{Config, LogFormat};
use atelier_ports::tasks::TaskFailure;
use std::io::Write;

/// Why the daemon ended other than by leaving in good order.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The peer did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The cluster goes on without this peer: it was removed, the cluster was recovered, or one of
    /// its background tasks failed.
    #[error("{0}")]
    GivenUp(String),
    /// A second signal came while the peer was leaving.
    #[error(
        "shutdown interrupted by a second signal; jobs are reassigned when their leases expire"
    )]
    Impatient,
}

/// How a node's process has ended without a failure.
#[derive(Debug)]
#[non_exhaustive]
pub enum NodeEnd {
    /// A signal asked it to leave.
    Stopped,
    /// It was removed, or the cluster was recovered without it. The text has the remedy.
    Expelled(String),
}

impl RunError {
    /// Whether the node did not start because its cluster continues without it.
    #[must_use]
    pub fn is_expulsion(&self) -> bool {
        use OriginError::{GivenUp, GivenUpBefore, Removed};
        matches!(
            self,
            RunError::Start(StartError::Origin(
                GivenUp { .. } | GivenUpBefore { .. } | Removed { .. }
            ))
        )
    }
}

/// Runs a permanent node until a signal asks it to leave, or its cluster continues without it.
///
/// Each of `places` gets an engine, and as many jobs run at a time; there are none on a witness.
///
/// # Errors
/// - [`RunError::Start`]: the text has the remedy.
/// - [`RunError::GivenUp`]: a background task has failed.
/// - [`RunError::Impatient`]: it was ended in the middle of leaving.
pub async fn run_node(
    config: Config,
    mut signals: Signals,
    places: Vec<Place>,
    instruments: Instruments,
) -> Result<NodeEnd, RunError> {
    tracing::info!(
        node = config.node,
        version = env!("CARGO_PKG_VERSION"),
        configuration = config.effective(),
        "starting"
    );

    // Before the model is loaded, so that an address in use is reported at once.
    let listeners = Listeners::bind(&config)?;
    let engine_tasks = TaskSet::default();
    let engine = engines::start(&engine_tasks, &config, places, instruments.cards.clone());

    let start = async {
        let outside = Outside { instruments, ..Outside::open(&config, engine).await? };
        Peer::start_with(&config, outside, Some(listeners), super::Overrides::default()).await
    };
    let peer = tokio::select! {
        peer = start => peer?,
        () = signals.shutdown_requested() => return Ok(NodeEnd::Stopped),
    };

    tokio::select! {
        () = signals.shutdown_requested() => {}
        why = peer.given_up() => {
            tokio::join!(engine_tasks.stop(Stage::Engines), peer.abandon());
            return Ok(NodeEnd::Expelled(why));
        }
        // A graceful shutdown could wait for the failed task, and a crash loses nothing.
        failure = peer.failed() => return Err(task_failed(&failure)),
        failure = engine_tasks.failures.first() => return Err(task_failed(&failure)),
        never = announce(&peer, &config) => match never {},
    }

    notify(STOPPING);
    let leave = async {
        peer.stop().await;
        engine_tasks.stop(Stage::Engines).await;
    };
    unless_interrupted(leave, &mut signals).await.map(|()| NodeEnd::Stopped)
}

fn task_failed(failure: &TaskFailure) -> RunError {
    tracing::error!(error = %failure, "this node must stop");
    RunError::GivenUp(failure.to_string())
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

/// Announces the first readiness to systemd and on standard output, and never returns.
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

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{Pid, Signal, kill_process};
    use std::net::SocketAddr;
    use std::time::Duration;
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
        run_node(config, signals, Vec::new(), Instruments::default())
            .await
            .expect("it leaves well");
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
