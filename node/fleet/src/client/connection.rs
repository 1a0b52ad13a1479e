//! The connections to one permanent node, and the credentials on their requests.

use super::{Credential, WorkerEnd, WorkerParts};
use atelier_net::channel_pool::MESSAGE_BYTES_MAX;
use atelier_ports::{Clock, Dial, Line, Purpose};
use atelier_proto::credentials::{NODE_CREDENTIAL, node_credential};
use atelier_proto::metadata::{WORKER, WORKER_KEY};
use atelier_proto::peer::v1::workers_client::WorkersClient;
use atelier_proto::transfer::Transfer;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Code, Request, Status};

/// An unused connection is replaced after this long, because a NAT may have dropped it silently.
const IDLE_MAX: Duration = Duration::from_secs(60);

pub(super) type Client = WorkersClient<InterceptedService<Line, Dialer>>;

/// Opens connections, and adds the worker's credentials to their requests.
#[derive(Clone)]
pub(super) struct Dialer {
    dial: Arc<dyn Dial>,
    clock: Arc<dyn Clock>,
    credential: Option<(&'static str, AsciiMetadataValue)>,
    /// Set when the worker has enrolled.
    identity: Arc<OnceLock<AsciiMetadataValue>>,
}

/// One connection for each purpose, opened at its first use and closed when this is dropped.
pub(super) struct Connection {
    pub(super) address: String,
    pub(super) dialer: Dialer,
    lines: Mutex<BTreeMap<Purpose, OpenLine>>,
}

#[derive(Clone)]
struct OpenLine {
    line: Line,
    used_at: Duration,
    /// Knows the speed of the link.
    transfer: Transfer,
}

impl Dialer {
    pub(super) fn new(parts: &WorkerParts, credential: &Credential) -> Result<Dialer, WorkerEnd> {
        let malformed = || {
            let text = "the worker key is malformed; create a token with `atelier worker token`";
            WorkerEnd::Refused(text.to_owned())
        };
        let credential = match credential {
            Credential::Key(key) => Some((WORKER_KEY, secret(key).ok_or_else(malformed)?)),
            Credential::ClusterToken(token) if token.is_empty() => None,
            Credential::ClusterToken(token) => {
                Some((NODE_CREDENTIAL, secret(&node_credential(token)).expect("hexadecimal")))
            }
        };
        let (dial, clock) = (parts.dial.clone(), parts.clock.clone());
        Ok(Dialer { dial, clock, credential, identity: Arc::default() })
    }

    /// Adds the worker's id to all further requests, also on the connections that exist.
    pub(super) fn identify(&self, node: u64, nonce: u64) {
        self.identity.get_or_init(|| secret(&format!("{node}:{nonce}")).expect("decimal"));
    }

    pub(super) fn connect(&self, address: &str) -> Arc<Connection> {
        let (address, dialer) = (address.to_owned(), self.clone());
        Arc::new(Connection { address, dialer, lines: Mutex::default() })
    }
}

impl Interceptor for Dialer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let identity = self.identity.get().map(|identity| (WORKER, identity.clone()));
        for (name, value) in self.credential.clone().into_iter().chain(identity) {
            request.metadata_mut().insert(name, value);
        }
        Ok(request)
    }
}

impl Connection {
    pub(super) fn client(&self, purpose: Purpose) -> Result<Client, Status> {
        Ok(self.client_over(self.line(purpose)?.line))
    }

    /// Makes a request. Unless it is a control request, only its time without progress is limited.
    pub(super) async fn request<T, F: Future<Output = Result<T, Status>>>(
        &self,
        purpose: Purpose,
        timeout: Duration,
        request: impl Fn(Client) -> F,
    ) -> Result<T, Status> {
        let (clock, open) = (&*self.dialer.clock, self.line(purpose)?);
        if purpose == Purpose::Control {
            return within(clock, timeout, request(self.client_over(open.line))).await;
        }

        let transfer = open.transfer.next();
        let sent = Box::pin(request(self.client_over(transfer.over(open.line))));
        let outcome = transfer.unless_stalled(|| clock.sleep(timeout), sent).await;
        outcome.ok_or_else(|| late(timeout))?
    }

    fn line(&self, purpose: Purpose) -> Result<OpenLine, Status> {
        let (now, mut lines) = (self.dialer.clock.now(), self.lines.lock());
        // Heartbeats keep the control connection in use.
        let is_fresh = |open: &OpenLine| {
            purpose == Purpose::Control || now.saturating_sub(open.used_at) < IDLE_MAX
        };
        let open = match lines.remove(&purpose).filter(is_fresh) {
            Some(open) => OpenLine { used_at: now, ..open },
            None => {
                let line = self.dialer.dial.line(&self.address, purpose);
                let line = line.map_err(|error| Status::unavailable(error.to_string()))?;
                OpenLine { line, used_at: now, transfer: Transfer::default() }
            }
        };
        lines.insert(purpose, open.clone());
        Ok(open)
    }

    fn client_over(&self, line: Line) -> Client {
        let client = WorkersClient::with_interceptor(line, self.dialer.clone());
        client.max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Prepares the retry of a request that has failed so many times. A new connection helps if
    /// this one is stuck, or if a load balancer has led it to a node that cannot serve.
    pub(super) fn prepare_retry(&self, purpose: Purpose, status: &Status, failures: u32) {
        let is_due = failures.is_multiple_of(3) && status.code() != Code::ResourceExhausted;
        if is_due || status.code() == Code::DeadlineExceeded {
            self.lines.lock().remove(&purpose);
        }
    }
}

fn secret(text: &str) -> Option<AsciiMetadataValue> {
    let mut value = AsciiMetadataValue::try_from(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Awaits a request, for at most `timeout`.
pub(super) async fn within<T>(
    clock: &dyn Clock,
    timeout: Duration,
    request: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    clock.timeout(timeout, request).await.ok_or_else(|| late(timeout))?
}

fn late(timeout: Duration) -> Status {
    Status::deadline_exceeded(format!("no response within {} s", timeout.as_secs()))
}

/// Walks the errors below a status. One that a node has sent has none.
pub(super) fn sources(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |&error| error.source())
}

/// Returns a node's message, or the innermost error of the connection.
pub(super) fn cause_of(status: &Status) -> String {
    match sources(status).last() {
        Some(error) => error.to_string(),
        None if status.message().is_empty() => status.code().description().to_owned(),
        None => status.message().to_owned(),
    }
}
