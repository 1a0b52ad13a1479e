//! The format of a backup file: a header with the cluster, the node and the images, then the state.
//!
//! ```text
//!   [bytes of the head u32, big-endian][head, framed][snapshot, framed]
//! ```

use atelier_files::atomic::{self, Durability};
use atelier_proto::peer::v1 as pb;
use atelier_raft::{decode_state, encode_state};
use atelier_state::{Digest, NodeId, State};
use atelier_storage::frame;
use bytes::Bytes;
use prost::Message;
use rustix::fs::{Advice, fadvise};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::path::Path;

/// The name under which the head is summed.
const HEAD: &[u8] = b"backup";

/// What a backup says of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// The cluster, with its lineage.
    pub cluster: String,
    /// Who made it.
    pub node: NodeId,
    /// When, by the wall clock in milliseconds.
    pub made_ms: u64,
    /// Every picture that the jobs of the state name.
    pub pictures: BTreeSet<Digest>,
}

/// Writes a backup, durably and whole or not at all, and returns how many bytes it has. Blocks.
///
/// # Errors
/// When the system fails, or gives back other bytes than it was given.
pub(super) fn write(path: &Path, head: &Head, state: &State) -> io::Result<u64> {
    let staged = atomic::stage(atomic::directory_of(path), &[], atomic::ORDINARY)?;
    let file = staged.as_file();
    let mut writer = BufWriter::new(file);
    let mut written = blake3::Hasher::new();
    encode(head, state, |bytes| {
        written.update(bytes);
        writer.write_all(bytes)
    })?;
    writer.into_inner()?.sync_all()?;

    // Else the system would read from its memory. A file system that takes no advice is no failure.
    let _ = fadvise(file, 0, None, Advice::DontNeed);
    let mut found = blake3::Hasher::new();
    found.update_reader(File::open(&staged)?)?;
    if found.finalize() != written.finalize() {
        return Err(invalid("the backup failed verification after writing; check the disk"));
    }

    atomic::commit(staged, path, Durability::Full)?;
    Ok(found.count())
}

/// Encodes a backup, and passes it to `put` in parts. Blocks.
///
/// # Errors
/// As `put`.
pub(super) fn encode(
    head: &Head,
    state: &State,
    mut put: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let head = frame::seal(HEAD, &head.encode());
    put(&u32::try_from(head.len()).map_err(io::Error::other)?.to_be_bytes())?;
    put(&head)?;
    encode_state(state, put)
}

/// Decodes a backup that is in memory.
///
/// # Errors
/// When it is damaged, or is of a later version.
pub(super) fn decode(bytes: &Bytes) -> io::Result<(Head, State)> {
    let mut rest = &bytes[..];
    let head = Head::read(&mut rest)?;
    Ok((head, decode_state(&bytes.slice_ref(rest)).map_err(invalid)?))
}

/// Reads a backup and checks all of it. Blocks.
///
/// # Errors
/// When it cannot be read, is damaged, or is of a later version.
pub(super) fn read(path: &Path) -> io::Result<(Head, State)> {
    let mut file = File::open(path)?;
    let head = Head::read(&mut file)?;
    let mut state = Vec::new();
    file.read_to_end(&mut state)?;
    Ok((head, decode_state(&state.into()).map_err(invalid)?))
}

impl Head {
    /// Reads the beginning of a backup. Blocks.
    ///
    /// # Errors
    /// As [`read`].
    pub(super) fn read(file: &mut impl Read) -> io::Result<Head> {
        let mut length = [0; 4];
        file.read_exact(&mut length)?;
        let mut head = Vec::new();
        file.take(u32::from_be_bytes(length).into()).read_to_end(&mut head)?;
        let body = frame::open(HEAD, &head.into()).map_err(invalid)?;
        let pb::BackupHead { cluster, node, made_ms, pictures } =
            pb::BackupHead::decode(body).map_err(invalid)?;
        let (pictures, []) = pictures.as_chunks::<32>() else {
            return Err(invalid("its image list is truncated"));
        };
        let pictures = pictures.iter().copied().map(Digest).collect();
        Ok(Head { cluster, node: NodeId(node), made_ms, pictures })
    }

    fn encode(&self) -> Vec<u8> {
        let pictures: Vec<u8> = self.pictures.iter().flat_map(|digest| digest.0).collect();
        let (cluster, node, made_ms) = (self.cluster.clone(), self.node.0, self.made_ms);
        pb::BackupHead { cluster, node, made_ms, pictures: pictures.into() }.encode_to_vec()
    }
}

fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}
