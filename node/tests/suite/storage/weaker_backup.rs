//! A node with an incomplete `[backup]` writes no backup where its cluster wants none.

use std::fs;

use crate::support::{Cluster, Setup, risen};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_writes_no_plain_backup_to_a_bucket_that_another_keeps_backups_out_of() {
    let bucket = tempfile::tempdir().unwrap();
    let settings = format!("[storage]\nurl = 'file://{}'\n", bucket.path().display());
    let mut cluster = Cluster::prepare(Setup { engine: false, settings, ..Setup::default() });
    let configure = |cluster: &Cluster, id, line: &str| {
        let config = fs::read_to_string(cluster.config(id)).unwrap();
        fs::write(cluster.config(id), format!("{config}\n{line}\n")).unwrap();
    };
    for id in [1, 2] {
        configure(&cluster, id, "[backup]\nstorage = false");
    }
    cluster.start_all();
    let client = cluster.client_of(3);
    risen(&client, atelier_raft::codec::SNAPSHOT_FORMAT).await;

    let refusal = client.back_up_to_storage(true).await.unwrap_err().to_string();
    assert!(refusal.contains("backup.storage = true"), "{refusal}");
    assert!(!bucket.path().join("backups").exists());

    cluster.terminate(3);
    configure(&cluster, 3, "[backup]\nstorage = true");
    cluster.start_these(&[3]);
    client.back_up_to_storage(true).await.unwrap();
}
