//! Prints results: aligned for a terminal, tab-separated for a pipe, or as JSON, YAML or names.

use std::io::{ErrorKind, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use super::format::Format;
use super::json::{self, Document};
use super::text::{ago, aligned, plain, plain_lines, rfc3339, with_toy_marked};
use super::wording::Wording;
use super::yaml;
use crate::cli::failure::Failure;

/// For a terminal that does not report its width.
const COLUMNS_DEFAULT: usize = 80;

/// Whoever read standard output has closed it.
static UNREAD: AtomicBool = AtomicBool::new(false);

/// Where results go.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    pub(crate) format: Format,
    terminal: bool,
}

impl Output {
    pub(crate) fn new(format: Format) -> Self {
        Self { format, terminal: std::io::stdout().is_terminal() }
    }

    /// Whether a person looks at it.
    pub(crate) fn is_terminal(self) -> bool {
        self.terminal
    }

    /// Returns the width of the terminal; `None` for a pipe.
    pub(crate) fn columns(self) -> Option<usize> {
        let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
        Some(if size.ws_col == 0 { COLUMNS_DEFAULT } else { size.ws_col.into() })
    }

    /// Whether a program reads it: JSON, or what is made of it.
    pub(crate) fn is_json(self) -> bool {
        self.format != Format::Text
    }

    /// Prints a document, indented.
    pub(crate) fn document(self, document: &Document) -> Result<(), Failure> {
        self.told(document, json::pretty)
    }

    /// Prints one document of many, on one line where it is JSON.
    pub(crate) fn document_line(self, document: &Document) -> Result<(), Failure> {
        self.told(document, json::line)
    }

    fn told(self, document: &Document, json: fn(&Document) -> String) -> Result<(), Failure> {
        let text = match self.format {
            Format::Text | Format::Json => format!("{}\n", json(document)),
            Format::Yaml => yaml::document(&json::value(document)),
            Format::Name => json::names(document).iter().map(|name| plain(name) + "\n").collect(),
        };
        self.bytes(text.as_bytes())
    }

    /// Prints a line, or several, on standard output. A terminal shows the toy model as a toy.
    pub(crate) fn line(self, text: &str) -> Result<(), Failure> {
        match self.terminal {
            true => self.unmarked_line(&with_toy_marked(text)),
            false => self.unmarked_line(text),
        }
    }

    fn unmarked_line(self, text: &str) -> Result<(), Failure> {
        self.bytes(format!("{}\n", plain_lines(text)).as_bytes())
    }

    /// Writes to standard output. A reader who has seen enough is no failure.
    pub(crate) fn bytes(self, bytes: &[u8]) -> Result<(), Failure> {
        let mut out = std::io::stdout().lock();
        match out.write_all(bytes).and_then(|()| out.flush()) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
            written => {
                UNREAD.store(written.is_err(), Ordering::Relaxed);
                Ok(())
            }
        }
    }

    /// Whether what was printed last still had a reader.
    pub(crate) fn is_read(self) -> bool {
        !UNREAD.load(Ordering::Relaxed)
    }

    /// A moment: how long ago for a person, RFC 3339 for a pipe.
    pub(crate) fn moment(self, unix_ms: u64) -> String {
        if !self.terminal {
            return rfc3339(unix_ms);
        }
        let then = SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms);
        ago(then.elapsed().unwrap_or_default())
    }

    /// Prints rows under a header.
    pub(crate) fn table(self, header: &[&str], rows: &[Vec<String>]) -> Result<(), Failure> {
        if !self.terminal {
            let mut text = header.join("\t");
            for row in rows {
                let cells: Vec<_> = row.iter().map(|cell| plain(cell)).collect();
                text.push('\n');
                text.push_str(&cells.join("\t"));
            }
            text.push('\n');
            return self.bytes(text.as_bytes());
        }

        let marked = |row: &Vec<String>| row.iter().map(|cell| with_toy_marked(cell)).collect();
        let header = Vec::from_iter(header.iter().map(|name| Wording::stdout().name(name)));
        self.unmarked_line(&aligned(&header, &Vec::from_iter(rows.iter().map(marked))))
    }
}
