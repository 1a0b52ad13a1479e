//! One child process and its three pipes.
//!
//! Owns starting, reading, writing and ending it. Frames are read by a task of their own, because a
//! frame that is read halfway cannot be read again. Dropping the process kills the child.

use super::frame::{FrameError, receive_frame, send_frame};
use super::log_relay::LogRelay;
use super::resource_usage;
use crate::port::{EngineError, Symptom, WorkError};
use atelier_proto::engine::v1::{EngineReply, EngineRequest, engine_reply::Reply};
use parking_lot::Mutex;
use std::fmt;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tracing::Instrument;

/// Frames that were read ahead. Filled by the child; at the brim the pipe fills and the child
/// waits.
const FRAMES_READ_AHEAD_MAX: usize = 2;
/// Bytes of one line of standard error; longer lines are cut into several.
const LINE_BYTES_MAX: u64 = 4096;
/// After the child's end its last words are waited for this long: a grandchild may hold the pipe.
const LAST_WORDS_WAIT: Duration = Duration::from_millis(500);

/// A child that closed its pipe gets this long to print its error and exit before it is killed.
const EXIT_WAIT: Duration = Duration::from_secs(2);
/// A child is busy if it used the CPU for at least one part in this many of a period. Idle
/// background threads stay below that.
const BUSY_SHARE: u32 = 100;
/// The signal that the kernel's out-of-memory killer sends.
const SIGKILL: i32 = 9;
/// The signal that `kill` sends by default. A node never sends it to its engine.
const SIGTERM: i32 = 15;

/// A killed child is waited for this long: one that hangs in its driver cannot be helped.
const KILL_WAIT: Duration = Duration::from_secs(5);

/// Why a child is of no use any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Crash {
    what: String,
    exit: Exit,
}

/// How a child has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Exit {
    last_words: Option<String>,
    is_killed_from_outside: bool,
}

impl Crash {
    pub(super) fn new(what: String) -> Crash {
        Crash { what, exit: Exit::default() }
    }

    pub(super) fn silent(silence: Duration) -> Crash {
        Crash::new(format!("the engine was silent for {silence:?}"))
    }

    pub(super) fn unexpected(reply: &Reply) -> Crash {
        // Names the variant alone: pictures do not belong into logs.
        let name = match reply {
            Reply::Loading(_) => "Loading",
            Reply::Ready(_) => "Ready",
            Reply::Step(_) => "Step",
            Reply::Picture(_) => "Picture",
            Reply::Done(_) => "Done",
            Reply::Failed(_) => "Failed",
            Reply::Stopped(_) => "Stopped",
            Reply::Checkpoint(_) => "Checkpoint",
            Reply::Pong(_) => "Pong",
        };
        Crash::new(format!("the engine sent {name} out of turn"))
    }

    pub(super) fn with(self, exit: Exit) -> Crash {
        Crash { exit, ..self }
    }

    /// Returns the error of the work that the child was running.
    pub(super) fn to_error(&self) -> WorkError {
        let error = WorkError::from(EngineError::Crashed(self.to_string()));
        match self.exit.is_killed_from_outside {
            true => error.with_symptom(Symptom::Vanished),
            false => error,
        }
    }
}

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        match &self.exit.last_words {
            Some(words) => write!(f, "; its last words: {words}"),
            None => Ok(()),
        }
    }
}

/// A running child.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    requests: Option<ChildStdin>,
    frames: mpsc::Receiver<Result<EngineReply, FrameError>>,
    frame_reader: JoinHandle<()>,
    line_reader: JoinHandle<()>,
    last_line: Arc<Mutex<Option<String>>>,
}

impl Process {
    pub(super) fn start(mut command: Command) -> Result<Process, Crash> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| {
            let program = command.as_std().get_program().to_string_lossy();
            Crash::new(format!("cannot start {program}: {error}"))
        })?;
        let requests = child.stdin.take();
        let answers = child.stdout.take().expect("standard output is piped");
        let errors = child.stderr.take().expect("standard error is piped");
        let (frame_writer, frames) = mpsc::channel(FRAMES_READ_AHEAD_MAX);
        let last_line = Arc::new(Mutex::new(None));
        let frame_reader = tokio::spawn(read_frames(answers, frame_writer));
        let line_reader = tokio::spawn(read_lines(errors, last_line.clone()).in_current_span());
        Ok(Process { child, requests, frames, frame_reader, line_reader, last_line })
    }

    /// Its number; 0 once it has ended.
    pub(super) fn id(&self) -> u32 {
        self.child.id().unwrap_or(0)
    }

    /// Writes one request.
    ///
    /// # Cancel safety
    /// None; the child is of no use after a dropped future.
    pub(super) async fn send(
        &mut self,
        request: EngineRequest,
        within: Duration,
    ) -> Result<(), Crash> {
        let pipe = self.requests.as_mut().expect("open until the end");
        match tokio::time::timeout(within, send_frame(pipe, &request)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(Crash::new(format!("request was not taken: {error}"))),
            Err(_) => Err(Crash::new(format!("request was not taken within {within:?}"))),
        }
    }

    /// Returns the next reply.
    ///
    /// # Cancel safety
    /// Safe: nothing is lost.
    pub(super) async fn next(&mut self) -> Result<Reply, Crash> {
        match self.frames.recv().await {
            Some(Ok(frame)) => {
                frame.reply.ok_or_else(|| Crash::new("the engine sent an empty reply".to_owned()))
            }
            Some(Err(error)) => Err(Crash::new(error.to_string())),
            None => Err(Crash::new("the engine's process ended".to_owned())),
        }
    }

    /// Returns the next reply, unless the child is silent for too long.
    ///
    /// # Cancel safety
    /// Safe, but the time begins anew.
    pub(super) async fn next_within(&mut self, silence: Duration) -> Result<Reply, Crash> {
        match tokio::time::timeout(silence, self.next()).await {
            Ok(reply) => reply,
            Err(_) => Err(Crash::silent(silence)),
        }
    }

    /// Like [`Process::next_within`], but waits up to `periods` times `silence` while the child
    /// keeps using the CPU.
    pub(super) async fn next_while_busy(
        &mut self,
        silence: Duration,
        periods: u32,
    ) -> Result<Reply, Crash> {
        let mut waited = Duration::ZERO;
        for _ in 0..periods {
            let before = resource_usage::cpu_time(self.id());
            if let Ok(reply) = tokio::time::timeout(silence, self.next()).await {
                return reply;
            }
            waited += silence;
            if resource_usage::cpu_time(self.id()).saturating_sub(before) < silence / BUSY_SHARE {
                break;
            }
        }
        Err(Crash::silent(waited))
    }

    /// Closes its pipe, which ends a child that lives; kills it after the grace.
    pub(super) async fn end(&mut self, grace: Duration) -> Option<String> {
        self.requests = None;
        // Its last frames are not read: a full pipe must not keep it from ending.
        self.frames.close();
        let _ = tokio::time::timeout(grace, self.child.wait()).await;
        self.kill().await
    }

    /// Ends a failed child and returns how it ended. One that closed its pipe may exit first.
    pub(super) async fn reap(&mut self) -> Exit {
        let wait = if self.frames.is_closed() { EXIT_WAIT } else { Duration::ZERO };
        let exited = tokio::time::timeout(wait, self.child.wait()).await;
        let signal = exited.ok().and_then(|status| status.ok()?.signal());

        let mut last_words = self.kill().await;
        if let Some(words) = last_words.as_mut().filter(|_| signal == Some(SIGKILL)) {
            words.push_str("; it was killed from outside, possibly for lack of memory");
        }
        Exit { last_words, is_killed_from_outside: matches!(signal, Some(SIGKILL | SIGTERM)) }
    }

    /// Kills the child if it still lives, and returns how it ended and its last words.
    async fn kill(&mut self) -> Option<String> {
        // Fails for a child that has ended, and that is what is wanted.
        let _ = self.child.start_kill();
        let status = tokio::time::timeout(KILL_WAIT, self.child.wait()).await;
        let _ = tokio::time::timeout(LAST_WORDS_WAIT, &mut self.line_reader).await;
        let line = self.last_line.lock().take();
        match (line, status) {
            (Some(line), Ok(Ok(status))) => Some(format!("{line} ({status})")),
            (None, Ok(Ok(status))) => Some(format!("none ({status})")),
            (line, Ok(Err(_)) | Err(_)) => line,
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.frame_reader.abort();
        self.line_reader.abort();
    }
}

async fn read_frames(
    mut answers: ChildStdout,
    frames: mpsc::Sender<Result<EngineReply, FrameError>>,
) {
    loop {
        let frame = match receive_frame(&mut answers).await {
            Ok(Some(frame)) => Ok(frame),
            Ok(None) => return,
            Err(error) => Err(error),
        };
        let last = frame.is_err();
        if frames.send(frame).await.is_err() || last {
            return;
        }
    }
}

async fn read_lines(errors: ChildStderr, last_line: Arc<Mutex<Option<String>>>) {
    let mut errors = BufReader::new(errors);
    let mut line = Vec::new();
    let mut log = LogRelay::new();
    loop {
        line.clear();
        let mut limited = (&mut errors).take(LINE_BYTES_MAX);
        match limited.read_until(b'\n', &mut line).await {
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
        let text = String::from_utf8_lossy(&line);
        let text = text.trim_end();
        if !text.is_empty() {
            log.write(text);
            let mut last_line = last_line.lock();
            *last_line = Some(text.to_owned());
        }
    }
}
