//! `--wait --to DIR`: waits for the jobs of a batch and downloads their images.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};

use atelier_client::{Accepted, BatchOutcome, Client, Error, Job, Phase, RefusalKind};
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;

use super::index::{Entry, Index};
use super::tally::Answered;
use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::job::pause_notice::{Waiting, told_while};
use crate::cli::output::files;
use crate::cli::output::progress::Progress;

/// Jobs that are awaited and downloaded at a time.
const CONCURRENT_MAX: usize = 8;

pub(super) struct Downloads {
    directory: PathBuf,
    index: RefCell<Index>,
    progress: Progress,
    /// Why waiting ended early. The remaining jobs are then indexed as unfinished.
    gave_up: RefCell<Option<Failure>>,
}

/// Accepted jobs, by result.
#[derive(Default)]
struct Counts {
    jobs: u64,
    failed: u64,
    warned: u64,
    images: usize,
}

impl Downloads {
    /// Opens the index, so that an unusable directory is reported before anything is submitted.
    pub(super) fn new(context: &Context, directory: &Path) -> Result<Self, Failure> {
        let index = RefCell::new(Index::open(directory)?);
        let progress = Progress::new(&context.line);
        Ok(Self { directory: directory.to_owned(), index, progress, gave_up: RefCell::default() })
    }

    pub(super) fn is_live(&self) -> bool {
        self.progress.is_live()
    }

    /// Downloads and indexes the rows in the order of the file, until the channel closes.
    pub(super) async fn run(
        self,
        context: &Context,
        client: &Client,
        mut rows: mpsc::Receiver<Answered>,
    ) -> Result<(), Failure> {
        let (received, total) = (Cell::new(0), Cell::new(0));
        let rows = stream::poll_fn(|task| {
            let row = std::task::ready!(rows.poll_recv(task));
            received.set(received.get() + u64::from(row.is_some()));
            total.set(received.get() + rows.len() as u64);
            row.into()
        });
        let work = async {
            let mut entries = rows.map(|row| self.settle(client, row)).buffered(CONCURRENT_MAX);
            let (mut counts, mut done) = (Counts::default(), 0);
            while let Some((entry, is_accepted)) = entries.next().await {
                self.index.borrow_mut().append(&entry)?;
                if is_accepted {
                    counts.jobs += 1;
                    counts.failed += u64::from(entry.files.is_empty());
                    counts.warned += u64::from(!entry.warnings.is_empty());
                    counts.images += entry.files.len();
                }
                done += 1;
                if self.is_live() {
                    self.progress.fill(Some((done, total.get())));
                    self.progress.say(&format!("{done} of {} submitted jobs done", total.get()));
                }
            }
            Ok::<_, Failure>(counts)
        };
        let say = |words: &str| self.progress.remark(words);
        let counts = told_while(context, client, &Waiting::always(), say, work).await?;
        self.finish(&counts)
    }

    /// Returns a row's entry, and whether its job was accepted.
    async fn settle(&self, client: &Client, row: Answered) -> (Entry, bool) {
        let Answered { number, prompt, seed, outcome } = row;
        let mut entry = Entry { number, prompt, seed, ..Entry::default() };
        let accepted = match outcome {
            BatchOutcome::Accepted(accepted) => accepted,
            BatchOutcome::Refused(refusal) => {
                (entry.status, entry.job) = match refusal.kind {
                    RefusalKind::Unknown => ("unknown", refusal.job.to_string()),
                    _ => ("rejected", String::new()),
                };
                return (Entry { error: refusal.message, ..entry }, false);
            }
        };
        entry.job = accepted.job.to_string();
        match self.wait(client, &accepted).await {
            Err((status, error)) => (entry.status, entry.error) = (status, error),
            Ok(job) if job.phase != Phase::Succeeded => {
                (entry.status, entry.error) = (job.phase.word(), job.error);
            }
            Ok(job) => match self.save(client, number, &job).await {
                Ok(files) => (entry.status, entry.files) = (job.phase.word(), files),
                Err(error) => (entry.status, entry.error) = ("not fetched", format!("{error:#}")),
            },
        }
        if !entry.files.is_empty() {
            entry.warnings = match client.job_with_warnings(accepted.job).await {
                Ok((_, warnings)) => warnings.iter().map(ToString::to_string).collect(),
                Err(error) => vec![format!("the job's warnings could not be read: {error}")],
            };
        }
        (entry, true)
    }

    /// Returns the finished job, or a status and an error for the index.
    async fn wait(
        &self,
        client: &Client,
        accepted: &Accepted,
    ) -> Result<Job, (&'static str, String)> {
        if self.gave_up.borrow().is_none() {
            match client.wait(accepted).await {
                Ok(job) => return Ok(job),
                Err(error @ Error::NotFound { .. }) => return Err(("deleted", error.to_string())),
                Err(error) => *self.gave_up.borrow_mut() = Some(error.into()),
            }
        }
        Err(("unfinished", format!("fetch it later: atelier job fetch {}", accepted.job)))
    }

    /// Writes a job's images, and returns their names in the directory.
    async fn save(&self, client: &Client, number: u64, job: &Job) -> anyhow::Result<Vec<String>> {
        let images = client.fetch(job).await?;
        let path = self.directory.join(format!("{number:06}-{}.png", job.job));
        let paths = files::write(&path, &images)?;
        let names = paths.iter().filter_map(|path| path.file_name());
        Ok(names.map(|name| name.to_string_lossy().into_owned()).collect())
    }

    fn finish(self, counts: &Counts) -> Result<(), Failure> {
        let Counts { jobs, failed, warned, images } = *counts;
        let index = self.index.into_inner().path;
        self.progress.remark(&format!("{images} images written; index: {}", index.display()));
        if warned > 0 {
            self.progress.remark(&format!("warning: {warned} jobs have warnings; see the index"));
        }
        let hint = format!("{} has the id, status and error of each job", index.display());
        if let Some(failure) = self.gave_up.into_inner() {
            return Err(failure.hint(hint));
        }
        if failed == 0 {
            return Ok(());
        }
        let exit = if images > 0 { Exit::Partial } else { Exit::Failed };
        Err(Failure::new(exit, format!("{failed} of {jobs} jobs have no image")).hint(hint))
    }
}
