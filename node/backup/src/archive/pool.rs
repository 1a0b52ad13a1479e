//! What the archive holds of a pool's job, beside what every `job.json` has.

use super::document::Image;
use atelier_engine::pool::{images_of, workflow_of};
use atelier_proto::client::v1 as wire;
use atelier_state::{ArtifactRef, Job};
use atelier_workflow::{InputName, media};
use serde_json::{Value, json};

const MANIFEST: &str = "manifest.json";
/// The body of ComfyUI's `POST /prompt`.
const REQUEST: &str = "workflow.json";

/// Lists a job's files and its manifest, then its request and its inputs.
pub(super) fn files(job: &Job) -> Vec<Image> {
    let (kind, parameters) = (&job.submit.kind, &job.submit.parameters);
    let numbered = job.files().iter().enumerate().map(|(at, file)| {
        Image::result(format!("{at}.{}", media::extension(&file.media_type)), file.digest)
    });
    let manifest = job.manifest().map(|it| Image::result(MANIFEST.to_owned(), it.digest));
    let mut files = Vec::from_iter(numbered.chain(manifest));
    if let Some(workflow) = workflow_of(kind, parameters) {
        files.extend(Image::input(REQUEST.to_owned(), &workflow.request));
        files.extend(inputs(&workflow).map(|(_, input)| input));
    }
    let image = images_of(kind, parameters).and_then(|it| it.image);
    files.extend(image.map(Image::inputs_of).unwrap_or_default());
    files
}

/// Adds a pool's job to its document.
pub(super) fn describe(document: &mut Value, job: &Job) {
    let (kind, parameters) = (&job.submit.kind, &job.submit.parameters);
    document["pool"] = json!(job.submit.pool());
    document["protocol"] = json!(job.submit.protocol().map(|it| it.name()));
    let result = |(artifact, Image { file, digest, .. }): (&ArtifactRef, Image)| {
        json!({
            "file": file,
            "digest": digest.to_string(),
            "media_type": artifact.media_type,
        })
    };
    document["images"] = job.files().iter().zip(files(job)).map(result).collect();
    if let Some(workflow) = workflow_of(kind, parameters) {
        let input = |(name, Image { file, digest, .. }): (&String, Image)| {
            json!({
                "file": file,
                "digest": digest.to_string(),
                "name": name,
            })
        };
        document["inputs"] = inputs(&workflow).map(input).collect();
        document["workflow"] = json!({
            "request": REQUEST,
            "manifest": MANIFEST,
            "nodes": workflow.nodes,
            "summary": workflow.summary,
        });
    }
    if let Some(parameters) = images_of(kind, parameters) {
        add_parameters(document, parameters);
    }
}

/// Walks a workflow's input files, each with its name in the graph.
fn inputs(workflow: &wire::Workflow) -> impl Iterator<Item = (&String, Image)> {
    workflow.inputs.iter().enumerate().filter_map(|(at, name)| {
        let InputName { digest, extension, .. } = InputName::parse(name)?;
        Some((name, Image::input(format!("input-{at}.{extension}"), &digest)?))
    })
}

/// What the job has left to its server is `null`.
fn add_parameters(document: &mut Value, parameters: wire::PoolImages) {
    let image = parameters.image.unwrap_or_default();
    document["prompt"] = json!(image.prompt);
    document["negative_prompt"] = json!(image.guidance.map(|it| it.negative_prompt));
    document["seed"] = json!(image.seed);
    for (name, value) in [("width", image.width), ("height", image.height), ("steps", image.steps)]
    {
        document[name] = json!((value > 0).then_some(value));
    }
    let scales = [
        ("guidance_scale", parameters.guidance_scale),
        ("true_cfg_scale", parameters.true_cfg_scale),
    ];
    for (name, scale) in scales {
        // Through its text, so that 4.1 does not become 4.099999904632568.
        document[name] = json!(scale.and_then(|it| it.to_string().parse::<f64>().ok()));
    }
}
