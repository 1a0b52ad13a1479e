//! Writes one backup: images, models, their fingerprints, the state, and last `done`.

use super::encryption::PLAIN;
use super::layout::{Catalog, Done, FORMAT, IN_FLIGHT, Kind, Name, Piece, Week, url};
use super::reuse::{MODELS, Previous, fingerprints};
use super::schedule::Plan;
use super::{BucketBackups, BucketError};
use crate::blocking;
use crate::file::{self, Head};
use crate::owner::format_id;
use atelier_artifacts::digest_of;
use atelier_artifacts::inventory::Pin;
use atelier_artifacts::models::bucket as models;
use atelier_ports::blobs::{BLOB_PIECE_BYTES, BlobStore};
use atelier_state::mutants::FeatureBug;
use atelier_state::{Digest, State};
use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::io::{self, Write};
use tokio::sync::mpsc;

impl BucketBackups {
    /// Returns `None`, and leaves the backup unfinished, if another node has finished a later week.
    pub(super) async fn write(
        &self,
        catalog: &Catalog,
        plan: Plan,
        pin: Pin<'_>,
    ) -> Result<Option<(Name, Done)>, BucketError> {
        let (node, made_ms) = (self.node(), self.parts.clock.wall_ms());
        let (images, state) = (pin.images().clone(), pin.state().clone());
        let lacks_model = self.lacks_model(&state);
        let (state_digest, state) = blocking(move || Ok((state.digest(), state))).await?;

        // Images first: a full store cannot collect them while they are pinned.
        let added = plan.week.lacking(&*self.store, &images).await?;
        let mut uploads = added.clone();
        let mut reads_models_back = plan.kind == Kind::Full;
        if plan.kind == Kind::Full
            && let Some(previous) = Previous::read(&*self.store, catalog).await
        {
            previous.copy_images(&plan.week, &mut uploads).await;
            reads_models_back = !previous.vouches_for_models().await?;
        }
        let missing_images = self.put_images(catalog, &plan.week, &pin, &uploads).await?;
        let missing_model_files =
            self.put_models(&state, reads_models_back).await? + u64::from(lacks_model);
        drop(pin);

        let log_index = state.applied().0;
        let mut name = Name { week: plan.week, log_index, made_ms, node: node.0 };
        while catalog.finished.contains_key(&name) || catalog.unfinished.contains(&name) {
            name.made_ms += 1;
        }
        let has_models = plan.kind == Kind::Full && self.models.is_some();
        self.put_fingerprints(&name, &added, has_models && missing_model_files == 0).await?;

        let count = images.len() as u64;
        let head = Head { cluster: self.cluster.clone(), node, made_ms, pictures: images };
        let done = Done {
            format: FORMAT,
            kind: plan.kind,
            cluster_id: format_id(state.cluster().id),
            upgraded_at: state.cluster().upgraded_at.0,
            node: node.0,
            made_ms,
            scheduled_ms: plan.scheduled_ms,
            log_index,
            state_digest: state_digest.to_string(),
            recipients: self.settings.recipients.keys(),
            state: self.put_state(&name, head, state).await?,
            images: count,
            missing_images,
            missing_model_files,
        };
        // That node may be pruning this week. One that finishes later sees the state stored above,
        // and keeps the week.
        if self.catalog().await?.finished.keys().any(|other| name.week.precedes(&other.week)) {
            return Ok(None);
        }
        let json = serde_json::to_vec_pretty(&done).map_err(io::Error::other)?;
        put_verified(&*self.store, &name.done(), json.into()).await?;
        Ok(Some((name, done)))
    }

    /// Uploads the `new` images, and returns those that no node or week supplied.
    async fn put_images(
        &self,
        catalog: &Catalog,
        week: &Week,
        pin: &Pin<'_>,
        new: &BTreeSet<Digest>,
    ) -> Result<BTreeSet<String>, BucketError> {
        pin.images().difference(new).for_each(|image| pin.release(*image));
        let puts = stream::iter(new.clone()).map(|image| async move {
            let stored = match pin.fetch(image).await {
                Ok(plain) => Some(self.encrypt(plain).await?),
                Err(_) if FeatureBug::IncompleteBackupCounts.is_on() => None,
                Err(error) => {
                    tracing::debug!(%error, "no node has an image of the backup");
                    self.carry_over(catalog, week, image).await?
                }
            };
            let Some(stored) = stored else { return Ok(Some(image)) };
            put_verified(&*self.store, &week.image(image), stored).await?;
            pin.release(image);
            Ok::<_, BucketError>(None)
        });
        let missing: Vec<_> = puts.buffer_unordered(IN_FLIGHT).try_collect().await?;
        Ok(missing.into_iter().flatten().map(|image| image.to_string()).collect())
    }

    /// Returns an image from another week, as `week` stores it. Nodes cannot decrypt, so a week with
    /// other recipients is of no use.
    async fn carry_over(
        &self,
        catalog: &Catalog,
        week: &Week,
        image: Digest,
    ) -> Result<Option<Bytes>, BucketError> {
        let is_usable =
            |it: &&Week| *it != week && [PLAIN, &week.encryption].contains(&&*it.encryption);
        for other in catalog.weeks.iter().rev().filter(is_usable).collect::<Vec<_>>() {
            match self.store.get(&other.image(image)).await? {
                Some(stored) if other.encryption != PLAIN => return Ok(Some(stored)),
                Some(plain) if digest_of(&plain).await == image => {
                    return self.encrypt(plain).await.map(Some);
                }
                _ => {}
            }
        }
        Ok(None)
    }

    async fn encrypt(&self, plain: Bytes) -> Result<Bytes, BucketError> {
        let recipients = self.settings.recipients.clone();
        let encrypt = move || {
            let mut stored = Vec::new();
            recipients.encrypt(&mut stored, |output| output.write_all(&plain))?;
            Ok(Bytes::from(stored))
        };
        Ok(blocking(encrypt).await?)
    }

    /// Stores the model files that the bucket lacks, and counts those that no node supplied. With
    /// `reads_back`, it also reads the others, and replaces damaged ones.
    async fn put_models(&self, state: &State, reads_back: bool) -> Result<u64, BucketError> {
        let Some(local) = &self.models else { return Ok(0) };
        let uploaded = match reads_back {
            true => models::repair(local, &*self.store, state).await,
            false => models::upload(local, &*self.store, state).await,
        };
        match uploaded {
            Ok(_) => return Ok(0),
            Err(models::BucketError::Storage(error)) => return Err(error.into()),
            Err(error) => tracing::warn!(%error, "a model file is missing from the backup"),
        }
        // A damaged file that could not be replaced is not counted as missing.
        Ok(models::count_missing(&*self.store, state).await.unwrap_or(0).max(1) as u64)
    }

    /// Records the objects that the next full backup may reuse. Images that were there before this
    /// attempt are left out, since they may be damaged.
    async fn put_fingerprints(
        &self,
        name: &Name,
        added: &BTreeSet<Digest>,
        has_models: bool,
    ) -> Result<(), BucketError> {
        let mut record = Vec::new();
        if !added.is_empty() {
            let stored = fingerprints(&*self.store, &name.week.images()).await?;
            record.extend(added.iter().filter_map(|it| stored.get(&name.week.image(*it))).copied());
        }
        if has_models {
            record.extend(fingerprints(&*self.store, MODELS).await?.into_values());
        }

        if !record.is_empty() {
            self.store.put(&name.fingerprints(), record.into_flattened().into()).await?;
        }
        Ok(())
    }

    /// Encodes, encrypts and stores the state a piece at a time.
    async fn put_state(
        &self,
        name: &Name,
        head: Head,
        state: State,
    ) -> Result<Vec<Piece>, BucketError> {
        let (sender, mut pieces) = mpsc::channel(1);
        let recipients = self.settings.recipients.clone();
        let encode = move || {
            let mut cutter = Cutter { piece: Vec::new(), sender };
            recipients.encrypt(&mut cutter, |output| {
                file::encode(&head, &state, |bytes| output.write_all(bytes))
            })?;
            cutter.send()
        };
        let put = async move {
            let mut stored = Vec::new();
            while let Some(piece) = pieces.recv().await {
                let (bytes, digest) = (piece.len() as u64, digest_of(&piece).await.to_string());
                put_verified(&*self.store, &name.piece(stored.len()), piece).await?;
                stored.push(Piece { bytes, digest });
            }
            Ok::<_, BucketError>(stored)
        };
        // `put` comes first: when it fails, the encoder's failure is only a consequence.
        Ok(try_join(put, async { Ok(blocking(encode).await?) }).await?.0)
    }
}

/// Stores an object and reads it back. Nodes cannot decrypt, so only now can they check its content.
pub(super) async fn put_verified(
    store: &dyn BlobStore,
    name: &str,
    bytes: Bytes,
) -> Result<(), BucketError> {
    models::put_verified(store, name, bytes).await.map_err(|error| match error {
        models::BucketError::Storage(error) => error.into(),
        _ => BucketError::damaged(url(store, name), "it differs from what was just written"),
    })
}

/// Cuts what is written into pieces. It blocks while the previous piece waits for its upload.
struct Cutter {
    piece: Vec<u8>,
    sender: mpsc::Sender<Bytes>,
}

impl Cutter {
    fn send(&mut self) -> io::Result<()> {
        let piece = std::mem::take(&mut self.piece);
        // The simulation runs this on its only thread, where one piece fits and nothing may block.
        let Err(refused) = self.sender.try_send(piece.into()) else { return Ok(()) };
        let sent = self.sender.blocking_send(refused.into_inner());
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for Cutter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.piece.len() == BLOB_PIECE_BYTES {
            self.send()?;
        }
        let taken = bytes.len().min(BLOB_PIECE_BYTES - self.piece.len());
        self.piece.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
