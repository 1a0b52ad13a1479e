//! Reads CSV as spreadsheets save it.

use std::io::{self, BufRead, Read};

use csv::StringRecord;
use serde_json::Map;

use super::Sink;
use super::detect::{self, field_name};
use super::record::{FIELDS, Record};

/// The separator of a table with one column, whose cells may contain unquoted commas. The decoder
/// lets no NUL through.
const NO_SEPARATOR: u8 = 0;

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
    let (mut cells, mut columns) = (StringRecord::new(), None);
    while reader.read_record(&mut cells).map_err(|error| error.to_string())? {
        // Every line ends with LF, so only an open quote makes a record reach the end of the file.
        let is_unclosed = reader.get_ref().has_ended;
        // A record's own position would count the blank lines before it.
        let lines = cells.as_slice().matches('\n').count() as u64 + u64::from(!is_unclosed);
        let number = skipped as u64 + reader.position().line() - lines;
        let taken = match &columns {
            _ if is_unclosed => Err("a quotation mark is never closed".to_owned()),
            _ if detect::is_blank(cells.as_slice()) => Ok(()),
            None => header(&cells).map(|names| columns = Some(names)),
            // Concatenated files repeat the header.
            Some(names) if is_header_again(&cells, names) => Ok(()),
            Some(names) => record(&cells, names).and_then(|record| sink(number, record)),
        };
        taken.map_err(|why| format!("line {number}: {why}"))?;
    }
    Ok(())
}

/// Returns the field name of each column; it is empty for a column without a title.
fn header(cells: &StringRecord) -> Result<Vec<String>, String> {
    let names: Vec<String> = cells.iter().map(field_name).collect();
    if !names.iter().any(|name| name == "prompt") {
        let titles: Vec<_> = cells.iter().collect();
        return Err(format!("expected a header with a prompt column, got {titles:?}"));
    }
    for (at, name) in names.iter().enumerate().filter(|(_, name)| !name.is_empty()) {
        let title = cells[at].trim();
        if !FIELDS.contains(&name.as_str()) {
            let known = FIELDS.join(", ");
            return Err(format!("unknown column `{title}`; remove it, or use one of {known}"));
        }
        if names[..at].contains(name) {
            return Err(format!("the column `{title}` appears twice"));
        }
    }
    Ok(names)
}

fn is_header_again(cells: &StringRecord, names: &[String]) -> bool {
    cells.iter().map(field_name).eq(names.iter().cloned())
}

fn record(cells: &StringRecord, names: &[String]) -> Result<Record, String> {
    let mut fields = Map::new();
    for (at, cell) in cells.iter().map(str::trim).enumerate().filter(|(_, cell)| !cell.is_empty()) {
        let Some(name) = names.get(at).filter(|name| !name.is_empty()) else {
            return Err(format!(
                "column {} has the value {cell:?} but no title; put quotation marks around a \
                 value that contains the separator",
                at + 1
            ));
        };
        fields.insert(name.clone(), cell.into());
    }
    Ok(Record { fields, is_table: true })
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
