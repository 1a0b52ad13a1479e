//! Requests backups to object storage over gRPC, for the tests and the benchmark of object storage.

use std::time::{Duration, Instant};

use atelier_client::{ARCHIVE_LEVEL, ArchiveState, Client, JobId};
use atelier_proto::client::v1::backups_client::BackupsClient;
use atelier_proto::client::v1::{
    ListBackupsRequest, StartBackupRequest, StoredBackup, WaitBackupRequest,
};
use atelier_proto::line::{self, Line};
use tonic::transport::Endpoint;

use crate::support::models::{is_served_by, list};
use crate::support::{Cluster, PATIENCE, Setup, risen};

/// Starts a cluster, adopts its model, and waits until every node stores and serves it.
pub async fn start_cluster(setup: Setup) -> Cluster {
    let cluster = Cluster::start(setup);
    risen(&cluster.client(), ARCHIVE_LEVEL).await;
    cluster.await_models("all nodes load the model", |models| {
        let loaded = list(&models["nodes"]).iter().filter(|node| node["loaded"] != "");
        loaded.count() == cluster.peers.len()
    });
    cluster.cli(&["model", "adopt", "v1"]);
    cluster.await_models("all nodes store and serve the model", |models| {
        let stores = |node: &serde_json::Value| !list(&node["stored"]).is_empty();
        is_served_by(models, cluster.peers.len()) && list(&models["nodes"]).iter().all(stores)
    });
    cluster
}

/// The backup service of node 1.
pub struct Backups(BackupsClient<Line>);

impl Backups {
    pub fn of(cluster: &Cluster) -> Backups {
        let endpoint = Endpoint::from_shared(cluster.address(1)).unwrap();
        Backups(BackupsClient::new(line::over(endpoint.connect_lazy())))
    }

    /// Queues a backup, and returns its ticket.
    pub async fn start(&mut self, full: bool) -> u64 {
        self.0.start_backup(StartBackupRequest { full }).await.unwrap().into_inner().ticket
    }

    /// Waits for a backup that must succeed.
    pub async fn wait(&mut self, ticket: u64) -> StoredBackup {
        loop {
            let reply = self.0.wait_backup(WaitBackupRequest { ticket }).await.unwrap();
            if let Some(backup) = reply.into_inner().backup {
                return backup;
            }
        }
    }

    /// Makes a backup.
    pub async fn make(&mut self, full: bool) -> StoredBackup {
        let ticket = self.start(full).await;
        self.wait(ticket).await
    }

    /// Lists the complete backups, oldest first.
    pub async fn list(&mut self) -> Vec<StoredBackup> {
        let reply = self.0.list_backups(ListBackupsRequest { storage: true }).await.unwrap();
        reply.into_inner().backups
    }
}

/// Waits until a kept job is archived.
pub async fn archived(client: &Client, job: JobId) {
    let start = Instant::now();
    while client.job_info(job).await.unwrap().archive() != ArchiveState::Archived {
        assert!(start.elapsed() < PATIENCE, "job {job} is not archived");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
