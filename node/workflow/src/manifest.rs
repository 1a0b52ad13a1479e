//! What a workflow has produced, with each file replaced by its index among the job's artifacts.

use crate::error::{WorkflowError, malformed, within};
use crate::json::{Object, check_size};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Files of a result.
pub const FILES_MAX: usize = 64;
/// Bytes of a manifest, and so of a workflow's outputs that are no files.
pub const MANIFEST_BYTES_MAX: usize = 1024 * 1024;
/// Values of a manifest.
const VALUES_MAX: usize = 100_000;
/// The field that stands for a file in [`Manifest::outputs`].
const ARTIFACT: &str = "artifact";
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
}

impl Manifest {
    /// Makes the manifest of a history entry's `outputs`.
    ///
    /// # Errors
    /// They name too many files.
    pub fn of(mut outputs: Object<Value>) -> Result<Manifest, WorkflowError> {
        let mut files: Vec<OutputFile> = Vec::new();
        for saved in [true, false] {
            for (node, output) in &mut outputs.0 {
                for entry in list_entries(output) {
                    let file = OutputFile::of(node, entry);
                    let Some(file) = file.filter(|it| it.is_saved() == saved) else { continue };
                    entry.retain(|key, _| !PLACE.contains(&key.as_str()));
                    entry.insert(ARTIFACT.to_owned(), files.len().into());
                    files.push(file);
                    within(files.len(), FILES_MAX, "output files")?;
                }
            }
        }
        Ok(Manifest { files, outputs })
    }

    /// Returns its stored form.
    ///
    /// # Errors
    /// [`Manifest::parse`] would refuse it for its size.
    pub fn to_bytes(&self) -> Result<Vec<u8>, WorkflowError> {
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
        // `history_outputs` repeats a file's type for each entry that refers to the file.
        if !manifest.files.iter().all(|file| KINDS.contains(&file.kind.as_str())) {
            let text = "manifest: expected files of the type output or temp";
            return Err(WorkflowError::Malformed(text.to_owned()));
        }
        within(manifest.files.len(), FILES_MAX, "output files").map(|()| manifest)
    }

    /// Returns the `outputs` of a history entry in which `name` names each file, in no subfolder.
    pub fn history_outputs(&self, name: impl Fn(usize, &OutputFile) -> String) -> Object<Value> {
        let mut outputs = self.outputs.clone();
        for entry in outputs.0.iter_mut().flat_map(|(_, output)| list_entries(output)) {
            let index = entry.get(ARTIFACT).and_then(Value::as_u64).map(|index| index as usize);
            if let Some((index, file)) = index.and_then(|at| Some((at, self.files.get(at)?))) {
                entry.remove(ARTIFACT);
                let place = [name(index, file), String::new(), file.kind.clone()];
                entry.extend(PLACE.map(str::to_owned).into_iter().zip(place.map(Value::from)));
            }
        }
        outputs
    }
}

impl OutputFile {
    /// Whether it is a result, and no preview.
    pub fn is_saved(&self) -> bool {
        self.kind == "output"
    }

    fn of(node: &str, entry: &Map<String, Value>) -> Option<OutputFile> {
        let text = |key| entry.get(key).and_then(Value::as_str);
        let kind = Some(text("type").unwrap_or("output")).filter(|it| KINDS.contains(it));
        Some(OutputFile {
            node: node.to_owned(),
            filename: text("filename")?.to_owned(),
            subfolder: text("subfolder").unwrap_or_default().to_owned(),
            kind: kind?.to_owned(),
        })
    }
}

fn check(bytes: &[u8]) -> Result<(), WorkflowError> {
    within(bytes.len(), MANIFEST_BYTES_MAX, "bytes of outputs that are no files")?;
    check_size(bytes, VALUES_MAX)
}

/// Walks the objects in the lists of a node's output.
fn list_entries(output: &mut Value) -> impl Iterator<Item = &mut Map<String, Value>> {
    let lists = output.as_object_mut().into_iter().flat_map(Map::values_mut);
    lists.filter_map(Value::as_array_mut).flatten().filter_map(Value::as_object_mut)
}
