//! Renews the uploads that a submission uses.
//!
//! A job names the fitted copy of an upload, so nothing keeps the upload itself from being
//! collected. Storing it again resets its age. This is best effort: a client that is told NOT_FOUND
//! uploads the image again.

use super::{Inputs, Uploader};
use atelier_engine::text_to_image::input_images;
use atelier_proto::client::v1 as wire;
use atelier_state::Digest;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The other holders are sent an upload again at most this often, however many jobs use it.
const RESEND_INTERVAL: Duration = Duration::from_secs(120);
/// The most that a renewal delays a submission.
const RENEWAL_MAX: Duration = Duration::from_secs(2);
/// Uploads whose last sending is remembered. At the limit, only this node's copy is renewed.
const REMEMBERED_MAX: usize = 4_096;

/// When this node last sent each recent upload to its holders.
#[derive(Default)]
pub(crate) struct SentUploads(Mutex<BTreeMap<Digest, Duration>>);

impl SentUploads {
    /// Returns whether an upload is due to be sent, and if so records it as sent at `now`.
    pub(super) fn take_if_due(&self, digest: Digest, now: Duration) -> bool {
        let is_recent = |at: &Duration| now.saturating_sub(*at) < RESEND_INTERVAL;
        let mut sent = self.lock();
        if sent.len() >= REMEMBERED_MAX {
            sent.retain(|_, at| is_recent(at));
        }
        let is_due = sent.len() < REMEMBERED_MAX && !sent.get(&digest).is_some_and(is_recent);
        if is_due {
            sent.insert(digest, now);
        }
        is_due
    }

    /// Whether an upload's other holders have received it from this node a short time ago.
    pub(crate) fn is_recent(&self, digest: Digest, now: Duration) -> bool {
        self.lock().get(&digest).is_some_and(|at| now.saturating_sub(*at) < RESEND_INTERVAL)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Digest, Duration>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inputs {
    /// Notes that an upload's holders have just received it, so its first jobs need not send it.
    pub(super) fn note_sent(&self, upload: &wire::Artifact) {
        if let Ok(digest) = upload.digest.parse() {
            self.sent_uploads.take_if_due(digest, self.clock.now());
        }
    }

    /// Renews those of a request's `inputs` that fitting has replaced in `fitted`.
    pub(crate) async fn renew_uploads(
        &self,
        uploader: &Uploader,
        mut inputs: Vec<Digest>,
        fitted: &wire::TextToImage,
    ) {
        if inputs.is_empty() {
            return;
        }
        let (named, state) = (input_images(fitted), self.replica.state());
        // A result stays for as long as its job does.
        inputs.retain(|it| !named.contains(it) && state.artifact_holders(it).is_none());
        drop(state);
        let renew = async {
            for digest in inputs {
                let Ok(_turn) = self.requests.turn().await else { return };
                if let Err(error) = self.renew(uploader, digest).await {
                    tracing::debug!(%digest, error, "upload not renewed");
                }
            }
        };
        self.clock.timeout(RENEWAL_MAX, Box::pin(renew)).await;
    }

    async fn renew(&self, uploader: &Uploader, digest: Digest) -> Result<(), String> {
        let artifacts = &self.artifacts;
        if self.sent_uploads.take_if_due(digest, self.clock.now()) {
            let png = artifacts.fetch(digest).await.map_err(|error| error.to_string())?;
            self.keep(uploader, png).await.map_err(|status| status.message().to_owned())?;
        } else if let Some(png) = artifacts.here(digest).await.map_err(|it| it.to_string())? {
            artifacts.put(png).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upload_is_sent_once_in_an_interval_and_the_record_is_bounded() {
        let sent = SentUploads::default();
        let digest = |n: usize| Digest(*blake3::hash(&n.to_be_bytes()).as_bytes());
        let times = [Duration::ZERO, RESEND_INTERVAL / 2, RESEND_INTERVAL];
        assert_eq!(times.map(|now| sent.take_if_due(digest(0), now)), [true, false, true]);

        let due = (1..2 * REMEMBERED_MAX).filter(|n| sent.take_if_due(digest(*n), RESEND_INTERVAL));
        assert_eq!(due.count(), REMEMBERED_MAX - 1);
        assert!(sent.take_if_due(digest(2 * REMEMBERED_MAX), 2 * RESEND_INTERVAL));
        assert_eq!(sent.lock().len(), 1);
    }
}
