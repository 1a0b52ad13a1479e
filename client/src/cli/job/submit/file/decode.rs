//! Turns the bytes of a text file into UTF-8 in which every line ends with LF.
//!
//! Code pages cannot be told apart reliably, so none is guessed. Invalid bytes are an error; they
//! are never replaced.

use std::collections::VecDeque;
use std::io::{self, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use super::detect::is_content;

const CHUNK_BYTES: usize = 16 * 1024;
/// Signatures of files that are mistaken for a batch file.
const NOT_SUPPORTED: [(&[u8], &str); 6] = [
    (b"PK\x03\x04", "a ZIP archive, such as an .xlsx, .ods or .docx file"),
    (b"\xd0\xcf\x11\xe0", "an .xls or .doc file"),
    (b"%PDF", "a PDF file"),
    (b"{\\rt", "an RTF file"),
    (b"\xff\xfe\0\0", "in UTF-32"),
    (b"\0\0\xfe\xff", "in UTF-32"),
];

/// Parses the value of `--file-encoding`.
pub(crate) fn encoding(label: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| {
        "expected an encoding such as windows-1252, windows-1251, gbk, shift_jis or macintosh"
            .into()
    })
}

pub(super) struct Decoded<R> {
    bytes: R,
    decoder: Decoder,
    ready: VecDeque<u8>,
    /// The error to return once `ready` is empty.
    error: Option<String>,
    has_ended: bool,
    line: u64,
    previous: char,
}

impl<R: Read> Decoded<R> {
    /// Detects the encoding. A byte order mark takes precedence over `encoding`.
    pub(super) fn new(mut bytes: R, encoding: Option<&'static Encoding>) -> io::Result<Self> {
        let (mut start, mut length) = (vec![0; CHUNK_BYTES], 0);
        while length < 4 {
            match bytes.read(&mut start[length..])? {
                0 => break,
                read => length += read,
            }
        }
        let start = &start[..length];
        if let Some((_, what)) = NOT_SUPPORTED.iter().find(|(magic, _)| start.starts_with(magic)) {
            return Err(io::Error::other(format!("it is {what}; save it as CSV UTF-8")));
        }
        let decoder = encoding.unwrap_or_else(|| atelier_files::text::detect(start)).new_decoder();
        let (ready, error, has_ended) = Default::default();
        let mut decoded = Self { bytes, decoder, ready, error, has_ended, line: 1, previous: '\n' };
        decoded.decode(start);
        Ok(decoded)
    }

    pub(super) fn is_utf8(&self) -> bool {
        self.decoder.encoding() == UTF_8
    }

    /// Returns the first text without consuming it: up to a line with content, within a limit.
    pub(super) fn head(&mut self) -> io::Result<String> {
        loop {
            let head = String::from_utf8_lossy(self.ready.make_contiguous()).into_owned();
            let has_line =
                head.split_inclusive('\n').any(|line| line.ends_with('\n') && is_content(line));
            if self.has_ended || head.len() >= CHUNK_BYTES || has_line {
                return Ok(head);
            }
            self.fill()?;
        }
    }

    fn fill(&mut self) -> io::Result<()> {
        let mut chunk = [0; CHUNK_BYTES];
        let length = self.bytes.read(&mut chunk)?;
        self.decode(&chunk[..length]);
        Ok(())
    }

    /// Decodes a chunk; an empty one is the end of the file.
    fn decode(&mut self, chunk: &[u8]) {
        self.has_ended = chunk.is_empty();
        let capacity = self.decoder.max_utf8_buffer_length_without_replacement(chunk.len());
        let mut text = String::with_capacity(capacity.unwrap_or_default());
        let (result, _) =
            self.decoder.decode_to_string_without_replacement(chunk, &mut text, self.has_ended);
        let is_valid = result == DecoderResult::InputEmpty;
        if self.has_ended && is_valid && !matches!(self.previous, '\r' | '\n') {
            text.push('\n');
        }
        for letter in text.chars() {
            match (std::mem::replace(&mut self.previous, letter), letter) {
                // Concatenated files have a byte order mark at the start of a line.
                ('\r', '\n') | ('\r' | '\n', '\u{feff}') => {}
                (_, '\r' | '\n') => {
                    self.ready.push_back(b'\n');
                    self.line += 1;
                }
                (_, '\0') => return self.fail("a NUL byte: this is not text; save it as UTF-8"),
                _ => self.ready.extend(letter.encode_utf8(&mut [0; 4]).bytes()),
            }
        }
        if !is_valid {
            self.fail(&format!(
                "the text is not valid {}; save the file as UTF-8, or name its code page, such as \
                 --file-encoding windows-1252",
                self.decoder.encoding().name()
            ));
        }
    }

    fn fail(&mut self, why: &str) {
        (self.error, self.has_ended) = (Some(format!("line {}: {why}", self.line)), true);
    }
}

impl<R: Read> Read for Decoded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.ready.is_empty() && !self.has_ended {
            self.fill()?;
        }
        match &self.error {
            Some(error) if self.ready.is_empty() => Err(io::Error::other(error.clone())),
            _ => self.ready.read(buffer),
        }
    }
}
