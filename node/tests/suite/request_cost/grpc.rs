//! Sends hostile values in every list, map and string that a client's gRPC message can have.

use super::Subject;
use crate::support::PATIENCE;
use atelier_proto::DESCRIPTORS;
use atelier_proto::client::v1 as wire;
use bytes::{Buf, BufMut};
use prost::Message;
use prost::encoding::encode_varint;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// The only RPC of the nodes' own services that needs no node credential.
const JOIN: &str = "/atelier.peer.v1.Peer/Join";
const BATCH: &str = "/atelier.client.v1.Atelier/SubmitBatch";
/// KServe's messages are limited to 64 KiB, so they meet the limit on bytes first.
const INFER: &str = "/inference.GRPCInferenceService/ModelInfer";
const MILLION: usize = 1_000_000;
/// Just within the limit on entries, so that the handler gets them.
const MANY: usize = 30_000;
const STATUS_BYTES_MAX: usize = 3 * 1024;

/// Passes messages as they are.
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining()).to_vec()))
    }
}

/// Sends one message to an RPC of any kind, and returns the first message of its response.
async fn call(address: String, path: &str, message: Vec<u8>) -> Result<Vec<u8>, Status> {
    // A node closes a connection on which many requests were refused before their end.
    let channel = Channel::from_shared(address).unwrap().timeout(PATIENCE).connect().await;
    let mut client = tonic::client::Grpc::new(channel.unwrap());
    client.ready().await.unwrap();
    let request = Request::new(tokio_stream::iter([message]));
    let mut response = client.streaming(request, path.parse().unwrap(), Raw).await?.into_inner();
    Ok(response.message().await?.unwrap_or_default())
}

async fn send(
    subject: &mut Subject,
    path: &str,
    case: &str,
    message: Vec<u8>,
) -> Result<Vec<u8>, Status> {
    let (case, address) = (format!("{path} {case}"), subject.cluster.address(1));
    let response = subject.measure(&case, message.len(), call(address, path, message)).await;
    if let Err(status) = &response {
        subject.check_length(&case, status.message().len(), STATUS_BYTES_MAX);
        if [Code::Unknown, Code::Internal, Code::Cancelled].contains(&status.code()) {
            subject.broken.push(format!("{case}: {status}"));
        }
    }
    response
}

fn delimited(number: i32, value: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_varint(((number as u64) << 3) | 2, &mut bytes);
    encode_varint(value.len() as u64, &mut bytes);
    bytes.extend_from_slice(value);
    bytes
}

fn small_job(prompt: String) -> wire::TextToImage {
    wire::TextToImage { prompt, width: 64, height: 64, steps: 1, ..Default::default() }
}

fn find<'a>(files: &'a FileDescriptorSet, name: &str) -> &'a DescriptorProto {
    let found = files.file.iter().find_map(|file| {
        let mut parts = name.strip_prefix(&format!(".{}.", file.package()))?.split('.');
        let outermost = parts.next()?;
        let outer = file.message_type.iter().find(|it| it.name() == outermost)?;
        parts.try_fold(outer, |outer, part| outer.nested_type.iter().find(|it| it.name() == part))
    });
    found.unwrap()
}

/// Lists every field that a message type has at any depth, each behind the fields that lead to it.
fn chains<'a>(files: &'a FileDescriptorSet, name: &str) -> Vec<Vec<&'a FieldDescriptorProto>> {
    let mut all = Vec::new();
    for field in &find(files, name).field {
        all.push(vec![field]);
        if field.r#type() == Type::Message {
            let inner = chains(files, field.type_name());
            all.extend(inner.into_iter().map(|chain| [vec![field], chain].concat()));
        }
    }
    all
}

/// Encodes a list of empty values, or of numbers that are no value of any enum.
fn entries(field: &FieldDescriptorProto, count: usize) -> Vec<u8> {
    let packed = |width: usize| delimited(field.number(), &vec![99; count * width]);
    match field.r#type() {
        Type::Message | Type::String | Type::Bytes => delimited(field.number(), &[]).repeat(count),
        Type::Float | Type::Fixed32 | Type::Sfixed32 => packed(4),
        Type::Double | Type::Fixed64 | Type::Sfixed64 => packed(8),
        _ => packed(1),
    }
}

/// Returns the hostile encodings of a field, each with its name and whether it must be refused.
fn hostile(field: &FieldDescriptorProto) -> Vec<(&'static str, Vec<u8>, bool)> {
    let mut cases = Vec::new();
    if field.label() == Label::Repeated {
        cases.push(("a million entries", entries(field, MILLION), true));
        cases.push(("many entries", entries(field, MANY), false));
    }
    if [Type::String, Type::Bytes].contains(&field.r#type()) {
        // An escaped DEL has six characters.
        cases.push(("60 KB", delimited(field.number(), &vec![b'x'; 60_000]), false));
        cases.push(("1 MB of DEL", delimited(field.number(), &vec![0x7F; MILLION]), false));
    }
    cases
}

/// Nests a value in its parents. A job is otherwise valid, so that its value is looked at.
fn nested(parents: &[&FieldDescriptorProto], value: Vec<u8>) -> Vec<u8> {
    parents.iter().rev().fold(value, |value, parent| {
        let is_job = parent.type_name().ends_with(".TextToImage");
        let valid = if is_job { small_job("a cat".into()).encode_to_vec() } else { Vec::new() };
        delimited(parent.number(), &[valid, value].concat())
    })
}

/// Lists the path and the request type of each RPC that clients call.
fn rpcs(files: &FileDescriptorSet) -> Vec<(String, &str)> {
    let mut rpcs = Vec::new();
    for file in &files.file {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                if file.package() != "atelier.peer.v1" || path == JOIN {
                    rpcs.push((path, method.input_type()));
                }
            }
        }
    }
    rpcs
}

#[tokio::test(flavor = "multi_thread")]
async fn every_field_of_every_rpc_has_a_bounded_cost() {
    let (mut subject, files) = (Subject::start().await, FileDescriptorSet::decode(DESCRIPTORS));
    let files = files.unwrap();
    for (path, input) in rpcs(&files) {
        for chain in chains(&files, input) {
            let (field, parents) = chain.split_last().unwrap();
            let names: Vec<_> = chain.iter().map(|field| field.name()).collect();
            for (name, value, is_over_limit) in hostile(field) {
                let case = format!("{}: {name}", names.join("."));
                let response = send(&mut subject, &path, &case, nested(parents, value)).await;
                let reply_bytes = response.as_ref().map_or(0, Vec::len);
                subject.check_length(&format!("{path} {case}"), reply_bytes, 16 * 1024);
                let is_refused = response.is_err_and(|status| {
                    path == INFER || status.message().contains("list and map entries")
                });
                if is_over_limit && !is_refused {
                    subject.broken.push(format!("{path} {case}: not refused on its count"));
                }
            }
        }
    }
    // A service that the descriptors lack, and whose errors repeat the requested symbol.
    let reflection = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let symbol = delimited(4, &vec![b'x'; MILLION]);
    let response = send(&mut subject, reflection, "symbol", symbol).await;
    assert!(response.unwrap_or_default().is_empty());
    subject.finish(300);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_prompts_that_expand_has_a_bounded_cost_and_reply() {
    let mut subject = Subject::start().await;
    let tags = "<lora:a>".repeat(1_000);
    let guidance = Some(wire::Guidance { scale: 2.0, negative_prompt: tags.clone() });
    let lora = wire::Lora { name: "猫".repeat(1_000), weight: 99.0, files: None };
    let images = [
        ("LoRA tags", small_job(format!("a cat {tags}"))),
        // Each tag is a warning. The steps are invalid, so that no job runs.
        ("warnings", wire::TextToImage { guidance, steps: 999, ..small_job("a cat".into()) }),
        ("faults", wire::TextToImage { loras: vec![lora; 5], ..small_job("a cat".into()) }),
    ];
    for (case, image) in images {
        let parameters = Some(wire::submit_request::Parameters::TextToImage(image));
        let jobs = vec![wire::SubmitRequest { parameters, ..Default::default() }; 1_000];
        let message = wire::SubmitBatchRequest { jobs }.encode_to_vec();
        // The client has the default limit of 4 MiB for the reply.
        let reply = send(&mut subject, BATCH, case, message).await.unwrap();
        assert_eq!(wire::SubmitBatchReply::decode(&reply[..]).unwrap().outcomes.len(), 1_000);
    }
    subject.finish(3);
}
