//! Encodes and decodes the pools.

use crate::command::{
    artifact_to_proto, artifacts_from_proto, register_from_proto, register_to_proto,
};
use crate::records::{author_from_proto, author_to_proto};
use crate::{DecodeError, array};
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::command::Command as Kind;
use atelier_state::file_names::{FileNames, NameFile, NamedFile};
use atelier_state::pools::{Pool, PoolChange, Protocol};
use atelier_state::{Digest, LogIndex, NodeId};
use bytes::Bytes;
use std::collections::BTreeMap;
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
        PoolChange::NameFile(order) => {
            let NameFile { tenant, name, input, bytes, replaces, tenant_bytes_max, .. } =
                order.clone();
            let file = Some(pb::NamedFile { tenant, name, input, bytes, ..Default::default() });
            Kind::NameFile(pb::NameFile { file, replaces, tenant_bytes_max })
        }
        PoolChange::UseName(order) => {
            let NameFile { tenant, name, input, bytes, .. } = order.clone();
            Kind::UseName(pb::NamedFile { tenant, name, input, bytes, ..Default::default() })
        }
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
        Kind::NameFile(it) => {
            let file = it.file.unwrap_or_default();
            let mut order = NameFile::new(file.tenant, file.name, file.input, file.bytes);
            order.replaces = it.replaces;
            order.tenant_bytes_max = it.tenant_bytes_max;
            PoolChange::NameFile(order)
        }
        Kind::UseName(it) => {
            PoolChange::UseName(NameFile::new(it.tenant, it.name, it.input, it.bytes))
        }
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
        is_first: pool.is_first,
    }
}

/// Decodes what [`pool_to_proto`] returns.
///
/// # Errors
/// The protocol is unknown, or a digest has another length.
pub fn pool_from_proto(record: pb::PoolRecord) -> Result<(Arc<str>, Pool), DecodeError> {
    let mut pool = Pool::new(protocol(record.protocol)?);
    pool.engine_us_mean = record.engine_us_mean;
    pool.is_first = record.is_first;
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

/// Encodes the names of a tenant's files for a snapshot.
pub fn file_names_to_proto((tenant, names): (&Arc<str>, &FileNames)) -> Vec<pb::NamedFile> {
    let encode = |(name, file): (&Arc<str>, &NamedFile)| pb::NamedFile {
        tenant: tenant.to_string(),
        name: name.to_string(),
        input: file.input.clone(),
        bytes: file.bytes,
        used: file.used.0,
        unused: file.is_unused,
        replaced_unused: file.replaced_unused,
    };
    names.iter().map(encode).collect()
}

/// Decodes what [`file_names_to_proto`] returns for all tenants.
pub fn file_names_from_proto(records: Vec<pb::NamedFile>) -> BTreeMap<Arc<str>, FileNames> {
    let mut tenants = BTreeMap::<Arc<str>, FileNames>::new();
    for record in records {
        let mut file = NamedFile::default();
        (file.input, file.bytes, file.used) = (record.input, record.bytes, LogIndex(record.used));
        file.is_unused = record.unused;
        file.replaced_unused = record.replaced_unused;
        tenants.entry(record.tenant.into()).or_default().insert(record.name.into(), file);
    }
    tenants
}
