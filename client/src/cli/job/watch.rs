//! `atelier job watch` and `atelier job fetch`.

use std::path::PathBuf;

use atelier_client::{Accepted, Generated, JobId, Phase};

use super::generate::deliver;
use super::pause_notice::{Waiting, told_while};
use super::show::show;
use super::stall;
use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::files::check_picture;
use crate::cli::output::json::Document;
use crate::cli::output::progress::Progress;

pub(super) async fn watch(context: &Context, id: JobId) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_ASK)?;
    let (progress, waiting) = (Progress::new(&context.line), Waiting::default());
    let follow = async {
        let mut watch = client.watch(id);
        let mut last = None;
        while let Some(event) = watch.next().await {
            let event = event?;
            waiting.observe(&event);
            if context.output.is_json() {
                context.output.document_line(&Document::event(&event))?;
            } else {
                progress.tell(&event);
            }
            last = Some((event.job, watch.warnings().to_vec()));
        }
        Ok::<_, Failure>(last)
    };
    let say = |words: &str| progress.remark(words);
    let last = told_while(context, &client, &waiting, say, follow).await?;
    drop(progress);
    let Some((job, warnings)) = last else { return Ok(Exit::Failed) };
    if !context.output.is_json() {
        show(context, &job, &warnings)?;
    }
    match job.phase {
        Phase::Succeeded => Ok(Exit::Ok),
        phase => Err(Failure::new(Exit::Failed, format!("job {id} {}", ended(phase)))
            .why((!job.error.is_empty()).then_some(job.error))),
    }
}

const fn ended(phase: Phase) -> &'static str {
    match phase {
        Phase::Cancelled => "was cancelled",
        Phase::Failed => "failed",
        Phase::Queued | Phase::Leased | Phase::Succeeded => "has not finished",
    }
}

pub(super) async fn fetch(
    context: &Context,
    id: JobId,
    to: Option<PathBuf>,
) -> Result<Exit, Failure> {
    if let Some(to) = &to {
        check_picture(to)?;
    }
    let client = context.patient_client()?;
    // Asked first, so that an unknown id fails at once rather than being waited for.
    let (known, warnings) = client.job_with_warnings(id).await?;
    let (job, warnings) = if known.phase == Phase::Succeeded {
        (known, warnings)
    } else {
        let (progress, waiting) = (Progress::new(&context.line), Waiting::default());
        let finish = stall::finish(context, &client, id, |event| {
            waiting.observe(event);
            progress.tell(event);
        });
        let say = |words: &str| progress.remark(words);
        told_while(context, &client, &waiting, say, finish).await?
    };
    let images = client.fetch(&job).await?;
    let accepted = Accepted { job: id, duplicate: true, log_index: job.log_index };
    deliver(context, to, &Generated { accepted, job, images }, &warnings, None)
}
