//! The builder of a workflow's submission.

use std::fmt;

use atelier_proto::client::v1 as wire;
use atelier_workflow::json::raw;
use atelier_workflow::{INPUT_FILES_MAX, Request};
use bytes::Bytes;

use super::places::{self, Place};
use super::png;
use crate::error::Error;
use crate::types::JobId;

/// Bytes of an input file; a node refuses more.
const INPUT_BYTES_MAX: usize = 64 << 20;
/// The code of a warning about a part of the workflow that is not sent.
const INPUT_IGNORED: &str = "input_ignored";

/// One workflow to submit. The same value may be submitted any number of times: it stays one job.
///
/// An *address* names an input of a node as `NODE.INPUT`, where `NODE` is an id or a unique title.
#[derive(Clone, Debug)]
#[must_use]
#[non_exhaustive]
pub struct WorkflowRequest {
    id: JobId,
    body: Request,
    pub(super) pool: String,
    /// Its id is set when it is sent.
    pub(super) job: wire::SubmitRequest,
    pub(super) inputs: Vec<Input>,
}

/// A file, and the inputs that get its name once it is uploaded.
#[derive(Clone)]
pub(super) struct Input {
    pub(super) file_name: String,
    pub(super) content: Bytes,
    places: Vec<Place>,
}

impl WorkflowRequest {
    /// Starts a request with a new job id.
    ///
    /// `file` is a graph in ComfyUI's API format, the body of its `POST /prompt`, or a PNG that
    /// ComfyUI has saved. JSON may be in UTF-8, or in UTF-16 with a byte order mark.
    ///
    /// # Errors
    /// [`Error::Invalid`]: it is none of these, has a cycle, or exceeds a limit.
    pub fn parse(file: &[u8]) -> Result<Self, Error> {
        let json = png::graph_of(file).map_err(invalid)?.unwrap_or(file);
        let mut body = Request::parse(json).map_err(invalid)?;
        // The job has an id of its own, so that a saved request can be run more than once.
        body.prompt_id = None;
        let credentials = body.removed_credentials.iter().map(|name| {
            format!("extra_data.{name} is not sent, because credentials must not be stored")
        });
        let unknown = Some(body.unknown_fields.join(", ")).filter(|names| !names.is_empty());
        let unknown = unknown.map(|names| format!("these fields are ignored: {names:.200}"));
        let warning =
            |message| wire::Warning { code: INPUT_IGNORED.into(), field: String::new(), message };
        let warnings = credentials.chain(unknown).map(warning).collect();
        let job = wire::SubmitRequest { warnings, ..Default::default() };
        Ok(Self { id: JobId::generate(), body, pool: String::new(), job, inputs: Vec::new() })
    }

    /// Sets the pool. The default is the setting `comfy.pool`, or else the only ComfyUI pool.
    pub fn pool(mut self, name: impl Into<String>) -> Self {
        self.pool = name.into();
        self
    }

    /// Replaces the value at an address with one of the same type, so that a prompt `7` stays text.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the value has another type, or there is no such input. The message lists
    /// the candidates.
    pub fn set(mut self, address: &str, value: impl fmt::Display) -> Result<Self, Error> {
        let place = places::find(&self.body.graph, address).map_err(invalid)?;
        places::set(&mut self.body.graph, &place, &value.to_string()).map_err(invalid)?;
        self.inputs.iter_mut().for_each(|input| input.places.retain(|it| *it != place));
        self.inputs.retain(|input| !input.places.is_empty());
        Ok(self)
    }

    /// Gives a file to every string input whose value is `target`, or else to that address.
    ///
    /// The file is uploaded with each submission. Only the extension of `file_name` is used.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the file is empty or too large, the input already has a file, or nothing
    /// matches. The message lists the candidates.
    pub fn input(
        mut self,
        target: &str,
        file_name: &str,
        content: impl Into<Bytes>,
    ) -> Result<Self, Error> {
        let content: Bytes = content.into();
        if !(1..=INPUT_BYTES_MAX).contains(&content.len()) {
            let got = content.len();
            return Err(invalid(format!("expected a file of 1 byte to 64 MiB, got {got} bytes")));
        }
        if self.inputs.len() == INPUT_FILES_MAX {
            return Err(invalid(format!("expected at most {INPUT_FILES_MAX} input files")));
        }
        let places = places::of_file(&self.body.graph, target).map_err(invalid)?;
        let mut taken = self.inputs.iter().flat_map(|input| &input.places);
        if let Some(place) = taken.find(|place| places.contains(*place)) {
            return Err(invalid(format!(
                "{place} already has a file; name each file's input as NODE.INPUT"
            )));
        }
        self.inputs.push(Input { file_name: file_name.to_owned(), content, places });
        Ok(self)
    }

    /// Replaces the job id, to retry a submission of an earlier process or to make another job.
    pub fn job_id(mut self, id: JobId) -> Self {
        self.id = id;
        self
    }

    /// Sets the deduplication key: a later request of the tenant with it returns the first job.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.job.idempotency_key = key.into();
        self
    }

    /// Sets the tenant that owns the job.
    pub fn tenant(mut self, tenant: impl Into<String>) -> Self {
        self.job.tenant = tenant.into();
        self
    }

    /// Sets the priority, 0 to 9; higher runs first.
    pub fn priority(mut self, priority: impl Into<Option<u8>>) -> Self {
        self.job.priority = priority.into().map_or(0, |priority| u32::from(priority) + 1);
        self
    }

    /// Fails the job if it has not finished this many seconds after acceptance.
    pub fn deadline_s(mut self, seconds: impl Into<Option<u32>>) -> Self {
        self.job.deadline_s = seconds.into().unwrap_or(0);
        self
    }

    /// Fails an attempt that runs longer than this many seconds.
    pub fn max_runtime_s(mut self, seconds: impl Into<Option<u32>>) -> Self {
        self.job.max_runtime_s = seconds.into().unwrap_or(0);
        self
    }

    /// Sets whether the results are archived in object storage.
    pub fn keep(mut self, keep: bool) -> Self {
        self.job.keep = keep;
        self
    }

    /// Sets the URL that gets a signed POST when the job ends; empty for none.
    ///
    /// It must be under an entry of the setting `webhooks.allow`.
    pub fn webhook(mut self, url: impl Into<String>) -> Self {
        self.job.webhook = url.into();
        self
    }

    /// Sets the W3C trace context that the job continues; `tracestate` may be empty.
    pub fn trace(mut self, traceparent: impl Into<String>, tracestate: impl Into<String>) -> Self {
        (self.job.traceparent, self.job.tracestate) = (traceparent.into(), tracestate.into());
        self
    }

    /// Returns the job id.
    pub const fn get_job_id(&self) -> JobId {
        self.id
    }

    /// Walks the ids of its nodes, each with its title, or else its class.
    pub fn nodes(&self) -> impl Iterator<Item = (&str, String)> {
        self.body.graph.nodes().iter().map(|node| (node.id.as_str(), places::label(node)))
    }

    /// Returns the message, given the names under which its inputs were stored.
    pub(super) fn to_wire(&self, names: &[String], keeps: bool) -> wire::SubmitWorkflowRequest {
        let mut body = self.body.clone();
        for (input, name) in self.inputs.iter().zip(names) {
            for place in &input.places {
                let inputs = body.graph.inputs_mut(&place.node).expect("no node is ever removed");
                inputs.insert(&place.input, raw(name));
            }
        }
        let (job_id, keep) = (self.id.to_string(), self.job.keep || keeps);
        wire::SubmitWorkflowRequest {
            job: Some(wire::SubmitRequest { job_id, keep, ..self.job.clone() }),
            pool: self.pool.clone(),
            workflow: body.to_bytes().into(),
        }
    }
}

impl fmt::Debug for Input {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Input({:?}, {} bytes)", self.file_name, self.content.len())
    }
}

fn invalid(cause: impl fmt::Display) -> Error {
    Error::Invalid { message: cause.to_string() }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const GRAPH: &str = r#"{
        "3": {"class_type": "KSampler",
            "inputs": {"seed": 1, "cfg": 8, "on": true, "model": ["4:1.2", 0]}},
        "4:1.2": {"class_type": "Loader",
            "inputs": {"format.codec": "h264", "size": [1, 2], "any": null}},
        "6": {"class_type": "Text", "inputs": {"text": "a cat"}, "_meta": {"title": "Prompt v1.0"}},
        "10": {"class_type": "LoadImage",
            "inputs": {"image": "photo.png"}, "_meta": {"title": "Load"}},
        "11": {"class_type": "LoadImage",
            "inputs": {"image": "photo.png"}, "_meta": {"title": "Load"}}
    }"#;

    fn request() -> WorkflowRequest {
        WorkflowRequest::parse(GRAPH.as_bytes()).unwrap()
    }

    fn sent(request: &WorkflowRequest, node: &str, input: &str) -> Value {
        let message = request.to_wire(&["first".to_owned(), "second".to_owned()], false);
        let body: Value = serde_json::from_slice(&message.workflow).unwrap();
        body["prompt"][node]["inputs"][input].clone()
    }

    #[test]
    fn a_value_keeps_the_type_of_the_one_that_it_replaces() {
        for (address, text, node, input, expected) in [
            ("3.seed", "18446744073709551615", "3", "seed", json!(u64::MAX)),
            ("3.cfg", " 3.5", "3", "cfg", json!(3.5)),
            ("3.on", "False", "3", "on", json!(false)),
            ("3.model", r#"["6", 0]"#, "3", "model", json!(["6", 0])),
            ("6.text", "7", "6", "text", json!("7")),
            ("Prompt v1.0.text", "\"a\" = b", "6", "text", json!("\"a\" = b")),
            ("4:1.2.format.codec", "", "4:1.2", "format.codec", json!("")),
            ("4:1.2.size", "[3,4]", "4:1.2", "size", json!([3, 4])),
            ("4:1.2.any", "7", "4:1.2", "any", json!(7)),
            ("4:1.2.any", "a word", "4:1.2", "any", json!("a word")),
        ] {
            assert_eq!(sent(&request().set(address, text).unwrap(), node, input), expected);
        }
    }

    #[test]
    fn a_wrong_address_or_value_is_refused_with_the_candidates() {
        for (address, text, expected) in [
            ("9.seed", "7", "3 (KSampler), 4:1.2 (Loader), 6 (Prompt v1.0)"),
            ("seed", "7", "did you mean 3.seed"),
            ("3.sed", "7", "its inputs are seed, cfg, on, model"),
            ("Load.image", "a", "10.image, 11.image"),
            ("3.seed", "seven", "expected a number"),
            ("3.seed", "7,5", "expected a number"),
            ("3.on", "1", "expected true or false"),
            ("3.model", "a.safetensors", "is linked to node 4:1.2"),
            ("4:1.2.size", "3", "expected a JSON array"),
        ] {
            let message = request().set(address, text).unwrap_err().to_string();
            assert!(message.contains(expected), "{address}: {message}");
        }
    }

    #[test]
    fn a_file_goes_to_every_equal_string_or_to_one_address() {
        let images = |request: &WorkflowRequest| ["10", "11"].map(|id| sent(request, id, "image"));
        let all = request().input("photo.png", "a.png", "a").unwrap();
        assert_eq!(images(&all), ["first", "first"]);
        assert_eq!(images(&all.clone().set("10.image", "b.png").unwrap()), ["b.png", "first"]);
        let one = request().input("11.image", "a.png", "a").unwrap();
        assert_eq!(images(&one), ["photo.png", "first"]);
        assert_eq!(images(&one.input("10.image", "b.png", "b").unwrap()), ["second", "first"]);
        for (request, target, content, expected) in [
            (request(), "me.png", "a", r#"10.image = "photo.png", 11.image = "photo.png""#),
            (request(), "3.seed", "a", "3.seed is not a string"),
            (request(), "photo.png", "", "got 0 bytes"),
            (all, "11.image", "a", "11.image already has a file"),
        ] {
            let message = request.input(target, "a.png", content).unwrap_err().to_string();
            assert!(message.contains(expected), "{target}: {message}");
        }
    }

    #[test]
    fn what_is_not_sent_is_reported() {
        let extra = r#""extra_data": {"api_key_comfy_org": "secret"}, "prompt_id": "old""#;
        let body = format!(r#"{{"prompt": {GRAPH}, "front": true, {extra}}}"#);
        let message = WorkflowRequest::parse(body.as_bytes()).unwrap().to_wire(&[], false);
        let text = String::from_utf8(message.workflow.to_vec()).unwrap();
        assert!(!text.contains("secret") && !text.contains("prompt_id"), "{text}");
        let warnings = message.job.unwrap().warnings;
        assert!(warnings[0].message.contains("api_key_comfy_org"));
        assert!(warnings[1].message.ends_with("front"));
    }
}
