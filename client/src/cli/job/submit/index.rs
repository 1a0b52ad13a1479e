//! Writes the index of a downloaded batch: a CSV file with a row for each image or failure.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::spreadsheet_text;

pub(super) const FILE: &str = "index.csv";
/// The byte order mark makes Excel read the file as UTF-8.
const HEADER: &str = "\u{feff}line,job,status,file,seed,prompt,warnings,error\r\n";
/// Spreadsheets keep 15 digits of a number.
const EXACT_BELOW: u64 = 1_000_000_000_000_000;

/// What became of one row of the batch.
#[derive(Default)]
pub(super) struct Entry {
    pub(super) number: u64,
    pub(super) job: String,
    pub(super) status: &'static str,
    pub(super) files: Vec<String>,
    /// The seed of the first image.
    pub(super) seed: u64,
    pub(super) prompt: String,
    pub(super) warnings: Vec<String>,
    pub(super) error: String,
}

pub(super) struct Index {
    pub(super) path: PathBuf,
    writer: csv::Writer<File>,
}

impl Index {
    /// Creates the directory and its index. An earlier index is continued, never overwritten.
    pub(super) fn open(directory: &Path) -> Result<Self, Failure> {
        let path = directory.join(FILE);
        let open = || {
            std::fs::create_dir_all(directory)?;
            let mut file = OpenOptions::new().read(true).append(true).create(true).open(&path)?;
            let mut head = Vec::new();
            (&file).take(HEADER.len() as u64).read_to_end(&mut head)?;
            if head.is_empty() {
                file.write_all(HEADER.as_bytes())?;
            } else if head != HEADER.as_bytes() {
                return Err(std::io::Error::other("it exists and has another header"));
            }
            Ok(file)
        };
        let file = open().map_err(|error| {
            Failure::new(Exit::Usage, format!("cannot write {}: {error}", path.display()))
                .hint("give --to another directory; nothing was submitted")
        })?;
        let writer = csv::WriterBuilder::new().terminator(csv::Terminator::CRLF).from_writer(file);
        Ok(Self { path, writer })
    }

    /// Appends an entry and flushes it, so that an interrupted command leaves a usable index.
    pub(super) fn append(&mut self, entry: &Entry) -> Result<(), Failure> {
        let mut write = || {
            for at in 0..entry.files.len().max(1) {
                let seed = entry.seed.wrapping_add(at as u64);
                self.writer.write_record([
                    entry.number.to_string(),
                    entry.job.clone(),
                    entry.status.to_owned(),
                    spreadsheet_text(entry.files.get(at).map_or("", String::as_str)),
                    if seed < EXACT_BELOW { seed.to_string() } else { format!("'{seed}") },
                    spreadsheet_text(&entry.prompt),
                    spreadsheet_text(&entry.warnings.join("; ")),
                    spreadsheet_text(&entry.error),
                ])?;
            }
            self.writer.flush()
        };
        write().map_err(|error| {
            Failure::new(Exit::Failed, format!("cannot write {}: {error}", self.path.display()))
        })
    }
}
