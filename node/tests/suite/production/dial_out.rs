//! Workers in network namespaces that accept no connection, and can reach a single port.

use super::fleet::plain;
use super::workers::add_model;
use super::*;
use crate::support::network::{self, Network};
use crate::support::today;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

const TEST: &str = "production::dial_out::workers_generate_through_one_port_or_a_proxy";

/// Starts a CONNECT proxy that leads only to these addresses, and returns its port.
fn start_proxy(host: &str, allowed: Vec<String>) -> u16 {
    let listener = TcpListener::bind((host, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let allowed = allowed.clone();
            thread::spawn(move || tunnel(client, &allowed));
        }
    });
    port
}

fn tunnel(mut client: TcpStream, allowed: &[String]) -> io::Result<()> {
    let (mut head, mut byte) = (String::new(), [0]);
    while !head.ends_with("\r\n\r\n") {
        client.read_exact(&mut byte)?;
        head.push(byte[0].into());
    }
    let Some(target) = allowed.iter().find(|it| head.starts_with(&format!("CONNECT {it} "))) else {
        return client.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n");
    };
    let node = TcpStream::connect(target)?;
    client.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n")?;
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        drop((to.set_nodelay(true), io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
    };
    thread::scope(|scope| {
        scope.spawn(|| copy(&client, &node));
        copy(&node, &client);
    });
    Ok(())
}

#[test]
fn workers_generate_through_one_port_or_a_proxy() {
    match network::enter(Some(TEST)) {
        Ok(None) => {}
        Ok(Some(success)) => return assert!(success, "see above"),
        Err(why) => {
            let remedy = "apt-get install iproute2 nftables, and run as root";
            return atelier_testing::skip(&why, remedy);
        }
    }
    let (network, host) = (Network::new(3), Network::host(254));
    let Some(cluster) = Production::start_voters_from(&host, None) else { return };
    add_model(&cluster);
    let token = cluster.worker_token("rented");
    let addresses = [PRIMARY, STANDBY].map(|node| cluster.grpc(node).replace("https://", ""));
    let generate = |machine: u64, arguments: &[&str], variables: &[(&str, &str)]| {
        let mut start = network.command(machine, today());
        start.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        start.envs(variables.iter().copied()).args(arguments);
        let mut worker = cluster.start_worker_with(&format!("machine-{machine}"), &mut start);
        worker.until_ready();
        let image = cluster.image(PRIMARY, &cluster.submit(PRIMARY, &plain("a cat")));
        assert!(image.starts_with(b"\x89PNG"));
        worker.stop();
    };

    // The token's first address is the primary's, whose packets are dropped.
    network.dial_out_only(1, addresses[1].rsplit(':').next().unwrap().parse().unwrap());
    generate(1, &["worker", &token, "--region", "north"], &[]);

    let port = start_proxy(&host, addresses.to_vec());
    network.dial_out_only(2, port);
    generate(2, &["worker", &token], &[("HTTPS_PROXY", &format!("http://{host}:{port}"))]);

    // This fleet's proxy is meant for model downloads, and refuses the nodes.
    let proxy = format!("http://{host}:{}", start_proxy(&host, Vec::new()));
    let join =
        ["start", "--ephemeral", "--join", &cluster.grpc(PRIMARY), "--token", &cluster.token()];
    generate(3, &join, &[("https_proxy", &proxy)]);
}
