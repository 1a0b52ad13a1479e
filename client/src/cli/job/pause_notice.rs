//! Reports that a job is waiting, and what for.

use std::cell::Cell;
use std::time::Duration;

use atelier_client::{Client, Event, JobId, JobInfo, Phase, SettingValue, WaitingReason};
use tokio::time::{Instant, sleep, timeout};

use crate::cli::config::change::find;
use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::connection::wire_status::Statuses;
use crate::cli::output::text::{note, plain};
use crate::cli::queue::pause::{PAUSED, paused_by};

/// How soon it is seen that the job waits.
const PULSE: Duration = Duration::from_millis(200);
/// Between two looks at the settings, while the job waits.
const BETWEEN_LOOKS: Duration = Duration::from_secs(5);

const NO_WORKER: &str = "no worker is ready; the job waits until one has started";
/// For a caller that may not read who paused the queue, or resume it.
const PAUSED_BY_OPERATOR: &str = "the queue is paused; an operator must resume it";

/// The job that waits in the queue, as its last event says.
#[derive(Debug, Default)]
pub(crate) struct Waiting(Cell<Option<JobId>>);

impl Waiting {
    /// For a batch, in which the job that was awaited last is assumed to be queued.
    pub(crate) fn assume(&self, job: JobId) {
        self.0.set(Some(job));
    }

    pub(crate) fn observe(&self, event: &Event) {
        self.0.set((event.job.phase == Phase::Queued).then_some(event.job.job));
    }
}

/// Goes on with `work`; while the job cannot start, says why, once for each reason.
/// Who interrupts or runs out of time is told it again.
pub(crate) async fn told_while<T>(
    context: &Context,
    client: &Client,
    waiting: &Waiting,
    say: impl Fn(&str),
    work: impl Future<Output = T>,
) -> T {
    let looks = async {
        let mut looked: Option<Instant> = None;
        let mut told = None;
        loop {
            sleep(PULSE).await;
            let Some(job) = waiting.0.get() else {
                context.note_pause(None);
                continue;
            };
            if looked.is_some_and(|looked| looked.elapsed() < BETWEEN_LOOKS) {
                continue;
            }
            let words = words(context, client, job).await;
            looked = Some(Instant::now());
            // The job may have been given to somebody meanwhile.
            let words = words.filter(|_| waiting.0.get().is_some());
            context.note_pause(words.clone());
            if let Some(words) = words.filter(|words| told.as_ref() != Some(words)) {
                say(&words);
                told = Some(words);
            }
        }
    };
    tokio::select! {
        done = work => done,
        () = looks => unreachable!("it looks until the work is done"),
    }
}

/// Says why a job cannot start. It is read each time, because the reason changes without an event.
async fn words(context: &Context, client: &Client, job: JobId) -> Option<String> {
    if let Some(words) = pause_words(client).await {
        return Some(words);
    }

    let job = client.job_info(job).await.ok()?;
    let words = match job.waiting_reason()? {
        WaitingReason::Paused => return Some(PAUSED_BY_OPERATOR.to_owned()),
        WaitingReason::NoWorker => no_worker(context, &job).await,
        WaitingReason::Unknown => return None,
        reason => format!("{reason}; the job waits, and loses no attempt"),
    };
    Some(match job.error.as_str() {
        "" => words,
        error => format!("{words} (last error: {})", plain(error)),
    })
}

/// Says why a job has no worker: an engine is unfit, or none has started yet.
pub(super) async fn no_worker(context: &Context, job: &JobInfo) -> String {
    let faults = if needs_engine(job) { engine_faults(context).await } else { None };
    faults.unwrap_or_else(|| NO_WORKER.to_owned())
}

fn needs_engine(job: &JobInfo) -> bool {
    job.pool().is_none() && job.path().is_none()
}

/// Says why listed jobs wait, once for each reason.
pub(super) async fn explain_list(context: &Context, client: &Client, jobs: &[JobInfo]) {
    let mut counts: Vec<(WaitingReason, usize)> = Vec::new();
    for reason in jobs.iter().filter_map(JobInfo::waiting_reason) {
        match counts.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, count)) => *count += 1,
            None => counts.push((reason, 1)),
        }
    }

    let waits_for_engine =
        jobs.iter().any(|job| job.waiting_reason().is_some() && needs_engine(job));
    for (reason, count) in counts {
        let cause = match reason {
            WaitingReason::Paused => pause_words(client).await,
            WaitingReason::NoWorker if waits_for_engine => engine_faults(context).await,
            _ => None,
        };
        let cause = cause.unwrap_or_else(|| reason.to_string());
        let jobs = if count == 1 { "job waits" } else { "jobs wait" };
        note(&format!("{count} listed {jobs}: {cause}"));
    }
}

async fn engine_faults(context: &Context) -> Option<String> {
    let read = async {
        let survey = context.any_client(PATIENCE_ASK).ok()?.survey().await;
        Some(Statuses::read(context, &survey).await.engine_faults())
    };
    let faults = timeout(PATIENCE_ASK, read).await.ok()??;
    (!faults.is_empty()).then(|| format!("no worker is ready; {}", faults.join("; ")))
}

/// Says that the queue is paused, and why as far as the history goes back; `None` where it is not,
/// or where nobody says so.
async fn pause_words(client: &Client) -> Option<String> {
    let settings = match client.settings().await {
        // The role `generate` may not read the settings, and so not the reason.
        Err(error) if error.denial().is_some() => {
            return client.status().await.ok()?.paused.then(|| PAUSED_BY_OPERATOR.to_owned());
        }
        settings => settings.ok()?,
    };
    let is_paused = find(&settings, PAUSED).map(|setting| setting.value);
    if is_paused != Some(SettingValue::Flag(true)) {
        return None;
    }
    let history = client.settings_history().await.unwrap_or_default();
    let why = paused_by(&history).map(|author| author.why.as_str()).filter(|why| !why.is_empty());
    let why = why.map(|why| format!(": {why}")).unwrap_or_default();
    Some(format!("the queue is paused{why}; `atelier queue resume`"))
}
