//! The gRPC service `atelier.client.v1.Atelier`.

use super::convert;
use super::error::{refused, unavailable};
use super::limits::fair_semaphore::{Share, caller};
use super::limits::guarded_body::kept;
use super::limits::response_budget::{self, ANSWERS_KIB_MAX, UNKNOWN_BYTES};
use super::wait::Waits;
use super::watch::Watch;
use super::{CATCH_UP_MAX, Gateway, deadline_of};
use atelier_artifacts::FetchError;
use atelier_ports::tasks;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::atelier_server::Atelier;
use atelier_state::{Cancel, Command, JobId, LogIndex, Phase, Refusal, State};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch::Receiver;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status, Streaming};

/// Bytes of one chunk of an artifact: small enough that other streams of the connection get a turn.
const CHUNK_BYTES: usize = 64 * 1024;

/// Bytes of jobs above which a status has no digest: some ten thousand jobs, whose digest takes some 20 ms.
const DIGEST_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// What is told to whoever asks later why a job was cancelled.
const CANCEL_REASON: &str = "cancelled by a client";

#[tonic::async_trait]
impl Atelier for Gateway {
    async fn submit(
        &self,
        request: Request<wire::SubmitRequest>,
    ) -> Result<Response<wire::SubmitReply>, Status> {
        let accepted = self.accept(request).await?;
        self.asked_alone(accepted.get_ref());
        Ok(accepted)
    }

    type WatchStream = BoxStream<'static, Result<wire::JobEvent, Status>>;

    async fn watch(
        &self,
        request: Request<wire::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.follow(request.get_ref(), &self.leaving).await
    }

    type AwaitStream = BoxStream<'static, Result<wire::AwaitReply, Status>>;

    async fn r#await(
        &self,
        request: Request<Streaming<wire::AwaitRequest>>,
    ) -> Result<Response<Self::AwaitStream>, Status> {
        self.measured("Await", async {
            Ok(self.waits(request.into_inner().boxed()).answers().boxed())
        })
        .await
    }

    async fn get_job(
        &self,
        request: Request<wire::GetJobRequest>,
    ) -> Result<Response<wire::Job>, Status> {
        self.measured("GetJob", async {
            self.freshen(request.metadata()).await?;
            self.job(&request.get_ref().job_id).await
        })
        .await
    }

    async fn list_jobs(
        &self,
        request: Request<wire::ListJobsRequest>,
    ) -> Result<Response<wire::ListJobsReply>, Status> {
        self.listed("ListJobs", request.metadata().clone(), async {
            let state = self.view().state;
            beside(move || convert::list_jobs(&state, request.get_ref()))
                .await?
                .map_err(Status::from)
        })
        .await
    }

    async fn cancel_job(
        &self,
        request: Request<wire::CancelJobRequest>,
    ) -> Result<Response<wire::Job>, Status> {
        self.cancel_because(request, CANCEL_REASON.to_owned()).await
    }

    type GetArtifactStream = BoxStream<'static, Result<wire::ArtifactChunk, Status>>;

    async fn get_artifact(
        &self,
        request: Request<wire::GetArtifactRequest>,
    ) -> Result<Response<Self::GetArtifactStream>, Status> {
        self.measured("GetArtifact", async {
            let digest = &request.get_ref().digest;
            let length = self.artifact_bytes(digest).await;
            let mut room = self.room_for(length).await?;
            let bytes = self.artifact(digest).await?;
            response_budget::fit(&mut room, bytes.len() as u64);
            Ok(self.chunks(bytes, room).boxed())
        })
        .await
    }

    async fn put_artifact(
        &self,
        request: Request<tonic::Streaming<wire::ArtifactChunk>>,
    ) -> Result<Response<wire::Artifact>, Status> {
        self.measured("PutArtifact", self.do_put_artifact(request.into_inner())).await
    }

    async fn status(
        &self,
        _request: Request<wire::StatusRequest>,
    ) -> Result<Response<wire::StatusReply>, Status> {
        self.measured("Status", self.do_status()).await
    }

    async fn list_members(
        &self,
        _request: Request<wire::ListMembersRequest>,
    ) -> Result<Response<wire::ListMembersReply>, Status> {
        let list = async { Ok(wire::ListMembersReply { members: self.do_list_members().await }) };
        self.measured("ListMembers", list).await
    }

    async fn add_member(
        &self,
        request: Request<wire::AddMemberRequest>,
    ) -> Result<Response<wire::Member>, Status> {
        let deadline = deadline_of(request.metadata());
        let author = self.author(&request, |request| request.author.clone())?;
        let added = self.do_add_member(&request.get_ref().address, author, deadline);
        self.measured("AddMember", added).await
    }

    async fn promote_member(
        &self,
        request: Request<wire::PromoteMemberRequest>,
    ) -> Result<Response<wire::Member>, Status> {
        let deadline = deadline_of(request.metadata());
        let author = self.author(&request, |request| request.author.clone())?;
        let promoted = self.do_promote_member(request.get_ref(), author, deadline);
        self.measured("PromoteMember", promoted).await
    }

    async fn remove_member(
        &self,
        request: Request<wire::RemoveMemberRequest>,
    ) -> Result<Response<wire::RemoveMemberReply>, Status> {
        let deadline = deadline_of(request.metadata());
        let author = self.author(&request, |request| request.author.clone())?;
        self.measured("RemoveMember", async {
            self.do_remove_member(request.get_ref(), author, deadline).await?;
            Ok(wire::RemoveMemberReply {})
        })
        .await
    }

    async fn submit_batch(
        &self,
        request: Request<wire::SubmitBatchRequest>,
    ) -> Result<Response<wire::SubmitBatchReply>, Status> {
        self.measured("SubmitBatch", self.do_submit_batch(request)).await
    }

    async fn retry_job(
        &self,
        request: Request<wire::RetryJobRequest>,
    ) -> Result<Response<wire::SubmitReply>, Status> {
        self.measured("RetryJob", self.do_retry_job(request)).await
    }

    async fn purge_jobs(
        &self,
        request: Request<wire::PurgeJobsRequest>,
    ) -> Result<Response<wire::PurgeJobsReply>, Status> {
        self.measured("PurgeJobs", self.do_purge_jobs(request)).await
    }

    async fn queue_stats(
        &self,
        request: Request<wire::QueueStatsRequest>,
    ) -> Result<Response<wire::QueueStatsReply>, Status> {
        self.measured("QueueStats", async {
            self.freshen(request.metadata()).await?;
            Ok(self.do_queue_stats().await)
        })
        .await
    }

    async fn get_settings(
        &self,
        request: Request<wire::GetSettingsRequest>,
    ) -> Result<Response<wire::SettingsReply>, Status> {
        self.measured("GetSettings", async {
            self.freshen(request.metadata()).await?;
            Ok(self.do_get_settings().await)
        })
        .await
    }

    async fn set_settings(
        &self,
        request: Request<wire::SetSettingsRequest>,
    ) -> Result<Response<wire::SettingsReply>, Status> {
        self.measured("SetSettings", self.do_set_settings(request)).await
    }

    async fn settings_history(
        &self,
        request: Request<wire::SettingsHistoryRequest>,
    ) -> Result<Response<wire::SettingsHistoryReply>, Status> {
        let history = async { Ok(self.do_settings_history()) };
        self.listed("SettingsHistory", request.metadata().clone(), history).await
    }

    async fn demote_member(
        &self,
        request: Request<wire::DemoteMemberRequest>,
    ) -> Result<Response<wire::Member>, Status> {
        let deadline = deadline_of(request.metadata());
        let author = self.author(&request, |request| request.author.clone())?;
        let demoted = self.do_demote_member(request.get_ref(), author, deadline);
        self.measured("DemoteMember", demoted).await
    }

    async fn replace_member(
        &self,
        request: Request<wire::ReplaceMemberRequest>,
    ) -> Result<Response<wire::Member>, Status> {
        let deadline = deadline_of(request.metadata());
        let author = self.author(&request, |request| request.author.clone())?;
        let replaced = self.do_replace_member(request.into_inner(), author, deadline);
        self.measured("ReplaceMember", replaced).await
    }

    async fn set_member(
        &self,
        request: Request<wire::SetMemberRequest>,
    ) -> Result<Response<wire::Member>, Status> {
        let deadline = deadline_of(request.metadata());
        let author = self.author(&request, |request| request.author.clone())?;
        let set = self.do_set_member(request.into_inner(), author, deadline);
        self.measured("SetMember", set).await
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderReply>, Status> {
        let deadline = deadline_of(request.metadata());
        let author = self.author(&request, |_| None)?;
        let transferred = self.do_transfer_leader(request.get_ref().node, author, deadline);
        self.measured("TransferLeader", transferred).await
    }

    async fn take_snapshot(
        &self,
        request: Request<wire::TakeSnapshotRequest>,
    ) -> Result<Response<wire::TakeSnapshotReply>, Status> {
        let author = self.author(&request, |_| None)?;
        self.measured("TakeSnapshot", self.do_take_snapshot(author)).await
    }

    async fn back_up(
        &self,
        request: Request<wire::BackUpRequest>,
    ) -> Result<Response<wire::BackUpReply>, Status> {
        let author = self.author(&request, |_| None)?;
        self.measured("BackUp", self.do_back_up(author)).await
    }

    async fn place_mark(
        &self,
        request: Request<wire::PlaceMarkRequest>,
    ) -> Result<Response<wire::PlaceMarkReply>, Status> {
        let deadline = deadline_of(request.metadata());
        self.measured("PlaceMark", self.do_place_mark(deadline)).await
    }

    async fn digest_at(
        &self,
        request: Request<wire::DigestAtRequest>,
    ) -> Result<Response<wire::DigestAtReply>, Status> {
        let deadline = deadline_of(request.metadata());
        let digest = self.do_digest_at(request.get_ref().log_index, deadline);
        self.measured("DigestAt", digest).await
    }

    async fn trail(
        &self,
        request: Request<wire::TrailRequest>,
    ) -> Result<Response<wire::TrailReply>, Status> {
        let trail = async { Ok(self.do_trail(request.get_ref().limit)) };
        self.listed("Trail", request.metadata().clone(), trail).await
    }

    async fn examine(
        &self,
        _request: Request<wire::ExamineRequest>,
    ) -> Result<Response<wire::ExamineReply>, Status> {
        self.measured("Examine", async { Ok(self.do_examine().await) }).await
    }
}

impl Gateway {
    async fn measured<T>(
        &self,
        api: &'static str,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<Response<T>, Status> {
        let begun = self.clock.now();
        let result = call.await;
        let outcome = result.as_ref().map_or_else(|status| name_of(status.code()), |_| "ok");
        self.metrics.called(api, outcome, self.clock.now().saturating_sub(begun));
        if let Err(status) = &result {
            tracing::debug!(api, outcome, reason = status.message(), "call not served");
        }
        result.map(Response::new)
    }

    /// Answers with a list that may be long, so that it counts until it was read.
    async fn listed<T: prost::Message>(
        &self,
        api: &'static str,
        metadata: MetadataMap,
        list: impl Future<Output = Result<T, Status>>,
    ) -> Result<Response<T>, Status> {
        let made = async {
            self.freshen(&metadata).await?;
            let _turn = self.reading.lists.of(&caller()).wait().await;
            let list = list.await?;
            Ok((self.room_for(list.encoded_len() as u64).await?, list))
        };
        let (room, list) = self.measured(api, made).await?.into_inner();
        Ok(kept(list, room, self.reading.clone(), self.clock.clone()))
    }

    async fn room_for(&self, bytes: u64) -> Result<Share, Status> {
        let room = self.reading.room_for(self.clock.as_ref(), &caller(), bytes).await;
        room.ok_or_else(|| {
            let text = format!(
                "clients at this peer are still reading {ANSWERS_KIB_MAX} KiB of answers, its bound"
            );
            unavailable(text, None)
        })
    }

    /// Accepts one job.
    ///
    /// # Errors
    /// As `Submit`.
    pub async fn accept(
        &self,
        request: Request<wire::SubmitRequest>,
    ) -> Result<Response<wire::SubmitReply>, Status> {
        let result = self.measured("Submit", self.do_submit(request)).await;
        self.count_submitted(result.as_ref().map(|reply| reply.get_ref().duplicate));
        result
    }

    /// Notes that a client was told of a job that it asked for alone. One that others had asked for before could end with
    /// them, at whichever peer they are.
    pub fn asked_alone(&self, accepted: &wire::SubmitReply) {
        if accepted.duplicate {
            self.awaited.keep(&accepted.job_id);
        }
    }

    /// Cancels a job, with what is told to whoever asks later why.
    ///
    /// # Errors
    /// As `CancelJob`.
    pub async fn cancel_because(
        &self,
        request: Request<wire::CancelJobRequest>,
        reason: String,
    ) -> Result<Response<wire::Job>, Status> {
        self.measured("CancelJob", self.do_cancel(request, reason)).await
    }

    /// Tells the events of a job; its watcher is sent to another peer once `until` is true.
    ///
    /// # Errors
    /// As `Watch`.
    pub async fn follow(
        &self,
        request: &wire::WatchRequest,
        until: &Receiver<bool>,
    ) -> Result<Response<<Self as Atelier>::WatchStream>, Status> {
        self.measured("Watch", async {
            let wire::WatchRequest { job_id, after_index, previews } = request;
            let job = convert::job_id(job_id)?;
            self.reach(LogIndex(*after_index)).await?;
            let found = self.find(job).await?;
            let watch = Watch {
                job,
                sight: self.lookout.watch(job, &found),
                previews: *previews,
                view: self.log.view(),
                raft: self.log.status(),
                leaving: until.clone(),
                progress: self.progress.clone(),
                clock: Arc::clone(&self.clock),
            };
            Ok(watch.events().boxed())
        })
        .await
    }

    /// Waits for the jobs that a stream names.
    pub(super) fn waits(
        &self,
        requests: BoxStream<'static, Result<wire::AwaitRequest, Status>>,
    ) -> Waits {
        Waits {
            requests,
            caller: self.lookout.waits.of(&caller()),
            lookout: self.lookout.clone(),
            view: self.log.view(),
            raft: self.log.status(),
            leaving: self.leaving.clone(),
            clock: Arc::clone(&self.clock),
        }
    }

    /// A job as this peer knows it; one that it does not know is looked for.
    pub async fn job(&self, id: &str) -> Result<wire::Job, Status> {
        let job = convert::job_id(id)?;
        let view = self.find(job).await?;
        let found = view.state.job(job).ok_or_else(|| super::not_found(job))?;
        Ok(convert::job(found, convert::position(&view.state, job)))
    }

    /// Cancels a job; one that was cancelled already answers as the first time.
    async fn do_cancel(
        &self,
        request: Request<wire::CancelJobRequest>,
        reason: String,
    ) -> Result<wire::Job, Status> {
        let deadline = deadline_of(request.metadata());
        let job = convert::job_id(&request.get_ref().job_id)?;
        let view = self.find(job).await?;
        let phase = view.state.job(job).map(|job| &job.phase);
        if phase != Some(&Phase::Cancelled) {
            if phase.is_some_and(Phase::is_terminal) {
                return Err(refused(&Refusal::Terminal));
            }
            let deadline = self.settle(deadline).await;
            let finished_ms = self.clock.wall_ms();
            let cancel = Command::Cancel(Cancel { job, reason, finished_ms });
            let what = format!("cancelling job {job}");
            match self.propose(cancel, deadline, &what).await {
                Ok((index, _)) => self.show(index, &what).await?,
                // The proposer repeats itself: the first answer may have been lost.
                Err(refused) if !self.is_cancelled(job).await => return Err(refused),
                Err(_) => {}
            }
            tracing::info!(%job, "job cancelled");
        }
        self.job(&request.get_ref().job_id).await
    }

    /// Says whether a job is cancelled, as the leader knows it; no where none answers.
    async fn is_cancelled(&self, job: JobId) -> bool {
        let Ok(last) = self.leader.last_index(CATCH_UP_MAX).await else { return false };
        self.catch_up(last).await;
        self.view().state.job(job).is_some_and(|job| job.phase == Phase::Cancelled)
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
        let reader = self.reading.begins(&self.clock, &room, true, give_way);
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

    /// Fetches an artifact by digest, from this node or a peer.
    pub async fn artifact(&self, digest: &str) -> Result<Bytes, Status> {
        let digest = convert::digest(digest)?;
        self.artifacts.fetch(digest).await.map_err(|error| match error {
            FetchError::NotFound(_) => Status::not_found(error.to_string()),
            FetchError::Unavailable { .. } => unavailable(error.to_string(), None),
        })
    }

    async fn do_status(&self) -> Result<wire::StatusReply, Status> {
        let opinions = self.opinions().await;
        let (view, raft) = (self.view(), self.raft_status());
        let members = convert::members(&raft, &view.state, &opinions);
        let digest = small_digest(&view.state).await?;
        Ok(wire::StatusReply {
            features: view.state.features(),
            settings_version: view.state.settings_version(),
            paused: view.state.paused(),
            stopped: raft.stopped.is_some(),
            cluster: self.cluster(),
            node: raft.node.0,
            leader: raft.leader.map_or(0, |leader| leader.0),
            term: raft.term,
            last_log_index: raft.last_log.0,
            commit_index: raft.committed.0,
            applied_index: view.applied.0,
            queued: view.state.queued_count() as u64,
            leased: view.state.leased_count() as u64,
            terminal: view.state.terminal_count() as u64,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            state_digest: digest,
            members,
        })
    }
}

/// The digest for a status; nothing where the state is large. A status is asked for by every client and every page, again
/// and again, and whoever waits for seconds takes this peer for dead.
async fn small_digest(state: &State) -> Result<String, Status> {
    if state.unfinished_bytes() + state.ended_bytes() > DIGEST_BYTES_MAX {
        return Ok(String::new());
    }
    let state = state.clone();
    Ok(beside(move || state.digest()).await?.to_string())
}

/// Walks every job on a thread of its own, so that the loops of this runtime get their turns.
pub async fn beside<T: Send + 'static>(
    walk: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let walked = tasks::blocking(walk).await;
    walked.map_err(|error| Status::internal(format!("walking the state: {error}")))
}

fn lock<T>(held: &Mutex<T>) -> MutexGuard<'_, T> {
    held.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The code's name in the metrics' words.
fn name_of(code: Code) -> &'static str {
    match code {
        Code::Ok => "ok",
        Code::InvalidArgument => "invalid_argument",
        Code::NotFound => "not_found",
        Code::FailedPrecondition => "failed_precondition",
        Code::AlreadyExists => "already_exists",
        Code::ResourceExhausted => "resource_exhausted",
        Code::Unavailable => "unavailable",
        Code::DeadlineExceeded => "deadline_exceeded",
        _ => "internal",
    }
}
