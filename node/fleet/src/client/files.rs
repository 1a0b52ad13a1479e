//! The worker's model files: where they are stored, and the requests that transfer them.

use super::ModelFiles;
use super::connection::Client;
use super::remote::{Call, Remote};
use atelier_artifacts::models::{Models, Origin};
use atelier_ports::model_store::ModelStore;
use atelier_ports::{Clock, Purpose, tasks};
use atelier_proto::peer::v1 as pb;
use atelier_proto::pieces::PIECE_BYTES;
use atelier_state::registry::Blob;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Response, Status};

/// The store's folder for the LoRAs and ControlNets of jobs. They belong to tenants, so they are
/// apart from the model cache, and can be deleted without knowing the cluster.
const JOB_FOLDER: &str = "jobs";
const COLLECT_EVERY: Duration = Duration::from_secs(3600);
/// The pause between two offers of `loras/`. Each LoRA adds a millisecond, which limits the traffic.
const OFFER_EVERY: Duration = Duration::from_secs(1);
/// They take about ten seconds, which outlasts a restart of the node.
const TRIES: u32 = 10;
/// The slowest disk that is waited for while a node fetches or hashes a file.
const HASHED_BYTES_PER_S_MIN: u64 = 10_000_000;

/// The stores of one worker.
#[derive(Default)]
pub(super) struct Stores {
    pub(super) of_versions: Option<Arc<dyn ModelStore>>,
    pub(super) of_jobs: Option<Arc<dyn ModelStore>>,
    /// The same as `of_jobs`, if that is a folder.
    job_folder: Option<Arc<Models>>,
    /// The same for `of_versions`, which knows where `loras/` is.
    version_folder: Option<Arc<Models>>,
}

impl Stores {
    pub(super) fn open(files: ModelFiles, remote: &Arc<Remote>) -> Stores {
        match files {
            ModelFiles::None => Stores::default(),
            ModelFiles::Custom(store) => Stores {
                of_versions: Some(store.clone()),
                of_jobs: Some(store),
                ..Stores::default()
            },
            ModelFiles::Directory { store, configured } => {
                let open = |directory| {
                    let clock = remote.clock.clone();
                    Models::with_origin(directory, configured.clone(), clock, remote.clone())
                };
                let (jobs, versions) = (open(store.join(JOB_FOLDER)), open(store));
                jobs.take_space_from(&jobs);
                versions.take_space_from(&jobs);

                let (job_folder, version_folder) = (Some(jobs.clone()), Some(versions.clone()));
                Stores {
                    of_versions: Some(versions),
                    of_jobs: Some(jobs),
                    job_folder,
                    version_folder,
                }
            }
        }
    }

    /// Deletes the files that no job has used for a day, until it is dropped.
    pub(super) async fn collect_job_files(&self, clock: &dyn Clock) {
        let Some(folder) = &self.job_folder else { return };
        loop {
            clock.sleep(COLLECT_EVERY).await;
            folder.collect_unused().await;
        }
    }

    /// Offers `loras/` to the cluster and uploads what jobs name, until it is dropped. A key only
    /// allows running jobs, so its worker offers nothing.
    pub(super) async fn offer_loras(&self, remote: &Remote, has_key: bool) {
        let Some(folder) = &self.version_folder else { return };
        let mut previous_count = 0;
        loop {
            let offer = folder.own_offer().await;
            let count = offer.len();
            if count > 0 && has_key {
                return tracing::warn!(
                    "a worker token cannot offer the LoRAs in loras/; use `atelier lora add`"
                );
            }

            if count > 0 || previous_count > 0 {
                let message = pb::BeginFileRequest { offer, ..Default::default() };
                let reply = remote.call_for_file(0, message, begin_file).await;
                for name in reply.unwrap_or_default().wanted {
                    if let Err(error) = folder.upload_lora(&name).await {
                        tracing::warn!(name, %error, "cannot upload a LoRA");
                    }
                }
            }

            previous_count = count;
            remote.clock.sleep(OFFER_EVERY + Duration::from_millis(count as u64)).await;
        }
    }
}

pub(super) async fn delete_job_files(files: &ModelFiles) {
    let ModelFiles::Directory { store, .. } = files else { return };
    let folder = store.join(JOB_FOLDER);
    let delete = move || match std::fs::remove_dir_all(&folder) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            tracing::error!(path = %folder.display(), %error, "cannot delete the LoRAs of jobs");
        }
        _ => {}
    };
    drop(tasks::blocking(delete).await);
}

impl Remote {
    /// Makes a request about a file, for which the node may have to read so many bytes.
    async fn call_for_file<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        read_bytes: u64,
        message: M,
        request: impl Fn(Client, M) -> F,
    ) -> Result<T, Status> {
        let mut call = Call::transfer(Purpose::Model, PIECE_BYTES, TRIES);
        call.timeout += Duration::from_secs(read_bytes / HASHED_BYTES_PER_S_MIN);
        self.call(call, |client| request(client, message.clone())).await.map(Response::into_inner)
    }
}

impl Origin for Remote {
    fn mb_per_s(&self) -> u64 {
        self.part.borrow().settings.transfer_mb_per_s
    }

    fn outline(&self, file: Blob) -> BoxFuture<'_, Result<Bytes, Status>> {
        let message = pb::GetOutlineRequest { cluster: String::new(), file: Some(to_wire(file)) };
        let get = |mut client: Client, message: pb::GetOutlineRequest| async move {
            client.get_file_outline(message).await
        };
        Box::pin(async move { Ok(self.call_for_file(file.bytes, message, get).await?.outline) })
    }

    fn piece(&self, file: Blob, piece: u32, verify: bool) -> BoxFuture<'_, Result<Bytes, Status>> {
        let (cluster, file) = (String::new(), Some(to_wire(file)));
        let message = pb::GetPieceRequest { cluster, file, piece, verify };
        let get = |mut client: Client, message: pb::GetPieceRequest| async move {
            client.get_file_piece(message).await
        };
        Box::pin(async move { Ok(self.call_for_file(0, message, get).await?.data) })
    }

    fn begin_file(&self, file: Blob, outline: Bytes) -> BoxFuture<'_, Result<Vec<u32>, Status>> {
        let message =
            pb::BeginFileRequest { file: Some(to_wire(file)), outline, offer: Vec::new() };
        Box::pin(
            async move { Ok(self.call_for_file(file.bytes, message, begin_file).await?.missing) },
        )
    }

    fn put_piece(&self, file: Blob, piece: u32, data: Bytes) -> BoxFuture<'_, Result<(), Status>> {
        let message = pb::PutFilePieceRequest { file: Some(to_wire(file)), piece, data };
        let put = |mut client: Client, message: pb::PutFilePieceRequest| async move {
            client.put_file_piece(message).await
        };
        Box::pin(async move { self.call_for_file(0, message, put).await.map(drop) })
    }

    fn finish_files(&self, files: BTreeSet<Blob>) -> BoxFuture<'_, Result<(), Status>> {
        let message = pb::FinishFilesRequest { files: files.into_iter().map(to_wire).collect() };
        let finish = |mut client: Client, message: pb::FinishFilesRequest| async move {
            client.finish_files(message).await
        };
        Box::pin(async move { self.call_for_file(0, message, finish).await.map(drop) })
    }
}

async fn begin_file(
    mut client: Client,
    message: pb::BeginFileRequest,
) -> Result<Response<pb::BeginFileReply>, Status> {
    client.begin_file(message).await
}

fn to_wire(file: Blob) -> pb::Blob {
    pb::Blob { digest: Bytes::copy_from_slice(&file.digest.0), bytes: file.bytes }
}
