//! `atelier job watch` and `atelier job fetch`.

use std::path::PathBuf;

use atelier_client::{JobId, Phase};

use super::generate::deliver;
use super::pause_notice::{Waiting, told_while};
use super::show;
use super::stall;
use super::warnings::Shown;
use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::files::check_picture;
use crate::cli::output::json::Document;
use crate::cli::output::metadata::Metadata;
use crate::cli::output::progress::Progress;
use crate::cli::workflow::save;

pub(super) async fn watch(context: &Context, id: JobId) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_ASK)?;
    let (progress, waiting) = (Progress::new(&context.line), Waiting::default());
    let follow = async {
        let mut watch = client.watch(id);
        while let Some(event) = watch.next().await {
            let event = event?;
            waiting.observe(&event);
            if let Some(job) = watch.job().filter(|_| context.output.is_json()) {
                context.output.document_line(&Document::event(job, &event))?;
            } else {
                progress.tell(&event);
            }
        }
        Ok::<_, Failure>(watch.job().cloned())
    };
    let say = |words: &str| progress.remark(words);
    let last = told_while(context, &client, &waiting, say, follow).await?;
    drop(progress);
    let Some(job) = last else { return Ok(Exit::Failed) };
    if !context.output.is_json() {
        show::table(context, job.summary(), Some(&job))?;
    }
    let job = job.summary();
    match job.phase {
        Phase::Succeeded => Ok(Exit::Ok),
        phase => Err(Failure::new(Exit::Failed, format!("job {id} {}", ended(phase)))
            .why((!job.error.is_empty()).then(|| job.error.clone()))),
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
    metadata: Metadata,
    to: Option<PathBuf>,
) -> Result<Exit, Failure> {
    let client = context.patient_client()?;
    // Asked first, so that an unknown id fails at once rather than being waited for.
    let known = client.job_info(id).await?;
    let is_workflow = known.workflow().is_some();
    if let Some(to) = &to {
        if is_workflow { save::check(to) } else { check_picture(to) }?;
    }
    let (progress, mut shown) = (Progress::new(&context.line), Shown::default());
    shown.update(&known, &progress);
    let job = if known.phase() == Phase::Succeeded {
        known
    } else {
        let waiting = Waiting::default();
        let finish = stall::finish(context, &client, id, |job, event| {
            shown.update(job, &progress);
            waiting.observe(event);
            progress.tell(event);
        });
        let say = |words: &str| progress.remark(words);
        told_while(context, &client, &waiting, say, finish).await?
    };
    drop(progress);
    if is_workflow {
        return save::deliver(context, &client, &job, to, true).await;
    }
    let images = metadata.apply(&job, client.fetch(job.summary()).await?);
    deliver(context, to, &job, &images, true, None)
}
