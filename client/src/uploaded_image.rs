//! Input images that are uploaded again when the cluster has collected them.
//!
//! A node keeps an upload for ten minutes after its last use. A submission can take longer: it may
//! wait for a limit, or the machine may sleep. The node then responds with NOT_FOUND.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tonic::Code;

use crate::batch_retry::is_refused;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::request::JobRequest;
use crate::types::{Accepted, Artifact, BatchOutcome, BatchRefusal, RefusalKind};

/// How often one submission is repeated after a new upload. Then NOT_FOUND is its outcome.
const ROUNDS_MAX: u32 = 16;

/// An input image in the cluster, with the means to upload it again.
///
/// A [`JobRequest`] that uses it can be submitted at any later time. Clones share the upload.
#[derive(Clone)]
pub struct UploadedImage {
    source: Source,
    upload: Arc<Upload>,
}

#[derive(Clone, PartialEq)]
enum Source {
    Memory(Bytes),
    File { path: PathBuf, length: u64, hash: blake3::Hash },
}

struct Upload {
    /// The stored image, and how often it has been uploaded again.
    stored: Mutex<(Artifact, u64)>,
    /// Held during an upload, so that concurrent submissions share one. It guards no data.
    turn: AssertUnwindSafe<tokio::sync::Mutex<()>>,
}

impl UploadedImage {
    /// Returns the image as the cluster stored it.
    pub fn artifact(&self) -> Artifact {
        self.stored().0.clone()
    }

    /// Releases the bytes, and reads them from this regular file when they are needed again.
    ///
    /// If the file has changed or is gone by then, the submission fails with [`Error::Invalid`].
    #[must_use]
    pub fn reread_from(self, path: impl Into<PathBuf>) -> Self {
        let (length, hash) = match &self.source {
            Source::Memory(bytes) => (bytes.len() as u64, blake3::hash(bytes)),
            Source::File { length, hash, .. } => (*length, *hash),
        };
        Self { source: Source::File { path: path.into(), length, hash }, ..self }
    }

    fn version(&self) -> u64 {
        self.stored().1
    }

    fn stored(&self) -> MutexGuard<'_, (Artifact, u64)> {
        self.upload.stored.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn bytes(&self) -> Result<Bytes, Error> {
        match &self.source {
            Source::Memory(bytes) => Ok(bytes.clone()),
            Source::File { path, length, hash } => {
                reread(path, *length, *hash).await.map_err(|cause| Error::Invalid {
                    message: format!(
                        "{}: its upload has expired, and {cause}; submit the job again",
                        path.display()
                    ),
                })
            }
        }
    }
}

async fn reread(path: &Path, length: u64, hash: blake3::Hash) -> Result<Bytes, String> {
    let unreadable = |error: std::io::Error| format!("the file cannot be read any more: {error}");
    let metadata = tokio::fs::metadata(path).await.map_err(unreadable)?;
    if metadata.is_file() && metadata.len() == length {
        let bytes = tokio::fs::read(path).await.map_err(unreadable)?;
        if blake3::hash(&bytes) == hash {
            return Ok(bytes.into());
        }
    }
    Err("the file has changed since".to_owned())
}

impl PartialEq for UploadedImage {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source && self.artifact() == other.artifact()
    }
}

impl fmt::Debug for UploadedImage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("UploadedImage").field(&self.artifact()).finish()
    }
}

/// The uploads of a request, each with its version when the request was sent.
type Sent<'a> = Vec<(&'a UploadedImage, u64)>;

fn sent(request: &JobRequest) -> Sent<'_> {
    request.uploads().map(|image| (image, image.version())).collect()
}

/// What one round of a batch has found out, so that its jobs share uploads and failures.
#[derive(Default)]
struct Round {
    number: u32,
    /// Whether each upload, by its address, had to be repeated.
    renewed: BTreeMap<usize, bool>,
    /// Why the cluster takes no upload now.
    refusal: Option<(RefusalKind, String)>,
}

impl Client {
    /// As [`Client::put_artifact`], with its errors and cancel safety, and keeps the bytes.
    ///
    /// A submission whose [`JobRequest`] uses the result uploads them again if the node responds
    /// that they are missing. It is then repeated with a new deadline.
    pub async fn upload_image(&self, image: impl Into<Bytes>) -> Result<UploadedImage, Error> {
        let bytes: Bytes = image.into();
        let stored = Mutex::new((self.put_artifact(bytes.clone()).await?, 0));
        let upload = Arc::new(Upload { stored, turn: AssertUnwindSafe(Default::default()) });
        Ok(UploadedImage { source: Source::Memory(bytes), upload })
    }

    /// Runs a submission, and again after each upload of its missing images.
    pub(crate) async fn with_uploads<F: Future<Output = Result<Accepted, Error>>>(
        &self,
        request: &JobRequest,
        submit: impl Fn() -> F,
    ) -> Result<Accepted, Error> {
        let mut round = 0;
        loop {
            let (sent, mut is_renewed) = (sent(request), false);
            let outcome = submit().await;
            if matches!(outcome, Err(Error::NotFound { .. })) && round < ROUNDS_MAX {
                for (image, version) in sent {
                    is_renewed |= Box::pin(self.renew(image, version, round)).await?;
                }
            }
            if !is_renewed {
                return outcome;
            }
            round += 1;
        }
    }

    /// Submits a batch, and then again those jobs whose missing images it has uploaded.
    pub(crate) async fn batch_with_uploads(
        &self,
        requests: &[JobRequest],
    ) -> Result<Vec<BatchOutcome>, Error> {
        let mut outcomes = BTreeMap::new();
        let mut pending: Vec<usize> = (0..requests.len()).collect();
        for number in 0..=ROUNDS_MAX {
            let batch: Vec<&JobRequest> = pending.iter().map(|at| &requests[*at]).collect();
            let uploads: Vec<Sent<'_>> = batch.iter().map(|request| sent(request)).collect();
            let answers = match self.send_batch(&batch).await {
                Ok(answers) => answers,
                Err(error) if number == 0 => return Err(error),
                // Other jobs have been accepted, so the error is not that of the whole batch.
                Err(error) => {
                    let refuse = |at: &usize| (*at, refused(&requests[*at], refusal_of(&error)));
                    outcomes.extend(pending.iter().map(refuse));
                    break;
                }
            };
            let mut round = Round { number, ..Round::default() };
            let answers = std::mem::take(&mut pending).into_iter().zip(uploads).zip(answers);
            for ((at, sent), (mut outcome, is_not_found)) in answers {
                if is_not_found && number < ROUNDS_MAX {
                    match Box::pin(self.renew_in(&mut round, sent)).await {
                        Ok(is_renewed) => pending.extend(is_renewed.then_some(at)),
                        Err(refusal) => outcome = refused(&requests[at], refusal),
                    }
                }
                outcomes.insert(at, outcome);
            }
            if pending.is_empty() {
                break;
            }
        }
        Ok(outcomes.into_values().collect())
    }

    /// Returns each job's outcome, and whether that is NOT_FOUND.
    async fn send_batch(&self, batch: &[&JobRequest]) -> Result<Vec<(BatchOutcome, bool)>, Error> {
        let mut jobs = Vec::with_capacity(batch.len());
        for request in batch {
            jobs.push(self.prepare(request).await?);
        }
        let reply = self.submit_prepared(&jobs).await?;
        let not_found: Vec<bool> =
            reply.outcomes.iter().map(|outcome| is_refused(outcome, Code::NotFound)).collect();
        Ok(convert::batch_outcomes(batch, reply)?.into_iter().zip(not_found).collect())
    }

    async fn renew_in(
        &self,
        round: &mut Round,
        sent: Sent<'_>,
    ) -> Result<bool, (RefusalKind, String)> {
        let mut is_any_renewed = false;
        for (image, version) in sent {
            let key = Arc::as_ptr(&image.upload).addr();
            if let Some(is_renewed) = round.renewed.get(&key) {
                is_any_renewed |= *is_renewed;
                continue;
            }
            if let Some(refusal) = &round.refusal {
                return Err(refusal.clone());
            }
            let is_renewed = match self.renew(image, version, round.number).await {
                Ok(is_renewed) => is_renewed,
                Err(error @ Error::Invalid { .. }) => return Err(refusal_of(&error)),
                Err(error) => {
                    // It is the upload whose outcome is unknown; the job was refused.
                    let refusal = match refusal_of(&error) {
                        (RefusalKind::Unknown, message) => (RefusalKind::Unavailable, message),
                        refusal => refusal,
                    };
                    return Err(round.refusal.insert(refusal).clone());
                }
            };
            round.renewed.insert(key, is_renewed);
            is_any_renewed |= is_renewed;
        }
        Ok(is_any_renewed)
    }

    /// Uploads an image again after NOT_FOUND, and returns whether a repeat may now succeed.
    async fn renew(&self, image: &UploadedImage, version: u64, round: u32) -> Result<bool, Error> {
        let _turn = image.upload.turn.0.lock().await;
        if image.version() != version {
            return Ok(true);
        }
        // An unknown model version has the same code, so a second upload needs a confirmation.
        if round > 0 && !self.is_artifact_lost(&image.artifact()).await {
            return Ok(false);
        }
        // A node of another version may convert the same bytes to another digest.
        let artifact = self.put_artifact(image.bytes().await?).await?;
        *image.stored() = (artifact, version + 1);
        Ok(true)
    }
}

fn refusal_of(error: &Error) -> (RefusalKind, String) {
    let kind = match error {
        Error::Invalid { .. } => RefusalKind::Invalid,
        Error::Full { .. } => RefusalKind::Full,
        Error::UnknownChange { .. } | Error::Malformed { .. } => RefusalKind::Unknown,
        Error::Unavailable { .. } | Error::NoLeader { .. } => RefusalKind::Unavailable,
        _ => RefusalKind::Other,
    };
    (kind, error.to_string())
}

fn refused(request: &JobRequest, (kind, message): (RefusalKind, String)) -> BatchOutcome {
    BatchOutcome::Refused(BatchRefusal { job: request.get_job_id(), kind, message })
}
