//! What happens to machines after the first day: new addresses, empty disks, and balancers.

use super::*;
use crate::support::entrance::Daemon;
use crate::support::free_ports;
use std::fs;
use std::process::Command;

/// Returns an unused gRPC address whose HTTP port is free too.
fn new_address() -> String {
    let mut pairs = std::iter::repeat_with(|| free_ports(2));
    format!("http://127.0.0.1:{}", pairs.find(|pair| pair[0] + 1 == pair[1]).unwrap()[1])
}

fn address(cluster: &Production, node: u64) -> String {
    cluster.grpc(node).replace("https:", "http:")
}

/// Runs `atelier deploy bundle`, and writes its result over a node's files, as `deploy install` would.
fn install_current_bundle(cluster: &Production, node: u64, arguments: &[&str]) {
    let name = |ending| format!("peer-{node}.{ending}");
    let mut config: toml::Table = cluster.read(&name("toml")).parse().unwrap();
    config["data"] = cluster.path(&format!("atelier-data-{node}")).to_str().unwrap().into();
    let texts = [
        config.to_string(),
        cluster.read(&name("pem")),
        cluster.read(&name("key")),
        cluster.read("ca.pem"),
    ];
    let keys = ["config", "certificate", "key", "ca"].map(str::to_owned);
    let original = toml::Table::from_iter(keys.into_iter().zip(texts.map(toml::Value::from)));
    cluster.write(&name("bundle"), original.to_string());

    let bundle: toml::Table =
        cluster.cli(&[&["deploy", "bundle"], arguments].concat()).ok().parse().unwrap();
    for (key, ending) in [("config", "toml"), ("certificate", "pem"), ("key", "key")] {
        cluster.write(&name(ending), bundle[key].as_str().unwrap());
    }
    if let Some(member) = bundle.get("replaces") {
        cluster.write(&format!("atelier-data-{node}/replaces"), member.to_string());
    }
}

/// Waits until exactly these addresses are those of live voters, and returns their ids.
fn until_voters(cluster: &Production, through: u64, addresses: &[String]) -> Vec<u64> {
    eventually("the voters are at their addresses", || {
        let members = cluster.get(through, "/api/v1/cluster")["members"].as_array()?.clone();
        let id_at = |address: &String| {
            let member = members.iter().find(|it| it["address"] == **address)?;
            member["node"].as_u64().filter(|_| member["role"] == "voter" && member["alive"] == true)
        };
        addresses
            .iter()
            .map(id_at)
            .collect::<Option<_>>()
            .filter(|_| members.len() == addresses.len())
    })
}

fn empty_disk(cluster: &mut Production, node: u64) {
    cluster.kill(&[node]);
    let data = cluster.path(&format!("atelier-data-{node}"));
    eventually("the data is deleted", || fs::remove_dir_all(&data).ok());
}

#[test]
fn a_current_bundle_replaces_an_emptied_node_and_moves_another() {
    let Some(mut cluster) = toy() else { return };
    let job = cluster.submit(PRIMARY, &request("a cat"));
    let image = cluster.image(PRIMARY, &job);
    let mut addresses = Production::NODES.map(|node| address(&cluster, node));

    // Its service manager restarts it before the operator arrives.
    empty_disk(&mut cluster, PRIMARY);
    cluster.start_with_model(PRIMARY);
    finding(&cluster, "emptied or replaced");
    install_current_bundle(&cluster, PRIMARY, &[&addresses[0]]);
    cluster.stop(PRIMARY);
    cluster.start_with_model(PRIMARY);
    let ids = until_voters(&cluster, WITNESS, &addresses);
    assert!(ids[0] > WITNESS && ids[1..] == [STANDBY, WITNESS], "{ids:?}");

    addresses[1] = new_address();
    cluster.stop(STANDBY);
    install_current_bundle(&cluster, STANDBY, &[&addresses[1], "--member", "2"]);
    cluster.start_with_model(STANDBY);
    assert_eq!(until_voters(&cluster, WITNESS, &addresses), ids);
    assert_eq!(cluster.image(PRIMARY, &job), image);
}

#[test]
fn a_bundle_replaces_neither_a_live_member_nor_one_whose_disk_is_missing_later() {
    let Some(mut cluster) = Production::start_voters() else { return };
    let (data, unmounted) = (cluster.path("atelier-data-2"), cluster.path("unmounted"));
    let is_used_up = || (!data.join("replaces").exists()).then_some(());
    install_current_bundle(&cluster, STANDBY, &[&address(&cluster, STANDBY)]);
    cluster.stop(STANDBY);
    cluster.start_with_model(STANDBY);
    eventually("a renewal uses the permission up", is_used_up);

    // An empty disk, with a bundle for the wrong member.
    cluster.stop(STANDBY);
    fs::rename(&data, &unmounted).unwrap();
    fs::create_dir(&data).unwrap();
    fs::write(data.join("replaces"), "1").unwrap();
    cluster.start_with_model(STANDBY);
    eventually("the new member abandons the replacement", is_used_up);

    cluster.stop(STANDBY);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&unmounted, &data).unwrap();
    cluster.start_with_model(STANDBY);
    cluster.until_ready(STANDBY);
    let members = cluster.get(STANDBY, "/api/v1/cluster")["members"].clone();
    let voters = members.as_array().unwrap().iter().filter(|it| it["role"] == "voter");
    assert_eq!(Vec::from_iter(voters.map(|it| &it["node"])), [1, 2, 3]);
}

#[test]
fn a_bundle_with_an_outdated_token_is_refused() {
    let Some(cluster) = Production::start_voters() else { return };
    install_current_bundle(&cluster, PRIMARY, &[&address(&cluster, PRIMARY)]);
    let outdated = cluster.read("peer-1.bundle").replace(&cluster.token(), "0123456789abcdef");
    cluster.write("peer-1.bundle", outdated);

    let refused = cluster.cli(&["deploy", "bundle", &address(&cluster, PRIMARY)]);
    assert_eq!((refused.code, refused.out.as_str()), (4, ""), "{}", refused.text);

    let http = cluster.cli(&["--endpoints", &cluster.url(PRIMARY), "status"]);
    assert!(http.text.contains("is an HTTP port"), "{}", http.text);
}

#[test]
fn a_bundle_for_a_new_node_has_the_storage_and_the_backups_of_the_running_nodes() {
    let Some(cluster) = Production::start_voters() else { return };
    assert_bundle_has_storage(&cluster, &["--region", "north"]);
    assert_bundle_has_storage(&cluster, &["--region", "witness", "--witness"]);

    let refused = cluster.cli(&["deploy", "bundle", &new_address()]).text;
    assert!(refused.contains("the cluster has north, south, witness"), "{refused}");
}

fn assert_bundle_has_storage(cluster: &Production, flags: &[&str]) {
    let running: toml::Table = cluster.read("peer-1.toml").parse().unwrap();
    // They were configured after `cluster init`.
    let mut original = running.clone();
    original.retain(|section, _| !["storage", "backup"].contains(&section));
    cluster.write("peer-1.toml", original.to_string());
    install_current_bundle(cluster, PRIMARY, &[&[&*new_address()], flags].concat());

    let made: toml::Table = cluster.read("peer-1.toml").parse().unwrap();
    for (section, key) in [
        ("storage", "url"),
        ("storage", "endpoint"),
        ("storage", "credentials_file"),
        ("backup", "recipients"),
    ] {
        // A list of one item may be written as that item.
        let item = |config: &toml::Table| config[section][key].to_string().replace(['[', ']'], "");
        assert_eq!(item(&made), item(&running), "{section}.{key}");
    }
    cluster.write("peer-1.toml", running.to_string());
}

#[test]
fn a_restarted_worker_finds_a_voter_that_its_token_does_not_name() {
    let Some(mut cluster) = Production::start_voters() else { return };
    let named = address(&cluster, PRIMARY).replace("http://", "");
    let token = cluster.cli(&["worker", "token", "rented", "--address", &named]).ok();
    let data = cluster.path("worker-data");
    let flags = ["--no-engine", "--data", data.to_str().unwrap()];
    let mut worker = cluster.start_token_worker("before", token.trim(), &flags);
    worker.until_ready();
    worker.stop();

    cluster.kill(&[PRIMARY]);
    cluster.start_token_worker("after", token.trim(), &flags).until_ready();
}

#[test]
fn workers_join_through_a_balancer_that_ends_tls() {
    if let Some(missing) = crate::support::entrance::missing() {
        return atelier_testing::skip(&missing, crate::support::entrance::REMEDY);
    }
    let Some(cluster) = Production::start_voters() else { return };
    cluster
        .cli(&["cluster", "init", "public", "--secure", "--directory", "public", "http://a:1"])
        .ok();
    let public_ca = format!("tls.ca={}", cluster.path("public/ca.pem").display());

    for (name, directory, flags) in
        [("own", ".", &[][..]), ("other", "public", &["--set", &public_ca])]
    {
        cluster.cli(&["deploy", "certificate", name, "127.0.0.1", "--directory", directory]).ok();
        let [pem, key] = ["pem", "key"].map(|it| cluster.read(&format!("{directory}/{name}.{it}")));
        cluster.write("balancer.pem", pem + &key);
        let front = format!("127.0.0.1:{}", free_ports(1)[0]);
        let back = address(&cluster, PRIMARY).replace("http://", "");
        let config = format!(
            "listen grpc\n mode tcp\n maxconn 64\n bind {front} ssl crt balancer.pem alpn h2\n \
             server node {back} ssl verify required ca-file ca.pem alpn h2\n"
        );
        cluster.write("haproxy.cfg", config);
        let mut haproxy = Command::new("haproxy");
        let _balancer =
            Daemon::spawn(haproxy.args(["-f", "haproxy.cfg"]).current_dir(cluster.path(".")));

        let token = cluster.cli(&["worker", "token", name, "--address", &front]).ok();
        let flags = [&["--no-engine"], flags].concat();
        let mut worker = cluster.start_token_worker(name, token.trim(), &flags);
        worker.until_ready();
        assert!(worker.log().contains(&front), "{}", worker.log());
    }
}

/// Replaces the cluster with a voter and a learner, as on two machines.
fn start_pair(cluster: &mut Production) {
    cluster.lose_all_disks();
    // The witness is gone for good, so the founder must not wait for it.
    fs::remove_file(cluster.path(&format!("atelier-data-{PRIMARY}.members"))).unwrap();
    let sites = [("a", PRIMARY), ("b", STANDBY)]
        .map(|(name, node)| format!("--site={name}={}", address(cluster, node)));
    let init =
        ["cluster", "init", "studio", "--secure", "--manual-failover", "--directory", "pair"];
    cluster.cli(&[&init[..], &[&sites[0], &sites[1]]].concat()).ok();
    for file in fs::read_dir(cluster.path("pair")).unwrap().flatten() {
        fs::rename(file.path(), cluster.path(file.file_name().to_str().unwrap())).unwrap();
    }

    cluster.admin_key = cluster.read("admin.key").trim().to_owned();
    [PRIMARY, STANDBY].into_iter().for_each(|node| cluster.start_with_model(node));
    [PRIMARY, STANDBY].into_iter().for_each(|node| cluster.until_ready(node));
}

#[test]
fn an_emptied_sole_voter_founds_no_cluster_beside_its_learner() {
    let Some(mut cluster) = Production::start_voters() else { return };
    start_pair(&mut cluster);
    let key = cluster.cli(&["key", "create", "shop", "--role", "generate"]).key();
    eventually("the learner has the key", || {
        (cluster.http(STANDBY, &key, "/api/v1/auth/whoami", None).0 == 200).then_some(())
    });

    empty_disk(&mut cluster, PRIMARY);
    cluster.start_with_model(PRIMARY);
    eventually("the voter says how to recover", || {
        let (_, body) = cluster.http(PRIMARY, &cluster.admin_key, "/readyz", None);
        String::from_utf8_lossy(&body).contains("atelier cluster recover").then_some(())
    });

    cluster.stop(STANDBY);
    cluster.cli(&["cluster", "recover", "--config", "peer-2.toml", "--majority-is-lost"]).ok();
    cluster.start_with_model(STANDBY);
    cluster.until_ready(STANDBY);
    install_current_bundle(&cluster, PRIMARY, &[&address(&cluster, PRIMARY), "--region", "a"]);
    cluster.stop(PRIMARY);
    cluster.start_with_model(PRIMARY);
    cluster.until_ready(PRIMARY);
    assert_eq!(cluster.http(PRIMARY, &key, "/api/v1/auth/whoami", None).0, 200);
}

#[test]
fn a_removed_node_tells_its_service_manager_not_to_restart_it() {
    let Some(mut cluster) = Production::start_voters() else { return };
    cluster.stop(WITNESS);
    cluster.cli(&["member", "remove", "3", "--yes", "--accept-two-voters"]).ok();

    let start = ["start", "--config", "peer-3.toml"];
    assert_eq!(cluster.daemon(&start).code, 1);
    let supervised = cluster.daemon(&[&start[..], &["--supervised"]].concat());
    assert_eq!(supervised.code, 2, "{}", supervised.text);
}
