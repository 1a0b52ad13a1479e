//! What `model add` and `lora add` share: the client, the progress bar and the errors.

use std::time::Duration;

use atelier_client::{Client, Error, Options, UploadError, UploadProgress, UploadStage};

use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::progress::Progress;
use crate::cli::output::text::size;

/// On a slow link a ping waits behind megabytes of data.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Without a terminal, the most lines of progress for one stage.
const LINES_MAX: u64 = 10;
const RESUME: &str = "run the command again; it resumes the upload";

pub(crate) fn client(context: &Context) -> Result<Client, Failure> {
    context.say_on_interrupt(RESUME.to_owned());
    context.client_with(Options {
        deadline: context.connection.timeout.unwrap_or(PATIENCE_CHANGE),
        keep_alive_timeout: KEEP_ALIVE_TIMEOUT,
        leader_confirmed: true,
        ..Options::default()
    })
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
