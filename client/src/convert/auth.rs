//! Converts the messages of the `Auth` service.

use std::str::FromStr;

use atelier_proto::client::v1 as wire;

use crate::api_key::ApiKey;
use crate::error::Error;
use crate::types::{AnonymousCaller, AnonymousChange, Author, KeyInfo, KeyList, NewKey, WhoAmI};

pub(crate) fn create_request(
    key: &ApiKey,
    new: &NewKey,
    author: &Author,
) -> wire::CreateKeyRequest {
    // Zero means "never", so a short time must not round down to it.
    let seconds = new.expires_in.map_or(0, |time| time.as_nanos().div_ceil(1_000_000_000).max(1));
    wire::CreateKeyRequest {
        name: new.name.clone(),
        role: new.role.to_string(),
        tenant: new.tenant.clone().unwrap_or_default(),
        expires_in_s: u64::try_from(seconds).unwrap_or(u64::MAX),
        fingerprint: key.fingerprint(),
        who: author.who.clone(),
        why: author.why.clone(),
        pool: new.pool.clone().unwrap_or_default(),
    }
}

pub(crate) fn key(key: wire::Key) -> Result<KeyInfo, Error> {
    Ok(KeyInfo {
        id: key.id,
        name: key.name,
        role: parse(&key.role)?,
        tenant: non_empty(key.tenant),
        created_ms: key.created_ms,
        expires_ms: (key.expires_ms > 0).then_some(key.expires_ms),
        pool: non_empty(key.pool),
    })
}

pub(crate) fn keys(reply: wire::ListKeysReply) -> Result<KeyList, Error> {
    let keys = reply.keys.into_iter().map(key).collect::<Result<_, _>>()?;
    Ok(KeyList { keys, anonymous: parse(&reply.anonymous)? })
}

pub(crate) fn who_am_i(reply: wire::WhoAmIReply) -> Result<WhoAmI, Error> {
    Ok(WhoAmI {
        key: reply.key.map(key).transpose()?,
        role: non_empty(reply.role).as_deref().map(parse).transpose()?,
        tenant: non_empty(reply.tenant),
        anonymous: parse(&reply.anonymous)?,
        tls: reply.tls,
        exposed: reply.exposed,
    })
}

pub(crate) fn change(reply: wire::SetAnonymousReply) -> Result<AnonymousChange, Error> {
    let caller = |caller: wire::AnonymousCaller| AnonymousCaller {
        node: caller.node,
        address: caller.address,
        user_agent: caller.user_agent,
        permission: caller.permission,
        route: caller.route,
        requests: caller.requests,
        last_ms: caller.last_ms,
        refused: caller.refused,
    };
    Ok(AnonymousChange {
        before: parse(&reply.before)?,
        after: parse(&reply.anonymous)?,
        callers: reply.callers.into_iter().map(caller).collect(),
        obstacles: reply.obstacles,
    })
}

fn parse<T: FromStr<Err = String>>(text: &str) -> Result<T, Error> {
    text.parse().map_err(|what| Error::Malformed { what })
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}
