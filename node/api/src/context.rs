//! The caller and the options of one request, independent of its transport.

use crate::limits::fair_semaphore::{CALLER, caller};
use crate::{or_default, tenant_for};
use atelier_auth::Identity;
use std::time::Duration;

/// How long a request waits for a leader if its client sets no timeout.
pub(crate) const DEADLINE_DEFAULT: Duration = Duration::from_secs(30);
/// The longest that a request is held, whatever its client asks for.
const DEADLINE_MAX: Duration = Duration::from_secs(600);
/// The most that is subtracted from a client's timeout to leave time for the response.
const RESPONSE_MARGIN_MAX: Duration = Duration::from_millis(200);

tokio::task_local! {
    /// The caller of the running operation, whom its commands name.
    pub(crate) static IDENTITY: Identity;
}

/// What every operation needs to know about a request besides its message.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// Who sent the request.
    pub principal: Principal,
    /// The tenant of jobs that name none; `None` means the default tenant.
    pub tenant: Option<String>,
    /// How long the operation may wait for the cluster.
    pub deadline: Duration,
    /// The trace that the request belongs to.
    pub trace: Trace,
    /// Whether a read may use this node's state without contacting the leader.
    pub allows_stale: bool,
    /// The idempotency key of a job that names none; empty if there is none.
    pub idempotency_key: String,
}

/// The sender of a request.
#[derive(Clone, Debug)]
pub struct Principal {
    /// The name that per-client limits are counted under; empty for the node itself.
    pub client: String,
    /// The client's address, which the audit log records if the request names no author.
    pub address: Option<String>,
    /// Who the transport authenticated; by default the node itself.
    pub identity: Identity,
}

/// W3C trace context headers; empty if absent.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    /// The `traceparent` header.
    pub parent: String,
    /// The `tracestate` header.
    pub state: String,
}

impl Default for Principal {
    /// The node itself. Transports use [`Principal::current`].
    fn default() -> Principal {
        Principal { client: String::new(), address: None, identity: Identity::Node }
    }
}

impl Principal {
    /// Returns the client that the current task serves, as the transport's middleware named it.
    pub fn current(address: Option<String>, identity: Identity) -> Principal {
        Principal { client: caller(), address, identity }
    }
}

impl RequestContext {
    /// Creates a context with the default deadline, linearizable reads and no trace.
    pub fn new(principal: Principal) -> RequestContext {
        RequestContext {
            principal,
            tenant: None,
            deadline: deadline_within(DEADLINE_DEFAULT),
            trace: Trace::default(),
            allows_stale: false,
            idempotency_key: String::new(),
        }
    }

    /// Sets the deadline from the client's timeout.
    pub fn with_timeout(self, timeout: Duration) -> RequestContext {
        RequestContext { deadline: deadline_within(timeout), ..self }
    }

    /// Returns the tenant of the caller's new job or file. `named` is the request's, or empty.
    pub(crate) fn tenant_of<'a>(&'a self, named: &'a str) -> &'a str {
        let named = or_default(named, self.tenant.as_deref().unwrap_or_default());
        tenant_for(&self.principal.identity, named)
    }

    /// Returns the context for the jobs of a batch, which each have their own key and trace.
    pub(crate) fn for_batch(&self) -> RequestContext {
        RequestContext { trace: Trace::default(), idempotency_key: String::new(), ..self.clone() }
    }

    /// Runs an operation on behalf of the principal. Every operation passes through here.
    pub(crate) fn run<F: Future>(&self, operation: F) -> impl Future<Output = F::Output> + use<F> {
        let Principal { client, identity, .. } = &self.principal;
        CALLER.scope(client.clone(), IDENTITY.scope(identity.clone(), operation))
    }
}

/// The transport drops a request at its timeout, so the response that names the job must come earlier.
fn deadline_within(timeout: Duration) -> Duration {
    let timeout = timeout.min(DEADLINE_MAX);
    timeout - (timeout / 10).min(RESPONSE_MARGIN_MAX)
}
