//! Serves stored files, with entity tags, ranges and HEAD.

use super::error::Problem;
use crate::request::HttpRequest;
use crate::{HttpState, Open, messages};
use atelier_api::comfy::ResultFile;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::ops::Range;

/// What is served, and what it is called.
pub struct Entity {
    pub bytes: Bytes,
    pub media_type: String,
    /// Strong: the same tag means the same bytes, on every peer.
    pub tag: String,
}

/// What a `Range` header asks for, of so many bytes.
#[derive(Debug, PartialEq, Eq)]
enum Asked {
    All,
    /// From the first to behind the last.
    Part(usize, usize),
    Nothing,
}

/// Returns 304 if the client has the entity with this tag, which then need not be produced.
pub fn not_modified(tag: &str, media_type: &str, headers: &HeaderMap) -> Option<Response> {
    let (tag, known) = (format!("\"{tag}\""), headers.get(header::IF_NONE_MATCH)?.to_str().ok()?);
    let mut known = known.split(',').map(str::trim);
    let has = known.any(|one| one == "*" || one.trim_start_matches("W/") == tag);
    has.then(|| answer(StatusCode::NOT_MODIFIED, Body::empty(), &tag, media_type))
}

/// Answers with all of it, a part, or that the client has it.
pub fn serve(entity: Entity, headers: &HeaderMap) -> Response {
    let Entity { bytes, media_type, tag } = entity;
    // A slice would keep all of it in memory, and what a client reads is bounded by what it is sent.
    serve_range(bytes.len(), &tag, &media_type, headers, |range| match range.len() == bytes.len() {
        true => Body::from(bytes.clone()),
        false => Body::from(Bytes::copy_from_slice(&bytes[range])),
    })
}

impl HttpState {
    /// As [`serve`], for a packed file of a workflow's result, which is streamed.
    ///
    /// # Errors
    /// As [`HttpState::take_room`], and if the file cannot be read.
    pub async fn serve_packed(
        &self,
        open: &Open,
        call: &HttpRequest,
        file: &ResultFile,
        media_type: &str,
    ) -> Result<Response, Problem> {
        self.take_room(open, file.memory_bytes()).await?;
        let (results, context) = (&self.gateway.results, call.context());
        let mut asked = 0..0;
        let response =
            serve_range(file.bytes as usize, &file.digest, media_type, &call.headers, |range| {
                asked = range.start as u64..range.end as u64;
                Body::empty()
            });
        if asked.is_empty() {
            return Ok(response);
        }

        // Before the status is sent, so that a part which cannot be read gets an error.
        let mut chunks = results.read_packed(&context, file, asked.clone());
        let first = chunks.next().await.transpose()?;
        let mut reader = self.reader(open, true);
        let chunks = stream::iter(first.map(Ok)).chain(chunks).inspect_ok(move |chunk| {
            reader.iter_mut().for_each(|reader| reader.moved(chunk.len()));
        });

        let mut response = response.map(|_| Body::from_stream(chunks));
        response.headers_mut().insert(header::CONTENT_LENGTH, (asked.end - asked.start).into());
        Ok(response)
    }
}

fn serve_range(
    total: usize,
    tag: &str,
    media_type: &str,
    headers: &HeaderMap,
    body: impl FnOnce(Range<usize>) -> Body,
) -> Response {
    if let Some(response) = not_modified(tag, media_type, headers) {
        return response;
    }
    let tag = format!("\"{tag}\"");
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let unchanged =
        headers.get(header::IF_RANGE).is_none_or(|known| known.as_bytes() == tag.as_bytes());
    let asked = text(header::RANGE).filter(|_| unchanged);
    match asked.map_or(Asked::All, |range| range_of(range, total)) {
        Asked::All => answer(StatusCode::OK, body(0..total), &tag, media_type),
        Asked::Part(start, end) => {
            let mut response =
                answer(StatusCode::PARTIAL_CONTENT, body(start..end), &tag, media_type);
            tell_range(&mut response, &format!("bytes {start}-{}/{total}", end - 1));
            response
        }
        Asked::Nothing => {
            let text = messages::range_not_satisfiable(total, asked.unwrap_or_default());
            let status = StatusCode::RANGE_NOT_SATISFIABLE;
            let mut response = Problem::new(status, "range_not_satisfiable", text).own();
            tell_range(&mut response, &format!("bytes */{total}"));
            response
        }
    }
}

fn tell_range(response: &mut Response, range: &str) {
    let range = HeaderValue::from_str(range).ok();
    response.headers_mut().extend(range.map(|range| (header::CONTENT_RANGE, range)));
}

fn answer(status: StatusCode, body: Body, tag: &str, media_type: &str) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    let known = |text: &str| HeaderValue::from_str(text).ok();
    headers.extend(known(tag).map(|tag| (header::ETAG, tag)));
    headers.extend(known(media_type).map(|kind| (header::CONTENT_TYPE, kind)));
    headers.insert(header::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    // Bytes of one name never change.
    let forever = HeaderValue::from_static("private, max-age=31536000, immutable");
    headers.insert(header::CACHE_CONTROL, forever);
    let nosniff = HeaderName::from_static("x-content-type-options");
    headers.insert(nosniff, HeaderValue::from_static("nosniff"));
    if !["image/", "video/", "audio/"].iter().any(|kind| media_type.starts_with(kind)) {
        headers.insert(header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    }
    response
}

/// Reads a range; several at once, and other units, count as none.
fn range_of(text: &str, total: usize) -> Asked {
    let Some((from, to)) = text.trim().strip_prefix("bytes=").and_then(|r| r.split_once('-'))
    else {
        return Asked::All;
    };
    if to.contains(',') {
        return Asked::All;
    }
    let part = match (from.trim().parse::<usize>().ok(), to.trim().parse::<usize>().ok()) {
        (Some(from), Some(to)) if to >= from => (from, to.saturating_add(1).min(total)),
        (Some(from), None) if to.trim().is_empty() => (from, total),
        (None, Some(last)) if from.trim().is_empty() => (total.saturating_sub(last), total),
        _ => return Asked::All,
    };
    if part.0 < part.1 { Asked::Part(part.0, part.1) } else { Asked::Nothing }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_as_the_rfc_has_them() {
        let check = |text, expect| assert_eq!(range_of(text, 100), expect, "{text}");
        check("bytes=0-9", Asked::Part(0, 10));
        check("bytes=90-", Asked::Part(90, 100));
        check("bytes=-5", Asked::Part(95, 100));
        check("bytes=0-999", Asked::Part(0, 100));
        check("bytes=100-", Asked::Nothing);
        check("bytes=-0", Asked::Nothing);
        for ignored in ["bytes=5-2", "bytes=0-1,3-4", "lines=0-1", "bytes=x-y", ""] {
            check(ignored, Asked::All);
        }
    }
}
