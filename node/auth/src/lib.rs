//! Decides who a request comes from and whether it is allowed.
//!
//! ```text
//!   method and route ──► rules ──► Rule ────┐
//!   headers and query ──► Credential ───────┼──► Authenticator ──► Identity or Denial
//!   applied state ──► access policy ────────┘
//! ```
//!
//! Every decision is made against the node's applied state, without a cache or a session, so a
//! revocation takes effect when its log entry is applied. This crate does no I/O.

#![forbid(unsafe_code)]

mod anonymous;
mod authenticator;
mod credential;
mod identity;
mod legacy;
mod rules;
mod signed_url;
mod webhooks;

pub use authenticator::{Attempt, Authenticator, AuthenticatorParts, Denial};
pub use credential::Credential;
pub use identity::{Identity, Permission};
pub use rules::Rule;
pub use signed_url::Signature;
pub use webhooks::WebhookSigner;
