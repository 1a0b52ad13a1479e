//! What a security review asks of a node: private folders, traces of refusals, and a way to close it.

use crate::support::entrance::{Daemon, REMEDY};
use crate::support::models::text_of;
use crate::support::{Cluster, PATIENCE, Setup, command_line, network, risen, today};
use atelier_raft::codec::SNAPSHOT_FORMAT;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

fn single(settings: String) -> Setup {
    Setup { peers: 1, engine: false, settings, log: "info", ..Setup::default() }
}

/// Runs a script in which `atelier` uses a node.
fn shell(address: &str, script: &str) -> Output {
    let programs = command_line().parent().unwrap().display().to_string();
    let mut shell = Command::new("bash");
    shell.env("PATH", format!("{programs}:/usr/bin:/bin"));
    shell.env("ATELIER_ENDPOINTS", address).args(["-ec", script]).output().unwrap()
}

#[track_caller]
fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{}", text_of(&output));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[track_caller]
fn must(cluster: &Cluster, script: &str) -> String {
    succeeded(shell(&cluster.address(1), script))
}

fn wait_for_line(read: impl Fn() -> String, text: &str) -> String {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(line) = read().lines().find(|line| line.contains(text)) {
            return line.to_owned();
        }
        assert!(Instant::now() < deadline, "the log lacks {text}: {}", read());
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o777
}

#[test]
fn the_remedy_for_an_exposed_open_cluster_works_as_printed() {
    match network::enter(Some("review::the_remedy_for_an_exposed_open_cluster_works_as_printed")) {
        Ok(None) => {}
        Ok(Some(success)) => return assert!(success, "see above"),
        Err(why) => return atelier_testing::skip(&why, REMEDY),
    }
    succeeded(Command::new("ip").args(["link", "set", "lo", "up"]).output().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("out");
    let start = |flags: &str| {
        let flags = format!("start --no-engine --data data --http 0.0.0.0:7860 {flags}");
        let mut node = Command::new(today());
        node.current_dir(&folder).args(flags.split_whitespace());
        let node = Daemon::spawn(node.stderr(fs::File::create(&log).unwrap()));
        let read = || fs::read_to_string(&log).unwrap();
        (node, wait_for_line(read, "beyond loopback"))
    };
    let run = |script: &str| succeeded(shell("http://127.0.0.1:7861", script));

    let (node, warning) = start("");
    let steps = Vec::from_iter(warning.split('`').skip(1).step_by(2));
    let [token, id, create, close] = steps[..] else { panic!("{warning}") };
    drop(node);
    let _node = start(&format!("--token {} {id}", run(token)));
    run(&format!("until atelier doctor | grep -qF '{create}'; do [ $SECONDS -lt 120 ]; done"));
    run(&format!("{create}\n{close}"));

    assert_eq!(
        run("curl -s --noproxy '*' -o /dev/null -w '%{http_code}' 127.0.0.1:7860/api/v1/jobs"),
        "401"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_and_expiring_keys_are_reported_and_only_admins_push_out_admins() {
    let cluster = Cluster::start(single(String::new()));
    risen(&cluster.client(), SNAPSHOT_FORMAT).await;
    let [leaked, shift] = ["leaked --role admin", "shift --role operate --expires 1d"]
        .map(|key| must(&cluster, &format!("atelier key create {key}")));
    must(&cluster, "atelier key revoke leaked");

    // A handler refuses the second, and not the access layer.
    for (key, command) in [(&leaked, "key list"), (&shift, "config set queue.jobs_max=5")] {
        for _ in 0..3 {
            let output =
                shell(&cluster.address(1), &format!("ATELIER_API_KEY={key} atelier {command}"));
            assert!(!output.status.success());
        }
        let line = wait_for_line(|| cluster.log_of(1), &key[4..20]);
        assert!(line.contains("127.0.0.1") && line.contains("/atelier.client.v1."), "{line}");
        assert_eq!(cluster.log_of(1).matches(&key[4..20]).count(), 1);
        assert!(!cluster.log_of(1).contains(&key[21..]));
    }
    let token = must(&cluster, "atelier worker token rented; atelier key revoke rented >&2");
    let (mut worker, folder) = (Command::new(today()), tempfile::tempdir().unwrap());
    worker.args(["worker", &token, "--no-engine", "--http", "127.0.0.1:0", "--data"]);
    let _worker = Daemon::spawn(worker.arg(folder.path()));
    wait_for_line(|| cluster.log_of(1), "/atelier.peer.v1.Workers/");

    let metrics = cluster.get(1, "/metrics").await.1;
    assert!(metrics.contains("atelier_key_expiry_timestamp_seconds{key=\"shift\"}"), "{metrics}");
    assert!(metrics.contains("atelier_refused_keys_total ") && !metrics.contains("keys_total 0"));

    // A command records the first two, and the node the third.
    let actions = "atelier queue pause; atelier queue resume; atelier cluster snapshot";
    must(
        &cluster,
        &format!("export ATELIER_API_KEY={shift}; for _ in {{1..260}}; do {actions}; done"),
    );
    assert!(cluster.get(1, "/api/v1/trail?limit=0").await.1.contains("revoke key leaked"));
}

#[test]
fn new_folders_are_private_and_doctor_reports_public_ones() {
    let root = tempfile::tempdir_in("/tmp").unwrap();
    let backups = root.path().join("backups");
    fs::create_dir(&backups).unwrap();
    for folder in [root.path(), &backups] {
        fs::set_permissions(folder, Permissions::from_mode(0o755)).unwrap();
    }
    let settings = format!("[backup]\ndirectory = {backups:?}\n");
    let mut cluster = Cluster::start(Setup { data: Some(root.path().into()), ..single(settings) });
    cluster.cli(&["cluster", "backup"]);
    let own = fs::read_dir(&backups).unwrap().next().unwrap().unwrap().path();
    let folders = [cluster.data_of(1), own];
    let doctor = |cluster: &Cluster| text_of(&cluster.run_cli(&["doctor"]));
    assert_eq!(folders.each_ref().map(|it| mode(it)), [0o700; 2]);
    assert!(!doctor(&cluster).contains("chmod"));

    cluster.terminate(1);
    folders.iter().for_each(|it| fs::set_permissions(it, Permissions::from_mode(0o755)).unwrap());
    cluster.start_all();
    cluster.cli(&["cluster", "backup"]);

    let report = doctor(&cluster);
    for folder in &folders {
        assert_eq!(mode(folder), 0o755);
        assert!(report.contains(&format!("`chmod o-rwx '{}'`", folder.display())), "{report}");
    }
}

#[test]
fn backups_in_a_groups_directory_are_readable_by_that_group() {
    let backups = tempfile::tempdir().unwrap();
    fs::set_permissions(&backups, Permissions::from_mode(0o770)).unwrap();
    let cluster = Cluster::start(single(format!("[backup]\ndirectory = {:?}\n", backups.path())));

    cluster.cli(&["cluster", "backup"]);

    let find = format!("find {} -mindepth 1", backups.path().display());
    assert!(must(&cluster, &find).contains(".backup"));
    assert_eq!(must(&cluster, &format!("{find} ! -perm -g=rw")), "");
}

#[test]
fn no_foreign_page_reaches_either_server_behind_the_editors_port() {
    if !Path::new("/usr/sbin/nginx").exists() {
        return atelier_testing::skip("nginx is missing", REMEDY);
    }
    let (cluster, folder) = (Cluster::start(single(String::new())), tempfile::tempdir().unwrap());
    let [proxy, editor, comfy] = atelier_testing::free_ports(3)[..] else { panic!("three ports") };
    must(&cluster, &format!("atelier member label 1 http={}", cluster.http(1)));
    let flags = format!(
        "--listen 127.0.0.1:{proxy} --comfy-editor http://127.0.0.1:{comfy} \
         --comfy-editor-listen 127.0.0.1:{editor}"
    );
    let config = must(&cluster, &format!("atelier deploy nginx {flags}"));
    assert!(!config.contains("/tmp"));
    let stand_in = format!("server {{ listen 127.0.0.1:{comfy}; return 200 comfy; }}}}");
    let config = config.strip_suffix('}').unwrap().to_owned() + &stand_in;
    let file = folder.path().join("config");
    fs::write(&file, config.replace("/var/lib", folder.path().to_str().unwrap())).unwrap();
    let _nginx =
        Daemon::spawn(Command::new("/usr/sbin/nginx").args(["-e", "stderr", "-c"]).arg(file));
    let curl = |rest: String| {
        must(&cluster, &format!("curl -s --noproxy '*' --retry 20 --retry-connrefused {rest}"))
    };

    let own = format!("-H 'Origin: http://127.0.0.1:{editor}'");
    assert_eq!(curl(format!("{own} -d x 127.0.0.1:{editor}/settings")), "comfy");
    let browser = "-A AppleWebKit/1 -e http://127.0.0.1:1/page";
    for sign in [browser, "-H 'Sec-Fetch-Site: cross-site'"] {
        assert_eq!(curl(format!("{sign} 127.0.0.1:{editor}/")), "comfy");
        assert!(curl(format!("{sign} 127.0.0.1:{editor}/reboot")).contains("listen.cors_origins"));
    }
    for path in ["settings", "api/queue"] {
        let url = format!("127.0.0.1:{editor}/{path}");
        let renamed = curl(format!("-H 'Host: rebound.example' {url}"));
        let other_port = curl(format!("-H 'Origin: http://127.0.0.1:1' -d x {url}"));
        assert!(renamed.contains("listen.hosts"), "{renamed}");
        assert!(other_port.contains("listen.cors_origins"), "{other_port}");
    }
    assert!(
        curl(format!("-H 'Host: a.example' 127.0.0.1:{proxy}/api/v1/jobs")).contains("\"jobs\"")
    );
}

#[test]
fn a_restore_names_the_owner_of_a_folder_that_it_may_not_read() {
    if !rustix::process::geteuid().is_root() {
        return atelier_testing::skip("only root can become another user", "run as root");
    }
    let root = tempfile::tempdir_in("/tmp").unwrap();
    fs::set_permissions(&root, Permissions::from_mode(0o755)).unwrap();
    let cluster = Cluster::start(single(format!("[backup]\ndirectory = {:?}\n", root.path())));
    cluster.cli(&["cluster", "backup"]);
    let own = fs::read_dir(&root).unwrap().next().unwrap().unwrap().path().display().to_string();
    let other = own.replace("-node-1", "-node-2");
    must(&cluster, &format!("cp -r {own} {other}; chown -R 65534 {other}"));
    let restore = |from: &str| {
        // The program itself may lie in a private folder.
        let program = format!("/proc/self/fd/3 3<{}", today().display());
        let user = "setpriv --reuid 65534 --regid 65534 --clear-groups";
        let script =
            format!("cd /; ATELIER_CLUSTER=test {user} {program} restore --dry-run --from {from}");
        text_of(&shell("", &script))
    };

    let (denied, warned) = (restore(&own), restore(&other));

    let owner = format!("{own} belongs to user 0");
    assert!(denied.contains(&owner), "{denied}");
    assert!(warned.contains("may have a newer backup") && warned.contains(&owner), "{warned}");
}
