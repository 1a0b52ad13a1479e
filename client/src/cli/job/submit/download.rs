//! `--wait --to DIR`: waits for the jobs of a batch and downloads their images.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use atelier_client::{Accepted, BatchOutcome, Client, Error, JobInfo, Phase, RefusalKind};
use atelier_files::atomic::{self, Durability};
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;

use super::index::{Entry, Index};
use super::names::check_place;
use super::tally::Answered;
use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::job::generate::repeats_deleted_job;
use crate::cli::job::pause_notice::{Waiting, told_while};
use crate::cli::output::files;
use crate::cli::output::metadata::Metadata;
use crate::cli::output::progress::Progress;
use crate::cli::output::wording::count;

/// Jobs that are awaited and downloaded at a time.
const CONCURRENT_MAX: usize = 8;

pub(super) struct Downloads {
    directory: PathBuf,
    metadata: Metadata,
    index: RefCell<Index>,
    progress: Progress,
    waiting: Waiting,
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
    pub(super) fn new(
        context: &Context,
        directory: &Path,
        metadata: Metadata,
    ) -> Result<Self, Failure> {
        let index = RefCell::new(Index::open(directory)?);
        let progress = Progress::new(&context.line);
        Ok(Self {
            directory: directory.to_owned(),
            metadata,
            index,
            progress,
            waiting: Waiting::default(),
            gave_up: RefCell::default(),
        })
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
                // The first ones are printed, because a mistake often affects every row.
                for warning in entry.warnings.iter().filter(|_| counts.warned == 0) {
                    self.progress.remark(&format!("warning: job {}: {warning}", entry.job));
                }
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
        let counts = told_while(context, client, &self.waiting, say, work).await?;
        self.finish(&counts)
    }

    /// Returns a row's entry, and whether its job was accepted.
    async fn settle(&self, client: &Client, row: Answered) -> (Entry, bool) {
        let Answered { number, prompt, seed, files, outcome } = row;
        let mut entry = Entry { number, prompt, seed, ..Entry::default() };
        let accepted = match outcome {
            BatchOutcome::Accepted(accepted) => accepted,
            BatchOutcome::Refused(refusal) => {
                (entry.status, entry.job) = match refusal.kind {
                    RefusalKind::Unknown => ("unknown", refusal.job.to_string()),
                    _ if repeats_deleted_job(&refusal.message) => ("deleted", String::new()),
                    _ => ("rejected", String::new()),
                };
                return (Entry { error: refusal.message, ..entry }, false);
            }
        };
        entry.job = accepted.job.to_string();
        let job = match self.wait(client, &accepted).await {
            Ok(job) => job,
            Err((status, error)) => return (Entry { status, error, ..entry }, true),
        };
        entry.seed = job.seed().unwrap_or(seed);
        entry.warnings = job.warnings().iter().map(ToString::to_string).collect();
        entry.status = job.phase().word();
        if job.phase() != Phase::Succeeded {
            entry.error.clone_from(&job.summary().error);
        } else if let Err(error) = self.save(client, &job, files, &mut entry).await {
            (entry.status, entry.error) = ("not fetched", format!("{error:#}"));
        }
        (entry, true)
    }

    /// Returns the finished job, or a status and an error for the index.
    async fn wait(
        &self,
        client: &Client,
        accepted: &Accepted,
    ) -> Result<JobInfo, (&'static str, String)> {
        if self.gave_up.borrow().is_none() {
            self.waiting.assume(accepted.job);
            match client.wait_info(accepted).await {
                Ok(job) => return Ok(job),
                Err(error @ Error::NotFound { .. }) => return Err(("deleted", error.to_string())),
                Err(error) => *self.gave_up.borrow_mut() = Some(error.into()),
            }
        }
        Err(("unfinished", format!("fetch it later: atelier job fetch {}", accepted.job)))
    }

    /// Writes a job's images, under the row's names if it has any, and adds them to its entry.
    async fn save(
        &self,
        client: &Client,
        job: &JobInfo,
        mut names: Vec<PathBuf>,
        entry: &mut Entry,
    ) -> anyhow::Result<()> {
        let images = self.metadata.apply(job, client.fetch(job.summary()).await?);
        if names.len() != images.len() {
            // Names that were not reserved might be another row's.
            if !names.is_empty() {
                entry.warnings.push(
                    "filename is ignored: the job has another number of images than the row"
                        .to_owned(),
                );
            }
            let name = PathBuf::from(format!("{:06}-{}.png", entry.number, job.id()));
            names = (0..images.len()).map(|at| files::numbered(&name, at, images.len())).collect();
        }
        entry.warnings.extend(files::format_warning(&images));
        for (name, image) in names.iter().zip(&images) {
            // The directory may have changed since the file was read.
            check_place(&self.directory, name).map_err(anyhow::Error::msg)?;
            let path = self.directory.join(name);
            let failed = || format!("cannot write {}", path.display());
            std::fs::create_dir_all(atomic::directory_of(&path)).with_context(failed)?;
            atomic::write(&path, &image.bytes, atomic::ORDINARY, Durability::Contents)
                .with_context(failed)?;
        }
        entry.files = names.iter().map(|name| name.to_string_lossy().into_owned()).collect();
        Ok(())
    }

    fn finish(self, counts: &Counts) -> Result<(), Failure> {
        let Counts { jobs, failed, warned, images } = *counts;
        let index = self.index.into_inner().path;
        self.progress.remark(&format!(
            "{} written; index: {}",
            count(images, "image", "images"),
            index.display()
        ));
        if warned > 0 {
            self.progress.remark(&format!(
                "warning: {} warnings; see the index",
                count(warned, "job has", "jobs have")
            ));
        }
        let hint = format!("{} has the id, status and error of each job", index.display());
        if let Some(failure) = self.gave_up.into_inner() {
            return Err(failure.hint(hint));
        }
        if failed == 0 {
            return Ok(());
        }
        let exit = if images > 0 { Exit::Partial } else { Exit::Failed };
        Err(Failure::new(
            exit,
            format!("{failed} of {} no image", count(jobs, "job has", "jobs have")),
        )
        .hint(hint))
    }
}
