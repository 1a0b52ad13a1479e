//! `atelier generate`: submits a job, shows its progress and writes its images.

use std::path::{Path, PathBuf};

use atelier_client::{
    Accepted, Client, Error, Event, Image, JobInfo, JobRequest, Preview, WaitingReason,
};
use atelier_workflow::media;
use tokio::time::Instant;

use super::args::GenerateArgs;
use super::import;
use super::inputs::InputImages;
use super::pause_notice::{Waiting, no_worker, told_while};
use super::stall;
use super::timeline::Timeline;
use super::warnings::{self, Shown};
use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::files::{self, STDOUT, check_picture};
use crate::cli::output::json::{Body, Document};
use crate::cli::output::progress::Progress;
use crate::cli::output::text::{dash, note, seconds};

pub(crate) async fn run(context: &Context, mut args: GenerateArgs) -> Result<Exit, Failure> {
    let client = match &args.preview {
        None => context.patient_client()?,
        Some(_) => context.previewing_client()?,
    };
    let prompt = match &args.from {
        Some(path) => import::fill(&client, path, args.prompt.take(), &mut args.wanted).await?,
        None => args.prompt.take().unwrap_or_default(),
    };
    let request = args.wanted.request(&prompt);
    context.say_on_interrupt(format!("submit it again with --job-id {}", request.get_job_id()));
    if args.no_wait {
        let request = InputImages::new(&args.wanted).attach(&client, request, &args.wanted).await?;
        return submit(context, &client, &request).await;
    }
    if args.output.as_deref() == Some(Path::new(STDOUT)) && args.wanted.images > 1 {
        let images = args.wanted.images;
        let what = format!("{images} images cannot be written to standard output; use -o FILE");
        return Err(Failure::new(Exit::Usage, what));
    }
    if let Some(output) = &args.output {
        check_picture(output)?;
    }
    let mut previews = args.preview.map(Previews::to).transpose()?;
    let request = InputImages::new(&args.wanted).attach(&client, request, &args.wanted).await?;
    let mut timeline = Timeline::new(Instant::now());
    let progress = Progress::new(&context.line);
    progress.say(&format!("submitting job {}", request.get_job_id()));
    let accepted = client.submit_request(&request).await.map_err(refused)?;
    let job = wait(context, &client, &progress, &accepted, |event| {
        timeline.observe(event, Instant::now());
        if let (Some(previews), Some(preview)) = (&mut previews, &event.preview) {
            previews.show(preview);
        }
    });
    let job = job.await?;
    let images = args.metadata.apply(&job, client.fetch(job.summary()).await?);
    drop(progress);
    let timeline = timeline.finish(Instant::now());
    deliver(context, args.output, &job, &images, accepted.duplicate, Some(&timeline))
}

/// Waits for a job that was just submitted, and shows its progress and its warnings.
pub(crate) async fn wait(
    context: &Context,
    client: &Client,
    progress: &Progress,
    accepted: &Accepted,
    mut on_event: impl FnMut(&Event),
) -> Result<JobInfo, Failure> {
    context.say_on_interrupt(goes_on(&accepted.job.to_string()));
    let (mut shown, waiting) = (Shown::default(), Waiting::default());
    let finish = stall::finish(context, client, accepted.job, |job, event| {
        shown.update(job, progress);
        waiting.observe(event);
        progress.tell(event);
        on_event(event);
    });
    let say = |words: &str| progress.remark(words);
    told_while(context, client, &waiting, say, finish).await.map_err(Failure::from)
}

/// The file that shows what the picture will be.
struct Previews {
    file: PathBuf,
    failed: bool,
}

impl Previews {
    fn to(file: PathBuf) -> Result<Self, Failure> {
        if file == Path::new(STDOUT) {
            let what = "previews cannot be written to standard output; use --preview FILE";
            return Err(Failure::new(Exit::Usage, what));
        }
        check_picture(&file)?;
        Ok(Self { file, failed: false })
    }

    /// Writes the newest one. What cannot be written is told once: the picture comes all the same.
    fn show(&mut self, preview: &Preview) {
        if let Err(error) = files::write_preview(&self.file, preview)
            && !std::mem::replace(&mut self.failed, true)
        {
            note(&format!("cannot write the preview: {error:#}"));
        }
    }
}

/// Writes the pictures and says what came of the job.
pub(crate) fn deliver(
    context: &Context,
    output: Option<PathBuf>,
    info: &JobInfo,
    images: &[Image],
    duplicate: bool,
    timeline: Option<&Timeline>,
) -> Result<Exit, Failure> {
    let job = info.summary();
    if images.is_empty() {
        let what = format!("job {} succeeded but has no images", job.job);
        return Err(Failure::new(Exit::Failed, what));
    }
    let not_lost = |failure: Failure| {
        failure.hint(format!(
            "the cluster still has the image: atelier job fetch {} --to FILE",
            job.job
        ))
    };
    if output.as_deref() == Some(Path::new(STDOUT)) {
        for image in images {
            context.output.bytes(&image.bytes).map_err(not_lost)?;
        }
        return Ok(Exit::Ok);
    }
    if let Some(warning) = files::format_warning(images).filter(|_| output.is_some()) {
        note(&format!("warning: {warning}"));
    }
    let extension = media::extension(&images[0].artifact.media_type);
    let output = output.unwrap_or_else(|| PathBuf::from(format!("{}.{extension}", job.job)));
    let paths = files::write(&output, images).map_err(|error| not_lost(error.into()))?;
    let files: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    if context.output.is_json() {
        let seconds = timeline
            .map_or_else(|| Timeline::new(Instant::now()).seconds(), |timeline| timeline.seconds());
        let body = Body::Generated { job: info.into(), duplicate, files, seconds };
        context.output.document(&Document::from(body))?;
        return Ok(Exit::Ok);
    }
    for file in &files {
        context.output.line(file)?;
    }
    context.output.line(&story(info, timeline))?;
    Ok(Exit::Ok)
}

/// Job, peer, seed and times in one line.
fn story(job: &JobInfo, timeline: Option<&Timeline>) -> String {
    let mut text = format!("job {}, generated on node {}", job.job, dash(job.node));
    if let Some(pool) = job.pool() {
        text += &format!(" of pool {pool}");
    }
    if let Some(parameters) = &job.parameters {
        text += &format!(", seed {}", parameters.seed);
    }
    if let Some(timeline) = timeline {
        let stages = timeline.rows().map(|(stage, took)| format!("{stage} {}", seconds(took)));
        let total = timeline.rows().iter().map(|(_, took)| *took).sum();
        text += &format!(", in {}", seconds(total));
        // A pool's server does not report its stages.
        if job.pool().is_none() {
            text += &format!(" ({})", stages.join(", "));
        }
    }
    text
}

pub(crate) async fn submit(
    context: &Context,
    client: &Client,
    request: &JobRequest,
) -> Result<Exit, Failure> {
    let accepted = client.submit_request(request).await.map_err(refused)?;
    report_accepted(context, client, accepted, Some(request.get_seed())).await
}

/// What a submission does not find is its model, or the job that it repeats.
fn refused(error: Error) -> Failure {
    let hint = "`atelier model list` lists the models, and `atelier pool list` the pools";
    match error {
        Error::NotFound { .. } => {
            let hint = (!repeats_deleted_job(&error.to_string())).then(|| hint.to_owned());
            Failure::from(error).hinted(hint)
        }
        _ => error.into(),
    }
}

/// Recognises the refusal `key_job_deleted` by its text, since gRPC carries no detail codes.
pub(crate) fn repeats_deleted_job(message: &str) -> bool {
    message.contains("has ended and was deleted")
}

/// Prints the id and the warnings of a job that is not waited for. A workflow has no `seed`.
pub(crate) async fn report_accepted(
    context: &Context,
    client: &Client,
    accepted: Accepted,
    seed: Option<u64>,
) -> Result<Exit, Failure> {
    let (job, Accepted { duplicate, log_index, .. }) = (accepted.job.to_string(), accepted);
    context.say_on_interrupt(goes_on(&job));
    if context.output.is_json() {
        let job = job.clone();
        context.output.document(&Document::from(Body::Submitted {
            job,
            duplicate,
            log_index,
            seed,
        }))?;
    } else {
        context.output.line(&job)?;
        let place = if seed.is_some() { "FILE" } else { "DIR" };
        note(&match duplicate {
            true => format!("already accepted earlier; see: atelier job show {job}"),
            false => format!("accepted; fetch it with: atelier job fetch {job} --to {place}"),
        });
    }
    match warnings::read(client, accepted.job).await {
        Ok(job) => {
            job.warnings().iter().for_each(|warning| note(&format!("warning: {warning}")));
            if job.waiting_reason() == Some(WaitingReason::NoWorker) {
                note(&no_worker(context, &job).await);
            }
        }
        Err(why) => note(&format!("warning: {why}")),
    }
    Ok(Exit::Ok)
}

fn goes_on(job: &str) -> String {
    format!("the job continues: atelier job fetch {job}; cancel it with: atelier job cancel {job}")
}
