//! Links between nodes that are always slow, and images that take long to cross them.
//!
//! The transfers on a link share it equally. Other requests are small, and do not wait for them. The
//! sender's buffer has no limit, so it cannot see how far a transfer is.

use super::deeds::{Deed, DeedKind};
use super::features::Order;
use super::plan::Plan;
use crate::world::Rng;
use futures_util::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::sleep;
use tonic::body::Body;

/// The size of a large image in these plans.
pub(super) const IMAGE_BYTES: u64 = 1536 * 1024;
/// The bytes that a transfer sends before it is the next one's turn.
const TURN_BYTES: usize = 16 * 1024;
/// The methods that carry files between nodes.
const TRANSFERS: [&str; 3] = ["Peer/PutArtifact", "Peer/GetArtifact", "Files/GetPiece"];

impl Plan {
    /// Limits the links to between 0.4 and 2 Mbit/s, and orders a few large images.
    pub(super) fn with_low_bandwidth(mut self, rng: &mut Rng) -> Plan {
        let bytes_per_s = rng.between(50_000..=250_000);
        let images = rng.between(1..=4);
        self.shape.link_bytes_per_s = NonZeroU64::new(bytes_per_s);
        self.shape.settle_ms += 1_000 * images * IMAGE_BYTES / bytes_per_s;

        for number in 1..=images {
            let at_ms = rng.between(1_000..=self.shape.heal_ms);
            let order = Order { number, large: true, ..Order::default() };
            self.deeds.push(Deed { at_ms, client: 0, peer: 0, kind: DeedKind::Order { order } });
        }
        self.deeds.sort_by_key(|deed| deed.at_ms);
        self
    }
}

/// The bandwidth of a network's links.
#[derive(Default)]
pub(super) struct Bandwidth {
    pub(super) bytes_per_s: Option<NonZeroU64>,
    /// One lock for each direction of a link, held by the transfer whose turn it is.
    turns: BTreeMap<(String, String), Arc<Mutex<()>>>,
}

impl Bandwidth {
    /// Delays each frame of a transfer by the time that it takes on its link.
    pub(super) fn limit(&mut self, (from, to): (&str, &str), path: &str, body: Body) -> Body {
        let Some(bytes_per_s) = self.bytes_per_s else { return body };
        if !TRANSFERS.iter().any(|method| path.ends_with(method)) {
            return body;
        }

        let link = self.turns.entry((from.to_owned(), to.to_owned())).or_default().clone();
        let frames = BodyStream::new(body).then(move |frame| {
            let link = link.clone();
            async move {
                let data = frame.as_ref().ok().and_then(|frame| frame.data_ref().cloned());
                for part in data.unwrap_or_default().chunks(TURN_BYTES) {
                    let _turn = link.lock().await;
                    sleep(Duration::from_micros(1_000_000 * part.len() as u64 / bytes_per_s)).await;
                }
                frame
            }
        });
        Body::new(StreamBody::new(frames))
    }
}
