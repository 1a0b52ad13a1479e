//! Registered API keys, roles and anonymous access.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use super::NodeId;

/// What an API key may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyRole {
    /// Submit and read the jobs and images of one tenant.
    Generate,
    /// Read the cluster's status and metrics, but no prompts or images.
    View,
    /// Use every tenant's jobs, control the queue and drain nodes.
    Operate,
    /// Everything, including members, models and keys.
    Admin,
    /// Run jobs as an ephemeral worker. No client API accepts such a key.
    Worker,
}

/// What callers without a key may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AnonymousAccess {
    /// Everything: the cluster is open.
    Admin,
    /// What [`KeyRole::Generate`] may, as the tenant `default`.
    Generate,
    /// Nothing but health probes.
    None,
}

/// A registered API key, without its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyInfo {
    /// The public part of the key.
    pub id: String,
    /// The unique name, which the audit log records.
    pub name: String,
    /// What the key may do.
    pub role: KeyRole,
    /// The key's only or default tenant.
    pub tenant: Option<String>,
    /// When it was created, in Unix milliseconds.
    pub created_ms: u64,
    /// When it expires, in Unix milliseconds.
    pub expires_ms: Option<u64>,
    /// The only pool that a worker key may serve; `None` for any queue.
    pub pool: Option<String>,
}

/// The properties of a key to create.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewKey {
    /// At most 64 letters, digits and `.-_@`.
    pub name: String,
    /// What the key may do.
    pub role: KeyRole,
    /// For [`KeyRole::Generate`], `None` means the key's name.
    pub tenant: Option<String>,
    /// How long the key is valid, rounded up to seconds; `None` for no limit.
    pub expires_in: Option<Duration>,
    /// Confines a key with [`KeyRole::Worker`] to a pool.
    pub pool: Option<String>,
}

/// The keys of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyList {
    /// The keys, sorted by name.
    pub keys: Vec<KeyInfo>,
    /// What callers without a key may do.
    pub anonymous: AnonymousAccess,
}

/// How a node sees the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WhoAmI {
    /// The caller's key; `None` for an anonymous caller.
    pub key: Option<KeyInfo>,
    /// The caller's role; `None` if it may do nothing.
    pub role: Option<KeyRole>,
    /// The caller's only or default tenant.
    pub tenant: Option<String>,
    /// What callers without a key may do.
    pub anonymous: AnonymousAccess,
    /// Whether the node encrypts its connections.
    pub tls: bool,
    /// Whether the node listens beyond loopback.
    pub exposed: bool,
}

/// The effect of changing anonymous access.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AnonymousChange {
    /// The previous level.
    pub before: AnonymousAccess,
    /// The requested level.
    pub after: AnonymousAccess,
    /// Who has called without a key, most recent first.
    pub callers: Vec<AnonymousCaller>,
    /// Why the change would be refused; only in a dry run.
    pub obstacles: Vec<String>,
}

/// The requests without a key from one address to one node, since that node started.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AnonymousCaller {
    /// The node that received them.
    pub node: NodeId,
    /// The caller's address.
    pub address: String,
    /// The caller's user agent.
    pub user_agent: String,
    /// What the requests needed: `generate`, `view`, `operate` or `admin`.
    pub permission: String,
    /// The route of the last request.
    pub route: String,
    /// How many there were.
    pub requests: u64,
    /// When the last one arrived, in Unix milliseconds.
    pub last_ms: u64,
    /// Whether the requested level refuses them.
    pub refused: bool,
}

impl NewKey {
    /// Describes a key with the default tenant and no expiry.
    pub fn new(name: impl Into<String>, role: KeyRole) -> Self {
        Self { name: name.into(), role, tenant: None, expires_in: None, pool: None }
    }
}

impl KeyRole {
    /// Returns the role's name in the APIs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Generate => "generate",
            Self::View => "view",
            Self::Operate => "operate",
            Self::Admin => "admin",
            Self::Worker => "worker",
        }
    }
}

impl AnonymousAccess {
    /// Returns the level's name in the APIs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Generate => "generate",
            Self::None => "none",
        }
    }
}

impl FromStr for KeyRole {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = [Self::Generate, Self::View, Self::Operate, Self::Admin, Self::Worker];
        let found = all.into_iter().find(|role| role.as_str() == text);
        found.ok_or_else(|| {
            format!("expected generate, view, operate, admin or worker, got {text:?}")
        })
    }
}

impl FromStr for AnonymousAccess {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = [Self::Admin, Self::Generate, Self::None];
        let found = all.into_iter().find(|level| level.as_str() == text);
        found.ok_or_else(|| format!("expected admin, generate or none, got {text:?}"))
    }
}

impl fmt::Display for KeyRole {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.as_str())
    }
}

impl fmt::Display for AnonymousAccess {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.as_str())
    }
}
