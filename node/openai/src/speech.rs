//! Follows a speech response, which is either opaque audio or server-sent events.

use crate::completeness::{Chunk, Defect, reported};
use crate::sse::{Event, Parser};
use crate::tokens::Count;
use crate::{Next, Request};

/// What a client has been sent of one speech response.
#[derive(Debug)]
pub struct SpeechStream {
    /// The server's count, or else the estimate for the input.
    tokens: u64,
    has_output: bool,
    /// It uses OpenAI's events, so `[DONE]` alone does not finish it.
    needs_done_event: bool,
    is_finished: bool,
    parser: Parser,
    /// The bytes since the last whole event.
    pending: Vec<u8>,
}

impl SpeechStream {
    /// Creates the stream of a request's next attempt.
    pub fn new(request: &Request) -> SpeechStream {
        SpeechStream {
            tokens: request.size().prompt_tokens,
            has_output: false,
            needs_done_event: false,
            is_finished: false,
            parser: Parser::default(),
            pending: Vec::new(),
        }
    }

    /// Records that opaque audio was sent.
    pub fn record_audio(&mut self, bytes: &[u8]) {
        self.has_output |= !bytes.is_empty();
    }

    /// Reads the next bytes of an event stream, and appends its whole events to `out`, unchanged.
    ///
    /// # Errors
    /// The upstream reports an error. The caller must still send what was appended.
    pub fn read_events(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), Defect> {
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.pending.extend_from_slice(line);
            let events = self.parser.push(line);
            for event in &events {
                self.record(event).inspect_err(|_| self.is_finished = false)?;
            }
            // The line feed of an event's last CRLF may arrive by itself.
            let ends_event = self.has_output && self.pending == b"\n";
            if !events.is_empty() || ends_event {
                self.has_output = true;
                out.append(&mut self.pending);
            }
        }
        Ok(())
    }

    /// Returns what can follow if the current attempt breaks off now.
    pub fn after_failure(&self) -> Next {
        match (self.has_output, self.is_finished) {
            (false, _) => Next::Restart,
            (true, true) => Next::Finish,
            (true, false) => Next::Fail,
        }
    }

    /// Whether the client was sent anything.
    pub fn has_output(&self) -> bool {
        self.has_output
    }

    /// Returns the tokens that the server has counted, or else an estimate for the input.
    pub fn total_tokens(&self) -> u64 {
        self.tokens
    }

    /// Returns the bytes that it keeps in memory.
    pub fn held_bytes(&self) -> usize {
        self.pending.len() + self.parser.pending_bytes()
    }

    fn record(&mut self, event: &Event) -> Result<(), Defect> {
        if event.data.trim_ascii() == b"[DONE]" {
            self.is_finished |= self.has_output && !self.needs_done_event;
            return if self.is_finished { Ok(()) } else { Err(Defect::Unfinished) };
        }
        let fields = match Chunk::parse(&event.data) {
            Ok(chunk) => chunk.fields,
            Err(Defect::Malformed) => Default::default(),
            Err(defect) => return Err(defect),
        };
        let (name, kind) = (String::from_utf8_lossy(&event.name), fields.option("type"));
        for name in [&*name, kind.as_str().unwrap_or_default()] {
            match name.rsplit('.').next() {
                Some("error" | "failed") => return Err(reported(&event.data)),
                Some("done" | "completed") => self.is_finished = true,
                // Some servers end each sentence with an event of its own.
                Some("delta") => self.is_finished = false,
                _ => {}
            }
            self.needs_done_event |= name == "speech.audio.delta";
        }
        self.tokens = Count::of(&fields).map_or(self.tokens, Count::total);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELTA: &str =
        "id: 1\r\ndata: {\"type\":\"speech.audio.delta\",\"audio\":\"AA==\"}\r\n\r\n";
    const END: &str = "data: {\"type\":\"speech.audio.done\",\
        \"usage\":{\"input_tokens\":3,\"output_tokens\":40}}\n\n";
    const DONE: &str = "data: [DONE]\n\n";

    fn stream() -> SpeechStream {
        SpeechStream::new(&Request::parse(br#"{"model":"m","input":"two words"}"#).expect("valid"))
    }

    #[test]
    fn a_complete_stream_passes_unchanged_wherever_it_is_split() {
        let all = [DELTA, ": ping\n\n", END, DONE, DELTA, END].concat().into_bytes();
        for at in 0..=all.len() {
            let (mut stream, mut out) = (stream(), Vec::new());
            for part in [&all[..at], &all[at..]] {
                assert_eq!(stream.read_events(part, &mut out), Ok(()));
            }
            assert_eq!(
                (&out, stream.after_failure(), stream.total_tokens()),
                (&all, Next::Finish, 43)
            );
        }
    }

    #[test]
    fn an_error_is_withheld_and_never_finishes_the_stream() {
        for error in [
            "event: error\ndata: out of memory\n\n",
            "data: {\"error\":{\"message\":\"out of memory\"}}\n\n",
            "data: {\"type\":\"speech.audio.error\",\"message\":\"out of memory\"}\n\n",
            DONE,
        ] {
            for (before, next) in [("", Next::Restart), (DELTA, Next::Fail)] {
                let (mut stream, mut out) = (stream(), Vec::new());
                let read = stream.read_events([before, error, END].concat().as_bytes(), &mut out);
                assert!(read.is_err(), "{error}");
                assert_eq!((&*out, stream.after_failure()), (before.as_bytes(), next));
                assert_eq!(stream.total_tokens(), 2);
            }
        }
    }

    #[test]
    fn done_finishes_a_stream_of_other_events() {
        let (mut stream, events) = (stream(), format!("data: {{\"b64\":\"AA==\"}}\n\n{DONE}"));
        assert_eq!(stream.read_events(events.as_bytes(), &mut Vec::new()), Ok(()));
        assert_eq!(stream.after_failure(), Next::Finish);
    }
}
