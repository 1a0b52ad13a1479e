//! Fetches a prompt's files, and holds little of them in memory.
//!
//! | Result | How the cluster gets it |
//! |---|---|
//! | Small | All files are returned together |
//! | Few files, each within an artifact's limit | Each is stored before the next is fetched |
//! | Any other | [Packed](atelier_workflow::packing); each part is stored when it is full |

use super::client::{Client, SLOW_TIMEOUT};
use super::excerpt::{excerpt, node_name};
use super::files::Written;
use super::prompt::{Prompt, UNIQUE_INPUT};
use super::run::{Failure, lost};
use super::{failed, refused};
use crate::transport::{Unavailable, read_unless_stalled};
use atelier_engine::port::{Delivery, EngineError, Output, WorkError};
use atelier_state::Warning;
use atelier_state::blame::Cause;
use atelier_workflow::media::media_type;
use atelier_workflow::packing::{FILE_BYTES_MAX, PACKED_BYTES_MAX, PART_BYTES, PackedFile};
use atelier_workflow::{FILES_MAX, Manifest, OutputFile};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use reqwest::{Response, StatusCode};
use std::future::ready;
use std::sync::{Mutex, PoisonError};
use tokio::time::timeout;

/// Bytes of an artifact, and of a result that is held in memory.
const WHOLE_BYTES_MAX: u64 = 64 << 20;
/// The first bytes of a file, which show its type and hold a PNG's copy of the graph.
const HEAD_BYTES: usize = 256 * 1024;
/// The unit of a tar file.
const BLOCK: [u8; 512] = [0; 512];
/// Bytes that a file may add to the tar file besides its own: its header, padding and label.
const OVERHEAD_BYTES: u64 = 4_096;

/// Fetches one result.
pub(super) struct Fetch<'a> {
    client: &'a Client<'a>,
    delivery: &'a dyn Delivery,
    prompt: &'a Prompt,
    warnings: Vec<Warning>,
    /// The part that is being filled, and how many were stored before it.
    part: Vec<u8>,
    parts: usize,
}

/// A result, without what was stored early.
pub(super) struct Fetched {
    pub(super) outputs: Vec<Output>,
    pub(super) written: Vec<Written>,
    /// Whether an image of a small result names another prompt. That can happen in a shared directory
    /// if its node has no `filename_prefix`, and so gets no suffix.
    pub(super) has_foreign_file: bool,
}

/// A file that is yet to be read.
struct Source {
    file: OutputFile,
    bytes: u64,
    /// Set if it came over the socket.
    content: Option<Bytes>,
}

impl<'a> Fetch<'a> {
    pub(super) fn new(
        client: &'a Client<'a>,
        delivery: &'a dyn Delivery,
        prompt: &'a Prompt,
        warnings: Vec<Warning>,
    ) -> Fetch<'a> {
        Fetch { client, delivery, prompt, warnings, part: Vec::new(), parts: 0 }
    }

    pub(super) async fn result(
        mut self,
        mut manifest: Manifest,
        sent: Vec<(OutputFile, Bytes)>,
    ) -> Result<Fetched, Failure> {
        let (files, contents): (Vec<_>, Vec<_>) = sent.into_iter().unzip();
        manifest.add_sent(files).map_err(refused)?;
        self.warnings.extend(previews_dropped(manifest.dropped_previews.len()));
        let sources = self.measure(&manifest.files, contents).await?;
        self.delivery.reserve(stored_bytes(&sources)).await?;

        let since = self.prompt.made;
        let on_disk = sources.iter().filter(|it| it.content.is_none());
        let on_disk = on_disk.map(|it| (it.file.clone(), Some(it.bytes)));
        let dropped = manifest.dropped_previews.drain(..).map(|file| (file, None));
        let written = on_disk.chain(dropped).map(|(file, bytes)| Written { file, bytes, since });
        let written = written.collect();

        let mut contents = Vec::new();
        if sources.len() > FILES_MAX || sources.iter().any(|it| it.bytes > WHOLE_BYTES_MAX) {
            let packed = self.pack(sources).await?;
            manifest.pack(packed, self.parts);
        } else if sources.iter().map(|it| it.bytes).sum::<u64>() > WHOLE_BYTES_MAX {
            for (index, source) in sources.iter().enumerate() {
                let content = self.read_labelled(source).await?;
                self.delivery.store(output(index, content, Vec::new())).await?;
            }
        } else {
            for source in &sources {
                contents.push(self.read(source).await?);
            }
        }

        let packed = manifest.packed.iter_mut().map(|it| &mut it.file);
        for file in manifest.files.iter_mut().chain(packed) {
            file.filename = file.filename.replace(&self.prompt.suffix, "");
        }

        let has_foreign_file = contents.iter().any(|it| is_foreign(it, &self.prompt.id));
        self.warnings.extend(has_foreign_file.then(foreign_file));
        let first = manifest.files.len() - contents.len();
        contents.push(manifest.to_bytes().map_err(refused)?.into());
        let outputs = contents.into_iter().zip(first..);
        let outputs = outputs.map(|(data, index)| output(index, data, self.warnings.clone()));
        Ok(Fetched { outputs: outputs.collect(), written, has_foreign_file })
    }

    /// Finds the size of each file. One whose server does not announce it counts as small.
    async fn measure(
        &self,
        files: &[OutputFile],
        sent: Vec<Bytes>,
    ) -> Result<Vec<Source>, Failure> {
        let (mut sources, mut sent) = (Vec::new(), sent.into_iter());
        for file in files {
            let content = file.frame.and_then(|_| sent.next());
            let bytes = match &content {
                Some(content) => content.len() as u64,
                None => self.open(file).await?.content_length().unwrap_or(0),
            };
            if bytes > FILE_BYTES_MAX {
                return Err(too_large(&self.name(file), FILE_BYTES_MAX));
            }
            sources.push(Source { file: file.clone(), bytes, content });
        }

        match stored_bytes(&sources) <= PACKED_BYTES_MAX {
            true => Ok(sources),
            false => Err(too_large("the workflow's result", PACKED_BYTES_MAX)),
        }
    }

    async fn open(&self, file: &OutputFile) -> Result<Response, Failure> {
        let response = self.client.view(file).await.map_err(lost)?;
        if response.status() == StatusCode::OK {
            return Ok(response);
        }
        // A custom node may name a file that it has not written.
        let text = format!("ComfyUI returned {} for {}", response.status(), self.name(file));
        Err(WorkError::from(EngineError::Crashed(text)).caused_by(Cause::PresumedRequest).into())
    }

    async fn read(&self, source: &Source) -> Result<Bytes, Failure> {
        if let Some(content) = &source.content {
            return Ok(content.clone());
        }
        let response = self.open(&source.file).await?;
        let content = read_unless_stalled(response, WHOLE_BYTES_MAX as usize, SLOW_TIMEOUT).await;
        let content = content.map_err(lost)?.map(Bytes::from);
        content.ok_or_else(|| too_large(&self.name(&source.file), WHOLE_BYTES_MAX))
    }

    async fn read_labelled(&mut self, source: &Source) -> Result<Bytes, Failure> {
        let file = self.delivery.label(output(0, self.read(source).await?, Vec::new())).await;
        let is_new = |warning: &Warning| !self.warnings.contains(warning);
        let new = Vec::from_iter(file.warnings.into_iter().filter(is_new));
        self.warnings.extend(new);
        Ok(file.data)
    }

    async fn pack(&mut self, sources: Vec<Source>) -> Result<Vec<PackedFile>, Failure> {
        let mut packed = Vec::new();
        for (index, source) in sources.into_iter().enumerate() {
            let content = match source.bytes <= WHOLE_BYTES_MAX {
                true => Some(self.read_labelled(&source).await?),
                false => None,
            };
            let bytes = content.as_ref().map_or(source.bytes, |it| it.len() as u64);
            self.write(tar_header(index, &source.file, bytes).as_bytes()).await?;

            let offset = self.parts as u64 * PART_BYTES + self.part.len() as u64;
            let mut hasher = Box::new(blake3::Hasher::new());
            let head = match content {
                Some(content) => {
                    hasher.update(&content);
                    self.write(&content).await?;
                    content
                }
                None => self.stream(&source, &mut hasher).await?,
            };
            self.write(&BLOCK[..(bytes.next_multiple_of(BLOCK.len() as u64) - bytes) as usize])
                .await?;
            packed.push(PackedFile::new(source.file, offset, &head, &hasher));
        }

        // Two empty blocks end a tar file.
        self.write(&[BLOCK, BLOCK].concat()).await?;
        if !self.part.is_empty() {
            self.store_part().await?;
        }
        Ok(packed)
    }

    /// Writes a large file as it arrives, and returns its first bytes.
    async fn stream(
        &mut self,
        source: &Source,
        hasher: &mut blake3::Hasher,
    ) -> Result<Bytes, Failure> {
        let (mut response, mut head) = (self.open(&source.file).await?, Vec::new());
        while hasher.count() <= source.bytes {
            let chunk = timeout(SLOW_TIMEOUT, response.chunk()).await;
            let chunk = chunk.map_err(|_| lost(Unavailable::Unresponsive))?;
            let Some(chunk) = chunk.map_err(|error| lost(Unavailable::from(error)))? else { break };
            if head.len() < HEAD_BYTES {
                head.extend_from_slice(&chunk);
            }
            hasher.update(&chunk);
            self.write(&chunk).await?;
        }
        if hasher.count() != source.bytes {
            return Err(
                failed(format!("{} changed while it was read", self.name(&source.file))).into()
            );
        }

        // It is too large for a label, which a warning may have to say.
        let labelled = self.delivery.label(output(0, Bytes::new(), Vec::new())).await;
        self.warnings.extend(labelled.warnings);
        Ok(head.into())
    }

    async fn write(&mut self, mut bytes: &[u8]) -> Result<(), WorkError> {
        while !bytes.is_empty() {
            let room = PART_BYTES as usize - self.part.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.part.reserve_exact(room);
            self.part.extend_from_slice(now);
            if now.len() == room {
                self.store_part().await?;
            }
            bytes = later;
        }
        Ok(())
    }

    async fn store_part(&mut self) -> Result<(), WorkError> {
        let part = output(self.parts, std::mem::take(&mut self.part).into(), Vec::new());
        self.parts += 1;
        self.delivery.store(part).await
    }

    fn name(&self, file: &OutputFile) -> String {
        let node = node_name(&file.node, &self.prompt.classes);
        format!("the file {} of {node}", excerpt(&file.filename))
    }
}

/// Keeps early outputs in memory, for a probe and for a caller that has no cluster.
#[derive(Default)]
pub(crate) struct InMemory(Mutex<Vec<Output>>);

impl InMemory {
    pub(crate) fn take(&self) -> Vec<Output> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Delivery for InMemory {
    fn label(&self, file: Output) -> BoxFuture<'_, Output> {
        Box::pin(ready(file))
    }

    fn store(&self, output: Output) -> BoxFuture<'_, Result<(), WorkError>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(output);
        Box::pin(ready(Ok(())))
    }

    fn is_committed(&self) -> BoxFuture<'_, bool> {
        Box::pin(ready(true))
    }
}

/// Returns the most that these files take in the cluster.
fn stored_bytes(sources: &[Source]) -> u64 {
    sources.iter().map(|it| it.bytes + OVERHEAD_BYTES).sum()
}

fn output(index: usize, data: Bytes, warnings: Vec<Warning>) -> Output {
    Output { image: index as u32, media_type: media_type(&data).to_owned(), data, warnings }
}

/// The index makes the name unique. Other characters than these could mislead `tar`.
fn tar_header(index: usize, file: &OutputFile, bytes: u64) -> tar::Header {
    let is_plain = |it: &char| it.is_ascii_alphanumeric() || "._-".contains(*it);
    let name = String::from_iter(file.filename.chars().filter(is_plain));
    let name = format!("{index:04}-{}", &name[name.len().saturating_sub(90)..]);

    let mut header = tar::Header::new_gnu();
    header.set_path(name).expect("it is short, and has no directory");
    header.set_size(bytes);
    header.set_mode(0o644);
    header.set_cksum();
    header
}

/// Whether a file holds the graph of another prompt, and not that of this one.
pub(super) fn is_foreign(content: &[u8], prompt_id: &str) -> bool {
    let head = String::from_utf8_lossy(&content[..content.len().min(HEAD_BYTES)]);
    content.starts_with(b"\x89PNG") && head.contains(UNIQUE_INPUT) && !head.contains(prompt_id)
}

fn previews_dropped(count: usize) -> Option<Warning> {
    (count > 0).then(|| Warning {
        code: "previews_dropped".to_owned(),
        field: "workflow".to_owned(),
        message: format!(
            "the result lacks its last {count} previews; save the images that you need"
        ),
    })
}

fn foreign_file() -> Warning {
    Warning {
        code: "foreign_file".to_owned(),
        field: "workflow".to_owned(),
        message:
            "an image of the result was saved by another prompt; unless the workflow copies an \
                  earlier image, give each server its own --output-directory"
                .to_owned(),
    }
}

fn too_large(what: &str, limit: u64) -> Failure {
    let mib = limit >> 20;
    refused(format!("{what} exceeds {mib} MiB, and stays on the server; save less")).into()
}
