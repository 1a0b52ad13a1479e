//! What a workflow has produced, with each file replaced by its index among the job's artifacts.

use crate::error::{WorkflowError, malformed, within};
use crate::json::{Object, check_size};
use crate::packing::{PackedFile, RESULT_FILES_MAX};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Artifacts of a result, beside its manifest. A result with more files is [packed](crate::packing).
pub const FILES_MAX: usize = 64;
/// A result with this many files takes no further previews, such as those of a video's frames.
const WITH_PREVIEWS_MAX: usize = 256;
/// Bytes of a manifest, and so of a workflow's outputs that are no files.
pub const MANIFEST_BYTES_MAX: usize = 1024 * 1024;
/// Values of a manifest.
const VALUES_MAX: usize = 100_000;
/// The field that stands for a file in [`Manifest::outputs`].
const ARTIFACT: &str = "artifact";
/// The same in a packed result. It differs, so that a reader of release 0.3 takes no part for a file.
const PACKED: &str = "packed";
/// What a server says about a file's place. Video Helper Suite adds `fullpath`.
const PLACE: [&str; 4] = ["filename", "subfolder", "type", "fullpath"];
/// The types of the files that are results. Loaders show their input with the type `input`.
const KINDS: [&str; 2] = ["output", "temp"];

/// The last artifact of a workflow.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Manifest {
    /// In the order of the job's artifacts: saved files first, then previews.
    pub files: Vec<OutputFile>,
    /// The `outputs` of ComfyUI's history entry, by node. A file is `{"artifact": INDEX}`, with the
    /// fields that do not name its place.
    pub outputs: Object<Value>,
    /// The files of a packed result, whose `files` are the parts. In `outputs` each is `{"packed": INDEX}`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub packed: Vec<PackedFile>,
    /// The previews that were left out. They are not stored.
    #[serde(skip)]
    pub dropped_previews: Vec<OutputFile>,
}

/// A file that a node has written. Its texts come from a worker, and are not safe as paths.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OutputFile {
    /// The id of the node.
    pub node: String,
    /// Its name on the server.
    pub filename: String,
    /// Its folder there.
    pub subfolder: String,
    /// `output` if it was saved, and `temp` for a preview.
    #[serde(rename = "type")]
    pub kind: String,
    /// Set if the node has sent it over the socket, and has not written it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub frame: Option<Frame>,
}

/// What surrounds a file on ComfyUI's socket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Frame {
    /// The first bytes of the message: the type of the event, and the format.
    pub header: [u8; 8],
    /// The `value` of a `progress` event before it, by which SwarmUI tells results from previews.
    pub marker: Option<u32>,
}

impl Manifest {
    /// Makes the manifest of a history entry's `outputs`.
    ///
    /// # Errors
    /// They name too many files.
    pub fn of(mut outputs: Object<Value>) -> Result<Manifest, WorkflowError> {
        let (mut files, mut dropped_previews) = (Vec::<OutputFile>::new(), Vec::new());
        for saved in [true, false] {
            for (node, output) in &mut outputs.0 {
                for list in lists(output) {
                    list.retain_mut(|entry| {
                        let Some(entry) = entry.as_object_mut() else { return true };
                        let file = OutputFile::of(node, entry).filter(|it| it.is_saved() == saved);
                        let Some(file) = file else { return true };
                        if !saved && files.len() >= WITH_PREVIEWS_MAX {
                            dropped_previews.push(file);
                            return false;
                        }
                        entry.retain(|key, _| !PLACE.contains(&key.as_str()));
                        entry.insert(ARTIFACT.to_owned(), files.len().into());
                        files.push(file);
                        true
                    });
                }
            }
        }
        within(files.len(), RESULT_FILES_MAX, "output files")?;
        Ok(Manifest { files, outputs, packed: Vec::new(), dropped_previews })
    }

    /// Adds files that were sent over the socket, after the other saved ones.
    ///
    /// # Errors
    /// There are too many files.
    pub fn add_sent(&mut self, sent: Vec<OutputFile>) -> Result<(), WorkflowError> {
        let saved = self.files.iter().filter(|file| file.is_saved()).count();
        for index in self.entries().filter_map(|entry| entry.get_mut(ARTIFACT)) {
            if let Some(preview) = index.as_u64().filter(|index| *index >= saved as u64) {
                *index = (preview + sent.len() as u64).into();
            }
        }
        self.files.splice(saved..saved, sent);
        within(self.files.len(), RESULT_FILES_MAX, "output files")
    }

    /// Records that its files are `packed`, in their order, into so many parts.
    pub fn pack(&mut self, packed: Vec<PackedFile>, parts: usize) {
        for entry in self.entries() {
            if let Some(index) = entry.remove(ARTIFACT) {
                entry.insert(PACKED.to_owned(), index);
            }
        }
        let part =
            |index| OutputFile::saved(String::new(), format!("outputs.tar.{index:03}"), None);
        self.files = (0..parts).map(part).collect();
        self.packed = packed;
    }

    /// Lists the files that the workflow has produced, whether or not they are packed.
    pub fn results(&self) -> Vec<&OutputFile> {
        match self.packed.is_empty() {
            true => self.files.iter().collect(),
            false => self.packed.iter().map(|it| &it.file).collect(),
        }
    }

    /// Returns its stored form.
    ///
    /// # Errors
    /// [`Manifest::parse`] would refuse it for its size.
    pub fn to_bytes(&self) -> Result<Vec<u8>, WorkflowError> {
        within(self.files.len(), FILES_MAX, "output files")?;
        let bytes = serde_json::to_vec(self).expect("its keys are strings");
        check(&bytes).map(|()| bytes)
    }

    /// Parses the stored form.
    ///
    /// # Errors
    /// It is no manifest, or exceeds a limit.
    pub fn parse(bytes: &[u8]) -> Result<Manifest, WorkflowError> {
        check(bytes)?;
        let manifest: Manifest = serde_json::from_slice(bytes).map_err(malformed("manifest"))?;
        // `outputs_at` repeats a file's type for each entry that refers to the file.
        if !manifest.results().iter().all(|file| KINDS.contains(&file.kind.as_str())) {
            let text = "manifest: expected files of the type output or temp";
            return Err(WorkflowError::Malformed(text.to_owned()));
        }
        if !manifest.packed.iter().all(|file| file.is_valid(manifest.files.len())) {
            let text = "manifest: expected packed files of known types within its parts";
            return Err(WorkflowError::Malformed(text.to_owned()));
        }
        within(manifest.packed.len(), RESULT_FILES_MAX, "output files")?;
        within(manifest.files.len(), FILES_MAX, "output files").map(|()| manifest)
    }

    /// Returns the `outputs` of a history entry, given the name and the subfolder of each result.
    pub fn outputs_at(&self, place: impl Fn(usize, &OutputFile) -> [String; 2]) -> Object<Value> {
        let key = if self.packed.is_empty() { ARTIFACT } else { PACKED };
        let (mut outputs, files) = (self.outputs.clone(), self.results());
        for entry in outputs.0.iter_mut().flat_map(|(_, output)| list_entries(output)) {
            let index = entry.get(key).and_then(Value::as_u64).map(|index| index as usize);
            if let Some((index, file)) = index.and_then(|at| Some((at, files.get(at)?))) {
                entry.remove(key);
                let place = place(index, file).into_iter().chain([file.kind.clone()]);
                entry.extend(PLACE.map(str::to_owned).into_iter().zip(place.map(Value::from)));
            }
        }
        outputs
    }

    fn entries(&mut self) -> impl Iterator<Item = &mut Map<String, Value>> {
        self.outputs.0.iter_mut().flat_map(|(_, output)| list_entries(output))
    }
}

impl OutputFile {
    /// Creates a saved file in no subfolder.
    pub fn saved(node: String, filename: String, frame: Option<Frame>) -> OutputFile {
        OutputFile { node, filename, subfolder: String::new(), kind: KINDS[0].to_owned(), frame }
    }

    /// Whether it is a result, and no preview.
    pub fn is_saved(&self) -> bool {
        self.kind == "output"
    }

    fn of(node: &str, entry: &Map<String, Value>) -> Option<OutputFile> {
        let text = |key| entry.get(key).and_then(Value::as_str);
        let kind = Some(text("type").unwrap_or("output")).filter(|it| KINDS.contains(it));
        Some(OutputFile {
            node: node.to_owned(),
            // Video Helper Suite lists a sequence of frames by its pattern, which names no file.
            filename: text("filename").filter(|name| !name.contains("%03d"))?.to_owned(),
            subfolder: text("subfolder").unwrap_or_default().to_owned(),
            kind: kind?.to_owned(),
            frame: None,
        })
    }
}

fn check(bytes: &[u8]) -> Result<(), WorkflowError> {
    within(bytes.len(), MANIFEST_BYTES_MAX, "bytes of outputs that are no files")?;
    check_size(bytes, VALUES_MAX)
}

/// Walks the objects in the lists of a node's output.
fn list_entries(output: &mut Value) -> impl Iterator<Item = &mut Map<String, Value>> {
    lists(output).flatten().filter_map(Value::as_object_mut)
}

fn lists(output: &mut Value) -> impl Iterator<Item = &mut Vec<Value>> {
    output.as_object_mut().into_iter().flat_map(Map::values_mut).filter_map(Value::as_array_mut)
}
