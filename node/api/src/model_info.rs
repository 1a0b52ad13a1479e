//! Describes the served model. A node without an engine queries one that has an engine.

use super::Gateway;
use atelier_cluster::peer_service::drawer_to_wire;
use atelier_engine::port::EngineState;
use atelier_ports::Purpose;
use atelier_proto::peer::v1::{Drawer, GreetRequest};
use atelier_state::Node;
use futures_util::future::select_ok;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tonic::Request;

/// For peers with an engine to tell of it; a call goes on without.
const TOLD_MAX: Duration = Duration::from_millis(500);
/// How many are asked at once.
const ASKED_MAX: usize = 3;

/// What was last told, and the newest start at that time: LoRAs come with one, without another digest of the model.
#[derive(Debug, Default)]
pub(crate) struct Known(Mutex<Option<(u64, Drawer)>>);

impl Gateway {
    /// What the model takes that will draw a job, and what it takes for granted. Zeros where nobody tells: the engine
    /// fills them in when it draws.
    pub async fn drawer(&self) -> Drawer {
        let own = self.examined.engine.as_ref().map(|engine| engine.ready().borrow().clone());
        if let Some(EngineState::Ready(info)) = own {
            return drawer_to_wire(&info);
        }
        let (start, model) = self.newest();
        let known = self.known.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((_, drawer)) = known.filter(|(known, _)| *known == start) {
            return drawer;
        }
        let drawer = tokio::select! {
            drawer = self.asked_of_others(&model) => drawer,
            () = self.clock.sleep(TOLD_MAX) => None,
        };
        let Some(drawer) = drawer else {
            return Drawer { guided: self.model_is_guided(), ..Drawer::default() };
        };
        let known = Some((start, drawer.clone()));
        *self.known.0.lock().unwrap_or_else(PoisonError::into_inner) = known;
        drawer
    }

    /// Name and digest of the model of whoever started last; empty while no peer has loaded any.
    pub fn newest_model(&self) -> String {
        self.newest().1
    }

    /// The incarnation and the model of whoever started last with one.
    fn newest(&self) -> (u64, String) {
        let state = self.view().state;
        let loaded = state.nodes().filter(|(_, node)| !node.model.is_empty());
        let newest = loaded.max_by_key(|(_, node)| node.incarnation);
        newest.map(|(_, node)| (node.incarnation, node.model.to_string())).unwrap_or_default()
    }

    async fn asked_of_others(&self, model: &str) -> Option<Drawer> {
        let (state, status) = (self.view().state, self.raft_status());
        let draws = |node: &Node| !model.is_empty() && *node.model == *model;
        let others = state.nodes().filter(|(id, node)| *id != status.node && draws(node));
        let addresses = others.filter_map(|(id, _)| status.addresses.get(&id)).take(ASKED_MAX);
        let cluster = self.cluster();
        let ask = |address: &String| {
            let peer = self.leader.lines.peer(address, Purpose::Control);
            let request = GreetRequest { cluster: cluster.clone(), node: status.node.0 };
            Box::pin(async move {
                let greeted = peer.map_err(drop)?.greet(Request::new(request)).await;
                greeted.map_err(drop)?.into_inner().drawer.ok_or(())
            })
        };
        let asked: Vec<_> = addresses.map(ask).collect();
        if asked.is_empty() {
            return None;
        }
        select_ok(asked).await.ok().map(|(drawer, _)| drawer)
    }
}
