//! `atelier workflow`: submits a ComfyUI workflow to a pool.

pub(crate) mod args;
pub(crate) mod save;

use std::io::Read;
use std::path::{Path, PathBuf};

use atelier_client::{Accepted, Client, Error, WorkflowRequest};

use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::job::generate::{report_accepted, wait};
use crate::cli::job::options::traceparent;
use crate::cli::output::progress::Progress;
use crate::cli::pool;
use args::{WorkflowCommand, WorkflowOptions, format_of};

/// Bytes of an input file, and of a PNG that holds a workflow.
const FILE_BYTES_MAX: u64 = 64 << 20;
const STDIN: &str = "-";

pub(crate) async fn run(context: &Context, command: WorkflowCommand) -> Result<Exit, Failure> {
    let client = context.patient_client()?;
    match command {
        WorkflowCommand::Submit { workflow, .. } => {
            let accepted = submit(context, &client, request(workflow).await?).await?;
            report_accepted(context, &client, accepted, None).await
        }
        WorkflowCommand::Run { workflow, output } => {
            let output = output.filter(|output| format_of(output).is_none());
            output.as_deref().map(save::check).transpose()?;
            let request = request(workflow).await?;
            let titles = request.nodes().map(|(id, title)| (id.to_owned(), title)).collect();
            let progress = Progress::new(&context.line).with_titles(titles);
            progress.say(&format!("submitting job {}", request.get_job_id()));
            let accepted = submit(context, &client, request).await?;
            let job = wait(context, &client, &progress, &accepted, |_| ()).await?;
            drop(progress);
            save::deliver(context, &client, &job, output, accepted.duplicate).await
        }
    }
}

async fn submit(
    context: &Context,
    client: &Client,
    request: WorkflowRequest,
) -> Result<Accepted, Failure> {
    context.say_on_interrupt(format!("submit it again with --job-id {}", request.get_job_id()));
    client.submit_workflow(&request).await.map_err(pool::refused)
}

/// Reads the files on another thread, so that Ctrl-C works while a pipe or the terminal blocks.
async fn request(options: WorkflowOptions) -> Result<WorkflowRequest, Failure> {
    tokio::task::spawn_blocking(move || read_request(options))
        .await
        .map_err(std::io::Error::from)?
}

fn read_request(options: WorkflowOptions) -> Result<WorkflowRequest, Failure> {
    let about = |source: String| {
        move |error: Error| Failure::new(Exit::Usage, format!("{source}: {error}"))
    };
    let mut request = WorkflowRequest::parse(&read(&options.file)?)
        .map_err(about(options.file.display().to_string()))?
        .pool(options.pool.unwrap_or_default())
        .tenant(options.tenant)
        .idempotency_key(options.idempotency_key)
        .priority(options.priority)
        .deadline_s(options.deadline)
        .max_runtime_s(options.max_runtime)
        .keep(options.keep)
        .webhook(options.webhook.unwrap_or_default())
        .trace(traceparent(), "");
    for (address, value) in &options.values {
        request = request.set(address, value).map_err(about("--set".to_owned()))?;
    }
    for argument in &options.inputs {
        let (target, path) = split_input(argument);
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let added = request.input(target.unwrap_or(&name), &name, read(&path)?);
        request = added.map_err(about(format!("--input {argument}"))).map_err(|failure| {
            failure.hint("the forms are --input PATH, NAME=PATH and NODE.INPUT=PATH")
        })?;
    }
    Ok(options.job_id.into_iter().fold(request, WorkflowRequest::job_id))
}

/// Splits `[NAME=]PATH`. Both parts may contain `=`, so the longest path that exists is taken.
fn split_input(argument: &str) -> (Option<&str>, PathBuf) {
    // A shell does not expand `~` after `photo.png=`.
    let expanded = |path: &str| match (path.strip_prefix("~/"), std::env::var_os("HOME")) {
        (Some(rest), Some(home)) => Path::new(&home).join(rest),
        _ => PathBuf::from(path),
    };
    let mut readings = vec![(None, expanded(argument))];
    for (at, _) in argument.match_indices('=') {
        readings.push((Some(&argument[..at]), expanded(&argument[at + 1..])));
    }
    let existing = readings.iter().position(|(_, path)| path.exists());
    readings.swap_remove(existing.unwrap_or(usize::from(argument.contains('='))))
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let mut read = |source: Box<dyn Read>| source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);
    let length = match path == Path::new(STDIN) {
        true => read(Box::new(std::io::stdin())),
        false => std::fs::File::open(path).and_then(|file| read(Box::new(file))),
    };
    let cause = match length {
        Ok(length) if length as u64 <= FILE_BYTES_MAX => return Ok(bytes),
        Ok(_) => "expected at most 64 MiB".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(Exit::Usage, format!("cannot read {}: {cause}", path.display())))
}
