//! Reads JSON Lines, and a JSON array one item at a time.

use std::fmt;
use std::io::Read;

use serde::de::{self, Deserializer as _, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::columns::{self, Column};
use super::record::Record;
use super::{Line, Sink};

pub(super) fn line(line: &str) -> Result<Record, String> {
    let mut reader = serde_json::Deserializer::from_str(line);
    let record = reader.deserialize_map(Item).and_then(|record| reader.end().map(|()| record));
    // The caller names the line.
    record.map_err(|error| error.to_string().replace(" at line 1 column ", " at column "))
}

pub(super) fn array(text: impl Read, sink: Sink) -> Result<(), String> {
    let mut reader = serde_json::Deserializer::from_reader(text);
    let mut number = 1;
    let read = reader.deserialize_seq(Items { sink, number: &mut number });
    read.and_then(|()| reader.end()).map_err(|error| match error.is_io() {
        true => std::io::Error::from(error).to_string(),
        false => format!("item {number}: {error}"),
    })
}

struct Items<'a, 'b> {
    sink: Sink<'a>,
    number: &'b mut u64,
}

impl<'de> Visitor<'de> for Items<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an array of jobs")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while let Some(record) = items.next_element()? {
            (self.sink)(*self.number, Line::Job(record)).map_err(de::Error::custom)?;
            *self.number += 1;
        }
        Ok(())
    }
}

impl<'de> de::Deserialize<'de> for Record {
    fn deserialize<D: de::Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        reader.deserialize_any(Item)
    }
}

/// An object with known fields, or a prompt.
struct Item;

impl<'de> Visitor<'de> for Item {
    type Value = Record;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object with a prompt")
    }

    fn visit_str<E: de::Error>(self, prompt: &str) -> Result<Record, E> {
        Ok(Record::of_prompt(prompt))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Record, A::Error> {
        let (mut names, mut values) = (Vec::<String>::new(), Vec::<Value>::new());
        while let Some(name) = entries.next_key::<String>()? {
            if columns::column(&name, &[]).is_none() {
                return Err(de::Error::custom(columns::unknown("field", &name)));
            }
            names.push(name);
            values.push(entries.next_value()?);
        }
        let mut record = Record::default();
        for (name, value) in names.iter().zip(values) {
            let Some(Column::Field(field)) = columns::column(name, &names) else {
                record.notes.push(name.clone());
                continue;
            };
            if record.fields.insert(field.to_owned(), value).is_some() {
                return Err(de::Error::duplicate_field(field));
            }
        }
        if !record.fields.contains_key("prompt") {
            return Err(de::Error::missing_field("prompt"));
        }
        Ok(record)
    }
}
