//! A node with an incomplete `[backup]` writes no backup where its cluster wants none.

use std::fs;
use std::process::Command;

use atelier_testing::eventually;

use crate::support::models::text_of;
use crate::support::{Cluster, Setup, risen};

/// Restarts all nodes, each with its lines of `[backup]`.
fn restart(cluster: &mut Cluster, lines: [&str; 3]) {
    cluster.terminate_all();
    for (id, lines) in (1..).zip(lines) {
        let config = fs::read_to_string(cluster.config(id)).unwrap();
        let (rest, _) = config.split_once("[backup]").unwrap();
        fs::write(cluster.config(id), format!("{rest}[backup]\n{lines}\n")).unwrap();
    }
    cluster.start_all();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_writes_no_plain_backup_to_a_bucket_that_another_keeps_backups_out_of() {
    let bucket = tempfile::tempdir().unwrap();
    let recipient = "age1rcf0h54pw9mpt0ylf0tfnteazn49fqa8zjdn8ve0c4nz0ztl9ydshszake";
    let settings = format!(
        "[storage]\nurl = 'file://{}'\n[backup]\nrecipients = ['{recipient}']\n",
        bucket.path().display()
    );
    let mut cluster = Cluster::start(Setup { engine: false, settings, ..Setup::default() });
    let client = cluster.client_of(3);
    risen(&client, atelier_raft::codec::SNAPSHOT_FORMAT).await;
    client.back_up_to_storage(true).await.unwrap();

    restart(&mut cluster, ["storage = false", "storage = false", ""]);
    let refusal = eventually("the others have reported their settings", || {
        let output = cluster.run_cli(&["cluster", "backup"]);
        Some(text_of(&output)).filter(|text| text.contains("backup.storage = false"))
    });
    let plain =
        Command::new("find").arg(bucket.path()).args(["-name", "*-plain"]).output().unwrap();
    assert_eq!(text_of(&plain), "", "{refusal}");

    restart(&mut cluster, ["storage = false", "storage = false", "storage = true"]);
    client.back_up_to_storage(true).await.unwrap();
}
