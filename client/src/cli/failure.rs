//! A command's error, with its causes, hints and exit code.

use std::process::ExitCode;

use atelier_client::{ArtifactError, ConnectError, Denial, Error, GenerateError, Tried};

/// How a command ended. The numbers are a promise; `atelier --help` lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Ok = 0,
    Failed = 1,
    Usage = 2,
    NotFound = 3,
    Conflict = 4,
    Unavailable = 5,
    Timeout = 6,
    Partial = 7,
    Interrupted = 130,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        // The numbers above all fit.
        Self::from(exit as u8)
    }
}

/// A failure as it is told to a person.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    pub(crate) what: String,
    pub(crate) why: Vec<String>,
    pub(crate) hints: Vec<String>,
    pub(crate) leader: Option<String>,
    /// No peer could serve the command: how the cluster stands says why, and what to do.
    pub(crate) unserved: bool,
}

impl Failure {
    pub(crate) fn new(exit: Exit, what: impl Into<String>) -> Self {
        let (why, hints) = (Vec::new(), Vec::new());
        Self { exit, what: what.into(), why, hints, leader: None, unserved: false }
    }

    /// A refusal of the caller's key or role, with the remedy.
    pub(crate) fn denied(denial: Denial, what: String) -> Self {
        Self::new(Exit::Failed, what).hint(match denial {
            Denial::Unauthenticated => {
                "give a valid key in ATELIER_API_KEY, --api-key-file or the context; an admin \
                 creates one with `atelier key create`"
            }
            _ => "`atelier auth whoami` shows your role; use a key whose role allows this",
        })
    }

    pub(crate) fn why(mut self, why: impl IntoIterator<Item = String>) -> Self {
        self.why.extend(why);
        self
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        self.hints([hint.into()])
    }

    pub(crate) fn hints(mut self, hints: impl IntoIterator<Item = String>) -> Self {
        self.hints.extend(hints);
        self
    }

    /// Says that how the cluster stands is to be told with it.
    fn unserved(self) -> Self {
        Self { unserved: true, ..self }
    }

    /// Names the line of a file that it is about.
    pub(crate) fn of_line(self, number: u64) -> Self {
        Self { what: format!("line {number}: {}", self.what), ..self }
    }

    /// With these hints alone: the place knows better than the kind of the error.
    pub(crate) fn hinted(self, hints: impl IntoIterator<Item = String>) -> Self {
        Self { hints: hints.into_iter().collect(), ..self }
    }
}

/// Where to look whether a change took effect, or why that need not be known.
fn look(change: &str) -> &'static str {
    match change {
        "change the settings" => "check before retrying: `atelier config history`",
        "hand the lead over" => "check before retrying: `atelier cluster status`",
        "cancel the job" | "retry the job" | "purge jobs" | "delete jobs" => {
            "retry the command: it is idempotent"
        }
        "send the picture" => "retry the command: an identical image is stored only once",
        "upload the input" => "retry the command: an identical file is stored only once",
        "add the pool" | "remove the pool" => "retry the command: it is idempotent",
        "purge the oldest jobs" => "check before retrying: `atelier job list`",
        "submit the batch" => {
            "submit it again: a line with a job_id or an idempotency_key is accepted once"
        }
        _ => "check before retrying: `atelier member list`",
    }
}

/// What to do about a picture that is lost.
const NO_COPY: &str = "no node has an intact copy; generate it again with the same seed, or run `atelier job retry ID`";

fn lines(tried: Vec<Tried>) -> impl Iterator<Item = String> {
    tried.into_iter().map(|tried| tried.to_string())
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let leader = error.leader().map(str::to_owned);
        let what = error.to_string();
        if let Some(denial) = error.denial() {
            return Self::denied(denial, what);
        }
        let failure = match error {
            Error::Invalid { .. } => Self::new(Exit::Usage, what),
            Error::NotFound { .. } => {
                Self::new(Exit::NotFound, what).hint("`atelier job list` lists the known jobs")
            }
            Error::Conflict { .. } => Self::new(Exit::Conflict, what)
                .hint("`atelier status` shows the state of the cluster"),
            Error::AlreadyExists { .. } => Self::new(Exit::Conflict, what)
                .hint("use another --idempotency-key or --job-id for a different request"),
            Error::Full { retry_after, .. } => {
                let hint = match retry_after {
                    Some(after) => format!("try again in {} s", after.as_secs()),
                    None => "try again later".to_owned(),
                };
                Self::new(Exit::Unavailable, what).hint(hint)
            }
            Error::Unavailable { tried, .. } => {
                Self::new(Exit::Unavailable, "no node could serve the request; nothing was changed")
                    .why(lines(tried))
                    .unserved()
            }
            Error::NoLeader { tried, .. } => {
                let what = "no leader with a quorum was found; nothing was changed";
                Self::new(Exit::Unavailable, what).why(lines(tried)).unserved()
            }
            Error::Deadline { tried } => Self::new(Exit::Timeout, "the request timed out")
                .why(lines(tried))
                .hint("increase --timeout")
                .hint("`atelier doctor` shows which nodes do not respond"),
            Error::UnknownOutcome { job, tried } => Self::new(
                Exit::Timeout,
                format!("outcome unknown: job {job} may have been accepted"),
            )
            .why(lines(tried))
            .hint(format!("retry with --job-id {job}, so that no duplicate job is created")),
            Error::UnknownChange { change, tried } => {
                let action = match change {
                    "hand the lead over" => "transfer leadership",
                    "send the picture" => "upload the image",
                    other => other,
                };
                let what =
                    format!("outcome unknown: the request to {action} may have taken effect");
                Self::new(Exit::Timeout, what).why(lines(tried)).hint(look(change))
            }
            Error::Malformed { .. } => Self::new(Exit::Failed, what)
                .hint("compare `atelier --version` with the version in `atelier status -o json`"),
            Error::Internal { .. } => {
                Self::new(Exit::Failed, what).hint("`atelier doctor` diagnoses each node")
            }
        };
        Self { leader, ..failure }
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        match &error {
            ConnectError::Address { address, reason }
                if reason.starts_with("https requires TLS") =>
            {
                Self::new(
                    Exit::Usage,
                    format!("{address} uses TLS, and no CA certificate was given"),
                )
                .hint("pass the cluster's ca.pem as --ca FILE or ATELIER_CA")
            }
            _ => Self::new(Exit::Usage, error.to_string()),
        }
    }
}

impl From<ArtifactError> for Failure {
    fn from(error: ArtifactError) -> Self {
        match error {
            ArtifactError::Call(error @ Error::NotFound { .. }) => {
                Self::from(error).hinted([NO_COPY.to_owned()])
            }
            ArtifactError::Call(error) => error.into(),
            ArtifactError::Digest { .. } | ArtifactError::Length { .. } => {
                Self::new(Exit::Failed, error.to_string()).hint(NO_COPY)
            }
        }
    }
}

impl From<GenerateError> for Failure {
    fn from(error: GenerateError) -> Self {
        let what = error.to_string();
        match error {
            GenerateError::Submit(error) => error.into(),
            GenerateError::Watch { job, source: error @ Error::NotFound { .. } } => {
                let failure = Self::from(error);
                Self { what: format!("{}: {job}", failure.what), ..failure }
            }
            GenerateError::Watch { job, source } if source.denial().is_some() => {
                Self::from(source).hint(format!("then fetch the job: atelier job fetch {job}"))
            }
            GenerateError::Watch { job, source } => {
                let failure = Self::from(source);
                let hint = format!("the job continues: atelier job fetch {job}");
                Self { hints: vec![hint], what: format!("could not follow job {job}"), ..failure }
                    .hint(format!("or cancel it: atelier job cancel {job}"))
            }
            GenerateError::Fetch { job, source } => {
                let failure = Self::from(source);
                let hint = match failure.hints.iter().any(|hint| hint == NO_COPY) {
                    true => format!("atelier job show {job} shows its seed"),
                    false => format!("fetch it again: atelier job fetch {job}"),
                };
                failure.hint(hint)
            }
            GenerateError::Failed(job) => Self::new(Exit::Failed, what)
                .hint(format!("atelier job show {} lists its attempts and errors", job.job)),
            GenerateError::Cancelled(_) => Self::new(Exit::Failed, what),
        }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::new(Exit::Failed, error.to_string())
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        let why = error.chain().skip(1).map(ToString::to_string);
        Self::new(Exit::Failed, error.to_string()).why(why)
    }
}

/// A failure on one line.
pub(crate) fn reason(failure: &Failure) -> String {
    failure.why.first().unwrap_or(&failure.what).clone()
}
