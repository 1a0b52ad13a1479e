//! Reads CSV as spreadsheets save it.

use std::io::{self, BufRead, Read};

use csv::StringRecord;
use serde_json::Map;

use super::columns::{self, Column};
use super::detect::{self, field_name};
use super::record::Record;
use super::{Line, Sink};

/// The separator of a table with one column, whose cells may contain unquoted commas. The decoder
/// lets no NUL through.
const NO_SEPARATOR: u8 = 0;
/// What spreadsheets call a total row, in lower case and with letters only.
const TOTALS: &[&str] = &[
    "total",
    "totals",
    "grandtotal",
    "subtotal",
    "sum",
    "summe",
    "gesamt",
    "gesamtergebnis",
    "totalgénéral",
    "totalgeneral",
    "totale",
    "totaal",
    "итого",
    "итог",
    "合计",
    "总计",
    "汇总",
    "合計",
    "集計",
];

pub(super) fn read(mut text: impl BufRead, head: &str, sink: Sink) -> Result<(), String> {
    let (skipped, separator) = detect::header(head);
    for _ in 0..skipped {
        text.skip_until(b'\n').map_err(|error| error.to_string())?;
    }
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(separator.and_then(|it| u8::try_from(it).ok()).unwrap_or(NO_SEPARATOR))
        .has_headers(false)
        .flexible(true)
        .from_reader(EndTracker { text, has_ended: false });
    let (mut cells, mut table) = (StringRecord::new(), None::<Table>);
    while reader.read_record(&mut cells).map_err(|error| error.to_string())? {
        // Every line ends with LF, so only an open quote makes a record reach the end of the file.
        let is_unclosed = reader.get_ref().has_ended;
        // A record's own position would count the blank lines before it.
        let lines = cells.as_slice().matches('\n').count() as u64 + u64::from(!is_unclosed);
        let number = skipped as u64 + reader.position().line() - lines;
        let at_line = |why| format!("line {number}: {why}");
        match &mut table {
            _ if is_unclosed => return Err(at_line("a quotation mark is never closed".to_owned())),
            _ if detect::is_blank(cells.as_slice()) => {}
            None => table = Some(Table::new(&cells, number, sink).map_err(at_line)?),
            Some(table) => table.row(&cells, number, sink)?,
        }
    }
    match table.and_then(|table| table.held) {
        Some((number, _)) => sink(number, total_row(number)),
        None => Ok(()),
    }
}

struct Table {
    /// The titles as field names, by which a repeated header is recognised.
    names: Vec<String>,
    /// `None` for a column without a title.
    columns: Vec<Option<Column>>,
    /// A row whose prompt is a word like "Total". It is a job unless it is the last row.
    held: Option<(u64, StringRecord)>,
}

impl Table {
    fn new(header: &StringRecord, number: u64, sink: Sink) -> Result<Self, String> {
        let names: Vec<String> = header.iter().map(field_name).collect();
        if !names.iter().any(|name| name == "prompt") {
            let titles: Vec<_> = header.iter().collect();
            return Err(format!("expected a header with a prompt column, got {titles:?}"));
        }
        let mut columns = Vec::new();
        for (name, title) in names.iter().zip(header.iter().map(str::trim)) {
            let column = columns::column(name, &names);
            match column {
                None if name.is_empty() => {}
                None => return Err(columns::unknown("column", title)),
                Some(Column::Note) => {
                    sink(number, Line::Ignored(columns::ignored("column", title)))?
                }
                Some(Column::Field(field)) if columns.contains(&column) => {
                    return Err(format!("the column `{title}` appears twice, as {field}"));
                }
                Some(Column::Field(_)) => {}
            }
            columns.push(column);
        }
        Ok(Self { names, columns, held: None })
    }

    fn row(&mut self, cells: &StringRecord, number: u64, sink: Sink) -> Result<(), String> {
        // Concatenated files repeat the header.
        let is_header = cells.iter().map(field_name).eq(self.names.iter().cloned());
        match self.held.take() {
            Some((number, _)) if is_header => sink(number, total_row(number))?,
            Some((number, cells)) => self.job(&cells, number, sink)?,
            None => {}
        }
        if is_header {
            return Ok(());
        }
        let prompt = self.cell(cells, "prompt");
        let keys = ["idempotency_key", "job_id"].map(|field| self.cell(cells, field));
        let has_key = keys.iter().any(|key| !key.is_empty() && !is_total(key));
        let is_alone = cells.iter().skip(1).all(|cell| cell.trim().is_empty());
        if has_key {
            self.job(cells, number, sink)
        } else if is_alone && cells.get(0).is_some_and(super::detect::is_comment) {
            sink(number, Line::Comment)
        } else if is_total(prompt) {
            self.held = Some((number, cells.clone()));
            Ok(())
        } else if !prompt.contains(char::is_alphabetic)
            && cells.iter().find(|cell| !cell.trim().is_empty()).is_some_and(is_total)
        {
            sink(number, total_row(number))
        } else {
            self.job(cells, number, sink)
        }
    }

    fn cell<'a>(&self, cells: &'a StringRecord, field: &'static str) -> &'a str {
        let at = self.columns.iter().position(|column| *column == Some(Column::Field(field)));
        at.and_then(|at| cells.get(at)).unwrap_or_default().trim()
    }

    fn job(&self, cells: &StringRecord, number: u64, sink: Sink) -> Result<(), String> {
        let taken = self.record(cells).and_then(|record| sink(number, Line::Job(record)));
        taken.map_err(|why| format!("line {number}: {why}"))
    }

    fn record(&self, cells: &StringRecord) -> Result<Record, String> {
        let mut fields = Map::new();
        for (at, cell) in
            cells.iter().map(str::trim).enumerate().filter(|(_, cell)| !cell.is_empty())
        {
            let Some(Some(column)) = self.columns.get(at) else {
                return Err(format!(
                    "column {} has the value {cell:?} but no title; put quotation marks around a \
                     value that contains the separator",
                    at + 1
                ));
            };
            if let Column::Field(field) = column {
                fields.insert((*field).to_owned(), cell.into());
            }
        }
        Ok(Record { fields, is_table: true, ..Record::default() })
    }
}

fn is_total(cell: &str) -> bool {
    let letters: String = cell.chars().filter(|letter| letter.is_alphanumeric()).collect();
    TOTALS.contains(&letters.to_lowercase().as_str())
}

/// The text names its line, so that each such row is reported.
fn total_row(number: u64) -> Line {
    Line::Ignored(format!(
        "skipped as a total row; if line {number} is a job, give it an idempotency_key"
    ))
}

/// Records whether a read has reached the end of the file.
struct EndTracker<R> {
    text: R,
    has_ended: bool,
}

impl<R: Read> Read for EndTracker<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.text.read(buffer)?;
        self.has_ended = length == 0;
        Ok(length)
    }
}
