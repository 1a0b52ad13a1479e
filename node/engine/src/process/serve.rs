//! The engine's side of the pipe: a blocking loop that handles one request at a time.
//!
//! Owns the loop of the engine's process. It must not know how a picture is drawn. A second thread
//! reads the requests, so that Stop and the end of the peer are seen while a picture is drawn.
//! Encoding the last image and planning for later jobs can each have a thread too.

#[doc(hidden)]
pub use crate::legacy::serve::{DrawOrder, DrawSource, options};

use super::convert::ready_to_wire;
use super::frame::{FrameError, read_frame, write_frame};
use super::order::Order;
use super::order_error::OrderError;
use crate::port::{
    ControlNetCapacity, CpuFallback, EngineInfo, EngineStep, Output, Point, Preview,
    SelfTestWarning, StageTimes,
};
use crate::text_to_image::JobSpec;
use atelier_proto::engine::v1::{
    self as wire, EngineReply, EngineRequest, engine_reply::Reply, engine_request::Request,
};
use atelier_state::Warning;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::sync::{Arc, mpsc};
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

/// Pieces of work that wait. The node sends one at a time, and is made to wait if it sends more.
const WORKS_WAITING_MAX: usize = 1;
/// Orders that end in [`DrawFailure::Numeric`] without a success between them; the last one ends the engine.
/// One alone may be the order's fault, and loading takes long.
const NUMERIC_FAILURES_MAX: u32 = 3;
/// Jobs that wait for the planner. Further ones are dropped.
const PLANS_WAITING_MAX: usize = 8;

/// What an engine reports while it runs an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Told {
    /// A step is done, or is where the order was resumed.
    Step(EngineStep),
    /// Another engine could continue from here.
    Checkpoint(Point),
    /// An image is finished. Each is reported once, in order.
    Picture(Output),
}

/// Takes a report. If it returns false, the engine reports its checkpoint, if any, and stops.
pub type Teller<'a> = dyn FnMut(Told) -> bool + 'a;

/// Encodes and reports the last image of an order, without the device.
pub type Encoder = Box<dyn FnOnce(&mut Teller<'_>) + Send>;

/// Why an order has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DrawFailure {
    /// The order is at fault; another attempt would fail in the same way.
    #[error("{0}")]
    Refused(String),
    /// This attempt failed.
    #[error("{0}")]
    Failed(String),
    /// This attempt computed values that are not an image; the weights or the GPU may be damaged.
    #[error("{0}")]
    Numeric(String),
    /// The [`Teller`] has returned false.
    #[error("stopped")]
    Stopped,
}

/// Why the loop ended before the node closed the pipe.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The node sent an invalid request, or the pipe failed.
    #[error("requests: {0}")]
    Requests(FrameError),
    /// A reply could not be written, because the node has ended.
    #[error("answers: {0}")]
    Answers(#[from] FrameError),
    /// Every order ends in [`DrawFailure::Numeric`]. The next engine reloads the weights, and tests itself.
    #[error(
        "{NUMERIC_FAILURES_MAX} attempts in a row produced no image, so the engine restarts: {0}"
    )]
    Numeric(String),
}

/// The engine's end of the pipe to its node.
#[derive(Debug)]
pub struct EngineServer<W: Write> {
    answers: W,
    self_test: Duration,
    capacity: Option<ControlNetCapacity>,
    cpu_fallback: Option<CpuFallback>,
    self_test_warning: Option<SelfTestWarning>,
    plans: Option<mpsc::SyncSender<wire::Job>>,
}

impl<W: Write> EngineServer<W> {
    /// Takes the process's standard output. Nothing else may write there.
    pub fn new(answers: W) -> EngineServer<W> {
        EngineServer {
            answers,
            self_test: Duration::ZERO,
            capacity: None,
            cpu_fallback: None,
            self_test_warning: None,
            plans: None,
        }
    }

    /// Reports how much of the model has been read.
    ///
    /// # Errors
    /// The node has ended; end the process too.
    pub fn loading(&mut self, bytes: u64, bytes_total: u64) -> Result<(), FrameError> {
        let loading = wire::Loading { bytes, bytes_total };
        answer(&mut self.answers, Reply::Loading(loading))
    }

    /// Notes how long one step and the decoding of 32×32 pixels took. The node waits longer for a slow engine.
    pub fn self_tested(&mut self, took: Duration) {
        self.self_test = took;
    }

    /// Notes the memory that is left for ControlNets, so that nodes can refuse one that cannot fit.
    pub fn has_capacity(&mut self, capacity: ControlNetCapacity) {
        self.capacity = Some(capacity);
    }

    /// Notes that the engine computes on the CPU beside a GPU, so that the node can report it.
    pub fn fell_back(&mut self, fallback: CpuFallback) {
        self.cpu_fallback = Some(fallback);
    }

    /// Notes that the self-test suggests wrong images, so that the node can report it.
    pub fn warn_of_self_test(&mut self, warning: SelfTestWarning) {
        self.self_test_warning = Some(warning);
    }

    /// Calls `plan` on a thread of its own for jobs that may follow. Their files are not there yet.
    pub fn plan_with(&mut self, mut plan: impl FnMut(&JobSpec) + Send + 'static) {
        let (plans, upcoming) = mpsc::sync_channel::<wire::Job>(PLANS_WAITING_MAX);
        self.plans = Some(plans);
        // Not joined: it ends with the thread that reads the requests.
        thread::spawn(move || {
            let jobs =
                upcoming.into_iter().flat_map(|it| JobSpec::decode(&it.kind, &it.parameters));
            jobs.for_each(|job| plan(&job));
        });
    }

    /// Announces itself, then generates what is requested until the node closes the pipe.
    ///
    /// `draw` reports each step and each image to its last argument, and stops when that returns
    /// false.
    ///
    /// # Errors
    /// See [`ServeError`]; end the process then.
    pub fn run<R, D>(self, requests: R, ready: &EngineInfo, draw: D) -> Result<(), ServeError>
    where
        R: Read + Send + 'static,
        D: FnMut(&Order, &mut Teller<'_>) -> Result<(), OrderError>,
    {
        let (answers, requests) = self.open(requests, ready)?;
        serve(&answers, requests, draw, |work, ()| answers.conclude(work, Ok(())))
    }

    /// As [`EngineServer::run`], but `draw` leaves the last image to an [`Encoder`], which runs
    /// beside the next order.
    ///
    /// The node sends that order after the step for which [`EngineStep::frees_device`] holds.
    ///
    /// # Errors
    /// As [`EngineServer::run`].
    pub fn run_overlapped<R, D>(
        self,
        requests: R,
        ready: &EngineInfo,
        draw: D,
    ) -> Result<(), ServeError>
    where
        W: Send,
        R: Read + Send + 'static,
        D: FnMut(&Order, &mut Teller<'_>) -> Result<Encoder, OrderError>,
    {
        let (answers, requests) = self.open(requests, ready)?;
        let answers = &answers;
        thread::scope(|scope| {
            let mut last: Option<ScopedJoinHandle<'_, Result<(), FrameError>>> = None;
            serve(answers, requests, draw, |work, encode: Encoder| {
                if let Some(last) = last.take() {
                    last.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
                }
                last = Some(scope.spawn(move || {
                    let result = answers.report(work, &Halt::default(), |tell| {
                        encode(tell);
                        Ok(())
                    })?;
                    answers.conclude(work, result)
                }));
                Ok(())
            })
        })
    }

    /// Announces the engine, and starts to read requests.
    fn open(
        mut self,
        requests: impl Read + Send + 'static,
        ready: &EngineInfo,
    ) -> Result<(Answers<W>, Requests), FrameError> {
        let ready = ready_to_wire(ready, self.self_test);
        let ready = wire::Ready {
            controlnet_capacity: self.capacity,
            cpu_fallback: self.cpu_fallback,
            self_test_warning: self.self_test_warning,
            ..ready
        };
        answer(&mut self.answers, Reply::Ready(ready))?;
        let halt = Arc::new(Halt::default());
        let (orders, waiting) = mpsc::sync_channel(WORKS_WAITING_MAX);
        // Not joined: it ends with the pipe, which the node holds, or with the process.
        thread::spawn({
            let (halt, plans) = (halt.clone(), self.plans);
            move || read_requests(requests, &halt, &orders, plans.as_ref())
        });
        Ok((Answers(Mutex::new(self.answers)), Requests { waiting, halt }))
    }
}

/// Runs one order after another. `finish` must conclude those that succeed.
fn serve<T>(
    answers: &Answers<impl Write>,
    Requests { waiting, halt }: Requests,
    mut draw: impl FnMut(&Order, &mut Teller<'_>) -> Result<T, OrderError>,
    mut finish: impl FnMut(u64, T) -> Result<(), FrameError>,
) -> Result<(), ServeError> {
    let mut numeric_failures = 0;
    for asked in waiting {
        let request = match asked.map_err(ServeError::Requests)? {
            Asked::Draw(request) => *request,
            Asked::Ping => {
                answers.send(Reply::Pong(wire::Pong {}))?;
                continue;
            }
        };
        let work = request.work;
        let (result, is_plain) = match Order::from_wire(request) {
            // A client chooses LoRAs and ControlNets, and must not restart the engine.
            Ok(order) => (
                answers.report(work, &halt, |tell| draw(&order, tell))?,
                order.job.loras.is_empty() && order.paths.is_empty(),
            ),
            Err(error) => (Err(error), false),
        };
        halt.forget(work);
        match &result {
            Ok(_) => numeric_failures = 0,
            Err(OrderError { failure: DrawFailure::Numeric(error), .. }) if is_plain => {
                numeric_failures += 1;
                if numeric_failures == NUMERIC_FAILURES_MAX {
                    // No reply, or the node would send the next job to an engine that is exiting.
                    return Err(ServeError::Numeric(error.clone()));
                }
            }
            Err(_) => {}
        }
        match result {
            Ok(rest) => finish(work, rest)?,
            Err(error) => answers.conclude(work, Err(error))?,
        }
    }
    Ok(())
}

/// What the node has sent.
struct Requests {
    waiting: mpsc::Receiver<Result<Asked, FrameError>>,
    halt: Arc<Halt>,
}

/// The pipe to the node. Each frame is written whole.
struct Answers<W>(Mutex<W>);

impl<W: Write> Answers<W> {
    /// Runs a part of an order, and passes its reports on.
    fn report<T>(
        &self,
        work: u64,
        halt: &Halt,
        part: impl FnOnce(&mut Teller<'_>) -> Result<T, OrderError>,
    ) -> Result<Result<T, OrderError>, FrameError> {
        if halt.holds(work) {
            return Ok(Err(DrawFailure::Stopped.into()));
        }
        let mut written = Ok(());
        let result = part(&mut |told| {
            if written.is_ok() {
                written = self.send(told_to_wire(work, told));
            }
            written.is_ok() && !halt.holds(work)
        });
        match written {
            Ok(()) => Ok(result),
            // Nothing of it was written; the order is at fault.
            Err(error @ FrameError::TooLong(_)) => {
                Ok(Err(DrawFailure::Refused(error.to_string()).into()))
            }
            Err(error) => Err(error),
        }
    }

    fn conclude(&self, work: u64, result: Result<(), OrderError>) -> Result<(), FrameError> {
        let done = Reply::Done(wire::Done { work });
        self.send(result.map_or_else(|error| error.into_wire(work), |()| done))
    }

    fn send(&self, reply: Reply) -> Result<(), FrameError> {
        answer(&mut *self.0.lock(), reply)
    }
}

/// A request for the thread that runs the orders.
enum Asked {
    Draw(Box<wire::Draw>),
    /// A thread that hangs would not reply to it.
    Ping,
}

/// What is to be stopped.
#[derive(Debug, Default)]
struct Halt {
    state: Mutex<Halted>,
}

#[derive(Debug, Default)]
struct Halted {
    // One at most, unless the node stops work that it never sent.
    works: BTreeSet<u64>,
    all: bool,
}

const HALTED_WORKS_MAX: usize = 16;

impl Halt {
    fn one(&self, work: u64) {
        let mut halted = self.state.lock();
        halted.works.insert(work);
        if halted.works.len() > HALTED_WORKS_MAX {
            halted.works.pop_first();
        }
    }

    fn all(&self) {
        self.state.lock().all = true;
    }

    fn holds(&self, work: u64) -> bool {
        let halted = self.state.lock();
        halted.all || halted.works.contains(&work)
    }

    fn forget(&self, work: u64) {
        self.state.lock().works.remove(&work);
    }
}

fn read_requests(
    mut requests: impl Read,
    halt: &Halt,
    orders: &mpsc::SyncSender<Result<Asked, FrameError>>,
    plans: Option<&mpsc::SyncSender<wire::Job>>,
) {
    loop {
        let sent = match read_frame::<EngineRequest>(&mut requests) {
            Ok(Some(EngineRequest { request: Some(Request::Draw(draw)) })) => {
                orders.send(Ok(Asked::Draw(Box::new(draw))))
            }
            Ok(Some(EngineRequest { request: Some(Request::Ping(_)) })) => {
                orders.send(Ok(Asked::Ping))
            }
            Ok(Some(EngineRequest { request: Some(Request::Stop(stop)) })) => {
                halt.one(stop.work);
                Ok(())
            }
            Ok(Some(EngineRequest { request: Some(Request::Plan(job)) })) => {
                let _ = plans.map(|plans| plans.try_send(job));
                Ok(())
            }
            // A request of a later version, which this engine cannot understand.
            Ok(Some(EngineRequest { request: None })) => Ok(()),
            Ok(None) => {
                halt.all();
                return;
            }
            Err(error) => {
                halt.all();
                let _ = orders.send(Err(error));
                return;
            }
        };
        if sent.is_err() {
            return;
        }
    }
}

fn answer(answers: &mut impl Write, reply: Reply) -> Result<(), FrameError> {
    write_frame(answers, &EngineReply { reply: Some(reply) })
}

fn told_to_wire(work: u64, told: Told) -> Reply {
    match told {
        Told::Step(step) => {
            let EngineStep { stage, image, step, steps, spent, preview } = step;
            let StageTimes { encode_us, denoise_us, decode_us } = spent;
            Reply::Step(wire::Step {
                work,
                stage,
                image,
                step,
                steps,
                encode_us,
                denoise_us,
                decode_us,
                preview: Preview::into_bytes(preview),
            })
        }
        Told::Checkpoint(Point { image, step, latents }) => {
            let point = Some(wire::Point { image, step, latents });
            Reply::Checkpoint(wire::Checkpoint { work, point })
        }
        Told::Picture(Output { image, media_type, data, warnings }) => {
            let encode = |Warning { code, field, message }| wire::Warning { code, field, message };
            let warnings = warnings.into_iter().map(encode).collect();
            Reply::Picture(wire::Picture { work, image, media_type, data, warnings })
        }
    }
}
