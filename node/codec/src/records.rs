//! Records that commands and snapshots share: authors, settings.

use super::DecodeError;
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::setting_value::Value;
use atelier_state::{Author, SettingChange, SettingValue};
use atelier_state::{Node, NodeId};

/// Encodes the author of an admin action.
pub fn author_to_proto(author: &Author) -> pb::Author {
    pb::Author { who: author.who.clone(), why: author.why.clone(), at_ms: author.at_ms }
}

/// Decodes the author of an admin action.
pub fn author_from_proto(author: Option<pb::Author>) -> Author {
    let pb::Author { who, why, at_ms } = author.unwrap_or_default();
    Author { who, why, at_ms }
}

/// Encodes a change of one setting.
pub fn change_to_proto(change: &SettingChange) -> pb::SettingChange {
    let value = change.value.map(value_to_proto);
    pb::SettingChange { key: change.key.clone(), value, version: 0 }
}

/// Decodes a change of one setting.
pub fn change_from_proto(change: pb::SettingChange) -> Result<SettingChange, DecodeError> {
    let value = change.value.map(value_from_proto).transpose()?;
    Ok(SettingChange { key: change.key, value })
}

/// Encodes the value of a setting.
pub fn value_to_proto(value: SettingValue) -> pb::SettingValue {
    let value = match value {
        SettingValue::Number(number) => Value::Number(number),
        SettingValue::Flag(flag) => Value::Flag(flag),
    };
    pb::SettingValue { value: Some(value) }
}

/// Decodes the value of a setting.
pub fn value_from_proto(value: pb::SettingValue) -> Result<SettingValue, DecodeError> {
    match value.value {
        Some(Value::Number(number)) => Ok(SettingValue::Number(number)),
        Some(Value::Flag(flag)) => Ok(SettingValue::Flag(flag)),
        None => Err(DecodeError::missing("setting.value").newer()),
    }
}

/// Encodes a node's record.
pub fn node_to_proto(id: NodeId, node: &Node) -> pb::NodeRecord {
    pb::NodeRecord {
        node: id.0,
        address: node.address.clone(),
        incarnation: node.incarnation,
        slots: node.slots,
        class: node.class.clone(),
        model: node.model.to_string(),
        witness: node.witness,
        draining: node.draining,
        labels: node.labels.clone(),
        serves: node.serves.as_deref().map(str::to_owned),
    }
}

/// Decodes a node's record.
pub fn node_from_proto(node: pb::NodeRecord) -> (NodeId, Node) {
    let record = Node {
        address: node.address,
        incarnation: node.incarnation,
        slots: node.slots,
        class: node.class,
        model: node.model.into(),
        witness: node.witness,
        draining: node.draining,
        labels: node.labels,
        serves: node.serves.map(Into::into),
    };
    (NodeId(node.node), record)
}
