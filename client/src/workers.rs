//! Lists ephemeral workers, and creates the tokens that start them.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::worker_tokens_client::WorkerTokensClient;
use atelier_proto::line::Line;
use atelier_proto::worker_token;

use crate::api_key::ApiKey;
use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::service::{Service, TooOld};
use crate::types::{Author, KeyInfo, KeyRole, Member, NewKey, NodeId};

/// The feature level from which a cluster has worker tokens.
pub const WORKER_TOKENS_LEVEL: u32 = 20;

const TOKENS: Service<WorkerTokensClient<Line>> = Service::new(WorkerTokensClient::new)
    .if_missing(TooOld::Level("support worker tokens", WORKER_TOKENS_LEVEL));

/// An ephemeral worker, with what its last heartbeat said.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EphemeralWorker {
    /// Its entry in the list of members.
    pub member: Member,
    /// The host name that it gave.
    pub host: String,
    /// The name of its key; `None` if it has the cluster token.
    pub key: Option<String>,
    /// The node that it is connected to.
    pub attached_to: Option<NodeId>,
    /// The best state of its engines: `none`, `loading`, `ready` or `unfit`.
    pub engine_state: Option<String>,
    /// Why an engine is unfit.
    pub fault: Option<String>,
    /// Why it computes on the CPU beside a GPU, and the remedy.
    pub cpu_fallback: Option<String>,
    /// What its self-test suspects of giving wrong images: `transformer`, `vae` or
    /// `transformer_and_vae`.
    pub self_test_warning: Option<String>,
    /// The name of its first GPU.
    pub gpu: Option<String>,
    /// The temperature of its GPU.
    pub celsius: Option<i32>,
    /// How often its engine processes were restarted.
    pub restarts: u64,
    /// The version of its program.
    pub version: Option<String>,
    /// The pool that it works for.
    pub pool: Option<String>,
}

/// The properties of a worker token to create.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewWorkerToken {
    /// The name of its key.
    pub name: String,
    /// How long the key is valid; `None` for no limit.
    pub expires_in: Option<Duration>,
    /// Where workers reach the nodes' gRPC ports, as `host:port` or a URL; empty for the members'
    /// own addresses.
    pub addresses: Vec<String>,
    /// The only pool that its workers may serve; `None` for any queue.
    pub pool: Option<String>,
}

/// The secret with which `atelierd worker` joins a cluster. `Debug` hides it.
#[derive(Clone)]
#[non_exhaustive]
pub struct WorkerToken {
    /// Its key, which [`Client::revoke_key`] revokes.
    pub key: KeyInfo,
    /// Where its workers connect, as `host:port`.
    pub addresses: Vec<String>,
    /// Whether their connections are encrypted.
    pub tls: bool,
    /// Whether the nodes require client certificates, which a token does not contain.
    pub needs_client_certificate: bool,
    text: String,
}

impl NewWorkerToken {
    /// Describes a token with the members' addresses and no expiry.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), expires_in: None, addresses: Vec::new(), pool: None }
    }
}

impl WorkerToken {
    /// Returns the token's text. Keep it out of logs.
    pub fn expose_secret(&self) -> &str {
        &self.text
    }

    /// Returns whether all its addresses are loopback addresses.
    pub fn is_local(&self) -> bool {
        self.addresses.iter().map(|address| host_of(address)).all(|host| {
            host.eq_ignore_ascii_case("localhost")
                || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        })
    }
}

impl fmt::Debug for WorkerToken {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("WorkerToken").field("key", &self.key).finish_non_exhaustive()
    }
}

impl Client {
    /// Lists the ephemeral workers by id. A key with the role `generate` gets no reports of them.
    ///
    /// # Errors
    /// As [`Client::members`].
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn workers(&self) -> Result<Vec<EphemeralWorker>, Error> {
        let all = self.wire_members().await?.into_iter().map(worker);
        all.filter_map(Result::transpose).collect()
    }

    /// Registers a key from [`ApiKey::generate`] with the role `worker`, and returns a token that
    /// contains it. Only the key's fingerprint is sent, after everything else has been checked.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: the name or an address is not valid.
    /// - [`Error::AlreadyExists`]: another key has the name.
    /// - [`Error::Conflict`]: the cluster is below [`WORKER_TOKENS_LEVEL`], or too old for pools.
    /// - [`Error::UnknownChange`]: retry it with the same key.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: retry it with the same key.
    pub async fn create_worker_token(
        &self,
        key: &ApiKey,
        new: &NewWorkerToken,
        author: &Author,
    ) -> Result<WorkerToken, Error> {
        let request = wire::GetWorkerAccessRequest {};
        let access =
            self.call(Kind::Read, &TOKENS, WorkerTokensClient::get_worker_access, request).await?;
        let token = token_of(&access, &new.addresses, key)?;
        let (expires_in, pool) = (new.expires_in, new.pool.clone());
        let new = NewKey { expires_in, pool, ..NewKey::new(&new.name, KeyRole::Worker) };
        Ok(WorkerToken {
            key: self.create_key(key, &new, author).await?,
            text: token.encode(),
            addresses: token.addresses,
            tls: access.tls,
            needs_client_certificate: access.needs_client_certificate,
        })
    }
}

fn worker(mut member: wire::Member) -> Result<Option<EphemeralWorker>, Error> {
    let (report, celsius) = (member.worker.take().unwrap_or_default(), member.celsius);
    let pool = (!member.protocol.is_empty()).then(|| member.serves.clone());
    let cpu_fallback = member.cpu_fallback.take().unwrap_or_default();
    let self_test_warning = member.self_test_warning.take().map(|warning| warning.cause);
    let member = convert::member(member)?;
    let filled = |text: String| Some(text).filter(|text| !text.is_empty());
    let host = member.address.split_once("://").map_or(&*member.address, |(_, host)| host);
    Ok(member.is_ephemeral().then_some(EphemeralWorker {
        host: host.to_owned(),
        key: filled(report.key),
        attached_to: Some(report.attached_to).filter(|node| *node > 0),
        engine_state: filled(report.engine),
        fault: filled(report.detail),
        cpu_fallback: filled(cpu_fallback.message),
        self_test_warning,
        gpu: filled(report.gpu),
        celsius,
        restarts: report.restarts,
        version: filled(report.version),
        pool,
        member,
    }))
}

fn token_of(
    access: &wire::WorkerAccess,
    given: &[String],
    key: &ApiKey,
) -> Result<worker_token::WorkerToken, Error> {
    let mut token = worker_token::WorkerToken::new(access.addresses.clone(), key.to_bytes());
    if !given.is_empty() {
        // The nodes' certificates name their own hosts, and seldom a public name.
        token.names = token.addresses.iter().map(|it| host_of(it).to_owned()).collect();
        token.names.dedup();
        token.addresses =
            given.iter().map(|it| address(it, access.tls)).collect::<Result<_, _>>()?;
    }
    if token.addresses.is_empty() {
        return Err(Error::Malformed { what: "expected a node that serves workers".to_owned() });
    }
    let digests = access.ca_sha256.iter().map(|digest| digest[..].try_into());
    let malformed = |_| Error::Malformed { what: "expected a SHA-256 of 32 bytes".to_owned() };
    token.ca_sha256 = digests.collect::<Result<_, _>>().map_err(malformed)?;
    token.tls = access.tls;
    Ok(token)
}

/// Returns `host:port`. The scheme `http` does not turn TLS off: members are listed with it.
fn address(text: &str, has_tls: bool) -> Result<String, Error> {
    let invalid = |why: &str| Error::Invalid { message: format!("address {text:?}: {why}") };
    let place = match text.trim().trim_end_matches('/').split_once("://") {
        None => text.trim().trim_end_matches('/'),
        Some(("https", _)) if !has_tls => {
            return Err(invalid("the nodes have no TLS; give HOST:PORT, or set tls.* on them"));
        }
        Some(("http" | "https", place)) => place,
        Some(_) => "",
    };
    let is_host = |host: &str| match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(v6) => v6.parse::<Ipv6Addr>().is_ok(),
        None => {
            !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        }
    };
    let parts = place.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    match parts {
        _ if host_of(place).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) => {
            Err(invalid("that is no machine's address; give the one that workers can reach"))
        }
        Some((host, port @ 1..=u16::MAX)) if is_host(host) => Ok(format!("{host}:{port}")),
        _ => Err(invalid("expected HOST:PORT of a gRPC port, with an IPv6 host in brackets")),
    }
}

/// Returns the host of `host:port`, without brackets.
fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_host_and_a_port_in_any_usual_spelling() {
        for (text, expected) in [
            ("gpu.example:443", "gpu.example:443"),
            (" https://gpu.example:443/ ", "gpu.example:443"),
            ("http://[fd00::1]:7861", "[fd00::1]:7861"),
        ] {
            assert_eq!(address(text, true).ok().as_deref(), Some(expected));
        }
        for text in ["", "a", ":1", "a:0", "a:1/b", "fd00::1:1", "ftp://a:1", "0.0.0.0:1", "[::]:1"]
        {
            assert!(address(text, true).is_err(), "{text}");
        }
        assert!(address("https://a:1", false).is_err());
    }
}
