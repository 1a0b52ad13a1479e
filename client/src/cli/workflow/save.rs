//! Writes a workflow's files into a directory without replacing any, and prints its texts.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use atelier_client::{
    Client, GenerateError, JobId, JobInfo, WorkflowFile, WorkflowOutputs, WorkflowText,
};
use atelier_files::atomic::{ORDINARY, stage};
use tempfile::NamedTempFile;

use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::files::STDOUT;
use crate::cli::output::json::pool::OutputFileView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note, plain};

/// A new directory with one of these extensions was meant as a file.
const FILE_EXTENSIONS: [&str; 8] = ["png", "jpg", "jpeg", "webp", "gif", "mp4", "webm", "json"];

/// Refuses a place that cannot be the directory, before the workflow runs.
pub(crate) fn check(directory: &Path) -> Result<(), Failure> {
    if directory.is_dir() || directory == Path::new(STDOUT) {
        return Ok(());
    }
    let is_file_name = !directory.as_os_str().as_encoded_bytes().ends_with(b"/")
        && FILE_EXTENSIONS.iter().any(|it| directory.extension() == Some(OsStr::new(it)));
    // Collecting the components drops a final slash, with which a file would seem not to exist.
    let path: PathBuf = directory.components().collect();
    let cause = match path.ancestors().find(|path| path.exists()) {
        Some(file) if !file.is_dir() => format!("{} is not a directory", file.display()),
        _ if is_file_name => "expected a directory, since a workflow may have many".to_owned(),
        _ => return Ok(()),
    };
    let what = format!("cannot write the files to {}: {cause}", directory.display());
    Err(Failure::new(Exit::Usage, what).hint("give a directory such as out/, or - for one file"))
}

/// Downloads the files of a workflow that has succeeded, one at a time, and reports its outputs.
pub(crate) async fn deliver(
    context: &Context,
    client: &Client,
    job: &JobInfo,
    directory: Option<PathBuf>,
    duplicate: bool,
) -> Result<Exit, Failure> {
    let id = job.id();
    let fetch_again = format!("the cluster has the files: atelier job fetch {id} --to DIR");
    context.say_on_interrupt(fetch_again.clone());
    let not_fetched = |source| GenerateError::Fetch { job: id, source };
    let outputs = client.workflow_outputs(job).await.map_err(not_fetched)?;
    let directory = directory.unwrap_or_else(|| id.to_string().into());
    let mut reader = client.file_reader();
    if directory == Path::new(STDOUT) {
        // Previews count only if nothing was saved.
        let count = match outputs.files.iter().filter(|file| file.is_saved).count() {
            0 => outputs.files.len(),
            saved => saved,
        };
        let (1, Some(file)) = (count, outputs.files.iter().min_by_key(|it| !it.is_saved)) else {
            let what = format!("standard output takes one file, but job {id} has {count}");
            return Err(Failure::new(Exit::Usage, what).hint(fetch_again));
        };
        let mut bytes = Vec::new();
        reader.copy(file, &mut bytes).await.map_err(not_fetched)??;
        context.output.bytes(&bytes)?;
        outputs.texts.iter().for_each(|text| note(&text_lines(text)));
        return Ok(Exit::Ok);
    }
    let mut paths = Vec::new();
    for file in &outputs.files {
        let not_written = |error: io::Error| {
            let what = format!("cannot write {}: {error}", directory.join(&file.name).display());
            Failure::new(Exit::Failed, what).hint(&fetch_again)
        };
        let staged =
            std::fs::create_dir_all(&directory).and_then(|()| stage(&directory, &[], ORDINARY));
        let mut staged = staged.map_err(not_written)?;
        reader.copy(file, &mut staged).await.map_err(not_fetched)?.map_err(not_written)?;
        paths.push(name_new(staged, &directory, file, id).map_err(not_written)?);
    }
    report(context, job, &outputs, &paths, duplicate)?;
    Ok(Exit::Ok)
}

/// Gives a downloaded file its name, or else that with the job's id added. An identical file is reused.
fn name_new(
    mut staged: NamedTempFile,
    directory: &Path,
    file: &WorkflowFile,
    job: JobId,
) -> io::Result<PathBuf> {
    staged.as_file().sync_all()?;
    let is_equal = |path: &Path| {
        let mut hasher = blake3::Hasher::new();
        File::open(path).and_then(|found| hasher.update_reader(found).map(drop)).is_ok()
            && hasher.finalize().to_string() == file.artifact.digest
    };

    let (stem, extension) = file.name.rsplit_once('.').expect("the library adds an extension");
    for path in [directory.join(&file.name), directory.join(format!("{stem}-{job}.{extension}"))] {
        if let Ok(found) = path.symlink_metadata() {
            if found.is_file() && found.len() == file.artifact.bytes && is_equal(&path) {
                return Ok(path);
            }
            continue;
        }
        // Another process may take the name meanwhile.
        match staged.persist_noclobber(&path) {
            Ok(_) => return Ok(path),
            Err(failed) if failed.error.kind() == ErrorKind::AlreadyExists => staged = failed.file,
            Err(failed) => return Err(failed.error),
        }
    }
    Err(io::Error::other(format!("it exists, and so does {stem}-{job}.{extension}")))
}

fn report(
    context: &Context,
    job: &JobInfo,
    outputs: &WorkflowOutputs,
    paths: &[PathBuf],
    duplicate: bool,
) -> Result<(), Failure> {
    if context.output.is_json() {
        let files = outputs.files.iter().zip(paths);
        let files = files.map(|(file, path)| OutputFileView::new(file, path)).collect();
        let outputs = serde_json::from_str(&outputs.json).map_err(io::Error::from)?;
        let body = Body::WorkflowResult { job: job.into(), duplicate, files, outputs };
        return context.output.document(&Document::from(body));
    }
    paths.iter().try_for_each(|path| context.output.line(&path.display().to_string()))?;
    outputs.texts.iter().try_for_each(|text| context.output.line(&text_lines(text)))?;
    if paths.is_empty() && outputs.texts.is_empty() {
        note("the workflow has no files or texts; --format json shows its other outputs");
    }
    let (id, node, pool) = (job.id(), dash(job.node), dash(job.pool()));
    context.output.line(&format!("job {id}, run on node {node} of pool {pool}"))
}

/// Indents further lines, so that a worker's text cannot pass for a path.
fn text_lines(WorkflowText { node, text, .. }: &WorkflowText) -> String {
    format!("text of node {}: {}", plain(node), text.trim_end().replace('\n', "\n  "))
}
