//! Who a request comes from, and what each role allows.

use atelier_state::auth::{Anonymous, ApiKey, Caller, Role};
use atelier_state::mutants::FeatureBug;
use std::sync::Arc;

/// The tenant of anonymous callers that may only generate.
const ANONYMOUS_TENANT: &str = "default";

/// The authenticated sender of a request. The transports put it in the request's extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// This node itself, or a caller that knows the cluster token.
    Node,
    /// A caller without a key, with the role that the cluster gives to such callers.
    Anonymous(Option<Role>),
    /// A caller with a valid key, or with a URL signed for that key.
    Key(Arc<ApiKey>),
}

/// What a route or an RPC requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// Nothing: probes and static files.
    Open,
    /// Any role: facts that every client needs, such as the list of models.
    Any,
    /// Submitting and reading jobs, images and uploads.
    Generate,
    /// Reading the cluster's status and metrics.
    View,
    /// Controlling the queue and draining nodes.
    Operate,
    /// Changing members, settings, models, keys and regions.
    Admin,
    /// Calls between nodes.
    Node,
}

impl Permission {
    /// Returns the name that messages use; from `Generate` to `Admin`, the lowest role that has it.
    pub fn code(self) -> &'static str {
        match self {
            Permission::Open => "open",
            Permission::Any => "any",
            Permission::Generate => "generate",
            Permission::View => "view",
            Permission::Operate => "operate",
            Permission::Admin => "admin",
            Permission::Node => "node",
        }
    }

    /// Whether a role has this permission.
    pub fn is_granted_to(self, role: Role) -> bool {
        match self {
            Permission::Open | Permission::Any => true,
            Permission::Generate => role != Role::View,
            Permission::View => role != Role::Generate,
            Permission::Operate => matches!(role, Role::Operate | Role::Admin),
            Permission::Admin => role == Role::Admin,
            Permission::Node => false,
        }
    }
}

impl Default for Identity {
    /// A request that nothing has authenticated has no access.
    fn default() -> Identity {
        Identity::Anonymous(None)
    }
}

impl Identity {
    /// Returns how a command names this caller; `None` for a node.
    pub fn caller(&self) -> Option<Caller> {
        match self {
            Identity::Node => None,
            Identity::Key(key) => Some(Caller::Key(key.id)),
            Identity::Anonymous(role) => {
                let level = Anonymous::ALL.into_iter().find(|level| level.role() == *role);
                Some(Caller::Anonymous(level.unwrap_or_default()))
            }
        }
    }

    /// Returns the caller's role, if it has one.
    pub fn role(&self) -> Option<Role> {
        match self {
            Identity::Node => Some(Role::Admin),
            Identity::Anonymous(role) => *role,
            Identity::Key(key) => Some(key.role),
        }
    }

    /// Returns the caller's key, if it has one.
    pub fn key(&self) -> Option<&Arc<ApiKey>> {
        match self {
            Identity::Key(key) => Some(key),
            Identity::Node | Identity::Anonymous(_) => None,
        }
    }

    /// Whether the caller has a permission.
    pub fn may(&self, permission: Permission) -> bool {
        permission == Permission::Open
            || *self == Identity::Node
            || self.role().is_some_and(|role| permission.is_granted_to(role))
    }

    /// Returns the only tenant whose jobs the caller may see, or `None` if it is not confined.
    pub fn confined_to(&self) -> Option<&str> {
        let tenant = self.key().map_or(ANONYMOUS_TENANT, |key| &key.tenant);
        (self.role() == Some(Role::Generate)).then_some(tenant)
    }

    /// Whether the caller may see the jobs, prompts and images of a tenant.
    pub fn sees(&self, tenant: &str) -> bool {
        let is_own = |own| own == tenant || FeatureBug::TenantsShareJobs.is_on();
        self.may(Permission::Generate) && self.confined_to().is_none_or(is_own)
    }
}
