//! Reports the outcomes of many jobs over one stream.
//!
//! A wait is what a watch is without steps and places: it looks at its job when that has changed,
//! and says so once it has ended. It owns no task; all waits of a stream end with it.

use super::notifier::{JobNotifier, Sight, WAITS_MAX};
use crate::error::unavailable;
use crate::limits::fair_semaphore::Caller;
use crate::messages::errors;
use crate::{convert, visible_job};
use atelier_auth::Identity;
use atelier_ports::view::ViewHandle;
use atelier_ports::{Clock, RaftStatus};
use atelier_proto::client::v1 as wire;
use atelier_state::{JobId, LogIndex, State};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, FuturesUnordered};
use futures_util::{FutureExt, Stream, StreamExt};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tonic::{Code, Status};

/// Jobs that one stream waits for at a time. Filled by its client; at the bound the stream ends
/// with RESOURCE_EXHAUSTED, and whoever waits for more opens another.
const JOBS_MAX: usize = 10_000;
/// Ends that one answer tells; more go into the next.
const ENDS_MAX: usize = 256;
/// The same in bytes: an answer that nobody reads stays in memory.
const ENDS_BYTES_MAX: usize = 48 * 1024;
/// Something is told at least this often, so that clients and proxies know that the stream lives.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The waits of one stream.
pub(crate) struct Waits {
    pub(crate) requests: BoxStream<'static, Result<wire::AwaitRequest, Status>>,
    pub(crate) identity: Identity,
    pub(crate) caller: Caller,
    pub(crate) lookout: Arc<JobNotifier>,
    pub(crate) view: ViewHandle,
    pub(crate) raft: watch::Receiver<RaftStatus>,
    pub(crate) leaving: watch::Receiver<bool>,
    pub(crate) clock: Arc<dyn Clock>,
}

/// How one wait comes out.
pub(crate) enum End {
    Ended(Box<wire::Job>),
    Unknown(JobId),
}

struct Waiting {
    waits: Waits,
    open: FuturesUnordered<BoxFuture<'static, End>>,
    /// Waits that are ahead of the view stand in line, so that an entry wakes one of them and not thousands.
    early: Arc<Mutex<()>>,
    /// The client names no more jobs.
    closed: bool,
    ended: bool,
}

/// What woke the stream up.
enum Event {
    Asked(wire::AwaitRequest),
    Closed,
    End(End),
    KeepAlive,
    Leaving,
}

impl Waits {
    /// All answers, up to the end of the last job that was named.
    pub(crate) fn answers(self) -> impl Stream<Item = Result<wire::AwaitReply, Status>> + Send {
        let open = FuturesUnordered::new();
        let waiting =
            Waiting { waits: self, open, early: Arc::default(), closed: false, ended: false };
        stream::unfold(waiting, |mut waiting| async move {
            if waiting.ended {
                return None;
            }
            let answer = waiting.next().await;
            waiting.ended = answer.is_err();
            answer.transpose().map(|answer| (answer, waiting))
        })
    }
}

impl Waiting {
    /// The next answer; none when there is nothing left to wait for.
    async fn next(&mut self) -> Result<Option<wire::AwaitReply>, Status> {
        let mut keep_alive = self.waits.clock.sleep(KEEP_ALIVE).fuse();
        loop {
            if *self.waits.leaving.borrow() {
                let text = errors::node_shutting_down();
                return Err(unavailable(text, self.leader().as_deref()));
            }
            if self.closed && self.open.is_empty() {
                return Ok(None);
            }
            match self.woken(&mut keep_alive).await? {
                Event::Asked(request) => self.take(request)?,
                Event::Closed => self.closed = true,
                Event::End(first) => return Ok(Some(self.all_ends(first))),
                Event::KeepAlive => return Ok(Some(wire::AwaitReply::default())),
                Event::Leaving => {}
            }
        }
    }

    async fn woken(
        &mut self,
        keep_alive: &mut (impl Future<Output = ()> + Unpin),
    ) -> Result<Event, Status> {
        Ok(tokio::select! {
            asked = self.waits.requests.next(), if !self.closed => match asked.transpose()? {
                Some(request) => Event::Asked(request),
                None => Event::Closed,
            },
            Some(end) = self.open.next() => Event::End(end),
            () = keep_alive => Event::KeepAlive,
            _ = self.waits.leaving.changed() => Event::Leaving,
        })
    }

    fn take(&mut self, request: wire::AwaitRequest) -> Result<(), Status> {
        let count = self.open.len() + request.job_ids.len();
        if count > JOBS_MAX {
            return Err(
                errors::too_many_jobs_in_stream(count, JOBS_MAX).status(Code::ResourceExhausted)
            );
        }
        let after = LogIndex(request.after_index);
        for id in &request.job_ids {
            let job = convert::job_id(id)?;
            let share = self.waits.caller.take(1).ok_or_else(|| {
                errors::too_many_awaited_jobs(WAITS_MAX).status(Code::ResourceExhausted)
            })?;
            let sight = self.waits.lookout.watch(job, &self.waits.view.get());
            let (identity, view) = (self.waits.identity.clone(), self.waits.view.clone());
            let end = end_of(job, identity, after, sight, view, self.early.clone());
            self.open.push(end.inspect(|_| drop(share)).boxed());
        }
        Ok(())
    }

    /// This end, and whatever has ended besides.
    fn all_ends(&mut self, first: End) -> wire::AwaitReply {
        let mut reply = wire::AwaitReply::default();
        let (mut next, mut bytes) = (Some(first), 0);
        while let Some(end) = next {
            match end {
                End::Ended(job) => {
                    bytes += job.encoded_len();
                    reply.jobs.push(*job);
                }
                End::Unknown(job) => reply.unknown.push(job.to_string()),
            }
            let told = reply.jobs.len() + reply.unknown.len();
            let has_room = told < ENDS_MAX && bytes < ENDS_BYTES_MAX;
            next = if has_room { self.open.next().now_or_never().flatten() } else { None };
        }
        reply
    }

    fn leader(&self) -> Option<String> {
        let raft = self.waits.raft.borrow();
        raft.leader.and_then(|leader| raft.addresses.get(&leader).cloned())
    }
}

/// Waits for the end of a job, once the view has come as far as its acceptance.
pub(crate) async fn end_of(
    job: JobId,
    identity: Identity,
    after: LogIndex,
    mut sight: Sight,
    mut view: ViewHandle,
    early: Arc<Mutex<()>>,
) -> End {
    if view.applied() < after {
        let _foremost = early.lock().await;
        if view.reached(after).await.is_err() {
            // The log is gone, and the peer with it; the stream ends by its own means.
            std::future::pending::<()>().await;
        }
    }
    loop {
        if let Some(end) = end_in(&view.state(), &identity, job) {
            return end;
        }
        sight.changed().await;
    }
}

fn end_in(state: &State, identity: &Identity, id: JobId) -> Option<End> {
    let Some(job) = visible_job(state, identity, id) else { return Some(End::Unknown(id)) };
    job.phase.is_terminal().then(|| End::Ended(Box::new(convert::job_in(state, job, 0))))
}
