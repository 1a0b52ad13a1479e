//! Why a workflow or a manifest is refused.

/// Why a workflow or a manifest is refused. Another attempt would fail in the same way.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WorkflowError {
    /// It is not JSON, or a part of it has the wrong type.
    #[error("the workflow is not valid: {0}")]
    Malformed(String),
    /// It is the editor's file.
    #[error(
        "the workflow is in the editor's format; in ComfyUI, choose File > Export (API) and send \
         that file"
    )]
    EditorFormat,
    /// It has no nodes.
    #[error("the workflow has no nodes; send a graph in ComfyUI's API format")]
    Empty,
    /// A node, named by its id, is not an object with `class_type` and `inputs`.
    #[error("node {0:?} is not valid: {1}")]
    Node(String, String),
    /// A node, named by its id, depends on a cycle of links.
    #[error("node {0:?} depends on a cycle of links; remove one of them")]
    Cycle(String),
    /// It exceeds a limit.
    #[error("the workflow exceeds the limit of {limit} {what}; make it smaller")]
    TooLarge {
        /// What is counted, such as `nodes`.
        what: &'static str,
        /// How many are allowed.
        limit: usize,
    },
}

/// Bytes of a stranger's text that an error repeats.
const EXCERPT_BYTES_MAX: usize = 200;

pub(crate) fn excerpt(text: &str) -> String {
    text[..text.floor_char_boundary(EXCERPT_BYTES_MAX)].to_owned()
}

pub(crate) fn within(count: usize, limit: usize, what: &'static str) -> Result<(), WorkflowError> {
    (count <= limit).then_some(()).ok_or(WorkflowError::TooLarge { what, limit })
}

/// Names the field that a parser's error is about.
pub(crate) fn malformed(field: &str) -> impl Fn(serde_json::Error) -> WorkflowError {
    move |error| WorkflowError::Malformed(format!("{field}: {}", excerpt(&error.to_string())))
}
