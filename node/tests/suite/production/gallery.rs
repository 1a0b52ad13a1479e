//! What a gallery needs: searching, deleting, thumbnails, and the list of kept jobs.

use super::*;

fn call(cluster: &Production, key: &str, path: &str, body: Option<Value>) -> (u16, Value) {
    let (status, body) = cluster.http(PRIMARY, key, &format!("/api/v1/{path}"), body.as_ref());
    (status, serde_json::from_slice(&body).unwrap())
}

/// Reads a list, one job a page.
fn listed(cluster: &Production, key: &str, query: &str) -> Vec<String> {
    let (mut ids, mut after) = (Vec::new(), String::new());
    loop {
        let (status, page) = call(cluster, key, &format!("{query}&limit=1&after={after}"), None);
        assert_eq!(status, 200, "{page}");
        let jobs = page["jobs"].as_array().unwrap();
        ids.extend(jobs.iter().map(|job| job["id"].as_str().unwrap().to_owned()));
        let Some(next) = page["next"].as_str() else { return ids };
        after = next.to_owned();
    }
}

fn finished(cluster: &Production, request: &Value) -> String {
    let id = cluster.submit(PRIMARY, request);
    cluster.until_job(PRIMARY, &id, |job| job["phase"] == "succeeded");
    id
}

fn new_key(cluster: &Production, role: &str) -> String {
    cluster.cli(&["key", "create", role, "--role", role]).key()
}

#[test]
fn kept_jobs_stay_listed_after_a_purge_and_a_restore() {
    let Some(mut cluster) = toy() else { return };
    let (app, admin) = (cluster.app_key.clone(), cluster.admin_key.clone());
    let other = new_key(&cluster, "generate");
    assert!(listed(&cluster, &app, "kept?").is_empty());
    let [first, second] = ["a cat", "a dog"].map(|prompt| keep(&cluster, request(prompt)).0);
    let kept_later = finished(&cluster, &request("a cow"));
    cluster.cli(&["job", "purge", &second, "--yes"]).ok();
    for key in [&app, &admin] {
        assert_eq!(listed(&cluster, key, "kept?"), [&*second, &first]);
        assert_eq!(listed(&cluster, key, "kept?purged=true"), [&*second]);
    }
    assert!(listed(&cluster, &other, "kept?").is_empty());

    let (_, started) = call(&cluster, &admin, "backups", Some(json!({ "full": true })));
    assert!(started.get("backup").is_some(), "{started}");
    let backup = eventually("the backup is listed", || {
        let newest = &call(&cluster, &admin, "backups", None).1["storage"]["backups"][0];
        (newest["images"].as_u64()? > 0).then(|| newest["place"].as_str().unwrap().to_owned())
    });
    let (after_backup, _) = keep(&cluster, request("a fox"));
    cluster.cli(&["job", "keep", &kept_later]).ok();
    cluster.until_job(PRIMARY, &kept_later, |job| job["archive"] == "archived");
    cluster.lose_all_disks();
    restore(&cluster, &backup, &[]).ok();
    start_restored(&mut cluster);
    assert_eq!(listed(&cluster, &app, "kept?"), [after_backup, kept_later, second, first]);

    cluster.minio.kill();
    assert_eq!(call(&cluster, &app, "kept", None).0, 503);
}

#[test]
fn only_its_tenant_or_an_admin_deletes_a_job_and_never_a_kept_or_unfinished_one() {
    let Some(cluster) = toy() else { return };
    let (app, admin) = (&cluster.app_key, &cluster.admin_key);
    let delete =
        |key: &str, ids: &[&str]| call(&cluster, key, "jobs/delete", Some(json!({ "ids": ids })));
    // All three have the same image.
    let [first, twin] = [(); 2].map(|()| finished(&cluster, &request("a cat")));
    let (kept, image) = keep(&cluster, request("a cat"));
    let by_admin = call(&cluster, admin, "jobs", Some(json!({ "prompt": "a", "wait": true }))).1;
    cluster.cli(&["queue", "pause"]).ok();
    let queued = cluster.submit(PRIMARY, &request("a dog"));

    assert_eq!(delete(&new_key(&cluster, "generate"), &[&first]).1["missing"], json!([first]));
    for role in ["view", "operate"] {
        let key = new_key(&cluster, role);
        for id in [&*first, by_admin["id"].as_str().unwrap()] {
            assert_eq!(delete(&key, &[id]).0, 403, "{role}");
        }
    }
    cluster.cli(&["auth", "anonymous", "generate", "--yes"]).ok();
    eventually("it is open", || (call(&cluster, "", "jobs", None).0 == 200).then_some(()));
    assert_eq!(delete("", &[&first]).0, 401);
    for ids in [vec![], vec![&*first, "no id"], vec![&*first; 1_001]] {
        assert_eq!(delete(app, &ids).0, 400);
    }

    assert_eq!(
        delete(app, &[&first, &first, &kept, &queued]).1,
        json!({ "deleted": [first], "kept": [kept], "unfinished": [queued], "missing": [] })
    );
    assert_eq!(cluster.http(STANDBY, app, &format!("/api/v1/jobs/{first}"), None).0, 404);
    assert_eq!(cluster.image(STANDBY, &twin), image);
    let audit_log = || call(&cluster, admin, "trail", None).1.to_string();
    assert!(!audit_log().contains("purge"));
    assert_eq!(delete(admin, &[&twin]).1["deleted"], json!([twin]));
    assert!(audit_log().contains("purge 1"));
}

#[test]
fn jobs_are_filtered_and_have_thumbnails() {
    let Some(cluster) = toy() else { return };
    let (app, other) = (&cluster.app_key, new_key(&cluster, "generate"));
    let [first, _, third] = ["a CAT", "a dog", "two cats"].map(|prompt| {
        finished(&cluster, &json!({ "prompt": prompt, "steps": 1, "width": 128, "height": 64 }))
    });
    for jobs in ["jobs?", "jobs?phase=succeeded"] {
        let cats = format!("{jobs}&search=Cat&tenant=app");
        assert_eq!(listed(&cluster, app, &cats), [&*third, &first]);
        assert_eq!(call(&cluster, &cluster.admin_key, &cats, None).1["total"], 2);
        assert_eq!(call(&cluster, &other, &cats, None).1["total"], 0);
        assert!(listed(&cluster, &cluster.admin_key, &format!("{jobs}&tenant=ap")).is_empty());
        let on = |node| listed(&cluster, app, &format!("{jobs}&node={node}")).len();
        assert_eq!((on(PRIMARY) + on(STANDBY), on(WITNESS)), (3, 0));
    }

    let image = &call(&cluster, app, &format!("jobs/{first}"), None).1["images"][0];
    for url in ["url", "artifact_url"].map(|field| image[field].as_str().unwrap()) {
        let get = |side| cluster.http(STANDBY, "", &format!("{url}&thumbnail={side}"), None);
        for (side, size) in [("32", (32, 16)), ("512", (128, 64))] {
            let jpeg = get(side).1;
            assert!(jpeg.starts_with(b"\xff\xd8"));
            assert_eq!(atelier_imaging::decode(&jpeg).unwrap().into_rgb8().dimensions(), size);
        }
        assert_eq!(["0", "1025", "32&format=png"].map(|side| get(side).0), [400; 3]);
    }
}
