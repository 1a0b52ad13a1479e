//! Fetches artifacts, and gives out only bytes that are what their name says; sends pictures to begin from.

use atelier_proto::client::v1 as wire;
use atelier_proto::line::Line;
use atelier_proto::transfer::Transfer;
use bytes::Bytes;
use futures_util::stream;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, Status};

use crate::balancer::Wish;
use crate::budget::{Budget, Class, Failure, Kind};
use crate::client::Client;
use crate::convert;
use crate::error::{ArtifactError, Error};
use crate::pool::Endpoint;
use crate::service::{ATELIER, AtelierClient};
use crate::transfer::stall_max;
use crate::types::Artifact;

/// Bytes of one message of a picture that is sent.
pub(crate) const CHUNK_BYTES: usize = 256 * 1024;

/// What one endpoint gave.
enum Got {
    Bytes(Vec<u8>),
    /// Not what was asked for; another endpoint may have a sound copy.
    Unsound(ArtifactError),
    Failure(Failure),
}

impl Client {
    /// Fetches an artifact from any node that has it, and checks its length and BLAKE3 digest.
    ///
    /// If a node lacks it, or has a damaged copy or a failing disk, the others are tried.
    ///
    /// # Errors
    /// - [`ArtifactError::Digest`], [`ArtifactError::Length`]: no node has an intact copy.
    /// - [`ArtifactError::Call`] with [`crate::Error::NotFound`]: no node has it, or not any more.
    /// - [`ArtifactError::Call`] with another: as for any read.
    ///
    /// # Cancel safety
    /// Changes nothing; received bytes are discarded.
    pub async fn artifact(&self, wanted: &Artifact) -> Result<Vec<u8>, ArtifactError> {
        self.fetch_checked(wanted, true).await
    }

    /// As [`Client::artifact`], for one whose length is not known.
    pub(crate) async fn artifact_within(
        &self,
        digest: String,
        bytes_max: u64,
    ) -> Result<Vec<u8>, ArtifactError> {
        let wanted = Artifact { digest, bytes: bytes_max, media_type: String::new() };
        self.fetch_checked(&wanted, false).await
    }

    async fn fetch_checked(
        &self,
        wanted: &Artifact,
        checks_length: bool,
    ) -> Result<Vec<u8>, ArtifactError> {
        let mut budget = Budget::new(Kind::Read, self.options(), Instant::now());
        let mut endpoint = self.pool().choose(Wish::Any, Instant::now());
        let mut refused: Vec<String> = Vec::new();
        loop {
            let got = match self.download(&mut budget, &endpoint, wanted).await {
                Ok(bytes) => check(bytes, &endpoint, wanted, checks_length),
                Err(failure) => Got::Failure(failure),
            };
            let refusal = match got {
                Got::Bytes(bytes) => return Ok(bytes),
                Got::Unsound(error) => error,
                Got::Failure(failure) if failure.is_denial() => {
                    return Err(failure.into_error().into());
                }
                Got::Failure(failure) if failure.class == Class::Final => {
                    ArtifactError::Call(failure.into_error())
                }
                Got::Failure(failure) => {
                    endpoint = self.go_on(&mut budget, failure, endpoint).await?;
                    continue;
                }
            };
            // Each endpoint may refuse once: a copy is not mended by asking for it again.
            refused.push(endpoint.address);
            let all = self.pool().endpoints();
            match all.into_iter().find(|other| !refused.contains(&other.address)) {
                Some(other) => endpoint = other,
                None => return Err(refusal),
            }
        }
    }

    /// Returns whether the cluster confirms that no node has an artifact, without downloading it.
    ///
    /// It makes one attempt, and returns `false` if the node or one of its peers does not respond.
    /// A job whose image is lost can be retried.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn is_artifact_lost(&self, artifact: &Artifact) -> bool {
        let mut rpc = Self::rpc(&self.pool().choose(Wish::Any, Instant::now()));
        let request = wire::GetArtifactRequest { digest: artifact.digest.clone() };
        let opened = timeout(self.options().attempt_timeout, rpc.get_artifact(request)).await;
        matches!(opened, Ok(Err(status)) if status.code() == Code::NotFound)
    }

    /// Uploads an input image for later jobs: a PNG, JPEG or WebP of at most 64 MiB and 50
    /// megapixels. It is stored as a PNG, for at least ten minutes after its last use.
    /// [`Client::upload_image`] has no such limit.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: the format or size is not supported.
    /// - [`Error::Unavailable`] and [`Error::UnknownChange`]: send it again; it is stored only
    ///   once.
    ///
    /// # Cancel safety
    /// When dropped it may be kept for ten minutes.
    pub async fn put_artifact(&self, picture: impl Into<Bytes>) -> Result<Artifact, Error> {
        let picture: Bytes = picture.into();
        let send = async |rpc: &mut AtelierClient<Line>, request: Request<Vec<_>>| {
            rpc.put_artifact(request.map(stream::iter)).await
        };
        let (kind, file) =
            (Kind::Repeatable("send the picture"), (chunks_of(&picture), picture.len()));
        convert::artifact(self.send_file(kind, &ATELIER, send, file).await?)
    }

    async fn download(
        &self,
        budget: &mut Budget,
        endpoint: &Endpoint,
        wanted: &Artifact,
    ) -> Result<Vec<u8>, Failure> {
        let (address, begun) = (endpoint.address.as_str(), Instant::now());
        let stall_max = stall_max(budget, wanted.bytes);
        let mut request = Request::new(wire::GetArtifactRequest { digest: wanted.digest.clone() });
        // This limits only the time until the response begins.
        request.set_timeout(budget.left(begun).max(stall_max));

        let transfer = Transfer::default();
        let line = transfer.over(endpoint.line.clone());
        let rpc = Self::rpc(&Endpoint { line, ..endpoint.clone() });
        let _under_way = self.pool().begin(address);
        let read = Box::pin(read(rpc, request, wanted.bytes));
        let read = transfer.unless_stalled(|| sleep(stall_max), read).await;

        budget.extend(transfer.moved_at().saturating_duration_since(begun));
        let read = read.ok_or_else(|| Failure::timeout(address, stall_max))?;
        read.map_err(|status| Failure::new(address, &status))
    }
}

/// Stops after the first chunk beyond `bytes_max`, which shows that the artifact is too long.
async fn read(
    mut rpc: AtelierClient<Line>,
    request: Request<wire::GetArtifactRequest>,
    bytes_max: u64,
) -> Result<Vec<u8>, Status> {
    let mut chunks = rpc.get_artifact(request).await?.into_inner();
    let mut bytes = Vec::new();
    while bytes.len() as u64 <= bytes_max
        && let Some(chunk) = chunks.message().await?
    {
        bytes.extend_from_slice(&chunk.data);
    }
    Ok(bytes)
}

/// Splits a file into the messages of an upload.
pub(crate) fn chunks_of(file: &Bytes) -> Vec<wire::ArtifactChunk> {
    let chunk = |data| wire::ArtifactChunk { data: file.slice_ref(data) };
    file.chunks(CHUNK_BYTES).map(chunk).collect()
}

fn check(bytes: Vec<u8>, endpoint: &Endpoint, wanted: &Artifact, checks_length: bool) -> Got {
    let address = endpoint.address.clone();
    let digest = wanted.digest.clone();
    if checks_length && bytes.len() as u64 != wanted.bytes {
        let (expected, got) = (wanted.bytes, bytes.len() as u64);
        return Got::Unsound(ArtifactError::Length { digest, expected, got, address });
    }
    let got = blake3::hash(&bytes).to_hex().to_string();
    if got != digest {
        return Got::Unsound(ArtifactError::Digest { digest, got, address });
    }
    Got::Bytes(bytes)
}
