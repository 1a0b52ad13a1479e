//! How ComfyUI's clients name files, and the names that the files of a result get.

use atelier_state::Job;
use atelier_state::limits::TEXT_BYTES_MAX;
use atelier_workflow::{OutputFile, media};

/// The types of ComfyUI's files, each of which has a folder.
const KINDS: [&str; 3] = ["input", "output", "temp"];
/// Bytes of a result's name before its counter, and of its subfolder.
const PART_BYTES_MAX: usize = 200;
/// Digits of a result's index, and of the check of its job, at the end of its counter.
const DIGITS: usize = 4;

/// A file's type and its path in that type's folder.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FilePath {
    /// `input`, `output` or `temp`.
    pub kind: &'static str,
    /// Without empty parts; it may be empty.
    pub subfolder: String,
    /// It is not empty.
    pub name: String,
}

impl FilePath {
    /// Reads a path in the folder `kind`, unless it ends with its own type, as in `a.png [output]`.
    /// Returns `None` if it is empty or too long, leaves its folder, or has no known type.
    pub fn parse(path: &str, kind: &str) -> Option<FilePath> {
        let annotated = path.strip_suffix(']').and_then(|rest| rest.rsplit_once(" ["));
        let (path, kind) = annotated.filter(|(_, own)| KINDS.contains(own)).unwrap_or((path, kind));
        let kind = KINDS.into_iter().find(|known| *known == kind)?;

        let mut parts =
            Vec::from_iter(path.split(['/', '\\']).filter(|it| !["", "."].contains(it)));
        if parts.contains(&"..") || path.contains(char::is_control) {
            return None;
        }
        let name = parts.pop()?.to_owned();
        let path = FilePath { kind, subfolder: parts.join("/"), name };
        (path.key().len() <= TEXT_BYTES_MAX).then_some(path)
    }

    /// Returns its name in the replicated state.
    pub(crate) fn key(&self) -> String {
        match self.subfolder.is_empty() {
            true => format!("{}/{}", self.kind, self.name),
            false => format!("{}/{}/{}", self.kind, self.subfolder, self.name),
        }
    }

    /// Returns `NAME (NUMBER).EXT`, as ComfyUI names an upload whose name is taken.
    pub(super) fn numbered(&self, number: usize) -> FilePath {
        let (stem, extension) = self.name.split_at(self.name.rfind('.').unwrap_or(self.name.len()));
        FilePath { name: format!("{stem} ({number}){extension}"), ..self.clone() }
    }
}

/// Returns the name and the subfolder of a job's file: those on its server, with another counter.
///
/// Each server counts by itself, and from 1 again once its files are deleted. The new counter grows as
/// ComfyUI's does, and leads to the file. Its check keeps a name from meaning another job after a restore.
pub(crate) fn place_of_result(job: &Job, index: usize, file: &OutputFile) -> [String; 2] {
    // A worker's texts are not safe as paths.
    let path = format!("{}/{}", file.subfolder, file.filename).replace("..", "");
    let path = FilePath::parse(&path, "output");
    let (subfolder, name) = path.map(|it| (it.subfolder, it.name)).unwrap_or_default();
    let cut = |text: &str| text[..text.floor_char_boundary(PART_BYTES_MAX)].to_owned();

    let (stem, extension) = match media::extension_of_name(&name) {
        Some(extension) => (&name[..name.len() - extension.len() - 1], extension),
        None => (&*name, "bin".to_owned()),
    };
    let uncounted = stem.trim_end_matches('_').rsplit_once('_');
    let uncounted = uncounted.filter(|(_, counter)| counter.bytes().all(|it| it.is_ascii_digit()));
    let prefix = cut(uncounted.map_or(stem, |(prefix, _)| prefix));

    let (sequence, check) = (job.sequence, job.id().0 % 10_u128.pow(DIGITS as u32));
    [format!("{prefix}_{sequence}{index:0DIGITS$}{check:0DIGITS$}_.{extension}"), cut(&subfolder)]
}

/// Returns the job's sequence number and the file's index, if [`place_of_result`] may have made a name.
pub(super) fn counter_of(name: &str) -> Option<(u64, usize)> {
    let (_, counter) = name.rsplit_once("_.")?.0.rsplit_once('_')?;
    let (sequence, rest) = counter.split_at_checked(counter.len().checked_sub(2 * DIGITS)?)?;
    Some((sequence.parse().ok()?, rest.get(..DIGITS)?.parse().ok()?))
}
