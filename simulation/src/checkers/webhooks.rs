//! A job's committed end is delivered at least once, with its tenant's signature. Until the
//! receiver has acknowledged it, the job is neither marked as delivered nor purged.

use super::ensure;
use atelier_state::webhooks::Delivery;
use atelier_state::{Command, JobId, LogIndex, Reply, State};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use std::collections::BTreeMap;
use tonic::codegen::http::HeaderMap;

/// A request that the receiver has got. Its times are the newest index that any node had applied.
#[derive(Clone, Debug)]
pub(crate) struct Received {
    pub(crate) job: JobId,
    /// The `type` in its body.
    pub(crate) kind: String,
    pub(crate) sent: LogIndex,
    /// `None` unless the sender has got a successful response.
    pub(crate) acknowledged: Option<LogIndex>,
}

/// Compares a log with the receiver's requests.
#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    received: Vec<Received>,
    /// The jobs that await a delivery, each with the index of its acceptance or redelivery.
    pending: BTreeMap<JobId, LogIndex>,
    /// The index at which a job with a webhook has ended, by job and type of event.
    ends: BTreeMap<(JobId, String), LogIndex>,
}

impl Deliveries {
    pub(crate) fn new(received: Vec<Received>) -> Deliveries {
        Deliveries { received, ..Deliveries::default() }
    }

    /// Checks an applied command, and names what it did to the webhooks.
    ///
    /// # Errors
    /// A job was purged or marked before the receiver had acknowledged it.
    pub(crate) fn see(
        &mut self,
        (command, reply): (&Command, &Reply),
        after: &State,
    ) -> Result<Option<String>, String> {
        let (index, action, mut event) = (after.applied(), command.action(), None);
        match (action, reply) {
            (_, Reply::Submitted { job, duplicate: false, .. }) => {
                self.pending.extend(after.webhook(*job).map(|_| (*job, index)));
            }
            (Command::SetDelivery(set), Reply::Done)
                if set.delivery == Delivery::Requested
                    && after.webhook(set.job).is_some_and(|it| it.round == index) =>
            {
                self.pending.insert(set.job, index);
                event = Some("a redelivery is requested".to_owned());
            }
            _ => {}
        }
        for (id, round) in self.pending.clone() {
            let Some((job, webhook)) = after.job(id).zip(after.webhook(id)) else {
                ensure(matches!(action, Command::Delete(_)), || {
                    format!("job {id} was purged, although its webhook is pending")
                })?;
                self.pending.remove(&id);
                event = Some("a deletion cancels a delivery".to_owned());
                continue;
            };
            let phase = job.phase.name();
            if job.phase.is_terminal() {
                self.ends.entry((id, format!("job.{phase}"))).or_insert(index);
            }
            if !webhook.delivery.is_pending() {
                let mut own = self.received.iter().filter(|it| it.job == id && it.sent >= round);
                ensure(own.any(|it| it.acknowledged.is_some_and(|at| at < index)), || {
                    format!("job {id} is marked {:?} before an acknowledgement", webhook.delivery)
                })?;
                self.pending.remove(&id);
                event = Some(format!("a {phase} job is delivered"));
            } else if job.phase.is_terminal() && matches!(action, Command::Forget(_)) {
                event = Some("a pending webhook outlasts a purge".to_owned());
            }
        }
        Ok(event)
    }

    /// Checks the end of the log, given the jobs that were reported as accepted with a webhook.
    ///
    /// # Errors
    /// A job was not delivered, or a request announced an end that was not committed.
    pub(crate) fn finish(&self, accepted: &[JobId]) -> Result<(), String> {
        for Received { job, kind, sent, .. } in &self.received {
            ensure(self.ends.get(&(*job, kind.clone())).is_some_and(|end| end <= sent), || {
                format!("{kind} was sent for job {job}, which had no such end at index {}", sent.0)
            })?;
        }
        let lost = accepted.iter().find(|id| self.ends.keys().all(|(job, _)| job != *id));
        let undelivered = lost.or(self.pending.keys().next());
        undelivered.map_or(Ok(()), |id| Err(format!("job {id} was never delivered")))
    }
}

/// Verifies a request as Standard Webhooks specifies, except for its age. Returns the job in its id.
pub(crate) fn verify(secret: &str, headers: &HeaderMap, body: &[u8]) -> Option<JobId> {
    let header = |name: &str| headers.get(name)?.to_str().ok();
    let key = STANDARD.decode(secret.strip_prefix("whsec_")?).ok()?;
    let (id, timestamp) = (header("webhook-id")?, header("webhook-timestamp")?);
    let signed = [format!("{id}.{timestamp}.").as_bytes(), body].concat();
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), &signed);
    let expected = format!("v1,{}", STANDARD.encode(tag));
    header("webhook-signature")?.split(' ').find(|it| *it == expected)?;
    id.strip_prefix("evt_")?.split('_').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::codegen::http::HeaderValue;

    #[test]
    fn only_a_committed_end_may_be_sent_and_no_webhook_may_be_dropped() {
        let job = JobId(1);
        let finish = |kind: &str, sent, accepted| {
            let (kind, sent) = (kind.to_owned(), LogIndex(sent));
            let mut checker =
                Deliveries::new(vec![Received { job, kind, sent, acknowledged: None }]);
            checker.ends.insert((job, "job.failed".to_owned()), LogIndex(7));
            checker.finish(&[accepted])
        };
        assert_eq!(finish("job.failed", 7, job), Ok(()));
        assert!(finish("job.failed", 6, job).is_err());
        assert!(finish("job.succeeded", 7, job).is_err());
        assert!(finish("job.failed", 7, JobId(2)).is_err());
    }

    #[test]
    fn a_signature_of_the_reference_library_verifies_only_with_its_secret_and_body() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("webhook-id", "evt_01JGZ0000000000000000000AB"),
            ("webhook-timestamp", "1798550000"),
            ("webhook-signature", "v1,fk2qEFd3QqdRypfy8NmD5N2ijHA2Jh40vw5s+LhUqz0="),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        let secret = format!("whsec_{}", STANDARD.encode(Vec::from_iter(0..32_u8)));
        let body = br#"{"type":"job.succeeded"}"#;
        assert!(verify(&secret, &headers, body).is_some());
        assert_eq!(verify(&secret, &headers, b"{}"), None);
        assert_eq!(verify("whsec_AAAA", &headers, body), None);
    }
}
