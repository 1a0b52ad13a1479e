//! Describes the messages of the Open Inference Protocol.

use super::INPUTS;
use crate::schema::{Schema, any, array, binary, choice, integer, map, object, record, string};
use crate::source::Picture;
use atelier_http_core::body::{Body, Field};
use atelier_http_core::job_fields::Options;

pub(super) fn server() -> Schema {
    record([("name", string()), ("version", string()), ("extensions", array(string()))])
        .named("InferenceServer")
}

pub(super) fn model() -> Schema {
    record([("name", string()), ("versions", array(string())), ("platform", string())])
        .and(record([("inputs", array(tensor())), ("outputs", array(tensor()))]))
        .named("InferenceModel")
}

pub(super) fn request() -> Schema {
    let inputs = format!("Any of {}; prompt is required", INPUTS.map(|it| it.0).join(", "));
    let parameters = Options::schema().and(object([("control_image", Picture::schema())]));
    object([
        ("id", string()),
        ("inputs", array(tensor()).about(&inputs).required()),
        ("outputs", array(map(any()))),
        ("parameters", parameters.named("InferenceParameters")),
    ])
    .named("InferenceRequest")
}

pub(super) fn response() -> Schema {
    let warnings = string().about("The job's warnings, as the text of a JSON array");
    record(["model_name", "model_version", "id"].map(|name| (name, string())))
        .and(record([("outputs", array(tensor()).about("image and seed"))]))
        .and(object([("parameters", object([("warnings", warnings)]))]))
        .named("InferenceResponse")
}

pub(super) fn binary_response() -> Schema {
    binary().about("JSON, then tensors; Inference-Header-Content-Length says where they begin")
}

fn tensor() -> Schema {
    object([
        ("name", string().required()),
        ("datatype", choice(&["BYTES", "INT32", "INT64", "UINT32", "UINT64"]).required()),
        ("shape", array(integer()).about("-1 means one element per image").required()),
        ("data", array(any()).about("Images are PNGs in base64")),
        ("parameters", map(any())),
    ])
    .named("Tensor")
}
