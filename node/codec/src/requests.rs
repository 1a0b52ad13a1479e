//! Encodes and decodes request ids, and the replies that the state keeps.

use super::DecodeError;
use super::reply::{reply_from_proto, reply_to_proto};
use atelier_proto::peer::v1 as pb;
use atelier_state::requests::RequestId;
use atelier_state::{LogIndex, Reply};

/// Encodes a reply that the state keeps.
pub fn applied_to_proto((id, reply): (&RequestId, &Reply)) -> pb::AppliedRequest {
    pb::AppliedRequest { id: Some(id_to_proto(*id)), reply: Some(reply_to_proto(reply)) }
}

/// Decodes a reply that the state keeps.
///
/// # Errors
/// If the id or the reply is missing or malformed.
pub fn applied_from_proto(applied: pb::AppliedRequest) -> Result<(RequestId, Reply), DecodeError> {
    let reply = applied.reply.ok_or_else(|| DecodeError::missing("request.reply"))?;
    Ok((id_from_proto(applied.id)?, reply_from_proto(reply)?))
}

pub(crate) fn id_to_proto(id: RequestId) -> pb::RequestId {
    pb::RequestId { since: id.since.0, nonce: id.nonce }
}

pub(crate) fn id_from_proto(id: Option<pb::RequestId>) -> Result<RequestId, DecodeError> {
    let id = id.ok_or_else(|| DecodeError::missing("request.id"))?;
    Ok(RequestId::new(LogIndex(id.since), id.nonce))
}
