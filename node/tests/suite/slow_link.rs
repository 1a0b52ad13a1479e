//! The client library on a link that is slow and has large buffers.

use crate::support::{Cluster, Dice, Setup, risen};
use atelier_client::{Client, FLEET_LEVEL, Options};
use atelier_diffusion::Image;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

const BYTES_PER_S: u64 = 20_000;

/// Accepts everything at once, and passes it on slowly.
async fn trickle(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (buffer, mut buffered) = mpsc::unbounded_channel::<Vec<u8>>();
    tokio::spawn(async move {
        let mut piece = [0; 2_000];
        while let Ok(length @ 1..) = from.read(&mut piece).await {
            let _ = buffer.send(piece[..length].to_vec());
        }
    });

    while let Some(piece) = buffered.recv().await {
        tokio::time::sleep(Duration::from_millis(piece.len() as u64 * 1_000 / BYTES_PER_S)).await;
        if to.write_all(&piece).await.is_err() {
            return;
        }
    }
}

/// Returns the address of a slow link to a node.
async fn slow_link_to(node: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let server = TcpStream::connect(node.trim_start_matches("http://")).await.unwrap();
            let (client, server) = (client.into_split(), server.into_split());
            tokio::spawn(trickle(client.0, server.1));
            tokio::spawn(trickle(server.0, client.1));
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_transfer_outlasts_the_clients_deadline_while_it_makes_progress() {
    let cluster = Cluster::start(Setup { peers: 1, engine: false, ..Setup::default() });
    risen(&cluster.client(), FLEET_LEVEL).await;
    let link = slow_link_to(cluster.address(1)).await;
    let deadline = Duration::from_secs(6);
    let options = Options { deadline, learn_members: false, ..Options::default() };
    let client = Client::connect([link], options).unwrap();

    // Noise does not compress, so each direction takes 13 s.
    let mut dice = Dice::seeded();
    let rgb = Vec::from_iter((0..300 * 300 * 3).map(|_| dice.below(256) as u8));
    let png = Image { width: 300, height: 300, rgb: rgb.clone() }.to_png();

    let stored = client.put_artifact(png).await.unwrap();
    let fetched = client.artifact(&stored).await.unwrap();
    assert!(atelier_imaging::decode(&fetched).unwrap().to_rgb8().into_raw() == rgb);
}
