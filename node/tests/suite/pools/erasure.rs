//! An erasure finds uploads by their owners.

use super::*;
use crate::production::erasure::traces;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::path::PathBuf;

/// Uploads a PNG that ends with a text, as the tenant `app`.
fn upload(cluster: &Production, path: &str, name: &str, text: &str) -> Value {
    upload_as(cluster, &cluster.app_key, path, name, text)
}

fn upload_as(cluster: &Production, key: &str, path: &str, name: &str, text: &str) -> Value {
    let photo = BASE64_STANDARD.decode(workflows::PHOTO).unwrap();
    cluster.write(name, [&photo, text.as_bytes()].concat());
    let [flag, body] = match path {
        "/upload/image" => ["-F".to_owned(), format!("image=@{name}")],
        _ => ["--data-binary".to_owned(), format!("@{name}")],
    };

    let mut curl = std::process::Command::new("curl");
    curl.current_dir(cluster.path("")).args(["-fsS", "--noproxy", "*", "--cacert", "ca.pem"]);
    curl.args(["-H", &format!("Authorization: Bearer {key}"), &flag, &body]);
    serde_json::from_slice(&curl.arg(cluster.url(PRIMARY) + path).output().unwrap().stdout).unwrap()
}

#[test]
fn a_jobs_upload_goes_with_it_unless_another_job_needs_that() {
    let Some((cluster, [server])) = start([Options::default()]) else { return };
    let _worker = cluster.start_pool_worker("worker", &cluster.add_pool(), &server, &[]);
    upload(&cluster, "/upload/image", "face-of-x.png", "PRIVATE");
    let jobs = [graphs::inverting("face-of-x.png"), graphs::masking("face-of-x.png")];
    let jobs = jobs.map(|workflow| run(&cluster, &workflow));
    let view = || {
        cluster.http(PRIMARY, &cluster.app_key, "/view?type=input&filename=face-of-x.png", None).0
    };

    cluster.cli(&["erase", "--job", text(&jobs[0]["id"]), "--yes"]).ok();
    assert_eq!(view(), 200);

    cluster.cli(&["erase", "--job", text(&jobs[1]["id"]), "--yes"]).ok();
    assert_eq!(view(), 404);
    for trace in ["PRIVATE", "face-of-x"] {
        assert_eq!(traces(&cluster, trace), [] as [PathBuf; 0], "{trace}");
    }
    // It does not come to mean a server's own file.
    let request = json!({"pool": Production::POOL, "workflow": graphs::inverting("face-of-x.png")});
    assert_eq!(cluster.http(PRIMARY, &cluster.app_key, "/api/v1/workflows", Some(&request)).0, 404);
}

#[test]
fn a_tenants_unused_uploads_are_erased_after_a_restart_of_all_nodes() {
    let Some((mut cluster, [])) = start([]) else { return };
    drop(cluster.add_pool());
    upload(&cluster, "/upload/image", "named.png", "PRIVATE 1");
    upload(&cluster, "/api/v1/inputs?name=a.png", "unnamed.png", "PRIVATE 2");
    assert_eq!(traces(&cluster, "PRIVATE").len(), 4, "two copies of each");

    cluster.kill(&Production::NODES);
    // As a node sets a damaged file aside.
    let damaged = &traces(&cluster, "PRIVATE 2")[0];
    std::fs::rename(damaged, damaged.with_extension("corrupt")).unwrap();
    cluster.start_all();
    cluster.cli(&["erase", "--tenant", "app", "--yes"]).ok();

    assert_eq!(traces(&cluster, "PRIVATE"), [] as [PathBuf; 0]);
    assert_eq!(traces(&cluster, "artifacts.owners"), [] as [PathBuf; 0]);
    let request = json!({"pool": Production::POOL, "workflow": graphs::inverting("named.png")});
    assert_eq!(cluster.http(PRIMARY, &cluster.app_key, "/api/v1/workflows", Some(&request)).0, 404);
}

#[test]
fn a_purged_job_still_owns_its_upload_although_a_witness_accepted_it() {
    let Some((cluster, [server])) = start([Options::default()]) else { return };
    let _worker = cluster.start_pool_worker("worker", &cluster.add_pool(), &server, &[]);
    upload(&cluster, "/upload/image", "photo.png", "PRIVATE picture");
    let mut workflow = graphs::inverting("photo.png");
    workflow["9"]["inputs"]["filename_prefix"] = "PRIVATE prefix".into();
    let id = cluster.submit_workflow(Production::WITNESS, &workflow);
    files(&cluster, PRIMARY, &until_ended(&cluster, &id));
    cluster.cli(&["job", "purge", &id, "--yes"]).ok();

    cluster.cli(&["erase", "--job", &id, "--tenant", "app", "--yes"]).ok();

    assert_eq!(traces(&cluster, "PRIVATE"), [] as [PathBuf; 0]);
}

#[test]
fn both_copies_of_an_upload_record_the_job_that_uses_it() {
    let Some((cluster, [server])) = start([Options::default()]) else { return };
    let _worker = cluster.start_pool_worker("worker", &cluster.add_pool(), &server, &[]);
    upload(&cluster, "/upload/image", "photo.png", "PRIVATE picture");

    let id = cluster.submit_workflow(PRIMARY, &graphs::inverting("photo.png"));

    let digest = blake3::hash(&std::fs::read(cluster.path("photo.png")).unwrap()).to_hex();
    let mut records = traces(&cluster, &format!("job.{id}."));
    records.retain(|path| path.to_string_lossy().contains(digest.as_str()));
    assert!(records.len() >= 2, "{records:?}");
}

#[test]
fn an_erased_tenant_loses_its_share_of_a_file_that_another_needs() {
    let Some((cluster, [])) = start([]) else { return };
    drop(cluster.add_pool());
    cluster.cli(&["config", "set", "pools.tenants.studio=*"]).ok();
    let own = upload(&cluster, "/api/v1/inputs?name=a.png", "a.png", "PRIVATE");
    upload_as(&cluster, &cluster.admin_key, "/upload/image", "a.png", "PRIVATE");
    let path = format!("/view?type=input&filename={}", text(&own["name"]));
    assert_eq!(cluster.http(PRIMARY, &cluster.app_key, &path, None).0, 200);

    cluster.cli(&["erase", "--tenant", "app", "--yes"]).ok();

    assert_eq!(cluster.http(PRIMARY, &cluster.app_key, &path, None).0, 404);
    assert_eq!(
        cluster.http(PRIMARY, &cluster.admin_key, "/view?type=input&filename=a.png", None).0,
        200
    );
}
