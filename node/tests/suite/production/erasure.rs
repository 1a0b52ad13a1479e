//! Erasing a job or a tenant.

use super::*;
use atelier_testing::Minio;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// Lists the files of the nodes and of the kept results whose name or content has a text.
pub(crate) fn traces(cluster: &Production, text: &str) -> Vec<PathBuf> {
    let nodes = Production::NODES.map(|node| cluster.path(&format!("atelier-data-{node}")));
    let bucket = files_below(&cluster.minio.data_directory()).into_iter().filter(|path| {
        let path = path.to_string_lossy();
        path.contains("/results/") || path.contains("/index/")
    });
    let has_text = |path: &PathBuf| {
        let bytes = fs::read(path).unwrap_or_default();
        path.to_string_lossy().contains(text) || String::from_utf8_lossy(&bytes).contains(text)
    };
    let files = nodes.iter().flat_map(|node| files_below(node));
    let files = files.filter(|path| !path.to_string_lossy().contains("/models/"));
    files.chain(bucket).filter(has_text).collect()
}

fn job(cluster: &Production, id: &str) -> Value {
    cluster.until_job(PRIMARY, id, |job| job["phase"] == "succeeded")
}

fn status(cluster: &Production, node: u64, path: &str) -> u16 {
    cluster.http(node, &cluster.admin_key, path, None).0
}

#[test]
fn an_erased_tenant_leaves_no_trace_although_a_node_was_down() {
    let Some(mut cluster) = toy() else { return };
    let plain = cluster.submit(PRIMARY, &request("a PRIVATE cat"));
    let (kept, _) = keep(&cluster, request("a PRIVATE dog"));
    let (shared, image) = keep(&cluster, request("a logo"));
    let digests = [&plain, &kept].map(|id| job(&cluster, id)["images"][0]["digest"].clone());
    let twin = cluster.http(PRIMARY, &cluster.admin_key, "/api/v1/jobs", Some(&request("a logo")));
    let twin: Value = serde_json::from_slice(&twin.1).unwrap();
    let twin_image = format!("/api/v1/jobs/{}/images/0", twin["id"].as_str().unwrap());
    eventually("the twin ends", || (status(&cluster, PRIMARY, &twin_image) == 200).then_some(()));

    let purge = cluster.cli(&["job", "purge", &kept, "--yes"]);
    assert!(purge.text.contains("still served"), "{}", purge.text);
    let backup = back_up(&cluster);
    cluster.cli(&["queue", "pause"]).ok();
    let queued = cluster.submit(PRIMARY, &request("a PRIVATE fox"));

    let erase = ["erase", "--tenant", "app"];
    let plan = cluster.cli(&[&erase[..], &["--dry-run"]].concat()).ok();
    assert!(plan.contains("3 jobs in the cluster, 2 in object storage"), "{plan}");
    assert_eq!(cluster.cli(&erase).code, 2, "it needs a confirmation");
    assert_ne!(cluster.cli_as(&cluster.app_key, &[&erase[..], &["--yes"]].concat()).code, 0);
    assert!(!traces(&cluster, "PRIVATE").is_empty());

    cluster.kill(&[STANDBY]);
    let partial = cluster.cli(&[&erase[..], &["--yes", "--timeout", "10s"]].concat());
    assert_eq!(partial.code, 7, "{}", partial.text);
    let pending = format!("/api/v1/artifacts/{}", digests[0].as_str().unwrap());
    eventually("it is not served", || (status(&cluster, PRIMARY, &pending) == 404).then_some(()));
    cluster.start_with_model(STANDBY);
    eventually("the node that returns clears itself", || {
        traces(&cluster, "PRIVATE").is_empty().then_some(())
    });

    let done = cluster.cli(&[&erase[..], &["--yes", "-o", "json"]].concat()).ok();
    let done: Value = serde_json::from_str(&done).unwrap();
    assert_eq!(done["outcome"], "complete");
    let listed = done["backups"].as_array().unwrap().iter().find(|it| it["place"] == *backup);
    assert!(listed.is_some_and(|it| it["kept_until_ms"].as_u64() > it["made_ms"].as_u64()));

    for node in [PRIMARY, STANDBY] {
        for id in [&plain, &kept, &shared, &queued] {
            assert_eq!(status(&cluster, node, &format!("/api/v1/jobs/{id}")), 404);
        }
        for digest in digests.iter().map(|digest| digest.as_str().unwrap()) {
            assert_eq!(status(&cluster, node, &format!("/api/v1/artifacts/{digest}")), 404);
        }
        assert_eq!(cluster.http(node, &cluster.admin_key, &twin_image, None).1, image);
    }
    assert_eq!(traces(&cluster, "/app/"), [] as [PathBuf; 0]);
    assert!(cluster.get(PRIMARY, "/api/v1/trail").to_string().contains("erase tenant"));

    // The rewritten databases open again.
    cluster.kill(&Production::NODES);
    cluster.start_all();
    assert_eq!(status(&cluster, PRIMARY, &twin_image), 200);
}

#[test]
fn while_a_node_is_down_another_tenants_file_looks_like_an_erased_one() {
    let Some(mut cluster) = toy() else { return };
    let made = cluster.http(PRIMARY, &cluster.admin_key, "/api/v1/jobs", Some(&request("a logo")));
    let made: Value = serde_json::from_slice(&made.1).unwrap();
    let path = format!("/api/v1/jobs/{}", made["id"].as_str().unwrap());
    let image = eventually("it ends", || cluster.get(PRIMARY, &path)["images"].get(0).cloned());
    cluster.kill(&[STANDBY]);

    let [foreign, unknown] = [image["digest"].as_str().unwrap(), &"7".repeat(64)].map(|digest| {
        cluster.http(PRIMARY, &cluster.app_key, &format!("/api/v1/artifacts/{digest}"), None).0
    });

    assert_eq!((foreign, unknown), (503, 503));
}

#[test]
fn one_kept_job_is_taken_down_with_its_signed_link() {
    let Some(cluster) = toy() else { return };
    let (other, image) = keep(&cluster, request("a cat"));
    let (kept, _) = keep(&cluster, request("a PRIVATE dog"));
    let link = job(&cluster, &kept)["images"][0]["url"].as_str().unwrap().to_owned();
    assert_eq!(cluster.http(PRIMARY, "", &link, None).0, 200);

    assert_eq!(cluster.cli(&["erase", "--job", &kept, "--tenant", "ap", "--yes"]).code, 4);
    cluster.cli(&["erase", "--job", &kept, "--yes"]).ok();

    assert_eq!(cluster.http(PRIMARY, "", &link, None).0, 404);
    assert_eq!(traces(&cluster, "PRIVATE"), [] as [PathBuf; 0]);
    assert_eq!(cluster.image(STANDBY, &other), image);
    assert_eq!(cluster.cli(&["erase", "--job", &kept, "--yes"]).code, 3);
}

#[test]
fn the_original_of_a_fitted_input_is_erased_with_its_job() {
    let Some(cluster) = toy() else { return };
    let (_, image) = keep(&cluster, request("a cat"));
    let mut edit = request("a dog");
    edit["image"] = BASE64_STANDARD.encode(image).into();
    [edit["width"], edit["height"], edit["strength"]] = [json!(96), json!(96), json!(0.5)];
    let stored = || {
        let nodes =
            Production::NODES.map(|it| cluster.path(&format!("atelier-data-{it}/artifacts")));
        BTreeSet::from_iter(nodes.iter().flat_map(|it| files_below(it)))
    };
    let before = stored();
    let id = cluster.submit(PRIMARY, &edit);
    job(&cluster, &id);

    cluster.cli(&["erase", "--job", &id, "--yes"]).ok();

    assert_eq!(stored(), before);
}

#[test]
fn the_command_names_a_bucket_that_keeps_old_versions() {
    let Some(cluster) = Production::start_voters() else { return };
    let erase = || cluster.cli(&["erase", "--tenant", "app", "--yes"]).text;
    assert!(!erase().contains("old versions"));

    let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let mut curl = std::process::Command::new("curl");
    curl.args(["-fsS", "--noproxy", "*", "-X", "PUT", "--aws-sigv4", "aws:amz:us-east-1:s3"]);
    curl.args(["-u", &format!("{}:{}", Minio::KEY_ID, Minio::SECRET), "-d", enable]);
    curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
    curl.arg(format!("{}/{}?versioning=", cluster.minio.endpoint(), Minio::BUCKET));
    assert!(curl.status().unwrap().success());

    let text = erase();
    assert!(text.contains("old versions") && text.contains(&cluster.minio.url()), "{text}");
}
