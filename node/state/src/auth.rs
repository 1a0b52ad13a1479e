//! API keys, and what callers without a key may do.
//!
//! Only the hash of a key is stored. Nothing here reads a clock: a node compares a key's expiry with
//! its own when the key is used.

use crate::job::Digest;
use crate::roster::NodeId;
use crate::state::State;
use imbl::OrdMap;
use std::sync::Arc;

/// API keys of one cluster, expired ones included; more are refused.
pub const API_KEYS_MAX: usize = 4_096;
/// Bytes of a key's name.
pub const KEY_NAME_BYTES_MAX: usize = 64;

/// The replicated access policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Auth {
    /// By id.
    pub keys: OrdMap<u64, Arc<ApiKey>>,
    /// What callers without a key may do.
    pub anonymous: Anonymous,
    /// Whether the policy was ever changed. Node configurations set it only before that.
    pub is_configured: bool,
}

/// What the cluster knows about a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiKey {
    /// The public part of the key.
    pub id: u64,
    /// Unique; the audit log records it.
    pub name: String,
    /// What it allows.
    pub role: Role,
    /// The only tenant of a `generate` key; the default tenant of other roles, if not empty.
    pub tenant: String,
    /// Wall clock in milliseconds.
    pub created_ms: u64,
    /// Wall clock in milliseconds; 0: never.
    pub expires_ms: u64,
    /// BLAKE3 of the whole key.
    pub hash: Digest,
}

/// What a key allows. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The jobs, images and uploads of one tenant.
    Generate = 1,
    /// The cluster's status and metrics, but no prompts or images.
    View = 2,
    /// Viewing, all jobs, the queue and draining.
    Operate = 3,
    /// Everything that a client can do.
    Admin = 4,
}

/// What callers without a key may do. The numbers are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Anonymous {
    /// Everything: the cluster is open.
    #[default]
    Admin = 0,
    /// What a `generate` key of the default tenant may do.
    Generate = 1,
    /// Nothing.
    None = 2,
}

/// A change of the access policy. Repeating one is harmless.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthChange {
    /// Adds a key.
    Create(ApiKey),
    /// Removes the key with this id, if it exists.
    Revoke(u64),
    /// Opens or closes the cluster.
    SetAnonymous(Anonymous),
    /// Adds the first admin key and closes the cluster, unless the policy was ever changed.
    Init(ApiKey),
}

/// On whose behalf a node proposes a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Caller {
    /// The holder of the key with this id.
    Key(u64),
    /// A caller without a key, who was admitted at this level.
    Anonymous(Anonymous),
    /// The ephemeral worker with this id. Needs feature level 20.
    Worker(NodeId),
}

/// Why the policy cannot be changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthRefusal {
    /// Another key has this name or id.
    #[error("a key named {0} exists already; choose another name, or revoke it first")]
    Exists(String),
    /// There are [`API_KEYS_MAX`] keys.
    #[error("the cluster has {API_KEYS_MAX} keys, which is the limit; revoke unused ones")]
    Full,
    /// The cluster would be closed without an administrator.
    #[error("a closed cluster needs an admin key that does not expire; create one first")]
    NoAdmin,
}

impl Role {
    /// Every role.
    pub const ALL: [Role; 4] = [Role::Generate, Role::View, Role::Operate, Role::Admin];

    /// Returns the name that APIs and the CLI use.
    pub fn code(self) -> &'static str {
        match self {
            Role::Generate => "generate",
            Role::View => "view",
            Role::Operate => "operate",
            Role::Admin => "admin",
        }
    }
}

impl Anonymous {
    /// Every level.
    pub const ALL: [Anonymous; 3] = [Anonymous::Admin, Anonymous::Generate, Anonymous::None];

    /// Returns the role of callers without a key.
    pub fn role(self) -> Option<Role> {
        match self {
            Anonymous::Admin => Some(Role::Admin),
            Anonymous::Generate => Some(Role::Generate),
            Anonymous::None => None,
        }
    }

    /// Returns the name that APIs and the CLI use.
    pub fn code(self) -> &'static str {
        self.role().map_or("none", Role::code)
    }
}

impl ApiKey {
    /// Whether it has expired at a wall clock time.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_ms != 0 && now_ms >= self.expires_ms
    }

    /// Whether it is an admin key that never expires.
    pub fn is_permanent_admin(&self) -> bool {
        self.role == Role::Admin && self.expires_ms == 0
    }
}

impl Auth {
    /// Returns the policy that [`AuthChange::Init`] establishes.
    pub fn closed_with(admin: ApiKey) -> Auth {
        let keys = OrdMap::unit(admin.id, Arc::new(admin));
        Auth { keys, anonymous: Anonymous::None, is_configured: true }
    }

    /// Whether callers without a key are restricted, and nodes authenticate to each other.
    pub fn is_closed(&self) -> bool {
        self.anonymous != Anonymous::Admin
    }

    /// Whether a caller whom a node admitted still has that access. Expiry is not checked.
    pub fn admits(&self, caller: Caller) -> bool {
        match caller {
            // Until the policy is configured, the first admin key is only in the nodes' files.
            Caller::Key(id) => self.keys.contains_key(&id) || !self.is_configured,
            Caller::Anonymous(level) => !self.is_closed() || self.anonymous == level,
            // Workers have no access through this policy.
            Caller::Worker(_) => false,
        }
    }

    /// Finds a key by its name.
    pub fn key_named(&self, name: &str) -> Option<&Arc<ApiKey>> {
        self.keys.values().find(|key| key.name == name)
    }

    /// Checks a change without making it.
    ///
    /// # Errors
    /// The reason for which `apply` would refuse it.
    pub fn check(&self, change: &AuthChange) -> Result<(), AuthRefusal> {
        match change {
            AuthChange::Create(key) => self.check_new(key),
            AuthChange::Revoke(id) if self.is_closed() => self.check_admin_besides(Some(*id)),
            AuthChange::SetAnonymous(Anonymous::Admin) | AuthChange::Revoke(_) => Ok(()),
            AuthChange::SetAnonymous(_) => self.check_admin_besides(None),
            AuthChange::Init(key) if key.is_permanent_admin() => Ok(()),
            AuthChange::Init(_) => Err(AuthRefusal::NoAdmin),
        }
    }

    fn check_new(&self, key: &ApiKey) -> Result<(), AuthRefusal> {
        match self.keys.get(&key.id).or_else(|| self.key_named(&key.name)) {
            Some(known) if known.hash == key.hash && known.name == key.name => Ok(()),
            Some(known) => Err(AuthRefusal::Exists(known.name.clone())),
            None if self.keys.len() >= API_KEYS_MAX => Err(AuthRefusal::Full),
            None => Ok(()),
        }
    }

    pub(crate) fn check_admin_besides(&self, id: Option<u64>) -> Result<(), AuthRefusal> {
        let remains = |key: &Arc<ApiKey>| key.is_permanent_admin() && Some(key.id) != id;
        if self.keys.values().any(remains) { Ok(()) } else { Err(AuthRefusal::NoAdmin) }
    }
}

/// Whether a text may name a key: letters, digits and `.-_@`, beginning with a letter or a digit.
pub fn is_key_name(name: &str) -> bool {
    name.len() <= KEY_NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_@".contains(c))
}

impl State {
    /// Returns the access policy.
    pub fn auth(&self) -> &Arc<Auth> {
        &self.auth
    }
}
