//! What the `add` commands share: reading headers, the client, the progress bar and the errors.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::{Duration, Instant};

use atelier_adapters::{Fault, HEAD_BYTES_MAX};
use atelier_client::{Client, Error, Options, UploadError, UploadProgress, UploadStage};

use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::progress::Progress;
use crate::cli::output::text::size;

/// Without a terminal, the most lines of progress for one stage.
const LINES_MAX: u64 = 10;
/// The feature level of a new cluster, until its leader has heard from every voter.
const FORMING_LEVEL: u32 = 1;
const FORMING_POLL: Duration = Duration::from_millis(250);
const RESUME: &str = "run the command again; it resumes the upload";

/// Returns the start of a file, which has its header, and the file's length.
pub(crate) fn head(path: &Path) -> Result<(Vec<u8>, u64), Failure> {
    let read = || {
        let (metadata, mut head) = (std::fs::metadata(path)?, Vec::new());
        // Opening a pipe may wait for ever.
        if !metadata.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        File::open(path)?.take(HEAD_BYTES_MAX as u64).read_to_end(&mut head)?;
        Ok((head, metadata.len()))
    };
    read().map_err(|error| {
        Failure::new(Exit::Usage, format!("cannot read {}: {error}", path.display()))
    })
}

/// Returns the failure for a file that no job could use.
pub(crate) fn unusable(path: &Path, fault: &Fault) -> Failure {
    Failure::new(Exit::Usage, format!("{}: {fault}", path.display()))
}

/// Returns a client, once the cluster can take an upload. `refused` explains a failed request.
pub(crate) async fn client(
    context: &Context,
    refused: fn(Error) -> Failure,
) -> Result<Client, Failure> {
    context.say_on_interrupt(RESUME.to_owned());
    let deadline = context.connection.timeout.unwrap_or(PATIENCE_CHANGE);
    let client =
        context.client_with(Options { deadline, leader_confirmed: true, ..Options::default() })?;
    let start = Instant::now();
    while client.models().await.map_err(refused)?.features == FORMING_LEVEL {
        if start.elapsed() >= deadline {
            return Err(Failure::new(Exit::Conflict, "the cluster has not formed yet")
                .hint("start every voter; `atelier status` shows which ones respond"));
        }
        tokio::time::sleep(FORMING_POLL).await;
    }
    Ok(client)
}

/// Returns a callback that shows an upload's progress until it is dropped.
pub(crate) fn progress(context: &Context) -> impl FnMut(UploadProgress) + use<> {
    let (progress, mut last) = (Progress::new(&context.line), None);
    move |UploadProgress { stage, bytes, total_bytes, .. }| {
        let part = Some((stage, bytes * LINES_MAX / total_bytes.max(1)));
        if progress.is_live() || part != last {
            let verb = if stage == UploadStage::Hashing { "hashing" } else { "uploading" };
            progress.say(&format!("{verb}: {} of {}", size(bytes), size(total_bytes)));
            progress.fill(Some((bytes, total_bytes)));
        }
        last = part;
    }
}

/// Converts an error. `refused` converts the cluster's responses.
pub(crate) fn failure(error: UploadError, refused: fn(Error) -> Failure) -> Failure {
    let what = error.to_string();
    match error {
        UploadError::Call(error) => match refused(error) {
            failure if matches!(failure.exit, Exit::Unavailable | Exit::Timeout) => {
                failure.hint(RESUME)
            }
            failure => failure,
        },
        UploadError::Read { .. } => Failure::new(Exit::Usage, what),
        UploadError::Disk { .. } => Failure::new(Exit::Failed, what)
            .hint("free disk space on that node, for example with `atelier model remove NAME`"),
        _ => Failure::new(Exit::Failed, what),
    }
}
