//! Describes the served model. A node that has not loaded it reads the state, or queries one that has.

use super::Models;
use atelier_cluster::peer_service::drawer_to_wire;
use atelier_engine::port::{EngineInfo, EngineState};
use atelier_ports::Purpose;
use atelier_proto::peer::v1::{Drawer, GreetRequest};
use atelier_state::fleet::ModelDefaults;
use atelier_state::{Node, State};
use futures_util::future::select_ok;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tonic::Request;

/// For peers with an engine to tell of it; a call goes on without.
const TOLD_MAX: Duration = Duration::from_millis(500);
/// How many are asked at once.
const ASKED_MAX: usize = 3;
/// Prefix of the name that engines register for a model that was not distilled.
const BASE_MODEL: &str = "z-image@";

/// The last description that a peer gave, with the result of [`Models::newest`] at that time.
#[derive(Debug, Default)]
pub(crate) struct Known(Mutex<Option<((u64, String), Drawer)>>);

impl Models {
    /// Returns the active version's default size, steps and guidance. They are zero if no node
    /// reports them; the engine then fills them in.
    pub async fn model_defaults(&self) -> Drawer {
        if let Some(info) = self.serving_engine() {
            return drawer_to_wire(&info);
        }
        let state = self.replica.state();
        if let Some(stored) = self.stored_defaults(&state) {
            let ModelDefaults { width, height, steps, guided, .. } = stored;
            return Drawer { width, height, steps, guided, loras: Vec::new() };
        }
        drop(state);
        let newest = self.newest();
        let known = self.known.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((_, drawer)) = known.filter(|(known, _)| *known == newest) {
            return drawer;
        }
        let drawer = self.clock.timeout(TOLD_MAX, self.asked_of_others(&newest.1)).await.flatten();
        let Some(drawer) = drawer else {
            return Drawer { guided: self.model_is_guided(), ..Drawer::default() };
        };
        let known = Some((newest, drawer.clone()));
        *self.known.0.lock().unwrap_or_else(PoisonError::into_inner) = known;
        drawer
    }

    /// Returns the active version's label, or without one the model of the node that started last.
    /// Empty until a node has loaded a model.
    pub fn newest_model(&self) -> String {
        let active = self
            .replica
            .view()
            .state
            .registry()
            .active_version()
            .map(|it| it.manifest.label().to_string());
        active.unwrap_or_else(|| self.newest().1)
    }

    /// With mixed versions, the defaults count only while a node has that model loaded. A member is
    /// asked then, which an ephemeral worker cannot be.
    fn stored_defaults(&self, state: &State) -> Option<ModelDefaults> {
        if !state.allows_mixed_versions() {
            return state.active_defaults();
        }
        let (model, mut nodes) = (self.newest_model(), state.nodes_of(None));
        let is_loaded = nodes.any(|(id, node)| *node.model == *model && state.is_ephemeral(id));
        state.fleet().defaults.get(&model).copied().filter(|_| is_loaded)
    }

    /// Whether the model uses guidance, according to this node's engine or else its label. Asks no
    /// other node, so it never delays a submission.
    pub(crate) fn model_is_guided(&self) -> bool {
        let own = self.serving_engine().map(|info| info.image_defaults().guided);
        own.unwrap_or_else(|| self.newest_model().starts_with(BASE_MODEL))
    }

    /// Returns this node's engine if it is ready, and no other version is the only one served.
    fn serving_engine(&self) -> Option<EngineInfo> {
        let EngineState::Ready(info) = self.examined.engine.as_ref()?.ready().borrow().clone()
        else {
            return None;
        };
        info.images?;
        let state = self.replica.state();
        let active = state.registry().active_version().filter(|_| !state.allows_mixed_versions());
        active.is_none_or(|active| **active.manifest.label() == *info.model).then_some(info)
    }

    /// Returns the highest incarnation among the nodes with a model, and [`Models::newest_model`].
    fn newest(&self) -> (u64, String) {
        let state = self.replica.state();
        let loaded =
            state.nodes_of(None).map(|(_, node)| node).filter(|node| !node.model.is_empty());
        let newest = loaded.max_by_key(|node| node.incarnation);
        let active = state.registry().active_version().map(|version| version.manifest.label());
        let model = active.or(newest.map(|node| &node.model)).map(ToString::to_string);
        (newest.map_or(0, |node| node.incarnation), model.unwrap_or_default())
    }

    async fn asked_of_others(&self, model: &str) -> Option<Drawer> {
        let (state, status) = (self.replica.state(), self.replica.raft_status());
        let draws = |node: &Node| !model.is_empty() && *node.model == *model;
        let others = state.nodes_of(None).filter(|(id, node)| *id != status.node && draws(node));
        let addresses = others.filter_map(|(id, _)| status.addresses.get(&id)).take(ASKED_MAX);
        let cluster = self.replica.cluster();
        let ask = |address: &String| {
            let peer = self.replica.leader.lines.peer(address, Purpose::Control);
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
