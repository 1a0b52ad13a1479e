//! Reads and writes one-element tensors in JSON, binary and gRPC form.

use crate::error::{Fault, Problem};
use atelier_proto::inference::v2 as wire;
use bytes::Bytes;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The inputs of one call, by name.
pub(super) struct Tensors<'a>(BTreeMap<String, Tensor<'a>>);

struct Tensor<'a> {
    datatype: String,
    content: Content<'a>,
}

enum Content<'a> {
    Json(Value),
    Binary(&'a [u8]),
}

impl<'a> Tensors<'a> {
    /// Reads the inputs; the binary ones follow each other in their order.
    ///
    /// # Errors
    /// For a tensor of several elements, and for binary ones that are not there.
    pub(super) fn read(inputs: Option<&Value>, mut binary: &'a [u8]) -> Result<Self, Problem> {
        let mut tensors = BTreeMap::new();
        for input in inputs.and_then(Value::as_array).into_iter().flatten() {
            let text = |name: &str| input.get(name).and_then(Value::as_str).unwrap_or_default();
            let (name, datatype) = (text("name").to_owned(), text("datatype").to_owned());
            let shape = input.get("shape").and_then(Value::as_array).into_iter().flatten();
            check_shape(&name, shape.map(|length| length.as_i64().unwrap_or_default()))?;
            let size = input.pointer("/parameters/binary_data_size").and_then(Value::as_u64);
            let content = match size {
                None => {
                    Content::Json(only(&name, input.get("data").unwrap_or(&Value::Null))?.clone())
                }
                Some(size) => {
                    let at = usize::try_from(size).unwrap_or(usize::MAX);
                    let Some((own, rest)) = binary.split_at_checked(at) else {
                        let got = binary.len();
                        return Err(fault(&name, format!("{size} binary bytes, got {got}")));
                    };
                    binary = rest;
                    Content::Binary(own)
                }
            };
            tensors.insert(name, Tensor { datatype, content });
        }
        Ok(Tensors(tensors))
    }

    /// Reads the inputs of a message; where there are raw ones, there is one for each.
    ///
    /// # Errors
    /// For a tensor of several elements, and for another number of raw inputs.
    pub(super) fn of_message(request: &'a wire::ModelInferRequest) -> Result<Self, Problem> {
        let (inputs, raw) = (&request.inputs, &request.raw_input_contents);
        if !raw.is_empty() && raw.len() != inputs.len() {
            let (expected, got) = (inputs.len(), raw.len());
            let what = format!("{expected} raw contents, one per input, or none, got {got}");
            return Err(fault("raw_input_contents", what));
        }
        let mut tensors = BTreeMap::new();
        for (at, input) in inputs.iter().enumerate() {
            check_shape(&input.name, input.shape.iter().copied())?;
            let content = match raw.get(at) {
                Some(bytes) => Content::Binary(bytes),
                None => Content::Json(typed(input.contents.as_ref())),
            };
            let tensor = Tensor { datatype: input.datatype.clone(), content };
            tensors.insert(input.name.clone(), tensor);
        }
        Ok(Tensors(tensors))
    }

    /// Refuses what nobody has asked for.
    ///
    /// # Errors
    /// Names the first input that is not known.
    pub(super) fn end(self) -> Result<(), Problem> {
        match self.0.into_keys().next() {
            Some(name) => {
                let what = "one of the inputs in the model's metadata, got another";
                Err(fault(&name, what.to_owned()))
            }
            None => Ok(()),
        }
    }

    /// The text of a tensor of BYTES.
    ///
    /// # Errors
    /// For another type, and for what is no UTF-8.
    pub(super) fn text(&mut self, name: &str) -> Result<Option<String>, Problem> {
        let Some(tensor) = self.0.remove(name) else { return Ok(None) };
        let text = match &tensor.content {
            Content::Json(value) => value.as_str().map(str::to_owned),
            Content::Binary(bytes) => element(bytes).and_then(|e| String::from_utf8(e.into()).ok()),
        };
        match text.filter(|_| tensor.datatype == "BYTES") {
            Some(text) => Ok(Some(text)),
            None if tensor.datatype == "BYTES" => {
                Err(fault(name, "one UTF-8 string, got other BYTES".to_owned()))
            }
            None => Err(fault(name, format!("one string of BYTES, got {}", tensor.datatype))),
        }
    }

    /// The number of a tensor of integers; a negative one leaves it open.
    ///
    /// # Errors
    /// For another type.
    pub(super) fn number(&mut self, name: &str) -> Result<Option<u64>, Problem> {
        let Some(tensor) = self.0.remove(name) else { return Ok(None) };
        let number = match &tensor.content {
            Content::Json(value) => value.as_i64(),
            Content::Binary(bytes) => integer(&tensor.datatype, bytes),
        };
        let is_integer = tensor.datatype.contains("INT");
        match number.filter(|_| is_integer) {
            Some(number) => Ok(u64::try_from(number).ok()),
            None if is_integer => {
                let (most, got) = (i64::MAX, &tensor.datatype);
                Err(fault(name, format!("one integer of at most {most}, got another {got}")))
            }
            None => Err(fault(name, format!("one integer, got {}", tensor.datatype))),
        }
    }

    /// As [`Tensors::number`], of 32 bits.
    ///
    /// # Errors
    /// For another type, and for what is larger.
    pub(super) fn small(&mut self, name: &str) -> Result<Option<u32>, Problem> {
        let Some(number) = self.number(name)? else { return Ok(None) };
        match u32::try_from(number) {
            Ok(number) => Ok(Some(number)),
            Err(_) => Err(fault(name, format!("at most {}, got {number}", u32::MAX))),
        }
    }
}

pub(super) fn fault(name: &str, what: String) -> Problem {
    let message = format!("input {name:?}: expected {what}");
    Problem::invalid(vec![Fault { field: name.to_owned(), message, kind: "value_error" }])
}

/// A call draws one order, as the model's metadata say: several pictures of it are asked for by `images`.
fn several(name: &str, got: &str) -> Problem {
    fault(name, format!("one element, got {got}; send one request for each"))
}

/// Shape `[1]` and `[1, 1]` mean the same here.
fn check_shape(name: &str, shape: impl Iterator<Item = i64>) -> Result<(), Problem> {
    let shape: Vec<i64> = shape.collect();
    match shape.iter().all(|length| *length == 1) {
        true => Ok(()),
        false => Err(several(name, &format!("shape {shape:?}"))),
    }
}

/// The only element, however deep the lists are.
fn only<'a>(name: &str, mut value: &'a Value) -> Result<&'a Value, Problem> {
    while let Some(list) = value.as_array() {
        value = match list.as_slice() {
            [inner] => inner,
            all => return Err(several(name, &all.len().to_string())),
        };
    }
    Ok(value)
}

/// The first element of a tensor in a message, in whichever field it is; null where there is none that fits.
fn typed(contents: Option<&wire::InferTensorContents>) -> Value {
    let Some(contents) = contents else { return Value::Null };
    let text = contents.bytes_contents.first().map(|b| json!(std::str::from_utf8(b).ok()));
    let signed = contents.int64_contents.first().map(|number| json!(number));
    let unsigned = contents.uint64_contents.first().map(|number| json!(number));
    let small = contents.int_contents.first().map(|number| json!(number));
    let small_unsigned = contents.uint_contents.first().map(|number| json!(number));
    text.or(signed).or(unsigned).or(small).or(small_unsigned).unwrap_or_default()
}

/// The first element of a tensor of BYTES: its length, then itself.
fn element(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    rest.get(..usize::try_from(u32::from_le_bytes(*length)).ok()?)
}

fn integer(datatype: &str, bytes: &[u8]) -> Option<i64> {
    match datatype {
        "INT64" => Some(i64::from_le_bytes(bytes.try_into().ok()?)),
        "UINT64" => i64::try_from(u64::from_le_bytes(bytes.try_into().ok()?)).ok(),
        "INT32" => Some(i32::from_le_bytes(bytes.try_into().ok()?).into()),
        "UINT32" => Some(u32::from_le_bytes(bytes.try_into().ok()?).into()),
        "INT16" => Some(i16::from_le_bytes(bytes.try_into().ok()?).into()),
        "UINT16" => Some(u16::from_le_bytes(bytes.try_into().ok()?).into()),
        "INT8" => Some(i8::from_le_bytes(bytes.try_into().ok()?).into()),
        "UINT8" => Some(u8::from_le_bytes(bytes.try_into().ok()?).into()),
        _ => None,
    }
}

/// A tensor of BYTES, each element behind its length.
pub(super) fn bytes_tensor(elements: &[Bytes]) -> Vec<u8> {
    let mut tensor = Vec::new();
    for element in elements {
        let length = u32::try_from(element.len()).expect("artifacts are bounded far below");
        tensor.extend_from_slice(&length.to_le_bytes());
        tensor.extend_from_slice(element);
    }
    tensor
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn tensors_are_read_from_json_and_from_behind_it() {
        let inputs = json!([
            { "name": "prompt", "datatype": "BYTES", "shape": [1], "parameters": { "binary_data_size": 9 } },
            { "name": "seed", "datatype": "INT64", "shape": [1, 1], "data": [[7]] },
            { "name": "steps", "datatype": "INT32", "shape": [1], "parameters": { "binary_data_size": 4 } },
        ]);
        let binary = [&5_u32.to_le_bytes()[..], b"a cat", &9_i32.to_le_bytes()].concat();
        let mut tensors = Tensors::read(Some(&inputs), &binary).expect("read");
        assert_eq!(tensors.text("prompt").expect("text").as_deref(), Some("a cat"));
        assert_eq!(tensors.number("seed").expect("a number"), Some(7));
        assert_eq!(tensors.small("steps").expect("a number"), Some(9));
        assert_eq!(tensors.small("width").expect("open"), None);
    }

    #[test]
    fn messages_have_their_elements_typed_or_raw() {
        let input =
            |name: &str, datatype: &str, contents| wire::model_infer_request::InferInputTensor {
                name: name.to_owned(),
                datatype: datatype.to_owned(),
                contents: Some(contents),
                ..Default::default()
            };
        let (text, none) = (vec![Bytes::from_static(b"a cat")], wire::InferTensorContents::default);
        let prompt = wire::InferTensorContents { bytes_contents: text, ..none() };
        let steps = wire::InferTensorContents { int_contents: vec![9], ..none() };
        let inputs = vec![input("prompt", "BYTES", prompt), input("steps", "INT32", steps)];
        let mut request = wire::ModelInferRequest { inputs, ..Default::default() };
        let mut tensors = Tensors::of_message(&request).expect("read");
        assert_eq!(tensors.text("prompt").expect("text").as_deref(), Some("a cat"));
        assert_eq!(tensors.small("steps").expect("a number"), Some(9));
        request.raw_input_contents = vec![Bytes::from_static(b"\x05\0\0\0a dog")];
        let problem = Tensors::of_message(&request).err().expect("one is missing");
        assert!(problem.message.contains("expected 2 raw contents"), "{}", problem.message);
        request.raw_input_contents.push(Bytes::from_static(&[7, 0, 0, 0]));
        let mut tensors = Tensors::of_message(&request).expect("read");
        assert_eq!(tensors.text("prompt").expect("text").as_deref(), Some("a dog"));
        assert_eq!(tensors.small("steps").expect("a number"), Some(7));
        request.inputs[1].datatype = "INT16".to_owned();
        let cut = Tensors::of_message(&request).expect("read").small("steps");
        assert!(cut.is_err(), "four bytes are no INT16");
        request.raw_input_contents[1] = Bytes::from_static(&[7, 0]);
        let mut tensors = Tensors::of_message(&request).expect("read");
        assert_eq!(tensors.small("steps").expect("a number"), Some(7));
    }

    #[test]
    fn a_tensor_of_several_elements_is_refused_and_none_is_dropped() {
        let check = |input: Value, got: &str| {
            let problem = Tensors::read(Some(&json!([input])), b"").err().expect("two orders");
            let text = format!(
                "input \"prompt\": expected one element, got {got}; send one request for each"
            );
            assert_eq!(problem.message, text);
        };
        let both = json!(["a cat", "a dog"]);
        check(
            json!({ "name": "prompt", "datatype": "BYTES", "shape": [2], "data": both }),
            "shape [2]",
        );
        check(json!({ "name": "prompt", "datatype": "BYTES", "shape": [1], "data": both }), "2");
        check(json!({ "name": "prompt", "datatype": "BYTES", "data": [] }), "0");
        let input = wire::model_infer_request::InferInputTensor {
            name: "prompt".to_owned(),
            shape: vec![2, 1],
            ..Default::default()
        };
        let request = wire::ModelInferRequest { inputs: vec![input], ..Default::default() };
        let problem = Tensors::of_message(&request).err().expect("two orders");
        assert!(problem.message.contains("shape [2, 1]"), "{}", problem.message);
    }

    #[test]
    fn a_tensor_that_is_cut_or_of_another_type_is_told() {
        let cut = json!([{ "name": "prompt", "datatype": "BYTES", "parameters": { "binary_data_size": 9 } }]);
        let problem = Tensors::read(Some(&cut), b"abc").err().expect("cut");
        assert_eq!(problem.message, "input \"prompt\": expected 9 binary bytes, got 3");
        let float = json!([{ "name": "seed", "datatype": "FP32", "data": [1.5] }]);
        let problem = Tensors::read(Some(&float), b"").expect("read").number("seed");
        assert!(problem.expect_err("no integer").message.contains("one integer, got FP32"));
        let large = json!([{ "name": "seed", "datatype": "INT64", "data": [1_u64 << 63] }]);
        let problem = Tensors::read(Some(&large), b"").expect("read").number("seed");
        assert!(problem.expect_err("too large").message.contains("at most 9223372036854775807"));
        let (png, other) = (Bytes::from_static(b"png"), Bytes::new());
        assert_eq!(bytes_tensor(&[png, other]), b"\x03\0\0\0png\0\0\0\0");
    }
}
