//! Fetches artifacts, and streams them within the response budget.

mod files;
mod manifests;
mod thumbnails;
mod visibility;

pub use files::ResultFile;
pub use thumbnails::VisibleFile;

use crate::archive::Archive;
use crate::auth::tenancy::is_visible_result;
use crate::error::not_fetched;
use crate::gateway::Common;
use crate::limits::fair_semaphore::Share;
use crate::limits::response_budget::{self, UNKNOWN_BYTES};
use crate::messages::errors;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::{RequestContext, convert};
use atelier_artifacts::{Artifacts, FetchError};
use atelier_ports::Clock;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::Job;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tonic::{Code, Status};

/// Bytes of one chunk of an artifact: small enough that other streams of the connection get a turn.
const CHUNK_BYTES: usize = 64 * 1024;

/// Reads stored images and the outputs of workflows.
#[non_exhaustive]
pub struct Results {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    archive: Arc<Archive>,
    artifacts: Arc<Artifacts>,
    clock: Arc<dyn Clock>,
    manifests: manifests::Manifests,
    parts: files::Parts,
    pub(crate) thumbnails: thumbnails::Thumbnails,
}

impl Results {
    pub(crate) fn new(common: &Common, archive: &Arc<Archive>) -> Arc<Results> {
        Arc::new(Results {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            archive: archive.clone(),
            artifacts: common.parts.artifacts.clone(),
            clock: common.parts.clock.clone(),
            manifests: Default::default(),
            parts: Default::default(),
            thumbnails: Default::default(),
        })
    }

    /// Streams an artifact in chunks, within the response budget.
    pub(crate) async fn get_artifact(
        &self,
        context: &RequestContext,
        digest: &str,
    ) -> Result<BoxStream<'static, Result<wire::ArtifactChunk, Status>>, Status> {
        let operation = async {
            let length = self.artifact_bytes(digest).await;
            let mut share = self.requests.room_for(length).await?;
            let bytes = self.artifact(context, digest).await?;
            response_budget::fit(&mut share, bytes.len() as u64);
            Ok(self.chunks(bytes, share).boxed())
        };
        self.requests.measured(context, rpc::GET_ARTIFACT, operation).await
    }

    /// Reads a whole artifact. The transport reserves the response budget and records the metrics.
    pub async fn read_artifact(
        &self,
        context: &RequestContext,
        digest: &str,
    ) -> Result<Bytes, Status> {
        context.run(self.artifact(context, digest)).await
    }

    /// How many bytes an artifact has; as many as the largest where nobody here knows.
    pub async fn artifact_bytes(&self, digest: &str) -> u64 {
        let Ok(digest) = convert::digest(digest) else { return UNKNOWN_BYTES };
        self.artifacts.length(digest).await.unwrap_or(UNKNOWN_BYTES)
    }

    /// Bytes in pieces, which keep their room until the last one is on its way, or until others need it more.
    fn chunks(
        &self,
        bytes: Bytes,
        room: Share,
    ) -> impl futures_util::Stream<Item = Result<wire::ArtifactChunk, Status>> + use<> {
        let rest = Arc::new(Mutex::new(None));
        let held = Arc::downgrade(&rest);
        let give_way = move || {
            let held = held.upgrade();
            // Who has all of it needs only hear of the end.
            drop(held.and_then(|rest| {
                lock(&rest).take_if(|(rest, _): &mut (Bytes, _)| !rest.is_empty())
            }));
        };
        let reader = self.requests.reading.begins(&self.clock, &room, true, give_way);
        *lock(&rest) = Some((bytes, room));
        stream::try_unfold((rest, reader), |(held, mut reader)| async move {
            let data = match lock(&held).as_mut() {
                Some((rest, _)) if rest.is_empty() => return Ok(None),
                Some((rest, _)) => rest.split_to(rest.len().min(CHUNK_BYTES)),
                None => return Err(response_budget::too_slow()),
            };
            if let Some(reader) = &mut reader {
                reader.moved(data.len());
            }
            Ok(Some((wire::ArtifactChunk { data }, (held, reader))))
        })
    }

    /// Fetches an artifact that the caller may see, from this node, a peer or the archive.
    async fn artifact(&self, context: &RequestContext, digest: &str) -> Result<Bytes, Status> {
        let digest = convert::digest(digest)?;
        let is_result =
            || is_visible_result(&self.replica.state(), &context.principal.identity, digest);
        let fetched = self.fetch_visible_or_archived(context, digest).await?;
        fetched.map_err(|error| match error {
            FetchError::NotFound(_) if is_result() => {
                errors::image_lost(digest).status(Code::NotFound)
            }
            error @ FetchError::NotFound(_) => {
                self.archive.reader().err().unwrap_or_else(|| not_fetched(error))
            }
            error => not_fetched(error),
        })
    }

    /// Whether a job has an image of which no node has a copy.
    pub(crate) async fn has_lost_image(&self, job: &Job) -> bool {
        for image in job.artifacts.iter() {
            if self.artifacts.is_lost(image.digest).await {
                return true;
            }
        }
        false
    }
}

fn lock<T>(held: &Mutex<T>) -> MutexGuard<'_, T> {
    held.lock().unwrap_or_else(PoisonError::into_inner)
}
