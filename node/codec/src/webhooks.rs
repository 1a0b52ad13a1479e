//! Encodes and decodes webhooks and their commands.

use crate::command::{job, job_bytes};
use crate::{DecodeError, command_from_proto, command_to_proto};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::command::Command as Kind;
use atelier_state::webhooks::{Delivery, SetDelivery, Target, Webhook};
use atelier_state::{Command, LogIndex};

/// Encodes a job's webhook for a snapshot.
pub fn webhook_to_proto(webhook: &Webhook) -> pb::WebhookRecord {
    pb::WebhookRecord {
        url: webhook.target.url.to_string(),
        key: webhook.target.key,
        delivery: delivery_to_proto(webhook.delivery),
        round: webhook.round.0,
        requested_ms: webhook.requested_ms,
        changed_index: webhook.changed.0,
        is_repeat: webhook.is_repeat,
    }
}

/// Decodes a job's webhook.
///
/// # Errors
/// If its state is unknown.
pub fn webhook_from_proto(record: pb::WebhookRecord) -> Result<Webhook, DecodeError> {
    let mut webhook = Webhook::new(Target::new(record.url, record.key), LogIndex(record.round));
    webhook.delivery = delivery_from_proto(record.delivery)?;
    webhook.requested_ms = record.requested_ms;
    webhook.changed = LogIndex(record.changed_index);
    webhook.is_repeat = record.is_repeat;
    Ok(webhook)
}

pub(crate) fn submit_to_proto(target: &Target, command: &Command) -> Kind {
    let (url, command) = (target.url.to_string(), Some(Box::new(command_to_proto(command))));
    Kind::WithWebhook(Box::new(pb::WithWebhook { url, key: target.key, command }))
}

pub(crate) fn submit_from_proto(outer: pb::WithWebhook) -> Result<Command, DecodeError> {
    let command = command_from_proto(*outer.command.ok_or(DecodeError::missing("command"))?)?;
    Ok(Command::WithWebhook(Target::new(outer.url, outer.key), Box::new(command)))
}

pub(crate) fn set_to_proto(set: &SetDelivery) -> Kind {
    let (job, delivery) = (job_bytes(set.job), delivery_to_proto(set.delivery));
    Kind::SetDelivery(pb::SetDelivery { job, round: set.round.0, delivery, at_ms: set.at_ms })
}

pub(crate) fn set_from_proto(set: &pb::SetDelivery) -> Result<Command, DecodeError> {
    let (job, delivery) = (job("delivery.job", &set.job)?, delivery_from_proto(set.delivery)?);
    Ok(Command::SetDelivery(SetDelivery::new(job, LogIndex(set.round), delivery, set.at_ms)))
}

fn delivery_to_proto(delivery: Delivery) -> Option<pb::WebhookDelivery> {
    let [state, failure, status] = delivery.to_numbers();
    Some(pb::WebhookDelivery { state, failure, status })
}

fn delivery_from_proto(delivery: Option<pb::WebhookDelivery>) -> Result<Delivery, DecodeError> {
    let known = delivery.and_then(|it| Delivery::from_numbers([it.state, it.failure, it.status]));
    known.ok_or_else(|| DecodeError::missing("delivery"))
}
