//! The gRPC service `inference.GRPCInferenceService`.
//!
//! Triton's client sends raw tensors and reads raw ones; who sends typed ones is answered so.

use super::tensors::{Tensors, bytes_tensor};
use super::{
    Drawn, EXTENSIONS, Form, INPUTS, OUTPUTS, SERVER, Wanted, apply_parameters, check, drawn,
    order, seeds_of, select, version_of, versions_of, warnings_parameter,
};
use crate::HttpState;
use crate::error::Problem;
use crate::headers;
use crate::request::{HttpRequest, SMALL_BYTES};
use atelier_api::limits::fair_semaphore::caller;
use atelier_api::limits::guarded_body::Holding;
use atelier_proto::client::v1::Job;
use atelier_proto::inference::v2 as wire;
use atelier_proto::inference::v2::grpc_inference_service_server::{
    GrpcInferenceService, GrpcInferenceServiceServer,
};
use axum::http::HeaderMap;
use bytes::Bytes;
use prost::Message;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};
use wire::model_infer_response::InferOutputTensor;
use wire::model_metadata_response::TensorMetadata;

/// The service as one peer serves it.
pub struct Inference {
    http: HttpState,
}

impl Inference {
    /// Creates the service.
    pub fn new(http: HttpState) -> Inference {
        Inference { http }
    }

    /// Returns the gRPC service.
    pub fn server(http: HttpState) -> GrpcInferenceServiceServer<Inference> {
        // A prompt and a few numbers.
        GrpcInferenceServiceServer::new(Inference::new(http)).max_decoding_message_size(SMALL_BYTES)
    }

    fn is_ready(&self) -> bool {
        self.http.unready_reasons().is_empty()
    }

    async fn infer(
        &self,
        request: Request<wire::ModelInferRequest>,
    ) -> Result<Response<wire::ModelInferResponse>, Problem> {
        let http = &self.http;
        let open = http.enter(caller(), CancellationToken::new()).await?;
        let (metadata, mut extensions, request) = request.into_parts();
        extensions.insert(http.gateway.authenticator().or_unchecked(extensions.get()));
        let call = HttpRequest::of(metadata.into_headers(), &extensions, open);
        let selected =
            select(http, &call, &request.model_name, named(&request.model_version)).await?;
        let key = http.stored_key(&call, "", call.key(&request.encode_to_vec())?);
        let named = request.outputs.iter().map(|output| (output.name.as_str(), Form::Plain));
        let wanted = Wanted::of(&named.collect::<Vec<_>>(), Form::Plain)?;
        let tensors = Tensors::of_message(&request)?;
        let mut order = order(http, tensors, selected, key)?;
        let parameters = request.parameters.iter().map(|(name, it)| (name.clone(), to_json(it)));
        apply_parameters(http, &call, parameters.collect(), &mut order).await?;
        let Drawn { job, pictures, accepted } = drawn(http, &call, order).await?;
        let mut told = HeaderMap::new();
        headers::tell_job(http, &job, &mut told);
        headers::tell_replayed(&accepted, &mut told);
        let answer = answer(http, &request, &job, pictures, &wanted);
        let mut response = Response::new(answer);
        *response.metadata_mut() = MetadataMap::from_headers(told);
        if let Some(open) = call.open {
            let http = http.clone();
            let held = move |body| http.hold_message(body, open.clone());
            response.extensions_mut().insert(Holding::new(held));
        }
        Ok(response)
    }
}

/// A version that was asked for; clients that know of none leave it empty.
fn named(version: &str) -> Option<&str> {
    Some(version).filter(|version| !version.is_empty())
}

/// Of two outputs those that are wanted.
fn chosen<T>(outputs: [T; 2], wanted: [bool; 2]) -> Vec<T> {
    outputs
        .into_iter()
        .zip(wanted)
        .filter_map(|(output, wanted)| wanted.then_some(output))
        .collect()
}

fn answer(
    http: &HttpState,
    request: &wire::ModelInferRequest,
    job: &Job,
    pictures: Vec<Bytes>,
    wanted: &Wanted,
) -> wire::ModelInferResponse {
    let (count, seeds) = (pictures.len(), seeds_of(job, pictures.len()));
    let output = |(name, datatype, _): (&str, &str, i64)| InferOutputTensor {
        name: name.to_owned(),
        datatype: datatype.to_owned(),
        shape: vec![count as i64],
        ..InferOutputTensor::default()
    };
    let [mut image, mut seed] = OUTPUTS.map(output);
    let (mut raw, wanted) = (Vec::new(), [wanted.image.is_some(), wanted.seed.is_some()]);
    if request.raw_input_contents.is_empty() {
        let seeds = seeds.iter().map(|seed| *seed as i64).collect();
        let contents = wire::InferTensorContents::default;
        image.contents = Some(wire::InferTensorContents { bytes_contents: pictures, ..contents() });
        seed.contents = Some(wire::InferTensorContents { int64_contents: seeds, ..contents() });
    } else {
        let seeds: Vec<u8> = seeds.iter().flat_map(|seed| seed.to_le_bytes()).collect();
        raw = chosen([bytes_tensor(&pictures).into(), seeds.into()], wanted);
    }
    let warnings = warnings_parameter(job).map(|text| {
        let parameter_choice = Some(wire::infer_parameter::ParameterChoice::StringParam(text));
        ("warnings".to_owned(), wire::InferParameter { parameter_choice })
    });
    wire::ModelInferResponse {
        model_name: request.model_name.clone(),
        model_version: version_of(&http.gateway.models.model_of(job)),
        id: request.id.clone(),
        outputs: chosen([image, seed], wanted),
        raw_output_contents: raw,
        parameters: warnings.into_iter().collect(),
    }
}

#[tonic::async_trait]
impl GrpcInferenceService for Inference {
    async fn server_live(
        &self,
        _request: Request<wire::ServerLiveRequest>,
    ) -> Result<Response<wire::ServerLiveResponse>, Status> {
        Ok(Response::new(wire::ServerLiveResponse { live: true }))
    }

    async fn server_ready(
        &self,
        _request: Request<wire::ServerReadyRequest>,
    ) -> Result<Response<wire::ServerReadyResponse>, Status> {
        Ok(Response::new(wire::ServerReadyResponse { ready: self.is_ready() }))
    }

    async fn model_ready(
        &self,
        request: Request<wire::ModelReadyRequest>,
    ) -> Result<Response<wire::ModelReadyResponse>, Status> {
        let wire::ModelReadyRequest { name, version } = request.into_inner();
        // A model that is not here is not ready, as Triton has it.
        let is_here = check(&self.http, &name, named(&version)).is_ok();
        Ok(Response::new(wire::ModelReadyResponse { ready: is_here && self.is_ready() }))
    }

    async fn server_metadata(
        &self,
        _request: Request<wire::ServerMetadataRequest>,
    ) -> Result<Response<wire::ServerMetadataResponse>, Status> {
        Ok(Response::new(wire::ServerMetadataResponse {
            name: SERVER.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            extensions: EXTENSIONS.map(str::to_owned).into(),
        }))
    }

    async fn model_metadata(
        &self,
        request: Request<wire::ModelMetadataRequest>,
    ) -> Result<Response<wire::ModelMetadataResponse>, Status> {
        let wire::ModelMetadataRequest { name, version } = request.into_inner();
        check(&self.http, &name, named(&version)).map_err(|problem| problem.grpc())?;
        let tensor = |(name, datatype, length): (&str, &str, i64)| TensorMetadata {
            name: name.to_owned(),
            datatype: datatype.to_owned(),
            shape: vec![length],
        };
        Ok(Response::new(wire::ModelMetadataResponse {
            versions: versions_of(&self.http, &name),
            name,
            platform: SERVER.to_owned(),
            inputs: INPUTS.map(tensor).into(),
            outputs: OUTPUTS.map(tensor).into(),
        }))
    }

    async fn model_infer(
        &self,
        request: Request<wire::ModelInferRequest>,
    ) -> Result<Response<wire::ModelInferResponse>, Status> {
        self.infer(request).await.map_err(|problem| problem.grpc())
    }
}

fn to_json(parameter: &wire::InferParameter) -> serde_json::Value {
    use wire::infer_parameter::ParameterChoice as Choice;
    match parameter.parameter_choice.clone() {
        None => serde_json::Value::Null,
        Some(Choice::BoolParam(flag)) => flag.into(),
        Some(Choice::Int64Param(number)) => number.into(),
        Some(Choice::Uint64Param(number)) => number.into(),
        // As text, since JSON has no NaN.
        Some(Choice::DoubleParam(number)) => number.to_string().into(),
        Some(Choice::StringParam(text)) => text.into(),
    }
}
