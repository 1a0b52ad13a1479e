//! What every command works with: connection settings, output and default timeouts.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use atelier_client::{Client, Options};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::args::Connection;
use super::retry_notice;
use super::slow_dns::{LOOKUP_MAX, Names};
use crate::cli::failure::{Exit, Failure};
use crate::cli::operator;
use crate::cli::output::printer::Output;
use crate::cli::output::progress::LiveLine;

/// How long a question may take where nothing else is asked for: any peer answers at once.
pub(crate) const PATIENCE_ASK: Duration = Duration::from_secs(5);
/// How long a change may take: it goes through the log, and an election fits in.
pub(crate) const PATIENCE_CHANGE: Duration = Duration::from_secs(30);
/// How long a job may make no progress.
pub(crate) const PATIENCE_DRAW: Duration = Duration::from_secs(600);

/// What a command works with.
pub(crate) struct Context {
    pub(crate) connection: Connection,
    pub(crate) output: Output,
    /// What to tell a user who interrupts: where the work goes on without him.
    on_interrupt: Mutex<Option<String>>,
    /// Why the job that is waited for does not move.
    pause: Mutex<Option<String>>,
    pub(crate) line: LiveLine,
    names: Arc<Names>,
    /// Notified when a request is retried because no node has served it.
    unserved: Arc<Notify>,
}

impl Context {
    pub(crate) fn new(connection: Connection, output: Output) -> Self {
        let (on_interrupt, pause, line, names, unserved) = Default::default();
        Self { connection, output, on_interrupt, pause, line, names, unserved }
    }

    /// Makes a client; a call may take `default`, a watch as long as it needs, unless a timeout
    /// was asked for. What a peer says is believed only where a leader answers it.
    pub(crate) fn client(&self, default: Duration) -> Result<Client, Failure> {
        self.client_with(Options { leader_confirmed: true, ..self.asking(default) })
    }

    /// The same, and any peer is believed.
    pub(crate) fn any_client(&self, default: Duration) -> Result<Client, Failure> {
        self.client_with(Options { stale_reads: true, ..self.asking(default) })
    }

    fn asking(&self, default: Duration) -> Options {
        Options {
            deadline: self.connection.timeout.unwrap_or(default),
            watch_deadline: self.connection.timeout,
            ..Options::default()
        }
    }

    /// A client for a picture: its calls go through the log, its watch takes as long as drawing.
    pub(crate) fn patient_client(&self) -> Result<Client, Failure> {
        self.client_with(self.patience())
    }

    /// As [`Context::patient_client`], and it is told of previews.
    pub(crate) fn previewing_client(&self) -> Result<Client, Failure> {
        self.client_with(Options { previews: true, ..self.patience() })
    }

    fn patience(&self) -> Options {
        let timeout = self.connection.timeout;
        Options {
            deadline: timeout.unwrap_or(PATIENCE_CHANGE),
            // Without one, `stall::finish` ends a wait for a job that makes no progress.
            watch_deadline: timeout,
            leader_confirmed: true,
            ..Options::default()
        }
    }

    /// A client that asks one peer alone, once.
    pub(crate) fn client_of(&self, address: &str, default: Duration) -> Result<Client, Failure> {
        let deadline = self.connection.timeout.unwrap_or(default);
        let options = Options {
            deadline,
            attempt_timeout: deadline,
            retries_max: 0,
            learn_members: false,
            stale_reads: true,
            tls: self.connection.tls.read()?,
            ..Options::default()
        };
        self.connect([address], options)
    }

    pub(crate) fn client_with(&self, options: Options) -> Result<Client, Failure> {
        let (region, tls) = (self.connection.region.clone(), self.connection.tls.read()?);
        let on_repeat = retry_notice::told(self.line.clone(), self.unserved.clone());
        let options = Options { region, who: operator::who(), tls, on_repeat, ..options };
        self.connect(&self.connection.endpoints, options)
    }

    /// Makes a client of these nodes that sends the API key, if there is one.
    pub(crate) fn connect(
        &self,
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
        options: Options,
    ) -> Result<Client, Failure> {
        let key = self.connection.credential.read()?;
        let endpoints = Vec::from_iter(endpoints.into_iter().map(|it| it.as_ref().to_owned()));
        let limit = self.connection.timeout.map_or(LOOKUP_MAX, |timeout| timeout.min(LOOKUP_MAX));
        if self.names.prepare(&endpoints, limit) {
            let (names, key) = (self.names.clone(), key.cloned());
            let patient = Options { connect_timeout: LOOKUP_MAX, ..options.clone() };
            return Ok(Client::with_dialer(endpoints, options, move |address| {
                let names = names.clone();
                let line = patient.line_over(address, move |place| names.clone().connect(place))?;
                Ok(match &key {
                    Some(key) => key.authorize(line),
                    None => line,
                })
            })?);
        }
        Ok(match key {
            Some(key) => Client::connect_with_key(endpoints, options, key)?,
            None => Client::connect(endpoints, options)?,
        })
    }

    /// Returns if no node serves a request in the command's first moments, and otherwise never.
    pub(super) async fn first_request_failed(&self) {
        if timeout(retry_notice::ELECTION, self.unserved.notified()).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    pub(crate) fn say_on_interrupt(&self, hint: String) {
        *self.on_interrupt.lock().unwrap_or_else(PoisonError::into_inner) = Some(hint);
    }

    pub(crate) fn note_pause(&self, words: Option<String>) {
        *self.pause.lock().unwrap_or_else(PoisonError::into_inner) = words;
    }

    /// Adds why the job could not start to a timeout or an interruption.
    pub(crate) fn paused(&self, failure: Failure) -> Failure {
        if !matches!(failure.exit, Exit::Timeout | Exit::Interrupted) {
            return failure;
        }
        failure.why(self.pause.lock().unwrap_or_else(PoisonError::into_inner).take())
    }

    pub(crate) fn interrupted(&self) -> Failure {
        let hint = self.on_interrupt.lock().unwrap_or_else(PoisonError::into_inner).take();
        Failure::new(Exit::Interrupted, "interrupted").hints(hint)
    }
}
