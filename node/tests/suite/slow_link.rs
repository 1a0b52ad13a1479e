//! The client library on a link that is slow and has large buffers.

use crate::support::{Cluster, Dice, Setup, risen};
use atelier_client::{Client, FLEET_LEVEL, Options};
use atelier_diffusion::Image;
use atelier_testing::slow_link::slow_link_to;
use std::time::Duration;

const BYTES_PER_S: usize = 20_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_transfer_outlasts_the_clients_deadline_while_it_makes_progress() {
    let cluster = Cluster::start(Setup { peers: 1, engine: false, ..Setup::default() });
    risen(&cluster.client(), FLEET_LEVEL).await;
    let link = slow_link_to(&cluster.address(1), BYTES_PER_S);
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
