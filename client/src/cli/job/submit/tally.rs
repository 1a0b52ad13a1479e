//! Prints and counts the outcomes of a batch, and derives the summary and the exit code.

use std::path::PathBuf;

use atelier_client::{Accepted, BatchOutcome, BatchRefusal, RefusalKind};

use super::file::Layout;
use super::send::Prepared;
use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::{Body, Document};
use crate::cli::output::wording::count;

/// A row that was accepted or rejected.
pub(super) struct Answered {
    pub(super) number: u64,
    pub(super) prompt: String,
    pub(super) seed: u64,
    pub(super) files: Vec<PathBuf>,
    pub(super) outcome: BatchOutcome,
}

/// The outcomes so far.
pub(super) struct Tally {
    pub(super) layout: Layout,
    /// Whether a progress bar is on the terminal that shows the ids.
    has_bar: bool,
    /// Whether the command downloads the images.
    pub(super) downloads: bool,
    /// The number of the last row that has an outcome.
    line: u64,
    jobs: u64,
    pub(super) accepted: u64,
    /// Accepted jobs that an earlier command had submitted.
    earlier: u64,
    /// Jobs that may or may not have been accepted.
    unknown: u64,
    /// The first rejection; it decides the exit code if nothing was accepted.
    first: Option<RefusalKind>,
    answered: Vec<Answered>,
}

impl Tally {
    pub(super) fn new(layout: Layout, has_bar: bool) -> Self {
        let (line, jobs, accepted, earlier, unknown, first, answered) = Default::default();
        Self {
            layout,
            has_bar,
            downloads: false,
            line,
            jobs,
            accepted,
            earlier,
            unknown,
            first,
            answered,
        }
    }

    pub(super) fn report(
        &mut self,
        context: &Context,
        number: u64,
        Prepared { request, files, .. }: &Prepared,
        outcome: BatchOutcome,
    ) -> Result<(), Failure> {
        (self.line, self.jobs) = (number, self.jobs + 1);
        let (prompt, seed) = (request.get_prompt().to_owned(), request.get_seed());
        self.answered.push(Answered {
            number,
            prompt,
            seed,
            files: files.clone(),
            outcome: outcome.clone(),
        });
        match outcome {
            BatchOutcome::Accepted(accepted) => self.report_accepted(context, accepted, seed),
            BatchOutcome::Refused(refusal) => self.report_rejected(context, refusal),
        }
    }

    /// Returns the rows that were reported since the last call.
    pub(super) fn take_answered(&mut self) -> Vec<Answered> {
        std::mem::take(&mut self.answered)
    }

    fn report_accepted(
        &mut self,
        context: &Context,
        accepted: Accepted,
        seed: u64,
    ) -> Result<(), Failure> {
        let Accepted { job, duplicate, log_index } = accepted;
        self.accepted += 1;
        self.earlier += u64::from(duplicate);
        let job = job.to_string();
        if context.output.is_json() {
            let body = Body::Submitted { job, duplicate, log_index, seed: Some(seed) };
            return context.output.document_line(&Document::from(body));
        }
        if self.has_bar {
            context.line.remark(&job);
            return Ok(());
        }
        context.output.line(&job)
    }

    fn report_rejected(&mut self, context: &Context, refusal: BatchRefusal) -> Result<(), Failure> {
        self.first.get_or_insert(refusal.kind);
        let BatchRefusal { job, kind, message } = refusal;
        let is_unknown = kind == RefusalKind::Unknown;
        self.unknown += u64::from(is_unknown);
        let (line, job, refusal) = (self.line, job.to_string(), kind.word());
        if context.output.is_json() {
            let body = Body::Refused { line, job, refusal, message };
            return context.output.document_line(&Document::from(body));
        }
        let unit = self.layout.format.unit();
        context.line.remark(&format!("{unit} {line}: {message}"));
        if is_unknown {
            context.line.remark(&format!(
                "{unit} {line}: with \"job_id\": \"{job}\" added, this {unit} can be resubmitted \
                 without creating a duplicate"
            ));
        }
        Ok(())
    }

    pub(super) fn resume_hint(&self) -> String {
        if self.line == 0 {
            return "no line has a result yet; start again from the first line".to_owned();
        }
        let (accepted, line, next) = (self.accepted, self.line, self.line + 1);
        let fix =
            if accepted < self.jobs { "resubmit the failed lines listed above, and " } else { "" };
        let how = match self.layout.can_be_cut {
            true => format!("tail -n +{next} FILE | atelier job submit --file -"),
            false => format!("atelier job submit --file FILE --start-at {next}"),
        };
        let unit = self.layout.format.unit();
        let missing = match self.downloads {
            true => {
                ". That does not download the images of those jobs: use `atelier job fetch` for \
                     any that index.csv lacks, or run the whole file again if its rows have keys"
            }
            false => "",
        };
        let jobs = count(accepted, "job was", "jobs were");
        format!(
            "{jobs} accepted up to {unit} {line}; {fix}continue with: {how} (with \
             the same flags){missing}"
        )
    }

    /// Adds how to resume to a failure that ends the batch.
    pub(super) fn so_far(&self, failure: Failure) -> Failure {
        // A change whose outcome is unknown is a timeout.
        if self.line == 0 && failure.exit != Exit::Timeout {
            return failure.hint("nothing was submitted; start again from the first line");
        }
        let again =
            "a line with an idempotency_key is accepted once, however often it is submitted";
        failure.hint(self.resume_hint()).hint(again)
    }

    /// Prints the summary, or returns it as a failure if any row was not accepted.
    pub(super) fn finish(self, context: &Context) -> Result<Exit, Failure> {
        let Some(first) = self.first else {
            let earlier = match self.earlier {
                0 => String::new(),
                earlier => format!(", {earlier} of them earlier"),
            };
            context
                .line
                .remark(&format!("{} accepted{earlier}", count(self.accepted, "job", "jobs")));
            return Ok(Exit::Ok);
        };
        let refused = self.jobs - self.accepted - self.unknown;
        let exit = match first {
            _ if self.accepted > 0 => Exit::Partial,
            RefusalKind::Invalid => Exit::Usage,
            RefusalKind::AlreadyExists => Exit::Conflict,
            RefusalKind::Full | RefusalKind::Unavailable => Exit::Unavailable,
            RefusalKind::Unknown => Exit::Timeout,
            RefusalKind::Other => Exit::Failed,
        };
        let Self { jobs, unknown, .. } = self;
        let what = match (refused, unknown) {
            (_, 0) => format!("{refused} of {} rejected", count(jobs, "job was", "jobs were")),
            (0, _) => {
                format!("the outcome of {unknown} of {} is unknown", count(jobs, "job", "jobs"))
            }
            _ => format!(
                "{refused} of {jobs} jobs were rejected, and the outcome of {unknown} is unknown"
            ),
        };
        let correct = (refused > 0).then_some("correct the rejected lines and resubmit them");
        let again = (unknown > 0).then_some(
            "resubmit lines with an unknown outcome with the job_id shown above, which prevents \
             duplicates",
        );
        Err(Failure::new(exit, what)
            .hints([correct, again].into_iter().flatten().map(str::to_owned)))
    }
}
