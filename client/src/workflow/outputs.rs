//! What a job says about its workflow, and what the workflow has produced.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::ops::Range;

use atelier_proto::client::v1 as wire;
use atelier_workflow::packing::PackedFile;
use atelier_workflow::{MANIFEST_BYTES_MAX, Manifest};

use super::file_name;
use crate::client::Client;
use crate::error::{ArtifactError, Error};
use crate::job_info::JobInfo;
use crate::types::Artifact;

/// The stored artifacts that hold a file, and its bytes in each.
type Pieces = Vec<(Artifact, Range<usize>)>;

/// The workflow of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkflowInfo {
    /// How many nodes it has.
    pub nodes: u32,
    /// The start of its longest prompt; may be empty.
    pub summary: String,
    /// The stored names of its input files.
    pub inputs: Vec<String>,
    /// The digest of its stored request.
    pub request: String,
    /// The digest of the description of its outputs, once it has succeeded.
    pub manifest: Option<String>,
}

/// What a workflow has produced.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkflowOutputs {
    /// Saved files first, then previews. There may be none.
    pub files: Vec<WorkflowFile>,
    /// The values under `text`, as a worker reported them. They may contain control characters.
    pub texts: Vec<WorkflowText>,
    /// The `outputs` of ComfyUI's history entry, in which a file is `{"artifact": INDEX}`.
    pub json: String,
}

/// A file that a workflow has produced. [`FileReader::copy`] downloads it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkflowFile {
    /// Its name on the server, changed where needed: it has no directory, is valid on Windows, has
    /// the extension of its content, and differs from the job's other names in more than case.
    pub name: String,
    /// The id of the node that wrote it.
    pub node: String,
    /// Whether it is a result, and no preview.
    pub is_saved: bool,
    /// Its digest, length and media type. [`Client::artifact`] finds it, unless the result has more
    /// than 64 files, or one above 64 MiB.
    pub artifact: Artifact,
    pieces: Pieces,
}

/// Downloads the files of workflows. It holds one artifact at a time, which the next file may share.
#[derive(Debug)]
#[non_exhaustive]
pub struct FileReader<'a> {
    client: &'a Client,
    last: Option<(Artifact, Vec<u8>)>,
}

impl FileReader<'_> {
    /// Writes a file's content. The inner result is that of `writer`.
    ///
    /// # Errors
    /// As [`Client::artifact`].
    pub async fn copy(
        &mut self,
        file: &WorkflowFile,
        writer: &mut (impl Write + Send),
    ) -> Result<io::Result<()>, ArtifactError> {
        for (artifact, range) in &file.pieces {
            let bytes = match self.last.take().filter(|(last, _)| last == artifact) {
                Some((_, bytes)) => bytes,
                None => self.client.artifact(artifact).await?,
            };
            let short = || Error::Malformed { what: "a file exceeds its artifact".to_owned() };
            if let Err(error) = writer.write_all(bytes.get(range.clone()).ok_or_else(short)?) {
                return Ok(Err(error));
            }
            self.last = Some((artifact.clone(), bytes));
        }
        Ok(Ok(()))
    }
}

/// A text that a node of a workflow has output.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkflowText {
    /// The id of the node.
    pub node: String,
    /// The text.
    pub text: String,
}

impl WorkflowInfo {
    pub(crate) fn new(workflow: wire::Workflow) -> Self {
        let wire::Workflow { request, inputs, nodes, summary, manifest, .. } = workflow;
        let manifest = Some(manifest).filter(|digest| !digest.is_empty());
        Self { nodes, summary, inputs, request, manifest }
    }
}

impl Client {
    /// Lists the files and texts of a workflow that has succeeded.
    ///
    /// # Errors
    /// [`ArtifactError::Call`] with [`Error::Invalid`] for any other job; otherwise as
    /// [`Client::artifact`].
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn workflow_outputs(&self, job: &JobInfo) -> Result<WorkflowOutputs, ArtifactError> {
        let Some(digest) = job.workflow().and_then(|workflow| workflow.manifest) else {
            let message = format!("job {} is not a workflow that has succeeded", job.id());
            return Err(Error::Invalid { message }.into());
        };
        let bytes = self.artifact_within(digest, MANIFEST_BYTES_MAX as u64).await?;
        let manifest = Manifest::parse(&bytes).map_err(|error| Error::Malformed {
            what: format!("expected the manifest of a workflow: {error}"),
        })?;
        Ok(outputs(&manifest, &job.artifacts))
    }

    /// Returns a reader for the files of [`Client::workflow_outputs`].
    pub fn file_reader(&self) -> FileReader<'_> {
        FileReader { client: self, last: None }
    }
}

fn outputs(manifest: &Manifest, artifacts: &[Artifact]) -> WorkflowOutputs {
    let (mut files, mut taken) = (Vec::new(), BTreeSet::new());
    let results = manifest.results();
    for (index, (artifact, pieces)) in contents(manifest, artifacts).into_iter().enumerate() {
        let reported = results.get(index);
        let name = reported.map_or("", |file| file.filename.as_str());
        let (mut stem, extension) = file_name::parts(name, &artifact.media_type);
        while !taken.insert(format!("{stem}.{extension}").to_lowercase()) {
            stem = format!("{stem}-{index}");
        }
        files.push(WorkflowFile {
            name: format!("{stem}.{extension}"),
            node: reported.map(|file| file.node.clone()).unwrap_or_default(),
            is_saved: reported.is_none_or(|file| file.is_saved()),
            artifact,
            pieces,
        });
    }
    let mut texts = Vec::new();
    for (node, output) in &manifest.outputs.0 {
        let text = &output["text"];
        let values = text.as_array().map_or(std::slice::from_ref(text), Vec::as_slice);
        let strings = values.iter().filter_map(|value| value.as_str());
        texts.extend(strings.map(|text| WorkflowText { node: node.clone(), text: text.into() }));
    }
    let json = serde_json::to_string(&manifest.outputs).expect("its keys are strings");
    WorkflowOutputs { files, texts, json }
}

/// Describes each file of a result, and where it is stored.
fn contents(manifest: &Manifest, artifacts: &[Artifact]) -> Vec<(Artifact, Pieces)> {
    if manifest.packed.is_empty() {
        let whole = |it: &Artifact| (it.clone(), vec![(it.clone(), 0..it.bytes as usize)]);
        return artifacts.iter().map(whole).collect();
    }
    let describe = |file: &PackedFile| {
        let (digest, media_type) = (file.digest.clone(), file.media_type.clone());
        let pieces = file.pieces(0..file.bytes).into_iter();
        let pieces = pieces.filter_map(|(part, range)| Some((artifacts.get(part)?.clone(), range)));
        (Artifact { digest, bytes: file.bytes, media_type }, pieces.collect())
    };
    manifest.packed.iter().map(describe).collect()
}
