//! `atelier job submit`: a job from flags, or one for each line of a file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::time::Duration;

use atelier_client::{
    BATCH_JOBS_MAX, BatchOutcome, BatchRefusal, Client, Error, Lora, ParseJobIdError, RefusalKind,
    Source, Submission,
};
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::args::SubmitArgs;
use super::generate::{source, submission, submit};
use super::options::{JobOptions, strength};
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::note;

/// `--file` of this is standard input.
const STDIN: &str = "-";
/// Lines that were read and wait for their batch. Filled by the reading thread, which then waits.
const LINES_WAITING_MAX: usize = 2 * BATCH_JOBS_MAX;
/// Before a line for which the queue had no room is submitted again.
const ROOM_PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn run(context: &Context, args: SubmitArgs) -> Result<Exit, Failure> {
    let client = args.wanted.pin(&context.client(PATIENCE_CHANGE)?);
    let Some(file) = &args.file else {
        let mut wanted = submission(&args.prompt.unwrap_or_default(), &args.wanted);
        wanted.parameters.source = source(&client, &args.wanted).await?;
        context.say_on_interrupt(format!("submit it again with --job-id {}", wanted.job));
        return submit(context, &client, &wanted).await;
    };
    let mut lines = read(file, args.wanted)?;
    let mut tally = Tally::default();
    loop {
        let mut read = Vec::new();
        if lines.recv_many(&mut read, BATCH_JOBS_MAX).await == 0 {
            return tally.told();
        }
        let (mut batch, mut pictures) = (Vec::new(), Pictures::default());
        let mut unreadable = None;
        for (number, line) in read {
            let wanted = match line {
                Ok(line) => pictures.put_into(line, number, &client).await,
                Err(failure) => Err(failure),
            };
            match wanted {
                Ok(wanted) => batch.push((number, wanted)),
                Err(failure) => {
                    unreadable = Some(failure);
                    break;
                }
            }
        }
        context.say_on_interrupt(tally.words());
        if !batch.is_empty() {
            send(context, &client, &batch, &mut tally).await?;
        }
        if let Some(failure) = unreadable {
            let exit = if tally.accepted > 0 { Exit::Partial } else { failure.exit };
            return Err(tally.so_far(Failure { exit, ..failure }));
        }
    }
}

/// Submits a batch. Where the queue is full its lines wait for room, for as long as some comes in time.
async fn send(
    context: &Context,
    client: &Client,
    batch: &[Numbered],
    tally: &mut Tally,
) -> Result<(), Failure> {
    let patience = context.connection.timeout.unwrap_or(PATIENCE_CHANGE);
    let (mut untold, mut moved) = (Untold::new(), Instant::now());
    let mut waiting: Vec<&Numbered> = batch.iter().collect();
    let failure = loop {
        let wanted: Vec<Submission> = waiting.iter().map(|(_, wanted)| wanted.clone()).collect();
        let outcomes = match client.submit_batch(&wanted).await {
            Ok(outcomes) => outcomes,
            Err(error) => {
                doubt(&mut untold, &error);
                break Failure::from(error);
            }
        };
        let mut full = None;
        for (line, outcome) in std::mem::take(&mut waiting).into_iter().zip(outcomes) {
            match &outcome {
                BatchOutcome::Refused(refusal) if refusal.kind == RefusalKind::Full => {
                    full.get_or_insert_with(|| (line.0, refusal.message.clone()));
                    waiting.push(line);
                }
                _ => moved = Instant::now(),
            }
            untold.insert(line.0, (&line.1, outcome));
        }
        // Ids are printed in the order of their lines.
        let Some((first, message)) = full else { return tell(context, untold, tally) };
        let behind = untold.split_off(&first);
        tell(context, std::mem::replace(&mut untold, behind), tally)?;
        let ahead = accepted(&untold);
        if moved.elapsed() >= patience {
            let is_partial = tally.accepted > 0 || !ahead.is_empty();
            break Failure::new(
                if is_partial { Exit::Partial } else { Exit::Unavailable },
                message,
            );
        }
        context.say_on_interrupt(match ahead.is_empty() {
            true => tally.words(),
            false => {
                format!("{}; but omit lines {ahead:?}, which were accepted", tally.words())
            }
        });
        sleep(ROOM_PAUSE).await;
    };
    // Other tenants' lines may have found room. Whoever went on before those would have them drawn twice.
    let last = accepted(&untold).pop();
    untold.retain(|line, _| Some(*line) <= last);
    tell(context, untold, tally)?;
    Err(tally.so_far(failure))
}

/// What became of some lines, by their numbers.
type Untold<'a> = BTreeMap<u64, (&'a Submission, BatchOutcome)>;

/// Lines that had no room may have found some in a call that nobody answered.
fn doubt(lines: &mut Untold, error: &Error) {
    for (_, outcome) in lines.values_mut() {
        if let (BatchOutcome::Refused(refusal), Error::UnknownChange { .. }) = (outcome, error)
            && refusal.kind == RefusalKind::Full
        {
            (refusal.kind, refusal.message) = (RefusalKind::Unknown, error.to_string());
        }
    }
}

fn accepted(lines: &Untold) -> Vec<u64> {
    let accepted =
        lines.iter().filter(|(_, (_, outcome))| matches!(outcome, BatchOutcome::Accepted(_)));
    accepted.map(|(line, _)| *line).collect()
}

fn tell(context: &Context, lines: Untold, tally: &mut Tally) -> Result<(), Failure> {
    for (number, (wanted, outcome)) in lines {
        tally.answered(number);
        match outcome {
            BatchOutcome::Refused(refusal) => tally.refused(context, refusal)?,
            BatchOutcome::Accepted(accepted) => {
                tally.accepted += 1;
                tally.earlier += u64::from(accepted.duplicate);
                let job = accepted.job.to_string();
                if context.output.is_json() {
                    let (duplicate, log_index) = (accepted.duplicate, accepted.log_index);
                    let seed = wanted.parameters.seed;
                    let body = Body::Submitted { job, duplicate, log_index, seed };
                    context.output.document_line(&Document::from(body))?;
                } else {
                    context.output.line(&job)?;
                }
            }
        }
    }
    Ok(())
}

/// A line's number, from 1, and the job that it asks for.
type Numbered = (u64, Submission);

/// What became of the lines so far.
#[derive(Debug, Default)]
struct Tally {
    /// The number of the last line that was answered.
    line: u64,
    jobs: u64,
    accepted: u64,
    /// Of those the ones that were accepted before this command.
    earlier: u64,
    /// Nobody knows whether these were accepted.
    unknown: u64,
    /// The first refusal; its kind decides the exit code where nothing was accepted.
    first: Option<RefusalKind>,
}

impl Tally {
    fn answered(&mut self, line: u64) {
        (self.line, self.jobs) = (line, self.jobs + 1);
    }

    fn refused(&mut self, context: &Context, refusal: BatchRefusal) -> Result<(), Failure> {
        self.first.get_or_insert(refusal.kind);
        let BatchRefusal { job, kind, message } = refusal;
        let is_unknown = kind == RefusalKind::Unknown;
        self.unknown += u64::from(is_unknown);
        let (line, job, refusal) = (self.line, job.to_string(), kind.word());
        if context.output.is_json() {
            let body = Body::Refused { line, job, refusal, message };
            return context.output.document_line(&Document::from(body));
        }
        note(&format!("line {line}: {message}"));
        if is_unknown {
            note(&format!(
                "line {line}: with \"job_id\": \"{job}\" added, this line can be resubmitted \
                 without creating a duplicate"
            ));
        }
        Ok(())
    }

    fn words(&self) -> String {
        if self.line == 0 {
            return "no line has a result yet; start again from the first line".to_owned();
        }
        let (accepted, line, next) = (self.accepted, self.line, self.line + 1);
        let mend =
            if accepted < self.jobs { "resubmit the failed lines listed above, and " } else { "" };
        format!(
            "{accepted} jobs were accepted up to line {line}; {mend}continue with: tail -n \
             +{next} FILE | atelier job submit --file - (with the same flags)"
        )
    }

    fn so_far(&self, failure: Failure) -> Failure {
        // A change whose outcome is unknown is a timeout.
        if self.line == 0 && failure.exit != Exit::Timeout {
            return failure.hint("nothing was submitted; start again from the first line");
        }
        let again =
            "a line with an idempotency_key is accepted once, however often it is submitted";
        failure.hint(self.words()).hint(again)
    }

    fn told(self) -> Result<Exit, Failure> {
        let Some(first) = self.first else {
            let earlier = match self.earlier {
                0 => String::new(),
                earlier => format!(", {earlier} of them earlier"),
            };
            note(&format!("{} jobs accepted{earlier}", self.accepted));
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
            (_, 0) => format!("{refused} of {jobs} jobs were rejected"),
            (0, _) => format!("the outcome of {unknown} of {jobs} jobs is unknown"),
            _ => format!(
                "{refused} of {jobs} jobs were rejected, and the outcome of {unknown} is unknown"
            ),
        };
        let mend = (refused > 0).then_some("correct the rejected lines and resubmit them");
        let again = (unknown > 0).then_some(
            "resubmit lines with an unknown outcome with the job_id shown above, which prevents \
             duplicates",
        );
        Err(Failure::new(exit, what).hints([mend, again].into_iter().flatten().map(str::to_owned)))
    }
}

/// The pictures that the lines of a batch begin from, by the files of image and mask: each is sent
/// once. Not once for all batches, since a picture that no job names yet is not kept for long.
#[derive(Default)]
struct Pictures(BTreeMap<(Option<PathBuf>, Option<PathBuf>), Source>);

impl Pictures {
    async fn put_into(
        &mut self,
        line: Wanted,
        number: u64,
        client: &Client,
    ) -> Result<Submission, Failure> {
        let Wanted { mut submission, options } = line;
        let files = (options.image.clone(), options.mask.clone());
        let known = match self.0.get(&files) {
            Some(known) => Some(Source { strength: options.strength, ..known.clone() }),
            None => source(client, &options).await.map_err(|failure| failure.of_line(number))?,
        };
        if let Some(source) = &known {
            self.0.insert(files, source.clone());
        }
        submission.parameters.source = known;
        Ok(submission)
    }
}

/// What a line asks for, but for its picture, which the options name.
struct Wanted {
    submission: Submission,
    options: JobOptions,
}

/// The number of a line, from 1, and what it asks for.
type LineRead = (u64, Result<Wanted, Failure>);

/// Reads lines on a thread of its own: standard input may keep us waiting. What they leave open is
/// taken from `defaults`.
fn read(file: &Path, defaults: JobOptions) -> Result<mpsc::Receiver<LineRead>, Failure> {
    let reader: Box<dyn BufRead + Send> = if file == Path::new(STDIN) {
        Box::new(BufReader::new(std::io::stdin()))
    } else {
        let opened = File::open(file).map_err(|error| {
            let what = format!("cannot read {}: {error}", file.display());
            Failure::new(Exit::Usage, what).hint("use - for standard input")
        })?;
        Box::new(BufReader::new(opened))
    };
    let (lines, waiting) = mpsc::channel(LINES_WAITING_MAX);
    std::thread::spawn(move || {
        for (number, line) in (1_u64..).zip(reader.lines()) {
            let parsed = line.map_err(Failure::from).and_then(|line| {
                // An empty line at the end of a file is no job.
                (!line.trim().is_empty()).then(|| parse(&line, number, &defaults)).transpose()
            });
            let Some(item) = parsed.transpose() else { continue };
            let failed = item.is_err();
            if lines.blocking_send((number, item)).is_err() || failed {
                return;
            }
        }
    });
    Ok(waiting)
}

/// A line of a batch; what is absent comes from the flags.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    prompt: String,
    width: Option<u32>,
    height: Option<u32>,
    steps: Option<u32>,
    seed: Option<u64>,
    images: Option<u32>,
    image: Option<PathBuf>,
    mask: Option<PathBuf>,
    strength: Option<f64>,
    guidance: Option<f32>,
    negative_prompt: Option<String>,
    /// Each as the flag has it.
    loras: Option<Vec<String>>,
    priority: Option<u8>,
    tenant: Option<String>,
    idempotency_key: Option<String>,
    job_id: Option<String>,
    deadline_s: Option<u32>,
    max_runtime_s: Option<u32>,
}

impl Line {
    /// The options of the job: the line's, else those of the flags.
    fn options(&self, flags: &JobOptions) -> Result<JobOptions, String> {
        let id = self.job_id.as_ref().map(|text| text.parse()).transpose();
        let text = |own: &Option<String>, flag: &String| own.as_ref().unwrap_or(flag).clone();
        let loras: Option<Result<Vec<Lora>, _>> =
            self.loras.as_ref().map(|texts| texts.iter().map(|text| text.parse()).collect());
        let options = JobOptions {
            width: self.width.unwrap_or(flags.width),
            height: self.height.unwrap_or(flags.height),
            steps: self.steps.unwrap_or(flags.steps),
            seed: self.seed.or(flags.seed),
            images: self.images.unwrap_or(flags.images),
            image: self.image.clone().or_else(|| flags.image.clone()),
            mask: self.mask.clone().or_else(|| flags.mask.clone()),
            strength: self.strength.map(strength).transpose()?.or(flags.strength),
            guidance: self.guidance.or(flags.guidance),
            negative_prompt: text(&self.negative_prompt, &flags.negative_prompt),
            loras: loras.transpose()?.unwrap_or_else(|| flags.loras.clone()),
            model_version: flags.model_version.clone(),
            priority: self.priority.or(flags.priority),
            tenant: text(&self.tenant, &flags.tenant),
            idempotency_key: self.idempotency_key.clone().unwrap_or_default(),
            job_id: id.map_err(|error: ParseJobIdError| error.to_string())?,
            deadline: self.deadline_s.or(flags.deadline),
            max_runtime: self.max_runtime_s.or(flags.max_runtime),
        };
        if options.priority.is_some_and(|priority| priority > 9) {
            return Err("priority: expected 0 to 9".to_owned());
        }
        if options.image.is_none() && (options.mask.is_some() || options.strength.is_some()) {
            return Err("mask and strength: expected an image as well".to_owned());
        }
        if options.guidance.is_none_or(|scale| scale == 0.0) && !options.negative_prompt.is_empty()
        {
            return Err("negative_prompt: expected guidance as well".to_owned());
        }
        Ok(options)
    }
}

/// Why a line is no job. Its number is told before, so of the place the column is enough.
fn unread(error: &serde_json::Error) -> String {
    let place = format!(" at line {} column {}", error.line(), error.column());
    error.to_string().replace(&place, &format!(" at column {}", error.column()))
}

fn parse(line: &str, number: u64, flags: &JobOptions) -> Result<Wanted, Failure> {
    let line = serde_json::from_str::<Line>(line).map_err(|error| unread(&error));
    let read = line.and_then(|line| Ok((line.options(flags)?, line)));
    let (options, line) = read.map_err(|why| {
        Failure::new(Exit::Usage, format!("line {number}: {why}"))
            .hint(r#"example line: {"prompt": "a cat", "seed": 7}; see atelier job submit --help"#)
    })?;
    Ok(Wanted { submission: submission(&line.prompt, &options), options })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_without_room_is_in_doubt_once_a_repeat_had_no_answer() {
        use RefusalKind::{Full, Invalid, Unknown};
        let wanted = Submission::new(atelier_client::TextToImage::new("a cat"));
        let refused = Error::Invalid { message: String::new() };
        let unknown = Error::UnknownChange { change: "submit the batch", tried: Vec::new() };
        for (kind, error, told) in
            [(Full, &unknown, Unknown), (Full, &refused, Full), (Invalid, &unknown, Invalid)]
        {
            let refusal = BatchRefusal { job: wanted.job, kind, message: String::new() };
            let mut lines = Untold::from([(1, (&wanted, BatchOutcome::Refused(refusal)))]);
            doubt(&mut lines, error);
            assert!(
                matches!(&lines[&1].1, BatchOutcome::Refused(it) if it.kind == told),
                "{kind:?}"
            );
        }
    }
}
