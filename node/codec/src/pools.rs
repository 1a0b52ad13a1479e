//! Encodes and decodes the pools.

use crate::command::{
    artifact_to_proto, artifacts_from_proto, register_from_proto, register_to_proto,
};
use crate::records::{author_from_proto, author_to_proto};
use crate::{DecodeError, array};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::command::Command as Kind;
use atelier_state::pools::{Pool, PoolChange, Protocol};
use atelier_state::{Digest, NodeId};
use bytes::Bytes;
use std::sync::Arc;

pub(crate) fn change_to_proto(change: &PoolChange) -> Kind {
    match change {
        PoolChange::Add(name, protocol, author) => Kind::AddPool(pb::AddPool {
            name: name.clone(),
            protocol: *protocol as u32,
            author: Some(author_to_proto(author)),
        }),
        PoolChange::Remove(name, author) => Kind::RemovePool(pb::RemovePool {
            name: name.clone(),
            author: Some(author_to_proto(author)),
        }),
        PoolChange::Register(register, protocol) => Kind::RegisterInPool(pb::RegisterInPool {
            node: Some(register_to_proto(register)),
            protocol: *protocol as u32,
        }),
        PoolChange::ReportCatalog(node, catalog) => Kind::ReportCatalog(pb::ReportCatalog {
            node: node.0,
            catalog: Some(artifact_to_proto(catalog)),
        }),
        PoolChange::ReportContents(node, contents) => Kind::ReportContents(pb::ReportContents {
            node: node.0,
            digest: Bytes::copy_from_slice(&contents.0),
        }),
        PoolChange::StopAwaiting(node) => Kind::StopAwaiting(node.0),
        other => crate::without_encoding(other),
    }
}

pub(crate) fn change_from_proto(kind: Kind) -> Result<PoolChange, DecodeError> {
    Ok(match kind {
        Kind::AddPool(it) => {
            PoolChange::Add(it.name, protocol(it.protocol)?, author_from_proto(it.author))
        }
        Kind::RemovePool(it) => PoolChange::Remove(it.name, author_from_proto(it.author)),
        Kind::RegisterInPool(it) => {
            let register = register_from_proto(it.node.unwrap_or_default());
            PoolChange::Register(register, protocol(it.protocol)?)
        }
        Kind::ReportCatalog(it) => {
            let catalog = artifacts_from_proto("catalog", Vec::from_iter(it.catalog))?.pop();
            let catalog = catalog.ok_or_else(|| DecodeError::missing("catalog"))?;
            PoolChange::ReportCatalog(NodeId(it.node), catalog)
        }
        Kind::ReportContents(it) => {
            PoolChange::ReportContents(NodeId(it.node), Digest(array("contents", &it.digest)?))
        }
        Kind::StopAwaiting(node) => PoolChange::StopAwaiting(NodeId(node)),
        _ => return Err(DecodeError::missing("command").newer()),
    })
}

fn protocol(number: u32) -> Result<Protocol, DecodeError> {
    Protocol::from_number(number).ok_or_else(|| DecodeError::missing("protocol"))
}

/// Encodes a pool for a snapshot.
pub fn pool_to_proto((name, pool): (&Arc<str>, &Pool)) -> pb::PoolRecord {
    let encode = |(node, digest): (&NodeId, &Digest)| (node.0, Bytes::copy_from_slice(&digest.0));
    pb::PoolRecord {
        name: name.to_string(),
        protocol: pool.protocol as u32,
        catalogs: pool.catalogs.iter().map(encode).collect(),
        contents: pool.contents.iter().map(encode).collect(),
        awaited: pool.awaited.iter().map(encode).collect(),
        engine_us_mean: pool.engine_us_mean,
    }
}

/// Decodes what [`pool_to_proto`] returns.
///
/// # Errors
/// The protocol is unknown, or a digest has another length.
pub fn pool_from_proto(record: pb::PoolRecord) -> Result<(Arc<str>, Pool), DecodeError> {
    let mut pool = Pool::new(protocol(record.protocol)?);
    pool.engine_us_mean = record.engine_us_mean;
    let maps = [
        (&mut pool.catalogs, &record.catalogs),
        (&mut pool.contents, &record.contents),
        (&mut pool.awaited, &record.awaited),
    ];
    for (decoded, encoded) in maps {
        for (node, digest) in encoded {
            decoded.insert(NodeId(*node), Digest(array("pool.catalogs", digest)?));
        }
    }
    Ok((record.name.into(), pool))
}
