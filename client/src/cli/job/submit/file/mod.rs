//! Reads a batch file as a stream of rows, whatever its format and encoding.

#![allow(unexpected_cfgs, reason = "cargo fuzz sets `fuzzing`")]

mod columns;
mod decode;
mod detect;
#[cfg(any(test, fuzzing))]
mod invariants;
mod json;
mod notes;
mod record;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod webui;

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::{Path, PathBuf};

use atelier_client::BATCH_JOBS_MAX;
use encoding_rs::Encoding;
use tokio::sync::mpsc;

use super::names::Names;
use crate::cli::failure::{Exit, Failure};
use crate::cli::job::args::SubmitArgs;
use crate::cli::job::inputs;
use crate::cli::job::options::{IMAGES_MAX, JobOptions, NEGATIVE_PROMPT_DROPPED};
use crate::cli::output::text::note;
use decode::Decoded;
pub(crate) use decode::encoding;
pub(crate) use detect::FileFormat;
pub(super) use notes::Notes;
use record::Record;

/// The path that stands for standard input.
const STDIN: &str = "-";
/// Rows that were read and wait for their batch. At the limit, reading pauses.
const ROWS_WAITING_MAX: usize = 2 * BATCH_JOBS_MAX;
/// What a LoRA adds to a request besides its name.
const LORA_BYTES: usize = 16;
/// Files that were written for other models often have a `cfg_scale` of about 7.
const CFG_SCALE_APPLIED: &str = "a cfg_scale above 1 turns guidance on; remove it for a distilled \
     model such as Turbo, whose images it damages";

/// One job of the file.
pub(super) struct Row {
    /// The line on which it starts, or its position in a JSON array; from 1.
    pub(super) number: u64,
    pub(super) prompt: String,
    pub(super) options: JobOptions,
    /// The path of each image below the target directory; empty if the row names none.
    pub(super) files: Vec<PathBuf>,
    /// What the row asks for that is not applied. They have been printed.
    pub(super) warnings: Vec<String>,
}

impl Row {
    /// Reports an input image or a mask that does not exist or is too large.
    fn unreadable_input(&self) -> Option<Failure> {
        let failure = self.options.input_files().find_map(|path| inputs::check(path).err())?;
        Some(failure.of_line(self.number))
    }

    /// Returns the bytes of text that its request carries.
    pub(super) fn text_bytes(&self) -> usize {
        let JobOptions { negative_prompt, tenant, idempotency_key, loras, named, .. } =
            &self.options;
        let texts = [&self.prompt, negative_prompt, tenant, idempotency_key].into_iter();
        let texts = texts.chain(&self.options.model_version).chain(&self.warnings);
        let texts = texts.chain(&self.options.webhook);
        let texts = texts.map(String::as_str).chain(named.values().map(|(_, text)| text));
        let loras = loras.iter().map(|lora| lora.name.len() + LORA_BYTES);
        texts.map(str::len).chain(loras).sum()
    }
}

/// The rows of a file. A failure is the last item.
pub(super) type Rows = mpsc::Receiver<Result<Row, Failure>>;

/// What messages need to know about the file.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub(super) format: FileFormat,
    /// Whether the output of `tail` is a valid file.
    pub(super) can_be_cut: bool,
}

/// What a reader has found.
enum Line {
    Job(Record),
    Comment,
    /// A warning about something that is not part of any job.
    Ignored(String),
}

/// Receives each line with its number. An error stops the reading.
type Sink<'a> = &'a mut dyn FnMut(u64, Line) -> Result<(), String>;

/// Starts reading on another thread, because standard input may block.
///
/// A regular file is checked completely first, so that a mistake in it submits nothing. JSON Lines
/// is the exception: programs rely on the lines before a mistake being submitted.
pub(super) async fn read(path: &Path, args: &SubmitArgs) -> Result<(Layout, Rows), Failure> {
    let source = Source {
        path: path.to_owned(),
        format: args.file_format,
        encoding: args.file_encoding,
        defaults: args.wanted.clone(),
        start_at: args.start_at.unwrap_or(1),
        directory: args.to.clone(),
    };
    let opened = tokio::task::spawn_blocking(move || source.check().map(|text| (source, text)));
    let (source, text) = opened.await.map_err(io::Error::other)??;
    let layout = text.layout;
    if let (FileFormat::Csv, Some(line)) = (layout.format, detect::titled_header(&text.head)) {
        note(&format!("warning: the text above the header on line {line} is ignored"));
    }
    let (sender, rows) = mpsc::channel(ROWS_WAITING_MAX);
    std::thread::spawn(move || {
        let read = source.rows(text, |row| sender.blocking_send(Ok(row)).is_ok());
        if let Err(failure) = read {
            // The receiver is gone if the command has already ended.
            let _ = sender.blocking_send(Err(failure));
        }
    });
    Ok((layout, rows))
}

/// A file and the flags that say how to read it.
struct Source {
    path: PathBuf,
    format: Option<FileFormat>,
    encoding: Option<&'static Encoding>,
    defaults: JobOptions,
    start_at: u64,
    directory: Option<PathBuf>,
}

/// An open file whose format is known.
struct Text {
    layout: Layout,
    /// The first lines, which `reader` returns too.
    head: String,
    reader: Box<dyn BufRead + Send>,
    /// Whether it has been read once, which has printed its warnings.
    is_checked: bool,
}

impl Source {
    fn check(&self) -> Result<Text, Failure> {
        let text = self.open()?;
        let can_be_reread = self.path != Path::new(STDIN) && self.path.is_file();
        if !can_be_reread || text.layout.format == FileFormat::Jsonl {
            return Ok(text);
        }
        let mut unreadable = None;
        let read = self.rows(text, |row| {
            unreadable = row.unreadable_input();
            unreadable.is_none()
        });
        unreadable.map_or(read, Err).map_err(|failure| failure.hint("nothing was submitted"))?;
        Ok(Text { is_checked: true, ..self.open()? })
    }

    fn open(&self) -> Result<Text, Failure> {
        let unreadable = |error: io::Error| {
            Failure::new(Exit::Usage, format!("cannot read {}: {error}", self.path.display()))
        };
        let bytes: Box<dyn Read + Send> = if self.path == Path::new(STDIN) {
            Box::new(io::stdin())
        } else {
            let file = File::open(&self.path).map_err(unreadable);
            Box::new(file.map_err(|failure| failure.hint("use - for standard input"))?)
        };
        self.text_of(bytes).map_err(unreadable)
    }

    /// Detects the encoding and the format.
    fn text_of(&self, bytes: impl Read + Send + 'static) -> io::Result<Text> {
        let mut decoded = Decoded::new(bytes, self.encoding)?;
        let head = decoded.head()?;
        let format = self.format.unwrap_or_else(|| detect::format(&self.path, &head));
        let can_be_cut = format == FileFormat::Jsonl && decoded.is_utf8();
        let reader = Box::new(io::BufReader::new(decoded));
        Ok(Text { layout: Layout { format, can_be_cut }, head, reader, is_checked: false })
    }

    /// Passes each row to `take`, for as long as it returns true.
    fn rows(&self, text: Text, mut take: impl FnMut(Row) -> bool) -> Result<(), Failure> {
        let Text { layout: Layout { format, .. }, head, reader, is_checked } = text;
        let (mut notes, mut has_jobs) = (Notes::new(is_checked), false);
        let mut names = self.directory.as_deref().map(Names::new);
        let sink: Sink = &mut |number, line| {
            has_jobs |= matches!(line, Line::Job(_));
            let mut warn = |message: &str| notes.warn(format.unit(), number, message);
            match line {
                Line::Comment => notes.count_comment(),
                Line::Ignored(message) => warn(&message),
                // An earlier run has submitted it, but its file names stay reserved.
                Line::Job(record) if number < self.start_at => {
                    drop(self.row(format, number, record, names.as_mut(), |_| ()));
                }
                Line::Job(record) => {
                    let row = self.row(format, number, record, names.as_mut(), warn)?;
                    take(row).then_some(()).ok_or_else(String::new)?;
                }
            }
            Ok(())
        };
        let read = match format {
            FileFormat::Jsonl => each_line(reader, sink, json::line),
            FileFormat::Json => json::array(reader, sink),
            FileFormat::Csv => table::read(reader, &head, sink),
            FileFormat::Text if self.format.is_some() => each_line(reader, sink, text::line),
            FileFormat::Text => each_line(reader, sink, text::guessed_line),
        };
        read.map_err(|why| {
            Failure::new(Exit::Usage, format!("{why} (read as {format})"))
                .hint(format.example())
                .hint("--file-format selects another format; see atelier job submit --help")
        })?;
        notes.finish();
        if !has_jobs {
            let name = self.path.to_string_lossy();
            let name = if name == STDIN { "standard input" } else { &name };
            let what = format!("{name} has no jobs: it is empty, or has only a header or comments");
            return Err(Failure::new(Exit::Usage, what));
        }
        Ok(())
    }

    /// Checks a record, and reserves its file names if the images are downloaded.
    fn row(
        &self,
        format: FileFormat,
        number: u64,
        record: Record,
        mut names: Option<&mut Names>,
        mut warn: impl FnMut(&str),
    ) -> Result<Row, String> {
        let (prompt, options) = record.job(&self.defaults)?;
        if let Some(names) = &mut names {
            options.input_files().try_for_each(|input| names.protect(input))?;
        }
        let mut files = Vec::new();
        match (record.filename()?, names) {
            (Some(name), Some(names)) => {
                // The cluster rejects a row with more images.
                let images = u64::from(options.images).clamp(1, IMAGES_MAX) as usize;
                let reserved = names.reserve(&name, images, format.unit(), number);
                files = reserved.map_err(|why| format!("filename: {why}"))?;
            }
            (Some(_), None) => warn("file names have no effect without --to"),
            (None, _) => {}
        }
        if record.is_guided_by_cfg_scale() {
            warn(CFG_SCALE_APPLIED);
        }
        if options.drops_negative_prompt() {
            warn(NEGATIVE_PROMPT_DROPPED);
        }
        record.notes.iter().for_each(|name| warn(&columns::ignored("field", name)));
        record.warnings.iter().for_each(|warning| warn(warning));
        Ok(Row { number, prompt, options, files, warnings: record.warnings })
    }
}

/// Reads a format that has one record on each line that is neither blank nor a comment.
fn each_line(
    reader: impl BufRead,
    sink: Sink,
    parse: impl Fn(&str) -> Result<Record, String>,
) -> Result<(), String> {
    for (number, line) in (1_u64..).zip(reader.lines()) {
        let line = line.map_err(|error| error.to_string())?;
        let parsed = match line.trim() {
            "" => continue,
            line if !detect::is_content(line) => Ok(Line::Comment),
            _ => parse(&line).map(Line::Job),
        };
        let taken = parsed.and_then(|line| sink(number, line));
        taken.map_err(|why| format!("line {number}: {why}"))?;
    }
    Ok(())
}
