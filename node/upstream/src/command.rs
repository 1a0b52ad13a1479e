//! Starts the upstream's server, restarts it with a back-off and logs its startup.
//!
//! The server runs in its own process group, beside a watchdog that waits on a pipe from the node.
//! However the node ends, the pipe closes and the watchdog kills the group. A parent-death signal
//! would not reach the server's own children, which hold GPU memory.

use rustix::process::{Pid, Signal, kill_process_group};
use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The watchdog's script. The configured command never passes through a shell.
const WATCHDOG: &str = "trap '' HUP INT TERM; read -r _; kill -s KILL 0";
const BACKOFF_MIN: Duration = Duration::from_millis(250);
/// The longest back-off. A server that ran for this long resets it.
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// Time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(5);
/// How long output is still read after the server has ended.
const LAST_OUTPUT_MAX: Duration = Duration::from_millis(200);
/// Bytes of a logged line; a longer one is split.
const LINE_BYTES_MAX: u64 = 4096;

/// Controls the server that [`supervise`] runs.
#[derive(Default)]
pub(crate) struct Process {
    /// A server's output is logged only while it starts. Later output can quote prompts, in a form
    /// that no filter could recognise.
    logs_output: AtomicBool,
    restart_wanted: Notify,
}

impl Process {
    /// Ends the server, so that it is started again. Does nothing unless the command is running.
    pub(crate) fn restart(&self) {
        self.restart_wanted.notify_waiters();
    }

    /// Discards the output until the server is restarted.
    pub(crate) fn close_output(&self) {
        if self.logs_output.swap(false, Ordering::SeqCst) {
            tracing::info!("upstream server output is discarded from now on; it can quote prompts");
        }
    }
}

/// Keeps the command running until `stop`. An empty command only waits.
pub(crate) async fn supervise(command: &[String], process: &Process, stop: &CancellationToken) {
    let Some((program, arguments)) = command.split_first() else { return stop.cancelled().await };
    let mut backoff = BACKOFF_MIN;
    while !stop.is_cancelled() {
        let started = Instant::now();
        let ended = run(program, arguments, process, stop).await;
        if started.elapsed() >= BACKOFF_MAX {
            backoff = BACKOFF_MIN;
        }
        let retry_ms = backoff.as_millis();
        match ended {
            _ if stop.is_cancelled() => return,
            Ok(status) => tracing::warn!(program, %status, retry_ms, "upstream server exited"),
            Err(error) => tracing::error!(program, %error, retry_ms, "cannot run engine.command"),
        }
        stop.run_until_cancelled(sleep(backoff)).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

/// Runs the server once. Its whole process group has been killed when this returns.
async fn run(
    program: &str,
    arguments: &[String],
    process: &Process,
    stop: &CancellationToken,
) -> io::Result<ExitStatus> {
    process.logs_output.store(true, Ordering::SeqCst);
    let (mut watchdog, group) = start_watchdog()?;
    let mut server = without_node_variables(program)
        .args(arguments)
        .process_group(group.as_raw_nonzero().get())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    tracing::info!(program, pid = server.id(), "upstream server started");
    let (stdout, stderr) = (server.stdout.take(), server.stderr.take());
    let output = futures_util::future::join(log_lines(stdout, process), log_lines(stderr, process));
    let ended = async {
        let is_running = tokio::select! {
            biased;
            _ = server.wait() => false,
            () = stop.cancelled() => true,
            () = process.restart_wanted.notified() => {
                tracing::warn!(program, "upstream server is stuck; restarting it");
                true
            }
        };
        if is_running {
            let _ = kill_process_group(group, Signal::TERM);
            let _ = timeout(GRACE, server.wait()).await;
        }
        // The watchdog has not been reaped, so the group's id cannot have been reused.
        let _ = kill_process_group(group, Signal::KILL);
        let _ = server.start_kill();
        watchdog.wait().await?;
        server.wait().await
    };
    tokio::pin!(output, ended);
    tokio::select! {
        _ = &mut output => ended.await,
        status = &mut ended => {
            let _ = timeout(LAST_OUTPUT_MAX, output).await;
            status
        }
    }
}

/// Starts the leader of a new process group, which kills the group when the child is dropped.
fn start_watchdog() -> io::Result<(Child, Pid)> {
    let watchdog = Command::new("/bin/sh")
        .args(["-c", WATCHDOG])
        .env_clear()
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .map_err(|error| io::Error::other(format!("its watchdog needs /bin/sh: {error}")))?;
    let group = watchdog.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    Ok((watchdog, group.expect("a child has an id until it is awaited")))
}

/// Hides the node's settings, which include the cluster token, and systemd's socket.
fn without_node_variables(program: &str) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"ATELIER_") || name == "NOTIFY_SOCKET" {
            command.env_remove(name);
        }
    }
    command
}

async fn log_lines(pipe: Option<impl AsyncRead + Unpin>, process: &Process) {
    let Some(mut pipe) = pipe.map(BufReader::new) else { return };
    let mut line = Vec::new();
    while let Ok(1..) = (&mut pipe).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await {
        if process.logs_output.load(Ordering::SeqCst) {
            let text = String::from_utf8_lossy(&line);
            tracing::info!(line = text.trim_end(), "upstream server output");
        }
        line.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use tokio::net::unix::pipe;

    /// A server that fails once, and then starts a child that keeps a FIFO open.
    const SERVER: &str =
        r#"mkdir "$0/once" && exit 1; (echo up; exec sleep 600) >"$0/fifo" & wait"#;

    async fn check(end: impl FnOnce(&tokio::task::JoinHandle<()>, &CancellationToken)) {
        let directory = tempfile::tempdir().expect("a directory");
        let path: &Path = directory.path();
        let made = Command::new("mkfifo").arg(path.join("fifo")).status().await;
        assert!(made.expect("mkfifo runs").success());
        let mut fifo = pipe::OpenOptions::new().open_receiver(path.join("fifo")).expect("a FIFO");
        let writer = pipe::OpenOptions::new().open_sender(path.join("fifo")).expect("a FIFO");
        let command = ["sh", "-c", SERVER, &path.to_string_lossy()].map(str::to_owned);
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task =
            tokio::spawn(async move { supervise(&command, &Process::default(), &stopped).await });
        let ended = timeout(Duration::from_secs(60), async {
            fifo.read_exact(&mut [0; 3]).await.expect("the restarted server writes");
            drop(writer);
            end(&task, &stop);
            fifo.read(&mut [0]).await.expect("the FIFO is readable")
        });
        assert_eq!(ended.await, Ok(0), "the server's child has ended");
    }

    #[tokio::test]
    async fn a_server_is_restarted_and_stops_with_its_children() {
        check(|_, stop| stop.cancel()).await;
    }

    #[tokio::test]
    async fn the_watchdog_kills_the_servers_children_when_its_pipe_closes() {
        check(|task, _| task.abort()).await;
    }
}
