//! Sends hashed files to one node and registers them there, resuming after failures.
//!
//! Every attempt starts with `BeginUpload`, whose response lists the pieces that the node lacks.

use std::collections::BTreeMap;
use std::time::Duration;

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::models_client::ModelsClient;
use atelier_proto::pieces;
use atelier_proto::transfer::Transfer;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use tokio::time::Instant;
use tonic::Code;

use super::local_file::HashedFile;
use super::{PIECES_IN_FLIGHT, UploadError, UploadProgress, UploadStage};
use crate::balancer::Wish;
use crate::budget::{Budget, Class, Failure, Kind};
use crate::client::Client;
use crate::error::Error;
use crate::models::MODELS;
use crate::pool::{Endpoint, REGION_LABEL};
use crate::service::{Method, Service};

/// How long a request may make no progress, while the node hashes gigabytes that it already has.
/// Keep-alive pings detect a dead node much sooner.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
/// A failing node that has some of the data is retried for the deadline divided by this, because
/// another node would need all of it again.
const STAY_DIVISOR: u32 = 3;

/// One upload, across its attempts.
pub(super) struct Upload<'a, P> {
    client: &'a Client,
    files: Vec<HashedFile>,
    /// The files with distinct contents.
    distinct: Vec<HashedFile>,
    on_progress: P,
    /// The most bytes that each node was known to have, by address.
    stored_bytes: BTreeMap<String, u64>,
    /// Begins with the first failure since the last progress.
    retries: Option<(Instant, Budget)>,
}

/// Why an attempt ended early.
enum Interruption {
    /// A request failed; the budget decides whether to retry.
    Request(Failure),
    Fatal(UploadError),
}

impl From<UploadError> for Interruption {
    fn from(error: UploadError) -> Self {
        Self::Fatal(error)
    }
}

impl<'a, P: FnMut(UploadProgress)> Upload<'a, P> {
    pub(super) fn new(client: &'a Client, files: Vec<HashedFile>, on_progress: P) -> Self {
        let by_digest: BTreeMap<_, _> = files.iter().map(|file| (&file.digest, file)).collect();
        let distinct = by_digest.into_values().cloned().collect();
        Self { client, files, distinct, on_progress, stored_bytes: BTreeMap::new(), retries: None }
    }

    /// Uploads the files, then sends the request that registers them to the same node.
    pub(super) async fn run<S, Q: Clone, R>(
        mut self,
        change: &'static str,
        service: &Service<S>,
        method: impl Method<S, Q, R>,
        message: Q,
    ) -> Result<R, UploadError> {
        let client = self.client;
        let mut endpoint = choose(client, None).await.unwrap_or_else(|| client.choose(Wish::Any));
        loop {
            let failure = match self.send_files(&endpoint).await {
                Ok(()) => {
                    let message = message.clone();
                    let register =
                        client.attempt(&endpoint, REQUEST_TIMEOUT, service, method, message);
                    match register.await {
                        Ok(reply) => return Ok(reply),
                        Err(failure) => failure,
                    }
                }
                Err(Interruption::Request(failure)) => failure,
                Err(Interruption::Fatal(error)) => return Err(error),
            };
            endpoint = self.after_failure(change, failure, endpoint).await?;
        }
    }

    /// Pauses, and returns the node for the next attempt.
    async fn after_failure(
        &mut self,
        change: &'static str,
        failure: Failure,
        endpoint: Endpoint,
    ) -> Result<Endpoint, Error> {
        let (client, now) = (self.client, Instant::now());
        let (since, budget) = self.retries.get_or_insert_with(|| {
            (now, Budget::new(Kind::Repeatable(change), client.options(), now))
        });
        // The node has restarted and forgotten the upload.
        let is_forgotten = failure.code == Code::NotFound;
        let failure = if is_forgotten { failure.of_a_question() } else { failure };
        let next = client.go_on(budget, failure, endpoint.clone()).await?;
        let has_data = is_forgotten || self.stored_bytes.contains_key(&endpoint.address);
        let is_early = since.elapsed() < client.options().deadline / STAY_DIVISOR;
        if next.address == endpoint.address || has_data && is_early {
            return Ok(endpoint);
        }
        Ok(choose(client, Some(&endpoint.address)).await.unwrap_or(next))
    }

    async fn send_files(&mut self, endpoint: &Endpoint) -> Result<(), Interruption> {
        let missing = self.begin(endpoint).await?;
        let total_bytes: u64 = self.distinct.iter().map(HashedFile::bytes).sum();
        let lacking: u64 = missing.iter().map(Piece::bytes).sum();
        let mut bytes = total_bytes.saturating_sub(lacking);
        self.report(endpoint, bytes, total_bytes);

        let (client, transfer) = (self.client, Transfer::default());
        let mut sent = stream::iter(missing)
            .map(|piece: Piece| piece.send(client, endpoint, transfer.next()))
            .buffered(PIECES_IN_FLIGHT);
        while let Some(piece_bytes) = sent.next().await {
            bytes += piece_bytes?;
            self.report(endpoint, bytes, total_bytes);
        }
        for hashed in &self.files {
            hashed.file.clone().check_unchanged().await?;
        }
        Ok(())
    }

    async fn begin(&mut self, endpoint: &Endpoint) -> Result<Vec<Piece>, Interruption> {
        let files = self.distinct.iter().map(|file| wire::UploadFile {
            content: Some(file.blob()),
            outline: file.outline.clone(),
        });
        let message = wire::BeginUploadRequest { files: files.collect() };
        let method = ModelsClient::begin_upload;
        let sent = self.client.attempt(endpoint, REQUEST_TIMEOUT, &MODELS, method, message).await;
        let reply = sent.map_err(|failure| match failure.code {
            Code::ResourceExhausted => disk_error(failure),
            _ => before_registering(failure),
        })?;
        let (expected, got) = (self.distinct.len(), reply.files.len());
        if got != expected {
            let what = format!("expected the missing pieces of {expected} files, got {got}");
            return Err(UploadError::from(Error::Malformed { what }).into());
        }
        let mut missing = Vec::new();
        for (file, lacking) in self.distinct.iter().zip(reply.files) {
            let piece = |index| Piece { file: file.clone(), index };
            missing.extend(lacking.pieces.into_iter().map(piece));
        }
        Ok(missing)
    }

    /// Reports progress. Only a node's new maximum renews the budget, so retries always end.
    fn report(&mut self, endpoint: &Endpoint, bytes: u64, total_bytes: u64) {
        if bytes > self.stored_bytes.get(&endpoint.address).copied().unwrap_or(0) {
            self.stored_bytes.insert(endpoint.address.clone(), bytes);
            self.retries = None;
        }
        (self.on_progress)(UploadProgress { stage: UploadStage::Sending, bytes, total_bytes });
    }
}

/// A piece that a node lacks.
struct Piece {
    file: HashedFile,
    index: u32,
}

impl Piece {
    fn bytes(&self) -> u64 {
        let range = pieces::range(self.file.bytes(), self.index);
        range.end - range.start
    }

    /// Sends it, and returns its length.
    async fn send(
        self,
        client: &Client,
        endpoint: &Endpoint,
        transfer: Transfer,
    ) -> Result<u64, Interruption> {
        let data = self.file.file.clone().read(self.index).await?.into();
        let message =
            wire::PutPieceRequest { digest: self.file.digest.clone(), piece: self.index, data };
        let limit = (&transfer, REQUEST_TIMEOUT);
        let put =
            client.attempt_transfer(endpoint, limit, &MODELS, ModelsClient::put_piece, message);
        let Err(failure) = put.await else {
            return Ok(self.bytes());
        };
        Err(match failure.class {
            _ if failure.code == Code::DataLoss => self.file.file.changed().into(),
            // An overloaded node says when to retry; a full disk does not.
            Class::Later { retry_after: None } => disk_error(failure),
            _ => before_registering(failure),
        })
    }
}

fn disk_error(failure: Failure) -> Interruption {
    UploadError::Disk { address: failure.address, message: failure.message }.into()
}

/// A lost response to `BeginUpload` or `PutPiece` leaves no doubt: nothing was registered.
fn before_registering(failure: Failure) -> Interruption {
    Interruption::Request(match failure.class {
        Class::Elsewhere { .. } => failure.of_a_question(),
        _ => failure,
    })
}

/// Chooses among the nodes that respond and know a leader. One with an engine comes first, because
/// it needs the files anyway. The order is fixed, so a repeated call finds its partial upload.
async fn choose(client: &Client, except: Option<&str>) -> Option<Endpoint> {
    client.learn_members().await;
    let mut endpoints = client.pool().endpoints();
    endpoints.retain(|endpoint| Some(endpoint.address.as_str()) != except);
    let answers = join_all(endpoints.iter().map(|endpoint| client.ask(endpoint))).await;
    let region = client.options().region.as_ref();
    let ranked = endpoints.into_iter().zip(answers).filter_map(|(endpoint, answer)| {
        let status = answer.status.ok().filter(|it| it.leader.is_some() && !it.stopped)?;
        let member = status.members.iter().find(|member| member.node == status.node)?;
        let is_remote = region.is_some() && member.labels.get(REGION_LABEL) != region;
        Some(((member.witness, member.slots == 0, is_remote), endpoint))
    });
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, endpoint)| endpoint)
}
