//! Copies of files on other members.

use crate::support::{Content, cluster};
use atelier_artifacts::models::{ModelParts, Models};
use atelier_net::channel_pool::Lines;
use atelier_net::system::TonicDial;
use atelier_ports::view::View;
use atelier_ports::{Dial, DialError, Line, Purpose};
use atelier_state::roster::NodeId;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;
use tokio::sync::watch;

/// Publishes a state from another thread before it dials, as Raft may at any moment.
struct PublishingDial(watch::Sender<View>);

impl Dial for PublishingDial {
    fn line(&self, address: &str, purpose: Purpose) -> Result<Line, DialError> {
        let (view, (done, published)) = (self.0.clone(), mpsc::channel());
        thread::spawn(move || {
            view.send_replace(View::default());
            done.send(())
        });
        published
            .recv_timeout(Duration::from_secs(30))
            .expect("the caller must not lock the state");
        TonicDial.line(address, purpose)
    }
}

/// Listing the peers reads the state. Under another read lock, a waiting writer would deadlock it.
#[tokio::test]
async fn the_state_can_change_while_the_peers_for_a_copy_are_listed() {
    let [source, target] = cluster();
    let content = Content::new(1, 1000);
    source.upload(&content).await;
    let mut status = source.parts.status.borrow().clone();
    status.voters = [NodeId(1), NodeId(2)].into();
    let (status, (publisher, view)) = (watch::channel(status).1, watch::channel(View::default()));
    let lines = Arc::new(Lines::new(Arc::new(PublishingDial(publisher))));
    let models = Models::new(ModelParts { lines, status, view: view.clone(), ..source.parts });

    models.replicate(content.set()).await.unwrap();

    assert!(view.has_changed().unwrap());
    target.assert_stores(&content);
}
