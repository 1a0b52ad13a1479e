//! Counts the entries and fields of gRPC messages while their bytes arrive.
//!
//! An empty list entry has two bytes on the wire and hundreds in memory. The counter refuses a
//! message before its last byte reaches the decoder, so its values are never built. It follows the
//! descriptors, and therefore covers every field that is added later. It holds none of the bytes.

use super::HEAD_BYTES;
use super::schema::{self, Content, Field};
use atelier_api::error::status;
use atelier_api::messages::Message;
use tonic::{Code, Status};

/// Entries of all lists and maps in one message. The largest batch has 21,000: 1,000 jobs with
/// 4 LoRAs and 16 warnings each.
const ENTRIES_MAX: u64 = 32_768;
/// Fields of one message at any depth, including unknown and overwritten ones. This bounds the time
/// to decode it. The largest batch has about 170,000.
const FIELDS_MAX: u64 = 262_144;

atelier_api::message_catalog! {
    // gRPC messages.
    pub(crate) message_too_many_entries(field, max) =
        "{field}: expected at most {max} list and map entries in one message, got more; split the \
         request";
    pub(crate) message_too_many_fields(max) =
        "expected at most {max} fields in one message, got more; split the request";
    pub(crate) message_malformed() =
        "expected an uncompressed proto3 message, got something else; generate the client from \
         this server's .proto files";
}

/// Follows the messages of one call.
pub(super) struct Counter {
    request: Content,
    /// The part of a message's length prefix that has arrived.
    head: Vec<u8>,
    /// The values that enclose the next byte, outermost first, each with the offset of its end.
    open: Vec<(Content, u64)>,
    progress: Progress,
}

/// The position and the counts within one message.
#[derive(Default)]
struct Progress {
    offset: u64,
    /// Bytes to pass over before the next varint.
    skip: u64,
    next: Varint,
    /// The part of the next varint that has arrived, and its number of bits.
    value: u64,
    bits: u32,
    entries: u64,
    fields: u64,
    /// The field of the latest entry.
    list: &'static str,
    is_malformed: bool,
}

/// The meaning of a varint.
#[derive(Clone, Copy, Default)]
enum Varint {
    /// A field's key, or an entry of a packed list.
    #[default]
    First,
    Number,
    Length(Option<&'static Field>),
}

impl Counter {
    pub(super) fn new(path: &str) -> Counter {
        let (head, open) = (Vec::new(), Vec::new());
        Counter { request: schema::request(path), head, open, progress: Progress::default() }
    }

    /// Follows the next bytes, and returns the length of the longest message that ends in them.
    ///
    /// # Errors
    /// INVALID_ARGUMENT as soon as a limit is exceeded, and at the end of a malformed message.
    pub(super) fn pass(&mut self, mut bytes: &[u8]) -> Result<u64, Status> {
        let mut longest = 0;
        while let Some(&byte) = bytes.first() {
            let used = self.progress.skip.clamp(1, bytes.len() as u64);
            bytes = &bytes[used as usize..];
            self.progress.offset += used;
            if self.open.is_empty() {
                self.read_head(byte);
            } else if self.progress.skip > 0 {
                self.progress.skip -= used;
            } else if self.read(byte).is_none() {
                self.give_up();
            }
            self.check_counts().map_err(invalid)?;
            if self.close_values() {
                if self.progress.is_malformed {
                    return Err(invalid(message_malformed()));
                }
                longest = longest.max(self.progress.offset);
            }
        }
        Ok(longest)
    }

    fn read_head(&mut self, byte: u8) {
        self.head.push(byte);
        let Ok([is_compressed, length @ ..]) = <[u8; HEAD_BYTES]>::try_from(&self.head[..]) else {
            return;
        };
        self.head.clear();
        self.progress = Progress::default();
        self.open.push((self.request, u32::from_be_bytes(length).into()));
        // No service accepts compression. One that did would need its messages counted afterwards.
        if is_compressed != 0 {
            self.give_up();
        }
    }

    /// Reads one byte of a varint; `None` if the message is malformed.
    fn read(&mut self, byte: u8) -> Option<()> {
        let (&(content, end), at) = (self.open.last()?, &mut self.progress);
        at.value |= u64::from(byte & 0x7F).checked_shl(at.bits)?;
        at.bits += 7;
        if byte >= 0x80 {
            return Some(());
        }
        at.bits = 0;
        let (value, left) = (std::mem::take(&mut at.value), end - at.offset);
        match (std::mem::take(&mut at.next), content) {
            (Varint::First, Content::Fields(message)) => at.read_key(message, value)?,
            (Varint::First, _) => at.entries += 1,
            (Varint::Number, _) => {}
            (Varint::Length(_), _) if value > left => return None,
            (Varint::Length(None), _) => at.skip = value,
            (Varint::Length(Some(field)), _) => match field.content {
                Content::Fields(_) | Content::Varints => {
                    self.open.push((field.content, at.offset + value));
                }
                Content::Fixed(width) => {
                    at.entries += value / width;
                    at.skip = value;
                }
                Content::Opaque => at.skip = value,
            },
        }
        (at.skip <= left).then_some(())
    }

    /// Closes the values that end here, and returns whether the message is one of them.
    fn close_values(&mut self) -> bool {
        while self.open.last().is_some_and(|(_, end)| *end == self.progress.offset) {
            if self.progress.bits > 0 || !matches!(self.progress.next, Varint::First) {
                self.give_up();
                continue;
            }
            self.open.pop();
            if self.open.is_empty() {
                return true;
            }
        }
        false
    }

    /// Passes over the rest of a malformed message. The decoder first checks its announced length.
    fn give_up(&mut self) {
        self.open.truncate(1);
        let offset = self.progress.offset;
        let skip = self.open.first().map_or(0, |(_, end)| end - offset);
        self.progress = Progress { offset, skip, is_malformed: true, ..Progress::default() };
    }

    fn check_counts(&self) -> Result<(), Message> {
        if self.progress.entries > ENTRIES_MAX {
            return Err(message_too_many_entries(self.progress.list, ENTRIES_MAX));
        }
        if self.progress.fields > FIELDS_MAX {
            return Err(message_too_many_fields(FIELDS_MAX));
        }
        Ok(())
    }
}

impl Progress {
    /// Source: protobuf.dev/programming-guides/encoding, "Message Structure".
    fn read_key(&mut self, message: usize, key: u64) -> Option<()> {
        let (field, wire_type) = (schema::field(message, key >> 3), key & 7);
        match wire_type {
            _ if key >> 3 == 0 => return None,
            0 => self.next = Varint::Number,
            1 => self.skip = 8,
            2 => self.next = Varint::Length(field),
            5 => self.skip = 4,
            // Groups do not exist in proto3.
            _ => return None,
        }
        self.fields += 1;
        if let Some(field) = field.filter(|field| field.is_repeated) {
            let is_number = matches!(field.content, Content::Varints | Content::Fixed(_));
            let is_packed = is_number && wire_type == 2;
            self.entries += u64::from(!is_packed);
            self.list = &field.name;
        }
        Some(())
    }
}

fn invalid(message: Message) -> Status {
    status(Code::InvalidArgument, message, None, None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_proto::client::v1 as wire;
    use atelier_proto::inference::v2 as inference;
    use prost::Message as _;

    const LIST: &str = "/atelier.client.v1.Atelier/ListJobs";
    const BATCH: &str = "/atelier.client.v1.Atelier/SubmitBatch";
    const MOST: usize = ENTRIES_MAX as usize;

    fn framed(message: &[u8]) -> Vec<u8> {
        [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
    }

    /// Returns the refusal, which must not depend on how the bytes are split into frames.
    fn refusal(path: &str, stream: &[u8]) -> Option<String> {
        let [first, second] = [7, stream.len()].map(|cut| {
            let mut counter = Counter::new(path);
            let status = stream.chunks(cut).find_map(|bytes| counter.pass(bytes).err())?;
            assert_eq!(status.code(), Code::InvalidArgument);
            Some(status.message().to_owned())
        });
        assert_eq!(first, second);
        first
    }

    #[track_caller]
    fn check_limit(path: &str, field: &str, with_entries: impl Fn(usize) -> Vec<u8>) {
        // Each message of a stream has its own count.
        assert_eq!(refusal(path, &framed(&with_entries(MOST)).repeat(2)), None);
        let expected = message_too_many_entries(field, ENTRIES_MAX).to_string();
        assert_eq!(refusal(path, &framed(&with_entries(MOST + 1))), Some(expected));
    }

    #[test]
    fn packed_unpacked_nested_and_map_entries_are_counted() {
        check_limit(LIST, "phases", |count| {
            wire::ListJobsRequest { phases: vec![300; count], ..Default::default() }.encode_to_vec()
        });
        check_limit(LIST, "phases", |count| [8, 9].repeat(count));
        check_limit(BATCH, "warnings", |count| {
            let warnings = vec![wire::Warning::default(); count / 2 - 1];
            let mut jobs = vec![wire::SubmitRequest { warnings, ..Default::default() }; 2];
            jobs[1].warnings.extend(vec![wire::Warning::default(); count % 2]);
            wire::SubmitBatchRequest { jobs }.encode_to_vec()
        });
        check_limit("/atelier.client.v1.Atelier/SetMember", "labels_set", |count| {
            let labels_set = (0..count).map(|at| (at.to_string(), String::new())).collect();
            wire::SetMemberRequest { labels_set, ..Default::default() }.encode_to_vec()
        });
        check_limit("/inference.GRPCInferenceService/ModelInfer", "fp32_contents", |count| {
            let fp32_contents = vec![1.0; count - 1];
            let contents = inference::InferTensorContents { fp32_contents, ..Default::default() };
            let input = inference::model_infer_request::InferInputTensor {
                contents: Some(contents),
                ..Default::default()
            };
            inference::ModelInferRequest { inputs: vec![input], ..Default::default() }
                .encode_to_vec()
        });
    }

    #[test]
    fn overwritten_and_unknown_fields_are_counted() {
        for field in [[2 << 3, 1], [15 << 3, 1]] {
            assert_eq!(refusal(LIST, &framed(&field.repeat(FIELDS_MAX as usize))), None);
            let refused = refusal(LIST, &framed(&field.repeat(FIELDS_MAX as usize + 1)));
            assert_eq!(refused, Some(message_too_many_fields(FIELDS_MAX).to_string()));
        }
    }

    /// Encodes every field of a type, and each list with the most entries that a job may have.
    fn filled(message: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (number, field) in (1..100).filter_map(|at| Some((at, schema::field(message, at)?))) {
            let (wire_type, value) = match field.content {
                Content::Fields(inner) => {
                    let (inner, mut value) = (filled(inner), Vec::new());
                    prost::encode_length_delimiter(inner.len(), &mut value).expect("it grows");
                    (2, [value, inner].concat())
                }
                Content::Varints => (0, vec![1]),
                Content::Fixed(width) => (if width == 4 { 5 } else { 1 }, vec![1; width as usize]),
                Content::Opaque => (2, vec![1, b'a']),
            };
            let count = match field.name.as_str() {
                "jobs" => 1_000,
                "loras" => atelier_engine::text_to_image::LORAS_MAX,
                "warnings" => atelier_state::limits::WARNINGS_MAX,
                _ => 1,
            };
            for _ in 0..count {
                prost::encoding::encode_varint((number << 3) | wire_type, &mut bytes);
                bytes.extend(&value);
            }
        }
        bytes
    }

    #[test]
    fn the_largest_batch_passes() {
        let Content::Fields(batch) = schema::request(BATCH) else { panic!("it is a message") };
        let bytes = filled(batch);
        assert_eq!(wire::SubmitBatchRequest::decode(&bytes[..]).expect("valid").jobs.len(), 1_000);
        let passed = Counter::new(BATCH).pass(&framed(&bytes)).expect("within the limits");
        assert_eq!(passed, bytes.len() as u64);
    }

    #[test]
    fn what_cannot_be_counted_never_reaches_the_decoder() {
        let messages: [&[u8]; 7] = [
            &[0, 0],
            &[10],
            &[10, 5, 0],
            // A field that reaches beyond the job that contains it, and a job that ends in a key.
            &[10, 2, 10, 2, 10, 0],
            &[10, 1, 32, 10, 0],
            &[123, 124],
            &[0xFF; 12],
        ];
        let malformed = Some(message_malformed().to_string());
        for message in messages {
            assert_eq!(refusal(BATCH, &framed(message)), malformed, "{message:?}");
        }
        assert_eq!(refusal(BATCH, &[1, 0, 0, 0, 2, 10, 0]), malformed);
        assert_eq!(refusal(BATCH, &[framed(&[]), framed(&[10, 0])].concat()), None);
    }
}
