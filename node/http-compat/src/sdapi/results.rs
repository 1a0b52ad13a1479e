//! Collects the images of one request, including when the client skips some.
//!
//! ```text
//!   job of 0..4 ── skipped at 1 ──► job of 2..4 ──► pictures 0, 2, 3
//! ```
//!
//! A skipped picture ends its job, and the pictures behind it are another one's. That has its place as its key: a call that is
//! repeated, at any peer, comes the same way to the same jobs.

use super::interrupt::{Left, left_of};
use crate::HttpState;
use crate::error::Problem;
use crate::generate::succeeded;
use crate::job::picture_of;
use crate::request::HttpRequest;
use atelier_api::services::Models;
use atelier_api::{GenerateRequest, Part};
use atelier_proto::client::v1 as wire;
use atelier_state::limits::PRIORITY_MAX;
use bytes::Bytes;
use std::ops::Range;
use std::time::Duration;

/// Before a part is submitted again that was refused for a bound.
const PLACE_PAUSE: Duration = Duration::from_secs(1);
/// How often it is; then the call ends with what there is.
const PLACES_MAX: u32 = 600;

/// Where the images of an order stand in a request with two passes, counting each pass of each image.
#[derive(Clone, Copy)]
pub(super) struct Place {
    pub(super) offset: u32,
    pub(super) total: u32,
}

/// What came of a call.
pub(super) struct Drawn {
    /// How the first job was accepted.
    pub(super) accepted: wire::SubmitReply,
    /// The last job.
    pub(super) job: wire::Job,
    /// What the call asked for, with what it left open.
    pub(super) asked: wire::TextToImage,
    /// Each with its number in the call, from 0, in that order. Where none was finished, what was seen of the first one that
    /// was ended early, if anything: clients expect a picture.
    pub(super) pictures: Vec<(u32, Bytes)>,
    preview: Option<(u32, Bytes)>,
    /// Whether `pictures` holds only that preview.
    pub(super) is_preview: bool,
    /// Those of all its jobs.
    pub(super) warnings: Vec<wire::Warning>,
    place: Option<Place>,
    pub(super) interrupted: bool,
    /// Numbers of the pictures that were skipped.
    pub(super) skipped: Vec<u32>,
    /// Why those behind a skipped one are not there.
    pub(super) broken: Option<String>,
}

impl Drawn {
    /// Has an order drawn.
    ///
    /// # Errors
    /// As [`HttpState::generate`], and where a job ended otherwise than well or by its caller; but what there is by then is not thrown
    /// away for what is not.
    pub(super) async fn of(
        http: &HttpState,
        call: &HttpRequest,
        order: &GenerateRequest,
        place: Option<Place>,
    ) -> Result<Drawn, Problem> {
        let mut first = order.clone();
        if place.is_some() {
            first.job.idempotency_key = part_key(order, place, &(0..order.image.images));
        }
        let (accepted, job) = match place {
            Some(Place { offset: 1.., .. }) => draw_later_part(http, call, &first).await?,
            // Boxed, or every caller up to the handler has copies of this large future on its stack.
            _ => Box::pin(http.generate(call, &first)).await?,
        };
        let asked = picture_of(&job);
        let all = 0..asked.images.max(1);
        let warnings = Models::sampling_dropped(&order.image, &asked).into_iter().collect();
        let mut drawn = Drawn {
            accepted,
            job,
            asked,
            pictures: Vec::new(),
            preview: None,
            is_preview: false,
            warnings,
            place,
            interrupted: false,
            skipped: Vec::new(),
            broken: None,
        };
        // The next part is last; bounded by the pictures of a job.
        let mut parts = drawn.take(http, call, all).await?;
        while let Some(part) = parts.pop().filter(|_| !drawn.interrupted) {
            match drawn.go_on(http, call, order, part).await {
                Ok(rest) => parts.extend(rest),
                // Where the peer leaves, its client finds all of it at another one.
                Err(problem) if drawn.pictures.is_empty() || http.gateway.requests.is_leaving() => {
                    return Err(problem);
                }
                Err(problem) => {
                    drawn.broken = Some(problem.message);
                    break;
                }
            }
        }
        if drawn.pictures.is_empty() {
            drawn.is_preview = true;
            drawn.pictures.extend(drawn.preview.take());
        }
        Ok(drawn)
    }

    /// Generates a part that a skip left over.
    async fn go_on(
        &mut self,
        http: &HttpState,
        call: &HttpRequest,
        order: &GenerateRequest,
        part: Range<u32>,
    ) -> Result<Vec<Range<u32>>, Problem> {
        self.job = draw_later_part(http, call, &self.order_of(order, &part)).await?.1;
        self.take(http, call, part).await
    }

    /// Takes the pictures of the job for a part of the call; returns the parts that it has left to draw, the last one first.
    async fn take(
        &mut self,
        http: &HttpState,
        call: &HttpRequest,
        part: Range<u32>,
    ) -> Result<Vec<Range<u32>>, Problem> {
        self.warnings.extend(self.job.warnings.iter().cloned());
        let Some(Left { pictures, preview, skipped }) = left_of(http, call, &self.job).await else {
            let job = succeeded(http, self.job.clone())?;
            self.pictures.extend(part.zip(http.pictures(call, &job).await?));
            return Ok(Vec::new());
        };
        let known = u32::try_from(pictures.len()).expect("they are some of a job");
        self.pictures.extend(part.clone().zip(pictures));
        let seen = preview.map(|preview| (part.start + skipped.unwrap_or(0), preview));
        self.preview = self.preview.take().or(seen);
        let Some(skipped) = skipped else {
            self.interrupted = true;
            return Ok(Vec::new());
        };
        let at = part.start + skipped;
        self.skipped.push(at);
        // Before the skipped one there may be some that were finished, and that nobody had heard of.
        let unheard = part.start + known..at;
        Ok([at + 1..part.end, unheard].into_iter().filter(|part| !part.is_empty()).collect())
    }

    fn order_of(&self, order: &GenerateRequest, part: &Range<u32>) -> GenerateRequest {
        let mut next = order.clone();
        next.job.idempotency_key = part_key(order, self.place, part);
        // The input image is the fitted one: the one that was sent is not kept for long.
        let wire::TextToImage { width, height, steps, seed, source, control, .. } =
            self.asked.clone();
        let images = part.end - part.start;
        next.image =
            wire::TextToImage { width, height, steps, source, control, images, ..next.image };
        next.set_seed(Some(seed.wrapping_add(part.start.into())));
        // The request has already waited its turn.
        next.set_priority(Some(PRIORITY_MAX.into()));
        next
    }
}

pub(super) fn part_key(order: &GenerateRequest, place: Option<Place>, part: &Range<u32>) -> String {
    let (offset, total) = place.map_or((0, None), |place| (place.offset, Some(place.total)));
    Part::new(offset + part.start, total).key(&order.job.idempotency_key, part.end - part.start)
}

/// Runs a later job of a request. If another job took its place in the queue, waits for a free one.
async fn draw_later_part(
    http: &HttpState,
    call: &HttpRequest,
    order: &GenerateRequest,
) -> Result<(wire::SubmitReply, wire::Job), Problem> {
    let mut left = PLACES_MAX;
    loop {
        match Box::pin(http.generate(call, order)).await {
            Err(problem) if problem.bound.is_some() && left > 0 => {
                left -= 1;
                http.gateway.clock().sleep(PLACE_PAUSE).await;
            }
            drawn => return drawn,
        }
    }
}
