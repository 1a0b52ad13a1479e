//! Backups and kept results of real nodes in a real S3 server.

mod kills;
mod marker;
mod proxy;
mod restore;
pub(crate) mod results;
mod schedule;
mod weaker_backup;

use std::process::{Command, Output};
use std::sync::Arc;

use atelier_blobs::{self as blobs, StorageSettings};
use atelier_client::{Client, Image, JobInfo};
use atelier_ports::blobs::BlobStore;
use atelier_testing::Minio;

use crate::support::models::small_cat;
use crate::support::{Cluster, command_line};

/// Opens the bucket directly.
fn open(minio: &Minio) -> Arc<dyn BlobStore> {
    let settings = StorageSettings {
        url: minio.url(),
        endpoint: minio.endpoint(),
        credentials_file: minio.credentials_file(),
        ..StorageSettings::default()
    };
    blobs::open(&settings).unwrap()
}

/// Returns the names of the objects below a directory.
async fn names(bucket: &dyn BlobStore, directory: &str) -> Vec<String> {
    bucket.list(directory).await.unwrap().into_iter().map(|object| object.name).collect()
}

/// Generates a small image that differs for each seed.
async fn generate(client: &Client, seed: u64) -> (JobInfo, Vec<Image>) {
    client.run(&small_cat().seed(seed), |_, _| ()).await.unwrap()
}

/// Runs `atelier backup verify` with the storage settings of node 1.
fn verify(cluster: &Cluster, url: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(command_line());
    command.args(["backup", "verify", url, "--config"]).arg(cluster.config(1));
    command.args(arguments).env_remove("ATELIER_PROGRAMS").output().unwrap()
}
