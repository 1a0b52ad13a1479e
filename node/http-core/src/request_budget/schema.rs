//! The shape of each RPC's request, read from the protobuf descriptors.

use atelier_proto::DESCRIPTORS;
use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// What a length-delimited value of a field contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// The fields of the message type with this index.
    Fields(usize),
    /// Packed varints.
    Varints,
    /// Packed numbers of this many bytes.
    Fixed(u64),
    /// A string, bytes, or the value of an unknown field.
    Opaque,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) content: Content,
    /// Also true for a map.
    pub(super) is_repeated: bool,
}

struct Schema {
    /// The fields of each message type, by number.
    messages: Vec<BTreeMap<u64, Field>>,
    /// The request type of each RPC, by path.
    requests: BTreeMap<String, usize>,
}

/// A type without known fields, for the health and reflection services. Their messages are small.
const UNKNOWN_TYPE: usize = 0;

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(DESCRIPTORS).expect("the build wrote them").file;
    let unknown = DescriptorProto::default();
    let mut types = vec![(String::new(), &unknown)];
    for file in &files {
        collect(&format!(".{}", file.package()), &file.message_type, &mut types);
    }
    let index = |name: &str| types.iter().position(|it| it.0 == name).expect("types resolve");
    let mut requests = BTreeMap::new();
    for file in &files {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                requests.insert(path, index(method.input_type()));
            }
        }
    }
    let messages = types.iter().map(|(_, message)| {
        message.field.iter().map(|it| (it.number() as u64, describe(it, index))).collect()
    });
    Schema { messages: messages.collect(), requests }
});

/// Returns the content of the messages that are sent to a path.
pub(super) fn request(path: &str) -> Content {
    Content::Fields(SCHEMA.requests.get(path).copied().unwrap_or(UNKNOWN_TYPE))
}

pub(super) fn field(message: usize, number: u64) -> Option<&'static Field> {
    SCHEMA.messages[message].get(&number)
}

/// Lists message types and those nested in them, with their full names.
fn collect<'a>(
    scope: &str,
    messages: &'a [DescriptorProto],
    types: &mut Vec<(String, &'a DescriptorProto)>,
) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        collect(&name, &message.nested_type, types);
        types.push((name, message));
    }
}

fn describe(field: &FieldDescriptorProto, index: impl Fn(&str) -> usize) -> Field {
    let content = match field.r#type() {
        Type::Message => Content::Fields(index(field.type_name())),
        Type::String | Type::Bytes | Type::Group => Content::Opaque,
        Type::Float | Type::Fixed32 | Type::Sfixed32 => Content::Fixed(4),
        Type::Double | Type::Fixed64 | Type::Sfixed64 => Content::Fixed(8),
        _ => Content::Varints,
    };
    Field { name: field.name().to_owned(), content, is_repeated: field.label() == Label::Repeated }
}
