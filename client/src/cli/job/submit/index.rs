//! Writes the index of a downloaded batch: a CSV file with a row for each image or failure.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use csv::Terminator;

use crate::cli::failure::{Exit, Failure};
use crate::cli::output::spreadsheet::{BYTE_ORDER_MARK, Cell, Sheet};

pub(super) const FILE: &str = "index.csv";
const TITLES: &str = "line,job,status,file,seed,prompt,warnings,error";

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
    sheet: Sheet<File>,
}

impl Index {
    /// Creates the directory and its index. An earlier index is continued, never overwritten.
    pub(super) fn open(directory: &Path) -> Result<Self, Failure> {
        let path = directory.join(FILE);
        let header = format!("{BYTE_ORDER_MARK}{TITLES}\r\n");
        let open = || {
            std::fs::create_dir_all(directory)?;
            let mut file = OpenOptions::new().read(true).append(true).create(true).open(&path)?;
            let mut head = Vec::new();
            (&file).take(header.len() as u64).read_to_end(&mut head)?;
            if head.is_empty() {
                file.write_all(header.as_bytes())?;
            } else if head != header.as_bytes() {
                return Err(std::io::Error::other("it exists and has another header"));
            }
            Ok(file)
        };
        let file = open().map_err(|error| {
            Failure::new(Exit::Usage, format!("cannot write {}: {error}", path.display()))
                .hint("give --to another directory; nothing was submitted")
        })?;
        Ok(Self { path, sheet: Sheet::new(file, Terminator::CRLF) })
    }

    /// Appends an entry and flushes it, so that an interrupted command leaves a usable index.
    pub(super) fn append(&mut self, entry: &Entry) -> Result<(), Failure> {
        let write = |at: usize| {
            self.sheet.append([
                Cell::Exact(entry.number),
                Cell::Value(entry.job.clone()),
                Cell::Value(entry.status.to_owned()),
                Cell::Text(entry.files.get(at).cloned().unwrap_or_default()),
                Cell::Exact(entry.seed.wrapping_add(at as u64)),
                Cell::Text(entry.prompt.clone()),
                Cell::Text(entry.warnings.join("; ")),
                Cell::Text(entry.error.clone()),
            ])
        };
        (0..entry.files.len().max(1)).try_for_each(write).map_err(|error| {
            Failure::new(Exit::Failed, format!("cannot write {}: {error}", self.path.display()))
        })
    }
}
