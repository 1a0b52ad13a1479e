//! Registered files when members leave or lose them, on voters without an engine.

use std::fs;
use std::path::{Path, PathBuf};

use crate::operations::{Newcomer, TOKEN};
use crate::support::models::{find, json_of, list, text_of};
use crate::support::{Cluster, Setup, patient, risen};
use atelier_client::{Client, CopyCondition, InventoryScope, JOB_OPTIONS_LEVEL, NodeId};
use atelier_testing::polling::until;
use serde_json::{Value, json};

/// Starts three voters, and registers the LoRA `ink`. Returns its digest too.
async fn voters_with_lora() -> (Cluster, String) {
    let more = format!("cluster_token = \"{TOKEN}\"");
    let cluster = Cluster::start(Setup { engine: false, more, ..Setup::default() });
    cluster.await_registry().await;
    risen(&cluster.client(), JOB_OPTIONS_LEVEL).await;
    await_responsive(&cluster).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("ink.safetensors");
    fs::write(&file, atelier_testing::lora("layers", 192, 0.1)).unwrap();
    let added = cluster.cli(&["lora", "add", "ink", file.to_str().unwrap()]);
    let digest = find(&added["loras"], "name", "ink")["digest"].as_str().unwrap().to_owned();
    (cluster, digest)
}

/// Waits until no node counts another as unresponsive. Each learns that with its own next heartbeat,
/// and a command may reach any of them.
async fn await_responsive(cluster: &Cluster) {
    let clients = Vec::from_iter(cluster.ids().into_iter().map(|id| cluster.client_of(id)));
    until("every node hears from the others", || async {
        for client in &clients {
            let inventory = client.inventory(InventoryScope::Registered).await.ok()??;
            inventory.unresponsive.is_empty().then_some(())?;
        }
        Some(())
    })
    .await;
}

fn blob(data: &Path, digest: &str) -> PathBuf {
    data.join("models/blobs").join(digest)
}

/// Starts a node without an engine, and waits until it is a live learner.
async fn join(client: &Client, through: &str) -> (Newcomer, NodeId) {
    let mut newcomer = Newcomer::new();
    newcomer.start_without_model(&["--no-engine", "--join", through, "--token", TOKEN]);
    let address = newcomer.address();
    let node = until("it joins", || async {
        let members = client.members().await.ok()?;
        members.iter().find(|it| it.address == address && it.alive).map(|it| it.node)
    })
    .await;
    (newcomer, node)
}

/// Leaves the LoRA only on node 3, which is then down. The others are stopped meanwhile, so that
/// they cannot repair it.
fn lose_with_node_3(cluster: &mut Cluster, digest: &str) {
    cluster.kill_all();
    let copies = cluster.ids().into_iter().map(|id| blob(&cluster.data_of(id), digest));
    let copies = Vec::from_iter(copies.filter(|copy| copy.exists()));
    let bytes = fs::read(&copies[0]).unwrap();
    copies.iter().for_each(|copy| fs::remove_file(copy).unwrap());
    let last = blob(&cluster.data_of(3), digest);
    fs::create_dir_all(last.parent().unwrap()).unwrap();
    fs::write(last, bytes).unwrap();
    cluster.start_these(&[1, 2]);
}

/// Returns the finding of `atelier doctor` about the LoRA.
fn diagnosis(cluster: &Cluster) -> Value {
    let report = json_of(&cluster.run_cli(&["doctor"]));
    let is_about_it = |check: &&Value| check["found"].as_str().unwrap().contains("LoRA ink");
    list(&report["checks"]).iter().find(is_about_it).unwrap_or_else(|| panic!("{report:#}")).clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_every_voter_keeps_the_registered_files() {
    let (mut cluster, lora) = voters_with_lora().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("union.safetensors");
    atelier_testing::write_controlnet("lite", &file);
    let controlnets = cluster.cli(&["controlnet", "add", "union", file.to_str().unwrap()]);
    cluster.cli(&["model", "add", "v1", cluster.setup.model.to_str().unwrap()]);
    let models = cluster.cli(&["model", "list"]);
    let version = find(&models["versions"], "name", "v1");
    assert!(!list(&version["holders"]).is_empty(), "voters without an engine are listed");
    let files = list(&version["files"]).iter().chain(list(&controlnets["controlnets"]));
    let digests = files.map(|file| file["digest"].as_str().unwrap()).chain([lora.as_str()]);

    let (client, mut newcomers) = (cluster.client(), Vec::new());
    for _ in cluster.ids() {
        newcomers.push(join(&client, &cluster.address(1)).await);
    }
    for (old, (_, new)) in cluster.ids().into_iter().zip(&newcomers) {
        // A new leader must have heard from the members, or the quorum check refuses.
        until("all members are alive", || async {
            client.members().await.ok()?.iter().all(|member| member.alive).then_some(())
        })
        .await;
        cluster.cli(&["member", "replace", &old.to_string(), "--by", &new.to_string(), "--yes"]);
        cluster.ended(old);
    }

    for digest in digests {
        let is_held = newcomers.iter().any(|(it, _)| blob(&it.data(), digest).exists());
        assert!(is_held, "no new member has {digest}");
    }
    let client = Client::connect([newcomers[0].0.address()], patient()).unwrap();
    until("repair restores the copies", || async {
        let inventory = client.inventory(InventoryScope::All).await.ok()??;
        let conditions = inventory.items.iter().map(|item| item.condition);
        conditions.eq([CopyCondition::Safe; 3]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_sole_holder_is_removed_only_by_force() {
    let (mut cluster, digest) = voters_with_lora().await;
    lose_with_node_3(&mut cluster, &digest);
    let finding = diagnosis(&cluster);
    assert!(finding["fix"].as_str().unwrap().contains("start the unresponsive"), "{finding}");

    let dry = cluster.run_cli(&["member", "remove", "3", "--dry-run", "--accept-two-voters"]);
    assert!(dry.status.success() && text_of(&dry).contains("LoRA ink"), "{}", text_of(&dry));
    let remove = ["member", "remove", "3", "--yes", "--accept-two-voters"];
    let refused = cluster.run_cli(&remove);
    let text = text_of(&refused);
    assert_eq!(refused.status.code(), Some(4), "{text}");
    for part in ["LoRA ink", "node 3 does not respond", "--force"] {
        assert!(text.contains(part), "{part} in {text}");
    }
    assert_eq!(list(&cluster.cli(&["member", "list"])["members"]).len(), 3);

    let forced = cluster.run_cli(&[&remove[..], &["--force"]].concat());
    assert!(forced.status.success(), "{}", text_of(&forced));
    assert!(String::from_utf8_lossy(&forced.stderr).contains("will be lost:\n  LoRA ink"));
    assert_eq!(json_of(&forced)["lost"]["items"][0]["name"], "ink");
    assert_eq!(list(&cluster.cli(&["member", "list"])["members"]).len(), 2);

    let leader = cluster.leader().await;
    let series = "atelier_inventory_at_risk{kind=\"lora\",name=\"ink\",condition=\"missing\"} 1";
    until("the leader's metrics name the LoRA", || async {
        cluster.get(leader, "/metrics").await.1.contains(series).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_and_the_lists_show_a_lora_that_was_deleted_from_the_disks() {
    let (mut cluster, digest) = voters_with_lora().await;
    assert!(list(&cluster.cli(&["lora", "list"])["loras"][0]["holders"]).len() >= 2);
    lose_with_node_3(&mut cluster, &digest);
    fs::remove_file(blob(&cluster.data_of(3), &digest)).unwrap();
    cluster.start_these(&[3]);
    await_responsive(&cluster).await;

    let finding = diagnosis(&cluster);
    assert_eq!((&finding["check"], &finding["level"]), (&json!("copies"), &json!("fail")));
    assert!(finding["fix"].as_str().unwrap().contains("upload it again"), "{finding}");
    assert_eq!(cluster.cli(&["lora", "list"])["loras"][0]["holders"], json!([]));
    assert!(cluster.get(1, "/api/v1/findings").await.1.contains("copies_missing"));
    assert!(cluster.get(1, "/api/v1/loras?holders=true").await.1.contains("\"holders\":[]"));
    assert!(!cluster.get(1, "/api/v1/loras").await.1.contains("holders"));

    // A member that does not have it may leave: keeping it would not bring the file back.
    cluster.cli(&["member", "remove", "3", "--yes", "--accept-two-voters"]);
}
