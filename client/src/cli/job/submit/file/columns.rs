//! Decides what a column of a table or a key of a JSON object means.

use super::record::field_names;

/// Other spellings of `filename`.
const FILENAME: &[&str] = &[
    "file",
    "file_name",
    "image_name",
    "out",
    "outfile",
    "output",
    "output_file",
    "output_filename",
    "output_file_name",
    "output_name",
    "output_path",
    "save_as",
];
/// Names the file too, unless a more specific column does.
const NAME: &str = "name";
/// Columns that cannot be a parameter. Any other unknown one might be, and is refused.
const NOTES: &[&str] = &[
    "author",
    "campaign",
    "category",
    "client",
    "comment",
    "comments",
    "customer",
    "date",
    "description",
    "id",
    "index",
    "label",
    "memo",
    "name",
    "no",
    "note",
    "notes",
    "nr",
    "owner",
    "project",
    "ref",
    "reference",
    "remark",
    "remarks",
    "row",
    "sku",
    "status",
    "title",
    "备注",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Column {
    Field(&'static str),
    /// Text for people, which does not affect the job.
    Note,
}

/// Returns the meaning of a name that stands beside `names`; `None` if it is unknown.
pub(super) fn column(name: &str, names: &[String]) -> Option<Column> {
    let is_filename = |name: &str| name == "filename" || FILENAME.contains(&name);
    if is_filename(name) || (name == NAME && !names.iter().any(|name| is_filename(name))) {
        return Some(Column::Field("filename"));
    }
    if let Some(field) = field_names().find(|field| *field == name) {
        return Some(Column::Field(field));
    }
    let is_note = NOTES.contains(&name.trim_end_matches(['.', ':']).to_lowercase().as_str());
    (is_note || name.starts_with('#')).then_some(Column::Note)
}

/// The error for an unknown name; `kind` is "column" or "field".
pub(super) fn unknown(kind: &str, title: &str) -> String {
    let known = Vec::from_iter(field_names()).join(", ");
    format!(
        "unknown {kind} `{title}`; rename it to `#{title}` if it is a note, or use one of {known}"
    )
}

/// The warning for a note.
pub(super) fn ignored(kind: &str, title: &str) -> String {
    format!("the {kind} `{title}` is taken for a note and ignored")
}
