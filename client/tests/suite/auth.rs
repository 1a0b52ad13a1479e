//! API keys in the library and the command line.

use std::os::unix::fs::PermissionsExt;
use std::process::Output;
use std::sync::{Arc, Mutex};

use atelier_client::{ApiKey, Client, Denial, GenerateError, Options};
use atelier_proto::client::v1 as wire;
use serde_json::Value;
use tonic::Code;

use super::commands::{JOB, atelier, code, run, stderr, stdout};
use super::support::auth::{Access, TOKEN};
use super::support::{Act, Peer, World, cluster, lock, quick, unavailable, wanted};

/// Two nodes with this anonymous access, and their key `root`.
pub(crate) fn secured(anonymous: &str) -> (Arc<Mutex<World>>, Vec<Peer>, ApiKey) {
    let (world, peers) = cluster(2);
    let key = ApiKey::generate().unwrap();
    let root = wire::Key { name: "root".into(), role: "admin".into(), ..Default::default() };
    let (keys, anonymous) = (vec![(key.fingerprint(), root)], anonymous.to_owned());
    lock(&world).access = Some(Access { keys, anonymous, ..Access::default() });
    (world, peers, key)
}

fn deny(peers: &[Peer], methods: &[&'static str]) {
    for peer in peers {
        for method in methods.iter().cycle().take(100 * methods.len()) {
            peer.script(method, Act::Refuse(Code::PermissionDenied, "wrong role", Vec::new()));
        }
    }
}

pub(crate) fn run_with(key: &str, peer: &Peer, args: &[&str]) -> Output {
    let mut command = atelier(args);
    command.env("ATELIER_ENDPOINTS", &peer.address).env("ATELIER_API_KEY", key).output().unwrap()
}

pub(crate) fn succeeded(output: &Output) -> String {
    assert_eq!(code(output), 0, "{}", stderr(output));
    stdout(output)
}

pub(crate) fn failed(output: &Output, exit: i32, text: &str) -> String {
    assert_eq!((code(output), stderr(output).contains(text)), (exit, true), "{}", stderr(output));
    stderr(output)
}

pub(crate) fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap()
}

fn secret(key: &ApiKey) -> &str {
    key.expose_secret().rsplit('_').next().unwrap()
}

#[tokio::test]
async fn the_key_is_sent_with_every_request_and_hidden_from_debug() {
    let (_world, peers, key) = secured("none");
    let client = Client::connect_with_key([&peers[0].address], quick(), &key).unwrap();
    client.run(&wanted(), |_, _| ()).await.unwrap();
    assert_eq!(client.survey().await.statuses().count(), 2);
    assert!(peers.iter().all(|peer| peer.calls("unauthenticated").is_empty()));
    assert!(!format!("{client:?} {key:?}").contains(secret(&key)));
}

#[tokio::test]
async fn a_denied_request_is_not_retried() {
    let (_world, peers, key) = secured("none");
    let options = Options { learn_members: false, ..quick() };
    let addresses = || peers.iter().map(|peer| &peer.address);
    let count = |method| peers.iter().map(|peer| peer.calls(method).len()).sum::<usize>();
    let anonymous = Client::connect(addresses(), options.clone()).unwrap();
    let error = anonymous.status().await.unwrap_err();
    assert_eq!((error.denial(), count("unauthenticated")), (Some(Denial::Unauthenticated), 1));

    let client = Client::connect_with_key(addresses(), options, &key).unwrap();
    let accepted = client.submit_request(&wanted()).await.unwrap();
    let job = client.follow(accepted.job, |_, _| ()).await.unwrap();
    let before = count("watch");
    deny(&peers, &["watch", "await", "get_artifact"]);
    let error = client.wait_info(&accepted).await.unwrap_err();
    assert_eq!(error.denial(), Some(Denial::PermissionDenied));
    let watched = client.follow(accepted.job, |_, _| ()).await;
    assert!(
        matches!(watched, Err(GenerateError::Watch { source, .. }) if source.denial().is_some())
    );
    assert!(client.fetch(&job).await.is_err());
    assert_eq!([count("await"), count("watch") - before, count("get_artifact")], [1; 3]);
}

#[test]
fn jobs_work_without_the_status_and_the_members() {
    let (_world, peers, key) = secured("none");
    deny(&peers, &["status", "list_members", "get_settings"]);
    let run = |args: &[&str]| run_with(key.expose_secret(), &peers[0], args);
    let directory = tempfile::tempdir().unwrap();
    let image = directory.path().join("cat.png");
    succeeded(&run(&["generate", "a cat", "--job-id", JOB, "-o", image.to_str().unwrap()]));
    succeeded(&run(&["generate", "a cat", "--async", "--model-version", "v1"]));
    succeeded(&run(&["job", "show", JOB]));
    succeeded(&run(&["job", "list", "--stale"]));
    for command in ["status", "top"] {
        failed(&run(&[command]), 1, "permission denied: wrong role");
    }
    failed(&run(&["doctor"]), 2, "atelier auth whoami");
}

#[test]
fn a_key_is_printed_once_and_works_until_it_is_revoked() {
    let (_world, peers, root) = secured("none");
    let admin = |args: &[&str]| run_with(root.expose_secret(), &peers[0], args);
    peers[0].script("create_key", unavailable());
    let created = admin(&["key", "create", "app", "--role", "generate", "--tenant", "shop"]);
    let key: ApiKey = succeeded(&created).parse().unwrap();
    assert!(!stderr(&created).contains(secret(&key)));
    let attempts: Vec<_> = peers.iter().flat_map(|peer| peer.calls("create_key")).collect();
    assert_eq!(attempts, [key.fingerprint(), key.fingerprint()]);

    let whoami = || run_with(key.expose_secret(), &peers[0], &["auth", "whoami", "-o", "json"]);
    assert_eq!(json(&whoami())["tenant"], "shop");
    failed(&run_with(key.expose_secret(), &peers[0], &["doctor"]), 2, "needs the role view");
    assert_eq!(succeeded(&admin(&["key", "list", "-o", "name"])), "root\napp\n");
    let mistaken = failed(&admin(&["key", "revoke", key.expose_secret()]), 2, "name of a key");
    assert!(!mistaken.contains(secret(&key)));
    succeeded(&admin(&["key", "revoke", "app"]));
    failed(&whoami(), 1, "ATELIER_API_KEY");
    failed(&admin(&["key", "revoke", "app"]), 3, "atelier key list");
}

#[test]
fn a_context_keeps_its_key_private_and_for_its_own_endpoints() {
    let (_world, peers, key) = secured("none");
    let home = tempfile::tempdir().unwrap();
    let run = |args: &[&str]| atelier(args).env("XDG_CONFIG_HOME", home.path()).output().unwrap();
    let (file, address) = (home.path().join("key"), peers[0].address.as_str());
    std::fs::write(&file, format!("\u{feff} {}\r\n", key.expose_secret())).unwrap();
    succeeded(&run(&["context", "add", "a", address, "--api-key-file", file.to_str().unwrap()]));
    let saved = home.path().join("atelier/contexts.toml");
    assert_eq!(saved.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(succeeded(&run(&["auth", "whoami"])).contains("root\tadmin"));
    failed(&run(&["status", "--endpoints", address]), 1, "an API key is required");

    let mut printed = succeeded(&run(&["context", "list", "-o", "json"]));
    printed += &failed(&run(&["status", "--api-key-file", key.expose_secret()]), 2, "path");
    for (value, why) in [("hunter2", "begins with atk_"), (&key.expose_secret()[..80], "whole")] {
        assert!(!failed(&run_with(value, &peers[0], &["status"]), 2, why).contains(value));
    }
    std::fs::write(&saved, format!("api_key = \"{}", key.expose_secret())).unwrap();
    printed += &failed(&run(&["status"]), 1, "contexts.toml");
    assert!(!printed.contains(secret(&key)), "{printed}");
}

#[test]
fn closing_needs_confirmation_and_no_obstacle() {
    let (world, peers, key) = secured("admin");
    let close = |flags: &[&str]| {
        run_with(key.expose_secret(), &peers[0], &[&["auth", "anonymous", "none"], flags].concat())
    };
    assert!(succeeded(&close(&["--dry-run"])).contains("192.0.2.7"));
    failed(&close(&[]), 2, "--yes");
    lock(&world).access.as_mut().unwrap().obstacles = vec!["node 2 has no token".into()];
    failed(&close(&["--yes"]), 4, "node 2 has no token");
    lock(&world).access.as_mut().unwrap().obstacles.clear();
    let changed = json(&close(&["--yes", "-o", "json"]));
    assert_eq!([&changed["before"], &changed["anonymous"]], ["admin", "none"]);
    failed(&run(&peers[0], &["status"]), 1, "not authenticated");
}

#[test]
fn the_cluster_token_recovers_an_admin_key() {
    let (_world, peers, _) = secured("none");
    let (config, lost) = (tempfile::NamedTempFile::new().unwrap(), ApiKey::generate().unwrap());
    let recover = |text: &str| {
        std::fs::write(config.path(), text).unwrap();
        let args = ["auth", "recover", "--config", config.path().to_str().unwrap()];
        run_with(lost.expose_secret(), &peers[0], &args)
    };
    failed(&recover("node = 1"), 2, "has no cluster_token");
    failed(&recover("cluster_token = 'another'"), 1, "not accepted");
    assert!(!failed(&recover(&format!("cluster_token = '{TOKEN}")), 2, "read").contains(TOKEN));
    let key = succeeded(&recover(&format!("cluster_token = '{TOKEN}'")));
    assert_eq!(
        json(&run_with(&key, &peers[0], &["auth", "whoami", "-o", "json"]))["role"],
        "admin"
    );
}

#[test]
fn doctor_warns_about_an_open_cluster_plain_keys_and_expiry() {
    let (world, peers, _) = secured("admin");
    let create = ["key", "create", "monitor", "--role", "view", "--expires", "2d"];
    let key: ApiKey = succeeded(&run(&peers[0], &create)).parse().unwrap();
    deny(&peers, &["list_keys"]);
    let directory = tempfile::tempdir().unwrap();
    let bundle = directory.path().join("bundle.tar");
    let warnings = || {
        let args = ["doctor", "-o", "json", "--bundle", bundle.to_str().unwrap()];
        let report = json(&run_with(key.expose_secret(), &peers[0], &args));
        let checks = report["checks"].as_array().unwrap();
        let warns = |name| checks.iter().any(|it| it["check"] == name && it["fix"].is_string());
        ["access", "encryption", "keys"].map(warns)
    };
    assert_eq!(warnings(), [false, false, true]);
    lock(&world).access.as_mut().unwrap().exposed = true;
    assert_eq!(warnings(), [true, true, true]);
    lock(&world).access.as_mut().unwrap().anonymous = "none".into();
    assert_eq!(warnings(), [false, true, true]);
    assert!(!String::from_utf8_lossy(&std::fs::read(&bundle).unwrap()).contains(secret(&key)));
}
